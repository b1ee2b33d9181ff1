"""Writes to an ephemeral znode in a loop, and prints the time and version of each acknowledged write.

release.py and scenarios.py start it with the connect string and the session timeout in seconds.
"""

import sys
import time
from contextlib import suppress

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

client = KazooClient(sys.argv[1], timeout=int(sys.argv[2]))
client.start(60)
path = client.create("/kazoo", ephemeral=True, sequence=True)

while True:
    # Any other error ends the program. After an expiry the znode is gone.
    with suppress(ConnectionLoss):
        version = client.set(path, b"").version
        print(time.time(), version, flush=True)
    time.sleep(0.05)
