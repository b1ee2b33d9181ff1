"""Makes a member send several packets back to back, and fails unless kazoo receives them all.

    back_to_back.py SERVERS

tests/suite/third_party/clients/tls.rs starts it.
"""

import sys
import threading

from client_setup import client_options
from kazoo.client import KazooClient

ROUNDS = 30
TIMEOUT = 30
# A ping reply would wake a client that has overlooked a packet, and hide the bug. With this session
# timeout, no ping is due within TIMEOUT.
SESSION_TIMEOUT = 600


def connect() -> KazooClient:
    client = KazooClient(sys.argv[1], timeout=SESSION_TIMEOUT, **client_options())
    client.start(timeout=TIMEOUT)
    return client


def watched_delete(client: KazooClient, _other: KazooClient) -> None:
    """Causes an event that is followed by a reply."""
    deleted = threading.Event()
    client.get_async("/a", watch=lambda _: deleted.set()).get(timeout=TIMEOUT)
    client.delete_async("/a").get(timeout=TIMEOUT)
    assert deleted.wait(TIMEOUT), "the event is missing"


def pipelined_reads(client: KazooClient, _other: KazooClient) -> None:
    """Causes twenty replies in a row."""
    for result in [client.get_async("/a") for _ in range(20)]:
        result.get(timeout=TIMEOUT)


def events_of_a_multi(client: KazooClient, other: KazooClient) -> None:
    """Causes two events in a row."""
    events = threading.Semaphore(0)
    multi = other.transaction()
    for path in ("/a", "/b"):
        client.get_async(path, watch=lambda _: events.release()).get(timeout=TIMEOUT)
        multi.delete(path)

    assert multi.commit_async().get(timeout=TIMEOUT) == [True, True]
    assert events.acquire(timeout=TIMEOUT), "the first event is missing"
    assert events.acquire(timeout=TIMEOUT), "the second event is missing"


def main() -> None:
    client, other = connect(), connect()
    for scenario in (watched_delete, pipelined_reads, events_of_a_multi):
        for _ in range(ROUNDS):
            for path in ("/a", "/b"):
                other.ensure_path_async(path).get(timeout=TIMEOUT)
            scenario(client, other)
    client.stop()
    other.stop()


main()
