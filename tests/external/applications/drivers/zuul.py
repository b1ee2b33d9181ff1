"""Drives Zuul's ZooKeeper layer over TLS in two processes: its election, objects and tree cache."""

from pathlib import Path

from application import DRIVERS, Application, Node, count
from certificates import Certificates
from ensemble import SESSION_SECONDS
from waiting import require, wait_until


class Zuul(Application):
    """The winner of the election stores objects, and both processes keep them in a tree cache."""

    package = "zuul"
    connections = 2
    wants_tls = True

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        certificates = Certificates(directory)
        configuration = directory / "zuul.conf"
        configuration.write_text(
            "[zookeeper]\n"
            f"hosts={connect_string}\n"
            f"session_timeout={SESSION_SECONDS}\n"
            f"tls_ca={certificates.authority}\n"
            f"tls_cert={certificates.client}\n"
            f"tls_key={certificates.client_key}\n"
        )

        # Without `-P`, this file would shadow the `zuul` package for the script in the same directory.
        script = [str(package / "bin/python3"), "-B", "-P", str(DRIVERS / "zuul_node.py")]
        command = [*script, str(configuration)]
        self._nodes = [Node(directory / f"{name}.log", command) for name in ("first", "second")]

    def _winners(self) -> list[Node]:
        return [node for node in self._nodes if node.is_running() and count("^elected", node)]

    def _stored(self) -> set[str]:
        return {name for node in self._nodes for name in node.find(r"^stored (\S+)\n")}

    def is_healthy(self) -> bool:
        are_ready = all(node.is_running() and count("^ready", node) for node in self._nodes)
        return are_ready and len(self._winners()) == 1

    def progress(self) -> int:
        return len(self._stored())

    def incidents(self) -> dict[str, int]:
        return {
            "elections": count("^elected", *self._nodes),
            "expired sessions": count("^connection LOST", *self._nodes),
        }

    def check_safety(self) -> None:
        # A winner never resigns, and exits when it learns that its session has ended.
        require(len(self._winners()) <= 1, "two processes have won the election")
        require(not count("^evicted", *self._nodes), "a cache has dropped an object that nobody deleted")

        # A cache reads the whole tree again after a reconnect, and evicts what the server has lost.
        stored = self._stored()
        for node in filter(Node.is_running, self._nodes):
            wait_until(
                "the cache has each stored object",
                lambda node=node: stored <= set(node.find(r"^cached (\S+)\n")),
            )

    def fail_over(self) -> None:
        self._winners()[0].kill()
        wait_until("the other process is elected", self._winners)
