"""Provides kazoo clients to the test scripts, and lets the scripts ask the Rust test for faults.

A script's first argument is the connect string. To have members killed or started, the script prints
a request on standard output, and continues when it reads a line from standard input.
"""

import contextlib
import sys
import time

from kazoo.client import KazooClient, KazooState
from kazoo.retry import KazooRetry

WAIT_MAX = 60
HOSTS = sys.argv[1]


def ask(request):
    print(request, flush=True)
    if not sys.stdin.readline():
        sys.exit("the test has closed the standard input")


def log(text):
    print(text, file=sys.stderr, flush=True)


def until(what, probe):
    end = time.monotonic() + WAIT_MAX
    while not probe():
        if time.monotonic() > end:
            raise AssertionError(f"timed out after {WAIT_MAX} s waiting until {what}")
        time.sleep(0.02)


class Client(KazooClient):
    """A client that counts lost connections, and must never lose its session."""

    def __init__(self):
        retry_forever = {"max_tries": -1, "delay": 0.05, "max_delay": 0.5}
        super().__init__(
            hosts=HOSTS,
            timeout=20,
            randomize_hosts=True,
            connection_retry=KazooRetry(**retry_forever),
            command_retry=KazooRetry(**retry_forever),
        )
        self.suspended = 0
        self.lost = False
        self.add_listener(self._note)

    def _note(self, state):
        if state == KazooState.SUSPENDED:
            self.suspended += 1
        elif state == KazooState.LOST:
            self.lost = True


@contextlib.contextmanager
def clients(count, kind=Client):
    all_clients = [kind() for _ in range(count)]
    try:
        for client in all_clients:
            client.start(timeout=WAIT_MAX)
        sessions = [client.client_id[0] for client in all_clients]
        yield all_clients

        for client, session in zip(all_clients, sessions):
            assert not client.lost, "a session expired"
            until("the client was connected", lambda client=client: client.connected)
            assert client.client_id[0] == session, "the client has another session"
    finally:
        for client in all_clients:
            client.stop()
            client.close()
