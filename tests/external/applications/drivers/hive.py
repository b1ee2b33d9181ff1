"""Drives Hive's lock manager in two processes that want the exclusive lock of one table."""

from pathlib import Path

from application import Application, Node, compile_java, count
from waiting import require, wait_until


class Hive(Application):
    """The work is queries, which take and release a shared lock of another table."""

    package = "pyspark"
    connections = 2

    def __init__(self, package: Path, folder: Path, connect_string: str) -> None:
        java = [*compile_java("HiveLocks", package, folder), "--add-opens=java.base/java.net=ALL-UNNAMED"]
        self._holder = Node(folder / "holder.log", [*java, "HiveLocks", connect_string, "orders"])
        wait_until("the first process has the lock", lambda: count("^lock acquired", self._holder))
        self._rival = Node(folder / "rival.log", [*java, "HiveLocks", connect_string, "invoices"])

    def is_healthy(self) -> bool:
        return self._holder.is_running() and self._rival.is_running()

    def progress(self) -> int:
        return count("^query finished", self._rival)

    def incidents(self) -> dict[str, int]:
        return {
            "refused queries": count("^query refused", self._holder, self._rival),
            "expired sessions": count("State change: LOST", self._holder, self._rival),
        }

    def check_safety(self) -> None:
        # Hive does not tell a holder that its lock is lost, so a lost lock has two holders.
        is_held_twice = count("^lock acquired", self._rival) and self._holder.is_running()
        require(not is_held_twice, "two processes hold the exclusive lock")
        require(count("^lock denied", self._rival), "the second process has never asked for the lock")

    def fail_over(self) -> None:
        # If a reply was lost, Curator has repeated a `create`, and left a znode that blocks its own
        # session. So the rival needs a new session, with either server.
        self._rival.kill()
        denials = count("^lock denied", self._rival)
        self._rival.start()
        wait_until("the lock is denied", lambda: count("^lock denied", self._rival) > denials)
        self._holder.kill()
        wait_until("the rival has the lock", lambda: count("^lock acquired", self._rival))
