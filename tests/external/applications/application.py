"""Defines the interface between a trial and the driver of an application.

Each module in drivers/ implements `Application` for one product, and trial.py calls it. A driver
starts the product's processes with `Node`, and keeps them busy with `Load`.
"""

import json
import logging
import os
import re
import subprocess
import sys
import threading
import time
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path
from typing import Any, ClassVar

from ensemble import APPLICATION_GROUP

# A small JVM, because several of them share two cores with the servers.
JAVA = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
DRIVERS = Path(__file__).with_name("drivers")

REQUEST_SECONDS_MAX = 60
LOAD_INTERVAL = 0.25
LOAD_REQUESTS_MAX = 10_000

log = logging.getLogger("application")


class Node:
    """One process of an application. Its log file accumulates across restarts."""

    def __init__(self, log_file: Path, command: list[str], environment: dict[str, str] | None = None) -> None:
        self._log_file = log_file
        self._command = command
        self._environment = os.environ | (environment or {})
        self.start()

    def start(self) -> None:
        """Starts the process, or restarts it after it has exited."""
        with open(self._log_file, "ab") as output:
            self._process = subprocess.Popen(
                self._command,
                cwd=self._log_file.parent,
                env=self._environment,
                group=APPLICATION_GROUP,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    def is_running(self) -> bool:
        """Returns whether the most recently started process is still running."""
        return self._process.poll() is None

    def kill(self) -> None:
        """Kills the process with SIGKILL, and waits for it to exit."""
        self._process.kill()
        self._process.wait()

    def find(self, pattern: str) -> list[str]:
        """Returns all matches of a regular expression in the log."""
        return re.findall(pattern, self._log_file.read_text(errors="replace"), re.MULTILINE)


def count(pattern: str, *nodes: Node) -> int:
    """Returns the number of matches in the logs of the nodes."""
    return sum(len(node.find(pattern)) for node in nodes)


class Load:
    """Sends numbered requests one at a time on a background thread, and never retries one."""

    def __init__(self, request: Callable[[int], None], refusal: type[Exception]) -> None:
        self.acknowledged: list[int] = []
        self.refused = 0
        threading.Thread(target=self._run, args=[request, refusal], daemon=True).start()

    def _run(self, request: Callable[[int], None], refusal: type[Exception]) -> None:
        for number in range(LOAD_REQUESTS_MAX):
            try:
                request(number)
                self.acknowledged.append(number)
            except refusal as error:
                log.warning("request %d refused: %s", number, error)
                self.refused += 1
            time.sleep(LOAD_INTERVAL)


class Application(ABC):
    """The base class of drivers. The constructor starts the application and its workload."""

    # The name of the package, as `install.sh` expects it.
    package: ClassVar[str]
    # The number of connections to the ensemble while all nodes are running.
    connections: ClassVar[int]
    # Incidents that are reported but not compared, because their count depends on timing or has no
    # counterpart on ZooKeeper.
    uncompared: ClassVar[tuple[str, ...]] = ()
    # Whether the application connects to `corral.keeperPort` once Corral has replaced ZooKeeper.
    wants_keeper_port: ClassVar[bool] = False
    # Whether the application connects to `secureClientPort`, with the files of `Certificates(directory)`.
    wants_tls: ClassVar[bool] = False
    # Additional lines of `zoo.cfg`, for both servers.
    settings: ClassVar[str] = ""

    @abstractmethod
    def __init__(self, package: Path, directory: Path, connect_string: str) -> None: ...

    @abstractmethod
    def is_healthy(self) -> bool:
        """Returns whether one node is active and the others are ready to take over."""

    @abstractmethod
    def progress(self) -> int:
        """Returns a counter that grows with each completed unit of work."""

    @abstractmethod
    def incidents(self) -> dict[str, int]:
        """Returns how often each kind of incident has occurred since the start."""

    @abstractmethod
    def check_safety(self) -> None:
        """Checks that no acknowledged work is lost, and that two nodes were never active at once."""

    @abstractmethod
    def fail_over(self) -> None:
        """Kills the active node, and waits until another one has taken over."""

    def use_keeper_extensions(self) -> None:
        """Enables the work that needs the Keeper port. Called once all connections use that port."""

    def measure(self) -> dict[str, float]:
        """Returns named measurements to print for both servers. Called after the last fault."""
        return {}


def http(port: int, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    """Sends a request to a node, and returns the JSON reply, if any. Raises `OSError` on failure."""
    content = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"} | (headers or {})
    request = urllib.request.Request(f"http://127.0.0.1:{port}/{path}", content, headers)

    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(request, timeout=REQUEST_SECONDS_MAX) as reply:
        if reply.status == HTTPStatus.NO_CONTENT:
            return None
        try:
            return json.load(reply)
        except json.JSONDecodeError as error:
            # A Spark master that is still starting replies with a web page.
            raise OSError(f"the answer is not JSON: {error}") from error


def compile_java(name: str, package: Path, directory: Path) -> list[str]:
    """Compiles a driver's Java class. Returns a `java` command with the class and the package's jars."""
    classes, source = directory / "classes", DRIVERS / f"{name}.java"
    class_path = f"{classes}:{package}/jars/*"
    subprocess.run(
        ["javac", "-proc:none", "-nowarn", "-cp", class_path, "-d", classes, source],
        stdout=sys.stderr,
        check=True,
    )

    logging_option = f"-Dlog4j2.configurationFile={DRIVERS}/log4j2.properties"
    return [*JAVA, logging_option, f"-Djava.io.tmpdir={directory}", "-cp", class_path]
