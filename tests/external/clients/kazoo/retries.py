"""Starts recipes that an application repeats without a pause, one for each input line.

tests/suite/third_party/clients/retries.rs starts it with a connect string, and describes the lines.
It answers each with the id of its session.
"""

import contextlib
import sys
import threading
from collections.abc import Callable

from kazoo.client import KazooClient
from kazoo.exceptions import ZookeeperError

DATA = "x" * 100_000


def repeat_until_done(recipe: Callable[[], object]) -> None:
    """Does what the usual loop around a recipe does: after an error, it tries again."""
    while True:
        with contextlib.suppress(ZookeeperError):
            recipe()
            return


def main() -> None:
    """Answers the input lines."""
    client = KazooClient(sys.argv[1], timeout=30)
    client.start()
    for line in sys.stdin:
        command, path = line.split()
        if command == "read":
            client.exists(path)
        else:
            is_member = command == "register"
            recipe = client.Party(path, DATA).join if is_member else client.Lock(path, DATA).acquire
            threading.Thread(target=repeat_until_done, args=[recipe], daemon=True).start()
        print(client.client_id[0], flush=True)


main()
