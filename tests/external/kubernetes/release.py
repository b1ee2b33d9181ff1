"""Drives one Helm release of the chart, and checks that real clients lose no writes meanwhile.

scenarios.py builds its tests from `Release`, which wraps helm and kubectl, and from `writers`.
"""

import json
import math
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
CHART = str(HERE / "../../../deploy/helm")
IMAGE, JAVA_IMAGE, PREVIOUS_IMAGE = (f"corral:on-cluster{suffix}" for suffix in ["", "-java", "-previous"])


def run(*command: str, stdin: str = "", fails: bool = False) -> str:
    """Runs a command, and returns its output. The command must succeed, or fail if `fails` is set."""
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    assert (result.returncode != 0) == fails, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout + (result.stderr if fails else "")


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 300
    while not holds():
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(1)


class Release:
    """The release `zk` in its own namespace, which enforces the `restricted` Pod Security level."""

    def __init__(self, namespace: str) -> None:
        self.namespace, self.connect_string = namespace, ""
        run("kubectl", "create", "namespace", namespace)
        run("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")

    def kubectl(self, *arguments: str, stdin: str = "", fails: bool = False) -> str:
        return run("kubectl", "--namespace", self.namespace, *arguments, stdin=stdin, fails=fails)

    def helm(self, *arguments: str, fails: bool = False) -> str:
        return run("helm", "--namespace", self.namespace, *arguments, fails=fails)

    def command(self, *values: str, chart: str = CHART, wait: bool = True) -> list[str]:
        command = ["helm", "upgrade", "--install", "--namespace", self.namespace, "zk", chart]
        command += ["--reset-then-reuse-values", *(["--wait"] if wait else [])]
        return command + [f"--set={value}" for value in values]

    def install(self, *values: str, chart: str = CHART, wait: bool = True) -> None:
        # Several scenarios may share a node with two cores.
        self.upgrade(f"image={IMAGE}", "resources.requests.cpu=100m", *values, chart=chart, wait=wait)

    def install_chart_of(self, commit: str, *values: str) -> None:
        archive = subprocess.check_output(["git", "-C", HERE / "../../..", "archive", commit, "deploy/helm"])
        with tempfile.TemporaryDirectory() as directory:
            subprocess.run(["tar", "-xC", directory], input=archive, check=True)
            self.install(*values, chart=f"{directory}/deploy/helm")

    def upgrade(self, *values: str, chart: str = CHART, wait: bool = True) -> None:
        notes = run(*self.command(*values, chart=chart, wait=wait))
        if printed := re.search(r"connect to:\s+(\S+)", notes):
            self.connect_string = printed[1]

    def refuses(self, *values: str) -> str:
        """Returns the message of an upgrade that must fail and leave the StatefulSet as it is."""
        before = self.get("statefulset", "zk-corral")["spec"]
        message = run(*self.command(*values), fails=True)
        assert self.get("statefulset", "zk-corral")["spec"] == before, values
        return message

    def get(self, *what: str) -> Any:
        return json.loads(self.kubectl("get", *what, "--output=json"))

    def pods(self) -> dict[str, tuple[str, bool]]:
        """Maps the name of each member's pod to its uid and whether it is ready."""
        pods = self.get("pods", "--selector=app.kubernetes.io/component=member")["items"]
        ready = lambda pod: any(status["ready"] for status in pod["status"].get("containerStatuses", []))
        return {pod["metadata"]["name"]: (pod["metadata"]["uid"], ready(pod)) for pod in pods}

    def corral(self, *arguments: str, pod: int = 0, fails: bool = False) -> str:
        return self.kubectl("exec", f"zk-corral-{pod}", "--", "corral", *arguments, fails=fails)

    def evict(self, pod: str) -> None:
        """Evicts a pod as a node drain does, and waits until it has been replaced."""
        self.kubectl("wait", "pdb/zk-corral", "--for=jsonpath={.status.disruptionsAllowed}=1")
        uid = self.pods()[pod][0]
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        path = f"/api/v1/namespaces/{self.namespace}/pods/{pod}/eviction"
        self.kubectl("create", f"--raw={path}", "--filename=-", stdin=eviction)
        wait_until(f"{pod} was replaced", lambda: self.pods().get(pod, (uid,))[0] != uid)

    def wait_until_ready(self, members: int = 3) -> None:
        wait_until("all were ready", lambda: [pod[1] for pod in self.pods().values()] == [True] * members)

    def describe(self) -> None:
        """Prints the pods, events and logs, to diagnose a failure."""
        kubectl = ["kubectl", "--namespace", self.namespace]
        logs = [
            "logs",
            "--selector=app.kubernetes.io/instance=zk",
            "--prefix",
            "--tail=60",
            "--ignore-errors",
        ]
        for arguments in [["get", "pods,events"], logs]:
            subprocess.run(kubectl + arguments, check=False)


@contextmanager
def writers(
    connect_string: str, timeout: int = 10, kazoo: int = 3, short_lived: int = 0, max_stall: float = math.inf
) -> Iterator[None]:
    """Runs two Java writers, and the given numbers of kazoo writers, during the block.

    None may lose its session or an acknowledged write, or stall for more than `max_stall` seconds.
    """
    programs = [
        ("java", 2, ["java", "-Xmx64m", "Writer"]),
        ("kazoo", kazoo, [sys.executable, str(HERE / "writer.py")]),
        ("short-lived", short_lived, [sys.executable, str(HERE / "short_lived_writer.py")]),
    ]
    with tempfile.TemporaryDirectory() as directory:
        clients = {}
        for kind, count, program in programs:
            for number in range(1, count + 1):
                log = Path(directory, f"{kind}-{number}")
                with log.open("w") as out, log.with_suffix(".err").open("w") as errors:
                    command = [*program, connect_string, str(timeout)]
                    clients[log] = subprocess.Popen(command, stdout=out, stderr=errors)

        def wait_for_writes() -> None:
            for log, client in clients.items():
                size = log.stat().st_size
                while log.stat().st_size == size:
                    assert client.poll() is None, f"{log.name}: {log.with_suffix('.err').read_text()[-2000:]}"
                    assert time.time() - log.stat().st_mtime < 300, f"{log.name} does not write"
                    time.sleep(0.1)

        try:
            wait_for_writes()
            started = time.time()
            yield
            wait_for_writes()
        finally:
            for client in clients.values():
                client.kill()
                client.wait()

        stalled = []
        for log in clients:
            writes = [
                (float(at), int(version)) for at, version in map(str.split, log.read_text().splitlines())
            ]
            assert all(a[1] < b[1] for a, b in pairwise(writes)), f"{log.name} has lost a write"
            stall, at = max((b[0] - a[0], a[0]) for a, b in pairwise(writes) if b[0] > started)
            moment = time.strftime("%T", time.gmtime(at))
            print(f"  {log.name}: {len(writes)} writes, none lost; longest stall {stall:.2f} s, at {moment}")
            if stall > max_stall:
                stalled.append(log.name)
        assert not stalled, f"stalled for more than {max_stall} s: {', '.join(stalled)}"
