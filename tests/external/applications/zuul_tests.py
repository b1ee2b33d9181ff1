"""Runs Zuul's own ZooKeeper tests over TLS against one server, and prints a JSON line for each.

    zuul_tests.py SERVER DIRECTORY

main.py starts it in its own network and PID namespaces, so that the server ends with the script.
SERVER is `corral` or `zookeeper`. The tests expect a single server, so it runs standalone on loopback.

main.py runs the script once for each server. It also imports this module, and passes both lists of
results to `compare`, which requires Corral to pass every test that ZooKeeper passes.
"""

import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import TypedDict

from application import DRIVERS, Node
from certificates import SECURE_PORT, Certificates
from members import CLIENT_PORT
from waiting import wait_until

# Zuul's other tests need a database or Ansible, or do not use ZooKeeper.
MODULES = ["test_zk", "test_treecache", "test_event_queues", "test_nodepool"]

# ZooKeeper must pass this many of the 147 tests. With fewer, the setup is broken, and the
# comparison would prove little.
CONTROL_PASSES_MIN = 140

# The tests count their watches with `wchp`.
ZOO_CFG = f"""\
tickTime=2000
clientPort={CLIENT_PORT}
admin.enableServer=false
4lw.commands.whitelist=srvr,wchp
"""


class Result(TypedDict):
    """A line that `zuul_test_runner.py` prints."""

    test: str
    outcome: str
    seconds: float


def compare(corral: list[Result], zookeeper: list[Result]) -> bool:
    """Prints the differences and the times. Returns whether Corral passes what ZooKeeper passes."""
    outcomes = {result["test"]: result["outcome"] for result in corral}
    required = {result["test"] for result in zookeeper if result["outcome"] == "passed"}
    passed = {test for test in required if outcomes.get(test) == "passed"}

    for control in zookeeper:
        test = control["test"]
        if test not in passed:
            both = f"Corral {outcomes.get(test, 'no result')}, ZooKeeper {control['outcome']}"
            print(f"zuul-tests, {test}: {both}")
    print(f"zuul-tests: ZooKeeper passes {len(required)} of {len(zookeeper)}, Corral {len(passed)} of those")

    if len(required) < CONTROL_PASSES_MIN:
        print(f"zuul-tests: ZooKeeper must pass {CONTROL_PASSES_MIN}, see zuul-tests.zookeeper/trial.log")
        return False

    # The times depend on the machine's load, so they do not affect the verdict.
    ours, theirs = (
        sum(result["seconds"] for result in run if result["test"] in required) for run in (corral, zookeeper)
    )
    print(f"zuul-tests, seconds: Corral {ours:.1f}, ZooKeeper {theirs:.1f}, ratio {ours / theirs:.3f}")
    return passed == required


def start_server(server: str, directory: Path, certificates: Certificates) -> None:
    """Starts Corral or ZooKeeper, and waits until it serves."""
    configuration = directory / "zoo.cfg"
    configuration.write_text(f"{ZOO_CFG}dataDir={directory}/data\n{certificates.server_settings()}")

    command = [os.environ["CORRAL_BIN"], "serve"]
    if server == "zookeeper":
        # The fault tests of the applications (trial.py) turn off Java's optimizing compiler. Here it
        # stays on, because the times are compared.
        command = ["java", "-Xmx512m", f"-Dlog4j2.configurationFile={DRIVERS}/log4j2.properties"]
        command += ["-cp", os.environ["ZOOKEEPER_JARS"] + "/*"]
        command += ["org.apache.zookeeper.server.ZooKeeperServerMain"]
    Node(directory / f"{server}.log", [*command, str(configuration)])
    wait_until("the server serves", is_serving)


def is_serving() -> bool:
    """Asks the server for its mode."""
    with socket.create_connection(("127.0.0.1", CLIENT_PORT), timeout=2) as connection:
        connection.sendall(b"srvr")
        return "Mode: " in connection.makefile().read()


def main() -> None:
    """Runs the tests against the server given on the command line."""
    server, directory = sys.argv[1], Path(sys.argv[2])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    certificates = Certificates(directory)
    certificates.create()
    start_server(server, directory, certificates)

    package = Path(os.environ["ZUUL_PACKAGE"])
    environment = os.environ | {
        "PYTHONPATH": str(package / "source"),
        "PATH": f"{package}/bubblewrap/bin:{os.environ['PATH']}",
        "TMPDIR": str(directory),
        "ZUUL_ZK_HOST": f"127.0.0.1:{SECURE_PORT}",
        "ZUUL_ZK_CA": str(certificates.authority),
        "ZUUL_ZK_CERT": str(certificates.client),
        "ZUUL_ZK_KEY": str(certificates.client_key),
        # As in Zuul's own runs: a test has six minutes, and shows its log only if it fails.
        "OS_TEST_TIMEOUT": "360",
        "OS_LOG_CAPTURE": "1",
        # Log every reply and event, to distinguish a server bug from a race in a test.
        "OS_LOG_DEFAULTS": "kazoo.client=DEBUG",
    }

    # Without `-P`, the driver `zuul.py` beside the script would shadow Zuul's package.
    runner = [package / "bin/python3", "-B", "-P", DRIVERS / "zuul_test_runner.py"]
    modules = [f"tests.unit.{module}" for module in MODULES]
    subprocess.run([*runner, *modules], cwd=directory, env=environment, check=True)


if __name__ == "__main__":
    main()
