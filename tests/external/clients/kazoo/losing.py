"""Runs kazoo clients that watch one znode each, and counts their events.

tests/suite/third_party/clients/lost_events.rs describes the commands. Each has one line of output.
"""

import sys
from collections import Counter
from contextlib import suppress

from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError, NoNodeError
from kazoo.retry import KazooRetry

clients: dict[str, KazooClient] = {}
events: Counter[str] = Counter()


def watch(name: str, path: str, is_repeated: bool) -> None:
    def hear(event: object) -> None:
        if getattr(event, "type", None) != "NONE":
            if is_repeated:
                watch(name, path, is_repeated)
            events[name] += 1

    # The application overlooks that it has no watch.
    with suppress(NoAuthError, NoNodeError):
        clients[name].get(path, hear)


for line in sys.stdin:
    match line.split():
        case ["open", name, hosts, timeout_ms]:
            retry = KazooRetry(max_tries=-1, max_delay=0.5)
            login = [("digest", f"{name}:secret")]
            clients[name] = KazooClient(hosts, int(timeout_ms) / 1e3, auth_data=login, connection_retry=retry)
            clients[name].start(60)
        case [("once" | "always") as how, name, path]:
            watch(name, path, how == "always")
        case ["sync", name]:
            KazooRetry(max_tries=-1, max_delay=0.5)(clients[name].sync, "/")
    print(events[line.split()[1]], flush=True)
