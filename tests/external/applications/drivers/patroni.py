"""Drives Patroni: a PostgreSQL primary and a synchronous replica."""

import json
import os
import signal
from pathlib import Path

import psycopg
from application import REQUEST_SECONDS_MAX, Application, Load, Node, count, http
from ensemble import SESSION_SECONDS
from waiting import require, wait_until

# Maps each node's REST API port to its PostgreSQL port.
NODES = {8008: 5432, 8009: 5433}

# PostgreSQL refuses to run as root. A user namespace changes its uid, but keeps the cache readable.
AS_NOBODY = ["unshare", "--user", "--map-user=nobody"]


class Patroni(Application):
    """Inserts rows on the node that accepts writes."""

    package = "patroni"
    connections = 2

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        self._directory = directory
        self._nodes: dict[int, Node] = {}
        for api in NODES:
            file = directory / f"patroni-{api}.yml"
            file.write_text(json.dumps(configuration(api, directory, connect_string)))
            command = [*AS_NOBODY, str(package / "bin/patroni"), str(file)]
            self._nodes[api] = Node(directory / f"patroni-{api}.log", command)

        wait_until("a primary has a synchronous replica", self.is_healthy)
        with connect(self._primaries()[0]) as database:
            database.execute("create table entries (number integer primary key)")

        self._had_two_primaries = False
        self._load = Load(self._insert, psycopg.Error)

    def _primaries(self) -> list[int]:
        return [api for api in list(self._nodes) if accepts_writes(api)]

    def _insert(self, number: int) -> None:
        primaries = self._primaries()
        self._had_two_primaries |= len(primaries) > 1
        if not primaries:
            raise psycopg.OperationalError("no node accepts writes")
        with connect(primaries[0]) as database:
            database.execute("insert into entries values (%s)", [number])

    def is_healthy(self) -> bool:
        views = [http(api, "cluster")["members"] for api in self._nodes]
        return all(sorted(member["role"] for member in view) == ["leader", "sync_standby"] for view in views)

    def progress(self) -> int:
        return len(self._load.acknowledged)

    def incidents(self) -> dict[str, int]:
        return {
            "refused inserts": self._load.refused,
            "demotions": count(r"Demoting self \(", *self._nodes.values()),
            "promotions": count("promoted self to leader", *self._nodes.values()),
        }

    def check_safety(self) -> None:
        require(not self._had_two_primaries, "two nodes have accepted writes")
        acknowledged = set(self._load.acknowledged)
        with connect(self._primaries()[0]) as database:
            found = {number for (number,) in database.execute("select number from entries")}
        require(acknowledged <= found, f"{len(acknowledged - found)} acknowledged rows are lost")

    def fail_over(self) -> None:
        primary = self._primaries()[0]
        self._nodes.pop(primary).kill()
        postmaster = (self._directory / f"postgres-{primary}/postmaster.pid").read_text().split()[0]
        os.kill(int(postmaster), signal.SIGKILL)
        wait_until("the replica is promoted", self._primaries)


def connect(api: int) -> psycopg.Connection:
    """Connects to a node's PostgreSQL server."""
    address = f"host=127.0.0.1 port={NODES[api]} user=postgres connect_timeout={REQUEST_SECONDS_MAX}"
    return psycopg.connect(address, autocommit=True)


def accepts_writes(api: int) -> bool:
    """Asks PostgreSQL itself, because Patroni's view can be stale."""
    try:
        with connect(api) as database:
            return database.execute("select pg_is_in_recovery()").fetchone() == (False,)
    except psycopg.OperationalError:
        return False


def configuration(api: int, directory: Path, connect_string: str) -> dict[str, object]:
    """Returns a node's configuration. Patroni requires `loop_wait + 2 * retry_timeout <= ttl`."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    rest, postgres = f"127.0.0.1:{api}", f"127.0.0.1:{NODES[api]}"
    cluster = {"ttl": SESSION_SECONDS, "loop_wait": 2, "retry_timeout": 9, "synchronous_mode": True}
    return {
        "scope": "ledger",
        "name": f"node{api}",
        "zookeeper": {"hosts": connect_string.split(",")},
        "restapi": {"listen": rest, "connect_address": rest},
        "bootstrap": {"dcs": cluster, "initdb": ["no-locale", {"encoding": "UTF8"}, {"auth": "trust"}]},
        "postgresql": {
            "listen": postgres,
            "connect_address": postgres,
            "bin_dir": str(programs),
            "data_dir": str(directory / f"postgres-{api}"),
            "pgpass": str(directory / f"pgpass-{api}"),
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replica"}},
            # A killed server would leave its files in /dev/shm. System V segments end with the trial.
            "parameters": {"unix_socket_directories": "", "dynamic_shared_memory_type": "sysv"},
        },
        # Otherwise Patroni would arm the watchdog of the machine.
        "watchdog": {"mode": "off"},
    }
