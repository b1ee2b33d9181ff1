"""Drives Hive's lock manager in two processes that compete for an exclusive lock on one table."""

from pathlib import Path

from application import Application, Node, compile_java, count
from waiting import require, wait_until


class Hive(Application):
    """A unit of work is a query, which takes and releases a shared lock on another table."""

    package = "pyspark"
    connections = 2

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        java = [*compile_java("HiveLocks", package, directory), "--add-opens=java.base/java.net=ALL-UNNAMED"]
        self._holder = Node(directory / "holder.log", [*java, "HiveLocks", connect_string, "orders"])
        wait_until("the first process has the lock", lambda: count("^lock acquired", self._holder))
        self._rival = Node(directory / "rival.log", [*java, "HiveLocks", connect_string, "invoices"])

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
        # After a lost reply, Curator retries the `create` and leaves a znode that blocks its own
        # session. So the rival needs a new session, on ZooKeeper as well as on Corral.
        self._rival.kill()
        denials = count("^lock denied", self._rival)
        self._rival.start()
        wait_until("the lock is denied", lambda: count("^lock denied", self._rival) > denials)

        self._holder.kill()
        wait_until("the rival has the lock", lambda: count("^lock acquired", self._rival))
