"""Writes until standard input closes, then checks that its session and acknowledged writes survived.

    writer.py HOSTS

tests/suite/containers/docker/mod.rs starts it, and begins to inject faults when it prints `ready`.
"""

import contextlib
import select
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

client = KazooClient(sys.argv[1], timeout=40, connection_retry={"max_tries": -1, "max_delay": 1})
client.start(60)
session = client.client_id
client.create("/kazoo")
print("ready", flush=True)

acknowledged = set()
while not select.select([sys.stdin], [], [], 0.1)[0]:
    with contextlib.suppress(ConnectionLoss):
        acknowledged.add(client.create("/kazoo/", ephemeral=True, sequence=True).removeprefix("/kazoo/"))

assert acknowledged
assert acknowledged <= set(client.get_children("/kazoo"))
assert client.client_id == session
print(f"kazoo has its session and its {len(acknowledged)} writes", file=sys.stderr)
