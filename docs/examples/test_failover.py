"""Tests an application against a dead leader and an expired session. Run it with pytest."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient, KazooState

# The ensemble takes nine ports, beginning with this one.
PORT = int(os.environ.get("FIRST_PORT", "12181"))
HOSTS = ",".join(f"127.0.0.1:{PORT + n}" for n in range(3))


class Worker:
    """The application: it registers itself in each of its sessions."""

    def __init__(self) -> None:
        self.client = KazooClient(HOSTS, command_retry={"max_tries": 10})
        self.client.add_listener(self.on_state)
        self.client.start()

    def on_state(self, state: str) -> None:
        if state == KazooState.CONNECTED:
            # A listener must not block. In an old session, this fails because the znode exists.
            self.client.create_async("/worker", ephemeral=True)

    def registered_session(self) -> int | None:
        stat = self.client.retry(self.client.exists, "/worker")
        return int(stat.ephemeralOwner) if stat else None


def corral(*arguments: str) -> bool:
    return subprocess.run(["corral", *arguments], check=False).returncode == 0


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@pytest.fixture
def ensemble(tmp_path: Path) -> Iterator[Path]:
    ports = [f"--client-port={PORT}", f"--peer-port={PORT + 3}", f"--admin-port={PORT + 6}"]
    with subprocess.Popen(["corral", "ensemble", f"--dir={tmp_path}", *ports]) as members:
        try:
            wait_until(lambda: corral("health", "--in-sync=all", HOSTS))
            yield tmp_path
        finally:
            members.terminate()


@pytest.fixture
def worker(ensemble: Path) -> Iterator[Worker]:
    worker = Worker()
    wait_until(worker.registered_session)
    yield worker
    worker.client.stop()


def test_worker_stays_registered_when_the_leader_dies(ensemble: Path, worker: Worker) -> None:
    session = worker.registered_session()

    assert corral("leader", "1", "--server", HOSTS)
    os.kill(int((ensemble / "1/data/zookeeper_server.pid").read_text()), signal.SIGKILL)

    worker.client.retry(worker.client.set, "/worker", b"still here")
    assert worker.registered_session() == session


def test_worker_registers_again_after_an_expiry(worker: Worker) -> None:
    session = worker.registered_session()

    assert corral("end-session", f"{session:#x}", "--server", HOSTS)

    wait_until(lambda: worker.registered_session() not in (None, session))
