"""Drives two instances of the elector with which Hadoop chooses the active NameNode.

In production, this elector runs in the ZKFailoverController (ZKFC). Here HadoopElector.java runs it.
"""

import subprocess
import sys
from itertools import pairwise
from pathlib import Path

from application import Application, Node, compile_java, count
from waiting import require, wait_until


class Hadoop(Application):
    """A unit of work is a read in which the active elector finds its own name in the lock."""

    package = "pyspark"
    connections = 2

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        # The elector is compiled against the classes that `Unshade` writes.
        jars = [str(jar) for jar in package.glob("jars/hadoop-client-*.jar")]
        unshade = [*compile_java("Unshade", package, directory), "Unshade", str(directory / "classes"), *jars]
        subprocess.run(unshade, stdout=sys.stderr, check=True)

        command = [*compile_java("HadoopElector", package, directory), "HadoopElector", connect_string]
        self._nodes = {
            name: Node(directory / f"{name}.log", [*command, name]) for name in ("first", "second")
        }

    def _history(self) -> list[tuple[str, str]]:
        """Returns all role changes as (name, new role), ordered by the host's monotonic clock."""
        changes = [
            (int(line.split()[1]), name, line.split()[0])
            for name, node in self._nodes.items()
            for line in node.find(r"^role (\w+ \d+)$")
        ]
        return [(name, role) for _, name, role in sorted(changes)]

    def is_healthy(self) -> bool:
        return sorted(dict(self._history()).values()) == ["active", "standby"]

    def progress(self) -> int:
        return count("^holds the lock", *self._nodes.values())

    def incidents(self) -> dict[str, int]:
        actives = [name for name, role in self._history() if role == "active"]
        return {
            "failovers": sum(earlier != later for earlier, later in pairwise(actives)),
            "expired sessions": count("Session expired", *self._nodes.values()),
            "fatal errors": count("^fatal error", *self._nodes.values()),
        }

    def check_safety(self) -> None:
        # A neutral elector leaves its NameNode active. Only fencing or `standby` deactivates it.
        active = None
        for name, role in self._history():
            if role == "active":
                require(active in (None, name), f"{name} became active, but {active} was not fenced")
                active = name
            elif role == "fencing" or (role == "standby" and name == active):
                active = None

    def fail_over(self) -> None:
        standby, active = sorted(self._nodes, key=lambda name: dict(self._history())[name] == "active")
        self._nodes[active].kill()
        wait_until("the standby is active", lambda: dict(self._history())[standby] == "active")
        require(count(f"^fences {active}$", self._nodes[standby]), "the killed node was not fenced")
