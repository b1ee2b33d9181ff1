"""Defines what a trial asks of an application, and runs the application's processes and its load."""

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

# Several of these run on two cores, beside the servers.
JAVA = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
DRIVERS = Path(__file__).with_name("drivers")

REQUEST_SECONDS_MAX = 60
LOAD_INTERVAL = 0.25
LOAD_REQUESTS_MAX = 10_000

log = logging.getLogger("application")


class Node:
    """A process of an application. Its log has the output of all its starts."""

    def __init__(self, log_file: Path, command: list[str], environment: dict[str, str] | None = None) -> None:
        self._log_file = log_file
        self._command = command
        self._environment = os.environ | (environment or {})
        self.start()

    def start(self) -> None:
        """Starts the process, also after it has ended."""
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
        """Whether the process of the latest start runs."""
        return self._process.poll() is None

    def kill(self) -> None:
        """Ends the process as `kill -9` does."""
        self._process.kill()
        self._process.wait()

    def find(self, pattern: str) -> list[str]:
        """All matches of a regular expression in the log."""
        return re.findall(pattern, self._log_file.read_text(errors="replace"), re.MULTILINE)


def count(pattern: str, *nodes: Node) -> int:
    """The number of matches in the logs of the nodes."""
    return sum(len(node.find(pattern)) for node in nodes)


class Load:
    """Sends one numbered request after the other, and repeats none."""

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
    """A driver. Its constructor starts the application and the work that it does all the time."""

    # The argument of `install.sh`.
    package: ClassVar[str]
    # The number of connections to the ensemble while all nodes run.
    connections: ClassVar[int]
    # Incidents that are only reported, because their number depends on timing or has no control.
    uncompared: ClassVar[tuple[str, ...]] = ()
    # Whether it connects to `corral.keeperPort` once Corral has replaced ZooKeeper.
    wants_keeper_port: ClassVar[bool] = False
    # Whether it connects to `secureClientPort`, with the files of `Certificates(folder)`.
    wants_tls: ClassVar[bool] = False
    # Further lines of `zoo.cfg`, for both servers.
    settings: ClassVar[str] = ""

    @abstractmethod
    def __init__(self, package: Path, folder: Path, connect_string: str) -> None: ...

    @abstractmethod
    def is_healthy(self) -> bool:
        """Whether one node is active, and the others are ready to take over."""

    @abstractmethod
    def progress(self) -> int:
        """A number that grows with each piece of finished work."""

    @abstractmethod
    def incidents(self) -> dict[str, int]:
        """How often each kind of trouble has happened since the start."""

    @abstractmethod
    def check_safety(self) -> None:
        """Requires that no acknowledged work is lost, and that no two nodes were active."""

    @abstractmethod
    def fail_over(self) -> None:
        """Kills the active node, and waits until another one has taken over."""

    def use_keeper_extensions(self) -> None:
        """Adds the work that needs the Keeper port. All connections go to that port from now on."""

    def measure(self) -> dict[str, float]:
        """Figures to print for both servers, by their names. It is called after all faults."""
        return {}


def http(port: int, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    """Sends a request to a node, and returns its JSON, if any. A refusal is an `OSError`."""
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
            # A master of Spark that is still starting answers with a page.
            raise OSError(f"the answer is not JSON: {error}") from error


def compile_java(name: str, package: Path, folder: Path) -> list[str]:
    """Compiles a class of a driver. Returns the `java` command for it and for the package's jars."""
    classes, source = folder / "classes", DRIVERS / f"{name}.java"
    class_path = f"{classes}:{package}/jars/*"
    subprocess.run(
        ["javac", "-proc:none", "-nowarn", "-cp", class_path, "-d", classes, source],
        stdout=sys.stderr,
        check=True,
    )
    logging_option = f"-Dlog4j2.configurationFile={DRIVERS}/log4j2.properties"
    return [*JAVA, logging_option, f"-Djava.io.tmpdir={folder}", "-cp", class_path]
