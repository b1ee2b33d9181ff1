"""Creates znodes and sets watches on command with kazoo, while a test injects faults.

tests/suite/third_party/libraries/driver.rs starts it, and describes the arguments, commands and
reports. It connects over TLS, and logs in with SASL.
"""

import os
import sys
from functools import partial

from client_setup import client_options
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import ConnectionLoss
from kazoo.interfaces import IAsyncResult
from kazoo.protocol.states import EventType, WatchedEvent

EVENT_NAMES = {
    EventType.CREATED: "created",
    EventType.DELETED: "deleted",
    EventType.CHANGED: "changed",
    EventType.CHILD: "children",
    EventType.NONE: "dropped",
}


def report(line: str) -> None:
    """Writes the line in one system call, because several threads report."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def report_state(state: str) -> None:
    """Reports a connection, which kazoo announces before its login, or the end of the session."""
    if state == KazooState.CONNECTED:
        report("connected")
    elif state == KazooState.LOST:
        report("failed session: LOST")


def report_create(path: str, result: IAsyncResult) -> None:
    """Reports the outcome of a create."""
    if result.successful():
        report(f"created {path} {result.value}")
    elif isinstance(result.exception, ConnectionLoss):
        report(f"lost {path}")
    else:
        report(f"failed {path}: {result.exception!r}")


def report_event(path: str, event: WatchedEvent) -> None:
    """Reports an event. The event for a dropped watch has no path, so `path` is used instead."""
    report(f"event {EVENT_NAMES[event.type]} {event.path or path}")


def main() -> None:
    """Connects, and executes each command from standard input."""
    servers, timeout_ms = sys.argv[1:]
    client = KazooClient(
        servers,
        timeout=int(timeout_ms) / 1000,
        connection_retry={"max_tries": -1, "max_delay": 1},
        **client_options(),
    )
    client.add_listener(report_state)
    client.start_async()

    reads = {"watch-data": client.get, "watch-exists": client.exists, "watch-children": client.get_children}
    for line in sys.stdin:
        command, path = line.split()
        if command == "create":
            client.create_async(path, ephemeral=True, sequence=True).rawlink(partial(report_create, path))
        else:
            reads[command](path, watch=partial(report_event, path))
            report(f"watching {path}")


main()
