"""Runs the commands of docs/develop/failover-tests.md, and checks what a client of member 1 sees.

    failover_page.py compose|ensemble HOSTS

The first argument selects which of the page's commands to run: those for Docker Compose, or those
for `corral ensemble`. The Docker tests and tests/suite/third_party/clients/examples.rs start it.
"""

import os
import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from kazoo.client import KazooClient

KIND, HOSTS = sys.argv[1:]
PAGE = (Path(__file__).parents[4] / "docs/develop/failover-tests.md").read_text()
FUNCTIONS = "".join(re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL))

# For each section of the page, the states that the client must see before the fault is undone.
EXPECTED = {
    "A dead leader": ["SUSPENDED", "CONNECTED"],
    "A disconnect": ["SUSPENDED", "CONNECTED"],
    "An expired session": ["SUSPENDED", "LOST", "CONNECTED"],
    "A lost quorum": ["SUSPENDED"],
    "A partition": ["SUSPENDED", "CONNECTED"],
}


def commands(section: str) -> list[str]:
    rows = [line for line in section.splitlines() if line.startswith(f"| {KIND} |")]
    return re.findall(r"`(.*?)`", "".join(rows))


def succeeds(command: str, session: int = 0) -> bool:
    script = (FUNCTIONS + command).replace("127.0.0.1:2181", HOSTS.split(",")[0])
    script = script.replace("docker compose", os.environ.get("COMPOSE_COMMAND", "false"))
    variables = os.environ | {"SESSION": hex(session), "CORRAL_SERVER": HOSTS}
    return subprocess.run(["bash", "-c", script], env=variables, check=False).returncode == 0


def wait_until(condition: Callable[[], bool], facts: object) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, facts
        time.sleep(0.2)


def check_fault(title: str, fault: str, *undo_commands: str) -> None:
    client, states = KazooClient(HOSTS.split(",")[0], timeout=15), []
    client.start(60)
    client.set_hosts(",".join(reversed(HOSTS.split(","))), randomize_hosts=False)
    client.add_listener(states.append)
    path = client.create("/client-", ephemeral=True, sequence=True)

    assert succeeds(fault, client.client_id[0]), fault
    wait_until(lambda: states == EXPECTED[title], (title, states))

    assert all(map(succeeds, undo_commands)), undo_commands
    wait_until(lambda: states[-1] == "CONNECTED", (title, states))
    assert (client.exists(path) is None) == ("LOST" in EXPECTED[title]), (title, states)
    client.stop()


introduction, *sections = PAGE.split("\n## ")
faults = {section.splitlines()[0]: commands(section) for section in sections if commands(section)}
assert faults.keys() == EXPECTED.keys()

_, in_sync = commands(introduction)
wait_until(lambda: succeeds(in_sync), "the start")
for title, steps in faults.items():
    check_fault(title, *steps)
    wait_until(lambda: succeeds(in_sync), title)
