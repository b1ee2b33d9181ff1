"""Opens a new session for each write, and prints the time and version of each acknowledged write.

A long-lived client connects only just after its member has stopped. This one connects all the time,
so it also notices an address that drops connection attempts for only a tenth of a second.

release.py starts it with the connect string and the session timeout in seconds.
"""

import os
import sys
import time
from contextlib import suppress

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

client = KazooClient(sys.argv[1], timeout=int(sys.argv[2]))
path = f"/short-lived-{os.getpid()}"

while True:
    client.start(60)
    with suppress(ConnectionLoss):
        client.ensure_path(path)
        version = client.set(path, b"").version
        print(time.time(), version, flush=True)
    client.stop()
    time.sleep(0.05)
