"""Drives two ClickHouse nodes, each embedded in a Python process by chdb (see clickhouse_node.py).

chdb opens no port for other replicas, so a ReplicatedMergeTree table can register itself, but
cannot accept inserts.
"""

import statistics
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from application import DRIVERS, Application, Load, Node, http
from ensemble import SESSION_SECONDS
from waiting import CheckFailed, require, wait_until

# The nodes are identified by their HTTP ports. The first one is killed at the end.
FIRST, SECOND, MEASURED = 8123, 8124, 8125
BUCKET_PORT = 9000

SELECTS = 31
SELECT_REQUESTS_MAX = 5

# All chdb nodes have the same UUID. With a shared `sessions_path`, each node would mistake the
# other's session for an older one of its own, and end it.
CONFIGURATION = """\
<clickhouse>
  <logger><console>1</console><level>information</level></logger>
  <send_crash_reports><enabled>false</enabled></send_crash_reports>
  <zookeeper>{members}<sessions_path>/sessions-{port}</sessions_path></zookeeper>
  <keeper_map_path_prefix>/maps</keeper_map_path_prefix>
  <allow_experimental_transactions>1</allow_experimental_transactions>
</clickhouse>
"""

# The queue copies each file in the bucket into `queued`. A killed node leaves its claim on a file
# behind, by default for an hour.
TABLES = [
    "CREATE TABLE inserted (n Int64) ENGINE = KeeperMap('/inserted') PRIMARY KEY n",
    "CREATE TABLE queued (n Int64) ENGINE = KeeperMap('/queued') PRIMARY KEY n",
    "CREATE TABLE committed (n Int64) ENGINE = MergeTree ORDER BY n",
    f"""CREATE TABLE queue (n Int64) ENGINE = S3Queue('http://127.0.0.1:{BUCKET_PORT}/files/*', NOSIGN, CSV)
        SETTINGS mode = 'unordered', keeper_path = '/queue', polling_max_timeout_ms = 1000,
            persistent_processing_node_ttl_seconds = {SESSION_SECONDS},
            cleanup_interval_min_ms = 5000, cleanup_interval_max_ms = 5000""",
    "CREATE MATERIALIZED VIEW copy TO queued AS SELECT n FROM queue",
]


