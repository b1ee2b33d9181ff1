"""Holds a lock, and sends one request per input line with kazoo.

tests/suite/third_party/clients/limits.rs starts it with a connect string, and describes the commands
and their answers.
"""

import sys

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import RolledBackError, ZookeeperError
from kazoo.security import ACL, Id

DATA = b"server.1=host:1:2"
TIMEOUT = 60


def perform(client: KazooClient, request: str, argument: str) -> None:
    """Sends a request, and raises its error. Each wait has a timeout, in case kazoo's thread died."""
    if request == "multi":
        multi = client.transaction()
        multi.check("/lock", -1)
        multi.create(argument, DATA)
        for result in multi.commit_async().get(timeout=TIMEOUT):
            if isinstance(result, Exception) and not isinstance(result, RolledBackError):
                raise result
        return

    acl = [ACL(index + 1, Id("auth", "")) for index in range(40)]
    requests = {
        "create": lambda: client.create_async(argument, DATA),
        "async": lambda: client.create_async(argument, DATA, include_data=True),
        "set": lambda: client.set_async(argument, DATA),
        "watch": lambda: client.exists_async(argument, watch=lambda _: None),
        "auth": lambda: client.add_auth_async("digest", argument),
        "acl": lambda: client.create_async(argument, DATA, acl),
    }
    requests[request]().get(timeout=TIMEOUT)


def main() -> None:
    """Takes the lock, and answers each line of standard input."""
    client = KazooClient(sys.argv[1], timeout=TIMEOUT, connection_retry={"max_tries": -1, "max_delay": 1})
    client.start(TIMEOUT)
    states = [KazooState.CONNECTED]
    client.add_listener(states.append)
    client.Lock("/lock").acquire()

    for line in sys.stdin:
        if line == "state\n":
            state = "held" if states[-1] == KazooState.CONNECTED else "unsure"
            print(
                states.count(KazooState.SUSPENDED),
                "expired" if KazooState.LOST in states else state,
                flush=True,
            )
            continue

        try:
            perform(client, *line.split())
            print(0, flush=True)
        except ZookeeperError as error:
            print(error.code, flush=True)


main()
