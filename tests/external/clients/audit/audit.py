"""Watches a tree with kazoo's DataWatch and ChildrenWatch, and prints what it learns.

The client audit starts it. See tests/checkers/client_audit/mod.rs for the arguments and output.
"""

import functools
import itertools
import os
import sys
import threading
import time

from kazoo.client import KazooClient, KazooState
from kazoo.retry import KazooRetry

servers, timeout_ms, credentials, root, directories, leaves = sys.argv[1:]
calls = itertools.count(1)


def say(line):
    """Prints the line in one system call, because several threads print."""
    os.write(1, f"{line}\n".encode())


def state_changed(state):
    """kazoo calls this between the connect response and its login."""
    if state == KazooState.LOST:
        say("failed LOST")
    elif state == KazooState.CONNECTED:
        time.sleep(0.7)


def notified(line):
    say(f"notified\n{line}")
    if next(calls) % 500 == 0:
        time.sleep(0.1)


def leaf_changed(path, _data, stat, _event):
    notified(f"leaf {path} {stat.mzxid if stat else 0}")


def directory_changed(path, children):
    notified(f"folder {path} {' '.join(children)}")


client = KazooClient(
    servers,
    timeout=int(timeout_ms) / 1000,
    auth_data=[("digest", credentials)] if credentials else None,
    command_retry=KazooRetry(max_tries=-1, max_delay=1),
)
client.add_listener(state_changed)
client.start(timeout=180)

for directory in range(int(directories)):
    client.ChildrenWatch(f"{root}/{directory}", functools.partial(directory_changed, f"{root}/{directory}"))
    for leaf in range(int(leaves)):
        client.DataWatch(
            f"{root}/{directory}/{leaf}", functools.partial(leaf_changed, f"{root}/{directory}/{leaf}")
        )
say("ready")
threading.Event().wait()