class ClickHouse(Application):
    """A unit of work is a row for KeeperMap, a file for S3Queue and, on Corral, two transactions."""

    package = "chdb"
    connections = 2
    wants_keeper_port = True
    # The trial on ZooKeeper runs no transactions.
    uncompared = ("refused transactions",)

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        self._package, self._directory, self._connect_string = package, directory, connect_string
        self._has_extensions = False
        self._inserted: list[int] = []
        self._committed: list[int] = []
        self._refused_transactions = 0
        self._generation = 0

        bucket = Bucket(self._inserted)
        threading.Thread(target=bucket.serve_forever, daemon=True).start()

        self._nodes = {port: self._start(port) for port in (FIRST, SECOND)}
        for port in self._nodes:
            checked(port, *TABLES)
        self._replace_replicas()
        self._load = Load(self._work, OSError)

    def _start(self, port: int) -> Node:
        home = self._directory / f"clickhouse-{port}"
        home.mkdir()
        addresses = [server.split(":") for server in self._connect_string.split(",")]
        members = "".join(
            "<node><host>{}</host><port>{}</port></node>".format(*address) for address in addresses
        )
        (home / "config.xml").write_text(CONFIGURATION.format(members=members, port=port))

        program = [sys.executable, "-B", str(DRIVERS / "clickhouse_node.py")]
        command = [*program, str(self._package), str(home), str(port)]
        node = Node(home.with_suffix(".log"), command, {"AWS_EC2_METADATA_DISABLED": "true"})
        wait_until("the node answers", lambda: query(port, "SET async_insert = 0", "SELECT 1"))
        return node

    def _work(self, number: int) -> None:
        ports = list(self._nodes)
        query(ports[number % len(ports)], f"INSERT INTO inserted SELECT {number}")
        self._inserted.append(number)

        if not self._has_extensions:
            return
        try:
            query(SECOND, "BEGIN TRANSACTION", "INSERT INTO committed SELECT -1", "ROLLBACK")
            query(SECOND, "BEGIN TRANSACTION", f"INSERT INTO committed SELECT {number}", "COMMIT")
            self._committed.append(number)
        except OSError:
            self._refused_transactions += 1

    def _replace_replicas(self) -> None:
        """Recreates the table with a different column, which fails if the old one left znodes behind."""
        self._generation += 1
        for port in self._nodes:
            checked(port, "DROP TABLE IF EXISTS replica SYNC")
        for port in self._nodes:
            engine = f"ReplicatedMergeTree('/replicated', '{port}') ORDER BY ()"
            checked(port, f"CREATE TABLE replica (n{self._generation} Int64) ENGINE = {engine}")

    def use_keeper_extensions(self) -> None:
        self._has_extensions = True

    def is_healthy(self) -> bool:
        return all(query(port, "SELECT count() FROM inserted WHERE n = 0") for port in self._nodes)

    def progress(self) -> int:
        return len(self._committed if self._has_extensions else self._inserted)

    def incidents(self) -> dict[str, int]:
        return {"refused inserts": self._load.refused, "refused transactions": self._refused_transactions}

    def check_safety(self) -> None:
        inserted, committed = set(self._inserted), set(self._committed)
        for port in self._nodes:
            # This node's member may lag behind the other node's.
            wait_until("no inserted row is lost", lambda port=port: inserted <= rows(port, "inserted"))
        wait_until("the queue has read each file", lambda: inserted <= rows(SECOND, "queued"))

        if self._has_extensions:
            visible = set(checked(SECOND, "SELECT n FROM committed SETTINGS implicit_transaction = 1"))
            require(committed <= visible, f"{len(committed - visible)} committed rows are lost")
            require(-1 not in visible, "a row is visible after its rollback")
        if FIRST in self._nodes:
            self._replace_replicas()

    def fail_over(self) -> None:
        # Both nodes are active. The survivor must read all files.
        self._nodes.pop(FIRST).kill()

        # Once a node has seen another node's claim on a file, it never retries that file, even
        # after it has removed the claim as outdated. Reattaching the table resets that state.
        time.sleep(2 * SESSION_SECONDS)
        checked(SECOND, "DETACH TABLE queue SYNC", "ATTACH TABLE queue")

    def measure(self) -> dict[str, float]:
        # ClickHouse counts requests per process, so measure on a node that has no other work.
        self._start(MEASURED)
        checked(
            MEASURED,
            "CREATE TABLE map (n Int64, value Int64) ENGINE = KeeperMap('/map') PRIMARY KEY n",
            "INSERT INTO map SELECT number, 1 FROM numbers(1000)",
        )

        counter = "SELECT value FROM system.events WHERE event = 'ZooKeeperTransactions'"
        [before] = checked(MEASURED, counter)
        replies = [http(MEASURED, "", ["SELECT sum(value) FROM map"]) for _ in range(SELECTS)]
        requests = (checked(MEASURED, counter)[0] - before) / SELECTS

        require(all(reply["numbers"] == [1000] for reply in replies), "a select has missed rows")
        if self._has_extensions:
            require(requests <= SELECT_REQUESTS_MAX, f"a select takes {requests} requests")
        milliseconds = 1000 * statistics.median(reply["seconds"] for reply in replies)
        return {"requests of a select of 1,000 rows": requests, "its median time in ms": milliseconds}


def query(port: int, *statements: str) -> list[int]:
    """Returns the numbers that the last statement selects. Raises `OSError` if the query fails."""
    return http(port, "", statements)["numbers"]


def checked(port: int, *statements: str) -> list[int]:
    """Like `query`, but a failure ends the trial."""
    try:
        return query(port, *statements)
    except OSError as error:
        raise CheckFailed(f"ClickHouse has refused a query: {error}") from error


def rows(port: int, table: str) -> set[int]:
    """Returns the rows that a node sees in a table."""
    return set(query(port, f"SELECT n FROM {table}"))


class Bucket(ThreadingHTTPServer):
    """A fake S3 bucket with one file for each number in a growing list. The file contains the number."""

    def __init__(self, numbers: list[int]) -> None:
        super().__init__(("127.0.0.1", BUCKET_PORT), BucketRequest)
        self.numbers = numbers


class BucketRequest(BaseHTTPRequestHandler):
    """Lists the files, or returns one. A file's name and content are the same five digits."""

    server: Bucket

    def do_HEAD(self) -> bytes:
        content = self.path.removeprefix("/files/")
        if "list-type" in self.path:
            entry = "<Contents><Key>{0:05}</Key><Size>5</Size><ETag>{0:05}</ETag></Contents>"
            content = (
                f"<ListBucketResult>{''.join(map(entry.format, self.server.numbers))}</ListBucketResult>"
            )

        self.send_response(200)
        self.send_header("Content-Length", str(len(content)))
        self.send_header("ETag", self.path[-5:])
        self.end_headers()
        return content.encode()

    def do_GET(self) -> None:
        self.wfile.write(self.do_HEAD())

    def log_message(self, *_: object) -> None:
        """Keeps the requests out of the trial's log."""
