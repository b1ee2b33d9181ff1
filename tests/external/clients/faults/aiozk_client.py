"""Creates znodes and sets watches on command with aiozk, while a test injects faults.

tests/suite/third_party/libraries/driver.rs starts it, and describes the arguments, commands and
reports. aiozk supports neither TLS nor logins.
"""

import asyncio
import sys

from aiozk import WatchEvent, ZKClient, exc
from aiozk.states import States

EVENT_NAMES = {
    WatchEvent.CREATED: "created",
    WatchEvent.DELETED: "deleted",
    WatchEvent.DATA_CHANGED: "changed",
    WatchEvent.CHILDREN_CHANGED: "children",
}


async def follow_session(client: ZKClient) -> None:
    """Reports each connection, and makes aiozk reconnect as soon as one is closed.

    On its own, aiozk notices a closed connection only when its next ping times out, a full session
    timeout after the last reply. Its reconnect would then race with the session's expiry, on any server.
    """
    session = client.session
    session_id = session.session_id
    while session.session_id == session_id:
        print("connected", flush=True)
        connection = session.conn
        await asyncio.wait([connection.read_loop_task])
        if session.conn is connection and session.state == States.CONNECTED:
            session.state.transition_to(States.SUSPENDED)
        await session.state.wait_for(States.CONNECTED)
    print("failed session: replaced by a new one", flush=True)


async def create(client: ZKClient, path: str) -> None:
    """Reports the outcome of a create. A request on a closed connection ends with a timeout."""
    try:
        print("created", path, await client.create(path, ephemeral=True, sequential=True), flush=True)
    except exc.TimeoutError:
        print("lost", path, flush=True)
    except exc.ZKError as error:
        print(f"failed {path}: {error!r}", flush=True)


async def watch(client: ZKClient, command: str, path: str) -> None:
    """Sets a one-shot watch as aiozk's recipes do: a callback for each type of event, then a read."""
    read, event_types = {
        "watch-data": (client.get_data, [WatchEvent.DATA_CHANGED, WatchEvent.DELETED]),
        "watch-exists": (client.exists, [WatchEvent.CREATED]),
        "watch-children": (client.get_children, [WatchEvent.CHILDREN_CHANGED, WatchEvent.DELETED]),
    }[command]
    for event_type in event_types:
        fired = client.wait_for_events([event_type], path)
        line = f"event {EVENT_NAMES[event_type]} {path}"
        fired.add_done_callback(lambda _, line=line: print(line, flush=True))
    await read(path, watch=True)
    print("watching", path, flush=True)


async def main() -> None:
    """Connects, and executes each command from standard input."""
    client = ZKClient(sys.argv[1], session_timeout=int(sys.argv[2]) / 1000)
    await client.start()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(follow_session(client))
        while line := await asyncio.to_thread(sys.stdin.readline):
            command, path = line.split()
            if command == "create":
                tasks.create_task(create(client, path))
            else:
                await watch(client, command, path)
        sys.exit()


asyncio.run(main())
