"""Drives Vault: an active server and a standby, with ZooKeeper as their storage and their lock."""

import json
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from application import Application, Load, Node, count, http
from ensemble import SESSION_SECONDS
from waiting import require, wait_until

# The servers are identified by their API ports. Each uses the next port for its cluster traffic.
PORTS = (8200, 8210)

# Disables update checks and usage reports. Vault's Snowflake driver would otherwise query the
# metadata services of several cloud providers at startup.
OFFLINE = {
    "CHECKPOINT_DISABLE": "1",
    "OPTOUT_LICENSE_REPORTING": "true",
    "SNOWFLAKE_DISABLE_PLATFORM_DETECTION": "true",
}


class Vault(Application):
    """Writes secrets to the active server."""

    package = "vault"
    connections = 2
    # Vault does not retry storage requests, so a write fails if it happens to be in flight when
    # the connection closes.
    uncompared = ("refused writes",)
    # Vault requests a session timeout of 1 s, which is not configurable.
    settings = f"minSessionTimeout={SESSION_SECONDS * 1000}\n"

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        self._nodes: dict[int, Node] = {}
        for port in PORTS:
            file = directory / f"vault-{port}.json"
            file.write_text(json.dumps(configuration(port, connect_string)))
            command = [str(package / "bin/vault"), "server", f"-config={file}"]
            self._nodes[port] = Node(
                directory / f"vault-{port}.log", command, OFFLINE | {"HOME": str(directory)}
            )
            wait_until("the server answers", lambda port=port: http(port, "v1/sys/seal-status"))

        keys = http(PORTS[0], "v1/sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self._token = keys["root_token"]
        for port in PORTS:
            http(port, "v1/sys/unseal", {"key": keys["keys"][0]})
        wait_until("one server is active", self.is_healthy)
        self._request("sys/mounts/secret", {"type": "kv"})

        self._had_two_active = False
        self._load = Load(self._write, OSError)
        # A write can block for as long as a fault lasts, so a separate thread samples the roles.
        Load(self._sample_roles, OSError)

    def _active(self) -> list[int]:
        active = []
        for port in list(self._nodes):
            with suppress(OSError):
                if is_active(port):
                    active.append(port)
        return active

    def _sample_roles(self, _number: int) -> None:
        # Check twice: the servers are polled in sequence, so a handover can look like two active ones.
        self._had_two_active |= len(self._active()) > 1 and len(self._active()) > 1

    def _request(self, path: str, body: object = None) -> Any:
        active = self._active()
        if not active:
            raise OSError("no server is active")
        return http(active[0], f"v1/{path}", body, {"X-Vault-Token": self._token})

    def _write(self, number: int) -> None:
        self._request(f"secret/{number}", {"number": number})

    def _is_stored(self, number: int) -> bool:
        try:
            return self._request(f"secret/{number}")["data"] == {"number": number}
        except HTTPError as error:
            if error.code != 404:
                raise
            return False

    def is_healthy(self) -> bool:
        return sorted(map(is_active, self._nodes)) == [False, True]

    def progress(self) -> int:
        return len(self._load.acknowledged)

    def incidents(self) -> dict[str, int]:
        return {
            "refused writes": self._load.refused,
            "step-downs": count("leadership lost", *self._nodes.values()),
            "takeovers": count("acquired lock, enabling active operation", *self._nodes.values()),
        }

    def check_safety(self) -> None:
        require(not self._had_two_active, "two servers were active")
        lost = [number for number in list(self._load.acknowledged) if not self._is_stored(number)]
        require(not lost, f"{len(lost)} acknowledged secrets are lost")

    def fail_over(self) -> None:
        self._nodes.pop(self._active()[0]).kill()
        wait_until("the standby is active", self._active)


def is_active(port: int) -> bool:
    """Asks the server itself. Unlike `sys/health`, this needs no storage access on an active server."""
    return http(port, "v1/sys/leader")["is_self"]


def configuration(port: int, connect_string: str) -> dict[str, object]:
    """Returns a server's configuration. Without a `telemetry` section, no metrics leave the process."""
    return {
        "storage": {"zookeeper": {"address": connect_string, "path": "vault/"}},
        "listener": {"tcp": {"address": f"127.0.0.1:{port}", "tls_disable": True}},
        "api_addr": f"http://127.0.0.1:{port}",
        "cluster_addr": f"https://127.0.0.1:{port + 1}",
        "disable_mlock": True,
        # With its cache, Vault would return a secret that the storage has lost.
        "disable_cache": True,
    }
