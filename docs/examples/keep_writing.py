"""Writes to an ephemeral znode for 15 seconds, and prints the longest pause.

The znode goes with its session, so the program fails if the session is lost.
"""

import os
import time

from kazoo.client import KazooClient

SERVERS = os.environ.get("CORRAL_SERVER", "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183")
SECONDS = 15

client = KazooClient(SERVERS, command_retry={"max_tries": -1, "delay": 0.01, "deadline": 60})
client.start()
path = client.retry(client.create, "/writer-", ephemeral=True, sequence=True)

end = time.monotonic() + SECONDS
longest = 0.0
while time.monotonic() < end:
    began = time.monotonic()
    client.retry(client.set, path, b"alive")
    longest = max(longest, time.monotonic() - began)
    time.sleep(0.01)

print(f"The session has survived. The longest write took {longest * 1000:.0f} ms.")
client.stop()
