"""A pytest plugin that runs kazoo's own test suite against members that a Rust test starts.

    pytest -p ensemble_plugin --pyargs kazoo.tests

tests/suite/third_party/clients/kazoo_suite.rs runs this command. kazoo's tests start ZooKeeper
through `kazoo.testing.common`, which this plugin replaces. The plugin asks the Rust test to start and
stop members, and reports the result of each test. The two sides exchange one JSON object per line
over standard input and output, so pytest's own output goes to standard error.

If the Rust test has set up TLS with SASL, every `KazooClient` gets the matching options.
"""

import json
import os
import signal
import sys
import threading
import types
from typing import Any

import pytest
from client_setup import client_options, tls_options
from kazoo.client import KazooClient

# Duplicate both streams before pytest redirects them.
_replies = os.fdopen(os.dup(0), "r")
_requests = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)
_lock = threading.Lock()


def ask(do, **what):
    with _lock:
        # pytest-timeout interrupts a test with this signal. That must not happen between a request
        # and its reply.
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGALRM})
        try:
            _requests.write(json.dumps({"do": do, **what}) + "\n")
            _requests.flush()
            answer = _replies.readline()
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)

    if not answer:
        sys.exit("the test has closed the standard input")
    return json.loads(answer)


class Member:
    """A server, with the interface that kazoo's tests expect."""

    def __init__(self, member, cluster):
        self.member = member
        self.cluster = cluster
        self.running = False

    @property
    def address(self):
        return self.cluster.addresses[self.member - 1]

    @property
    def secure_address(self):
        raise NotImplementedError("no port for TLS")

    def run(self):
        if not self.running:
            self.running = True
            ask("start", member=self.member)

    def stop(self):
        if self.running:
            self.running = False
            ask("stop", member=self.member)


class Cluster:
    """An ensemble, with the interface that kazoo's tests expect.

    The real ensemble is created on first use, and lasts until the next `terminate`.
    """

    def __init__(
        self, size, configuration_entries=(), java_system_properties=(), jaas_config=None, **_unused
    ):
        self.options = {
            "members": size,
            "lines": list(configuration_entries),
            "flags": ["-Dreadonlymode.enabled=true", *java_system_properties],
            "jaas": jaas_config,
        }
        self.members = [Member(member, self) for member in range(1, size + 1)]
        self.known_addresses = None

    def __getitem__(self, index):
        return self.members[index]

    def __iter__(self):
        return iter(self.members)

    @property
    def addresses(self):
        if self.known_addresses is None:
            self.known_addresses = ask("prepare", **self.options)["addresses"]
        return self.known_addresses

    def start(self):
        assert self.addresses
        for member in self:
            member.run()
        ask("wait")

    def terminate(self):
        if self.known_addresses is not None:
            ask("end")
            self.known_addresses = None
        for member in self:
            member.running = False

    def get_logs(self):
        return []


sys.modules["kazoo.testing.common"] = types.ModuleType("kazoo.testing.common")
sys.modules["kazoo.testing.common"].ZookeeperCluster = Cluster

_selected = os.environ.get("ENSEMBLE_TESTS")
_outcomes = {}


def _name(nodeid):
    return nodeid.rpartition("kazoo/tests/")[2]


class LockHolder:
    """Replaces `active_thread` in kazoo's lock tests, so that the test thread sees every release.

    Two tests wait until nobody holds the lock. On any server, they would hang if the next contender
    took the lock before the test thread woke up. The contenders still see the true holder, and check
    that they hold the lock alone.
    """

    def __init__(self):
        self.name = None
        self.has_unseen_release = False

    def __set__(self, _test, name):
        self.has_unseen_release |= name is None and self.name is not None
        self.name = name

    def __get__(self, _test, _class=None):
        if self.has_unseen_release and threading.current_thread() is threading.main_thread():
            self.has_unseen_release = False
            return None
        return self.name


@pytest.fixture(autouse=True)
def show_each_release(request, monkeypatch):
    if request.node.nodeid.endswith(("::KazooLockTests::test_lock", "::KazooLockTests::test_rw_lock")):
        monkeypatch.setattr(request.cls, "active_thread", LockHolder(), raising=False)


@pytest.fixture(autouse=True)
def apply_client_setup(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    has_own_logins = "test_sasl.py::" in request.node.nodeid
    initialize = KazooClient.__init__

    def initialize_with_setup(client: KazooClient, *arguments: Any, **options: Any) -> None:
        defaults = tls_options() if has_own_logins else client_options()
        initialize(client, *arguments, **{**defaults, **options})

    monkeypatch.setattr(KazooClient, "__init__", initialize_with_setup)


@pytest.fixture(autouse=True)
def finish_login_at_start(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes `start` wait for the login in the tests that stop a member right after `start`.

    kazoo mistakes a connection that closes during the login for a wrong password, and gives up.
    """
    start = KazooClient.start

    def start_and_log_in(client: KazooClient, *arguments: Any, **options: Any) -> None:
        start(client, *arguments, **options)
        client.exists("/")

    stops_member = request.node.name.startswith(("test_update_host_list", "test_request_queuing_"))
    if stops_member and client_options():
        monkeypatch.setattr(KazooClient, "start", start_and_log_in)


def pytest_collection_modifyitems(items):
    if _selected is not None:
        items[:] = [item for item in items if _name(item.nodeid) in _selected.split("\n")]


def pytest_runtest_logreport(report):
    outcome, text = _outcomes.get(report.nodeid, ("passed", ""))
    if report.failed and outcome == "passed":
        outcome, text = "failed" if report.when == "call" else f"failed in {report.when}", report.longreprtext
    elif report.skipped and outcome == "passed":
        outcome, text = "skipped", report.longreprtext
    _outcomes[report.nodeid] = outcome, text


def pytest_runtest_logfinish(nodeid):
    outcome, text = _outcomes.pop(nodeid)
    ask("note", test=_name(nodeid), outcome=outcome, text=text)
