"""A kazoo client that stays connected through a migration from ZooKeeper.

It holds a lock and an ephemeral znode, and prints `saw VERSION` when /signal changes and
`wrote VERSION` for each acknowledged write. tests/suite/third_party/migration/real_clients.rs starts
it with a connect string.
"""

import os
import sys
import time

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss


def report(line):
    """Writes the line in one system call, because two threads report."""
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
