"""Holds a lock and an ephemeral znode, watches /signal, and prints each acknowledged write."""

import os
import sys
import time

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss


def report(line):
    """Writes the line at once, because two threads report."""
    os.write(1, f"{line}\n".encode())


client = KazooClient(sys.argv[1], timeout=60, connection_retry={"max_tries": -1, "max_delay": 0.5})
client.start(60)
client.Lock("/held/kazoo-lock").acquire()
client.create("/held/kazoo", ephemeral=True)
client.DataWatch("/signal", lambda _, stat: report(f"saw {stat.version}"))
while True:
    try:
        report(f"wrote {client.set('/kazoo', b'').version}")
    except ConnectionLoss:
        pass
    time.sleep(0.01)
