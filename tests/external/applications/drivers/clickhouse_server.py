"""Drives two ClickHouse servers from Debian's package, which replicate one table."""

import os
import subprocess
import urllib.request
from pathlib import Path

from application import REQUEST_SECONDS_MAX, Application, Load, Node
from waiting import require, wait_until

HTTP_PORTS = (8123, 8124)

CONFIG = """\
<yandex>
  <logger><level>information</level><console>1</console></logger>
  <listen_host>127.0.0.1</listen_host>
  <http_port>{port}</http_port>
  <tcp_port>2{port}</tcp_port>
  <interserver_http_host>127.0.0.1</interserver_http_host>
  <interserver_http_port>1{port}</interserver_http_port>
  <path>{directory}/{port}/</path>
  <mark_cache_size>5368709120</mark_cache_size>
  <timezone>UTC</timezone>
  <profiles><default/></profiles>
  <quotas><default/></quotas>
  <users><default>
    <password/><profile>default</profile><quota>default</quota>
    <networks><ip>127.0.0.1</ip></networks>
  </default></users>
  <zookeeper>{nodes}<root>{root}</root></zookeeper>
</yandex>
"""


class ClickHouseServer(Application):
    """Inserts single rows. At the end, the table is moved to a copy of its znodes."""

    package = "system"
    connections = 2
    # A table is read-only until its server has a new session, and ClickHouse delays opening one.
    uncompared = ("refused inserts",)

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        self._directory, self._connect_string = directory, connect_string
        self._corral("create", "/old")
        self._configure("/old")

        program = str(package / "sbin/clickhouse-server")
        self._nodes = [
            Node(directory / f"{port}.log", [program, f"--config-file={directory}/{port}.xml"])
            for port in HTTP_PORTS
        ]

        for port in HTTP_PORTS:
            wait_until("ClickHouse answers", lambda port=port: _query(port, "SELECT 1"))
            engine = f"ReplicatedMergeTree('/rows', '{port}') ORDER BY n"
            _query(port, f"CREATE TABLE rows (n UInt32) ENGINE = {engine}")

        self._active = HTTP_PORTS[0]
        self._load = Load(self._insert, OSError)

    def is_healthy(self) -> bool:
        query = "SELECT active_replicas FROM system.replicas WHERE NOT is_readonly"
        return all(_query(port, query) == ["2"] for port in HTTP_PORTS)

    def progress(self) -> int:
        return len(self._load.acknowledged)

    def incidents(self) -> dict[str, int]:
        return {"refused inserts": self._load.refused}

    def check_safety(self) -> None:
        rows = set(map(str, list(self._load.acknowledged)))
        wait_until(
            "both replicas have all acknowledged rows",
            lambda: all(rows <= set(_query(port, "SELECT n FROM rows")) for port in HTTP_PORTS),
        )

    def fail_over(self) -> None:
        self._nodes[0].kill()
        self._active = HTTP_PORTS[1]
        self._wait_for_inserts()

        self._nodes[1].kill()
        # If a sequence number is reused, ClickHouse acknowledges an insert but discards it.
        self._corral("copy", "--counters", "all", "/old", "/new")
        self._configure("/new")

        for node in self._nodes:
            node.start()
        wait_until("both replicas are active on the copy", self.is_healthy)
        self._wait_for_inserts()

    def _insert(self, number: int) -> None:
        _query(self._active, f"INSERT INTO rows VALUES ({number})")

    def _wait_for_inserts(self) -> None:
        goal = self.progress() + 20
        wait_until("inserts succeed", lambda: self.progress() >= goal)

    def _configure(self, root: str) -> None:
        servers = (server.split(":") for server in self._connect_string.split(","))
        nodes = "".join(f"<node><host>{host}</host><port>{port}</port></node>" for host, port in servers)
        for port in HTTP_PORTS:
            text = CONFIG.format(port=port, directory=self._directory, nodes=nodes, root=root)
            (self._directory / f"{port}.xml").write_text(text)

    def _corral(self, *arguments: str) -> None:
        command = [os.environ["CORRAL_BIN"], *arguments, "--server", self._connect_string]
        ended = subprocess.run(command, capture_output=True, text=True, check=False)
        require(ended.returncode == 0, f"corral {arguments[0]} has failed: {ended.stderr}")


def _query(port: int, text: str) -> list[str]:
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(f"http://127.0.0.1:{port}/", text.encode(), REQUEST_SECONDS_MAX) as reply:
        return reply.read().decode().splitlines()
