"""Keeps three kazoo sessions busy during the soak test, and fails if one expires or misses a change.

    soak.py HOSTS

tests/tools/soak/main.rs starts it, and closes its standard input to stop it. The clients take a lock
one after the other, and each writes a number that all of them watch.
"""

import itertools
import logging
import select
import sys
import time

from kazoo.client import KazooClient
from kazoo.retry import KazooRetry


class Participant:
    def __init__(self, hosts: str) -> None:
        retry = KazooRetry(max_tries=-1, max_delay=0.5, ignore_expire=False)
        # The server shortens the timeout to its maximum.
        self.client = KazooClient(hosts, timeout=86_400, connection_retry=retry, command_retry=retry)
        self.client.start(60)

        self.registration = self.client.create("/kazoo/client-", ephemeral=True, sequence=True, makepath=True)
        self.seen = b""
        self.client.DataWatch("/kazoo", self.changed)

    def changed(self, data: bytes, _stat: object) -> None:
        self.seen = data

    def write(self, value: bytes) -> None:
        with self.client.Lock("/kazoo/lock"):
            self.client.retry(self.client.set, "/kazoo", value)

    def expect(self, value: bytes) -> None:
        deadline = time.monotonic() + 120
        while self.seen != value:
            assert time.monotonic() < deadline, "a watch has missed a change"
            time.sleep(0.01)
        assert self.client.retry(self.client.exists, self.registration), "a session has expired"


def main() -> None:
    logging.basicConfig(level=logging.ERROR)
    participants = [Participant(sys.argv[1]) for _ in range(3)]

    for number, writer in enumerate(itertools.cycle(participants)):
        is_last = select.select([sys.stdin], [], [], 1)[0]
        writer.write(b"%d" % number)
        for participant in participants:
            participant.expect(b"%d" % number)
        if is_last:
            print(f"kazoo has taken its lock {number + 1} times, and has kept its sessions")
            return


main()
