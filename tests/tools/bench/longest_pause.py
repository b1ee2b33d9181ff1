"""Runs a command, and prints the longest time in which one session could not write meanwhile.

    longest_pause.py SERVERS COMMAND...

The client tries the servers every 10 ms, so the result leaves out the waits of ordinary clients.
"""

import logging
import subprocess
import sys
import time

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, SessionExpiredError
from kazoo.retry import KazooRetry


def main() -> int:
    """Returns the exit code of the command, or 1 if the session has ended."""
    logging.disable(logging.CRITICAL)
    retry = KazooRetry(max_tries=-1, delay=0.01, backoff=1, max_jitter=0)
    client = KazooClient(sys.argv[1], timeout=30, connection_retry=retry)
    client.start()

    session, last, longest = client.client_id, time.monotonic(), 0.0
    with subprocess.Popen(sys.argv[2:]) as command:
        has_ended = False
        while not has_ended:
            was_running = command.poll() is None
            try:
                client.set_async("/", b"").get(timeout=120)
            except (ConnectionLoss, SessionExpiredError):
                continue
            longest, last = max(longest, time.monotonic() - last), time.monotonic()
            has_ended = not was_running
            time.sleep(0.005)

    print(f"longest pause {longest:.2f} s")
    has_kept_session = client.client_id == session
    client.stop()
    return command.returncode if has_kept_session else 1


if __name__ == "__main__":
    sys.exit(main())
