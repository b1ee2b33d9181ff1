"""Measures how long clients cannot write when `docker kill` ends the leader's container.

    make image && python3 tests/tools/bench/container_kills.py [--tls] [--kills 50]

It needs kazoo, and starts `docker-compose.yml` as a project of its own, on the ports 12181 to 12183.
A client at each follower writes every few milliseconds, and the longer of their pauses counts.
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kazoo.client import KazooClient

CHECKOUT = Path(__file__).resolve().parents[3]
PORTS = {"corral1": 12181, "corral2": 12182, "corral3": 12183}

# The clients write for this long before the kill, and for this long after `docker kill` has returned.
SECONDS_BEFORE = 0.5
SECONDS_AFTER = 2.0


def run(*command: str) -> str:
    """Returns the output of a command that must succeed."""
    return subprocess.run(command, check=True, cwd=CHECKOUT, stdout=subprocess.PIPE, text=True).stdout.strip()


def write_tls_settings(directory: Path) -> Path:
    """Returns a compose file that gives all members one self-signed certificate with an RSA key."""
    key, certificate = directory / "key.pem", directory / "certificate.pem"
    names = ",".join(f"DNS:{member}" for member in PORTS)
    request = ["-x509", "-newkey", "rsa:2048", "-noenc", "-subj", "/CN=corral"]
    files = ["-keyout", str(key), "-out", str(certificate)]
    run("openssl", "req", *request, "-addext", f"subjectAltName={names}", *files)
    (directory / "member.pem").write_text(key.read_text() + certificate.read_text())

    # The members run as another user.
    directory.chmod(0o755)

    keys = [
        "quorumListenOnAllIPs=true",
        "sslQuorum=true",
        "ssl.quorum.keyStore.location=/tls/member.pem",
        "ssl.quorum.trustStore.location=/tls/certificate.pem",
    ]
    service = {"volumes": [f"{directory}:/tls:ro"], "environment": {"ZOO_CFG_EXTRA": " ".join(keys)}}
    settings = directory / "compose.json"
    settings.write_text(json.dumps({"services": dict.fromkeys(PORTS, service)}))
    return settings


def longest_pause(client: KazooClient, done: threading.Event) -> float:
    """Writes until `done` is set, and returns the longest time between two replies."""
    last, longest = time.monotonic(), 0.0

    while not done.is_set():
        client.set("/", b"")
        now = time.monotonic()
        last, longest = now, max(longest, now - last)
        time.sleep(0.002)
    return longest


def kill_leader(compose: list[str]) -> float:
    """Returns the pause in seconds. All members serve again on return."""
    clients = {member: KazooClient(f"127.0.0.1:{port}") for member, port in PORTS.items()}
    for client in clients.values():
        client.start()

    (leader,) = (member for member, client in clients.items() if "Mode: leader" in client.command(b"srvr"))
    container = run(*compose, "ps", "-q", leader)
    clients[leader].stop()
    writers = [client for member, client in clients.items() if member != leader]

    done = threading.Event()
    with ThreadPoolExecutor() as threads:
        pauses = [threads.submit(longest_pause, writer, done) for writer in writers]
        try:
            time.sleep(SECONDS_BEFORE)
            run("docker", "kill", container)
            time.sleep(SECONDS_AFTER)
        finally:
            done.set()

    for client in clients.values():
        client.stop()
        client.close()

    run("docker", "start", container)
    run("deploy/docker/wait-healthy.sh")
    return max(pause.result() for pause in pauses)


def main() -> None:
    """Prints each pause, and then the median and the maximum."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--tls", action="store_true", help="use TLS between the members")
    parser.add_argument("--kills", type=int, default=50, help="the number of kills")
    arguments = parser.parse_args()

    has_plugin = subprocess.run(["docker", "compose", "version"], check=False, capture_output=True)
    compose = ["docker", "compose"] if has_plugin.returncode == 0 else ["docker-compose"]
    os.environ["COMPOSE_PROJECT_NAME"] = "corral-kills"
    for number, port in enumerate(PORTS.values(), start=1):
        os.environ[f"CORRAL_PORT_{number}"] = str(port)
        os.environ[f"CORRAL_CONSOLE_PORT_{number}"] = "0"

    pauses = []
    with tempfile.TemporaryDirectory() as directory:
        if arguments.tls:
            os.environ["COMPOSE_FILE"] = f"docker-compose.yml:{write_tls_settings(Path(directory))}"
        try:
            run(*compose, "up", "--detach", "--no-build")
            run("deploy/docker/wait-healthy.sh")
            for number in range(1, arguments.kills + 1):
                pauses.append(kill_leader(compose) * 1000)
                print(f"kill {number}: {pauses[-1]:.0f} ms", flush=True)
        finally:
            run(*compose, "down", "--volumes")

    print(f"median {statistics.median(pauses):.0f} ms, maximum {max(pauses):.0f} ms")


if __name__ == "__main__":
    main()
