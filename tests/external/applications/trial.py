"""Takes one application through all faults on one server, and prints a JSON line for each fault.

    trial.py APPLICATION SERVER DIRECTORY

main.py starts it in its own network and PID namespaces, so that all processes end with the trial.
SERVER is `corral` or `zookeeper`. Every trial begins on ZooKeeper, and for Corral the first fault is
the migration. Each line has the incidents that the application counted during one fault.
"""

import json
import logging
import os
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from application import Application
from drivers import APPLICATIONS
from ensemble import SESSION_SECONDS, Ensemble, stop
from members import Member
from waiting import CheckFailed, require, wait_until

SLOW_FSYNC_MICROS = 2_000_000

# If a fault makes a session expire, it does so within the session timeout plus one tick.
OBSERVATION_SECONDS = SESSION_SECONDS + 2

# `corral status` reaches its verdict on an expired session after this time.
STALE_CLIENT_SECONDS = 66

# An application has recovered once it has completed this many more units of work.
PROGRESS_MIN = 3

log = logging.getLogger("trial")


class Trial:
    """Injects faults into an application's ensemble. Each fault first moves the clients to one member."""

    def __init__(self, name: str, server: str, directory: Path) -> None:
        self._server = server
        driver = APPLICATIONS[name]
        self._ensemble = Ensemble(directory, driver.settings, driver.wants_keeper_port, driver.wants_tls)
        leader = self._ensemble.roles()[0]
        self._ensemble.route_to(leader)

        package = Path(os.environ[f"{driver.package.upper()}_PACKAGE"])
        self._application: Application = driver(package, directory, self._ensemble.connect_string)

        self._connections: set[int] = set()
        self._disconnects = 0
        self._before: Counter[str] = Counter()
        self._wait_for_recovery(leader)

    def migrate(self) -> None:
        """Replaces ZooKeeper with Corral. The control run restarts ZooKeeper in the same order."""
        leader, *followers = self._begin(clients_at_leader=True)
        if self._server == "corral":
            successors = self._ensemble.start_corral()
            self._ensemble.route_to(followers[0])
            self._ensemble.switch_to(successors)
        else:
            for follower in followers:
                self._restart(follower, signal.SIGTERM, clients_to=leader)
            self._restart(leader, signal.SIGTERM, clients_to=followers[0])

        self._observe(followers[0])

    def use_keeper_port(self) -> None:
        """Moves the application to Corral's Keeper port, if it wants that. This is not a fault."""
        if self._server == "corral" and self._application.wants_keeper_port:
            leader = self._ensemble.roles()[0]
            self._ensemble.move_clients_to_keeper_port(leader)
            self._wait_for_recovery(leader)
            self._application.use_keeper_extensions()

    def kill_leader(self, clients_at_leader: bool) -> None:
        """Kills the leader, and starts it again when the application has recovered without it."""
        leader, follower, _ = self._begin(clients_at_leader)
        self._restart(leader, signal.SIGKILL, clients_to=follower)
        self._observe(follower)

    def restart_all(self) -> None:
        """Does a rolling restart, leader last. The clients always move to the member that stops next."""
        leader, first, second = self._begin(clients_at_leader=False)
        for member, following in [(first, second), (second, leader), (leader, first)]:
            self._restart(member, signal.SIGTERM, clients_to=following)
        self._observe(first)

    def slow_disks(self) -> None:
        """Slows down every fsync on all members, for a period longer than the session timeout."""
        members = self._begin(clients_at_leader=False)

        for member in members:
            member.set_disk_fault(f"slow {SLOW_FSYNC_MICROS} -disk/")
        time.sleep(OBSERVATION_SECONDS)

        for member in members:
            member.set_disk_fault("")
        self._observe(members[1])

    def fail_over(self) -> None:
        """Kills the application's active node. Clients choose their members themselves."""
        self._ensemble.route_to(None)
        self._application.fail_over()
        self._wait_for_progress()
        self._application.check_safety()
        if self._server == "corral":
            time.sleep(OBSERVATION_SECONDS + STALE_CLIENT_SECONDS)
            self._check_status()

    def measure(self) -> dict[str, float]:
        """Returns the application's own measurements."""
        return self._application.measure()

    def noticed(self) -> Counter[str]:
        """Returns the incidents since the start of the latest fault."""
        return self._incidents() - self._before

    def _incidents(self) -> Counter[str]:
        return Counter({"disconnects": self._disconnects, **self._application.incidents()})

    def _begin(self, clients_at_leader: bool) -> list[Member]:
        """Moves the clients to the leader or to the first follower. Returns the members, leader first."""
        members = self._ensemble.roles()
        home = members[0 if clients_at_leader else 1]
        self._ensemble.move_clients_to(home)
        self._wait_for_recovery(home)
        require(self._ensemble.roles() == members, "the leader has changed without a fault")

        # Incidents caused by the move must not be attributed to the fault.
        self._before = self._incidents()
        log.info("the fault begins: leader %s, clients at %s", members[0].host.address, home.host.address)
        return members

    def _restart(self, member: Member, number: signal.Signals, clients_to: Member) -> None:
        self._ensemble.route_to(clients_to)
        log.info("%s to %s", number.name, member.host.address)
        stop(member, number)
        self._wait_for_recovery(clients_to)
        member.heal()
        self._ensemble.roles()

    def _observe(self, home: Member) -> None:
        time.sleep(OBSERVATION_SECONDS)
        self._wait_for_recovery(home)
        self._application.check_safety()
        if self._server == "corral":
            self._check_status()

    def _check_status(self) -> None:
        problems = self._ensemble.problems()
        require(not problems, f"status reports a problem: {' '.join(problems.split())}")

    def _wait_for_recovery(self, home: Member) -> None:
        """Waits until all clients are connected to this member and the application makes progress."""
        expected = self._application.connections

        def is_ready() -> bool:
            is_healthy = self._application.is_healthy()
            connections = self._ensemble.connections(home)
            return is_healthy and len(connections) == expected

        # An application can seem healthy before it has noticed a fault, so check twice.
        wait_until(f"the application is healthy, with {expected} connections", is_ready)
        self._wait_for_progress()
        wait_until(f"the application stays healthy, with {expected} connections", is_ready)

        # A client that has reconnected several times since the previous call counts once.
        connections = self._ensemble.connections(home)
        self._disconnects += len(self._connections - connections)
        self._connections = connections

    def _wait_for_progress(self) -> None:
        goal = self._application.progress() + PROGRESS_MIN
        wait_until("the application does its work", lambda: self._application.progress() >= goal)


FAULTS: dict[str, Callable[[Trial], None]] = {
    "migration": Trial.migrate,
    "leader killed, clients on it": lambda trial: trial.kill_leader(clients_at_leader=True),
    "leader killed, clients on a follower": lambda trial: trial.kill_leader(clients_at_leader=False),
    "rolling restart": Trial.restart_all,
    "slow disks": Trial.slow_disks,
}
OWN_FAILOVER = "its active node killed"
FIGURES_FILE = "figures.json"


def main() -> None:
    """Runs the trial given on the command line. If a check fails, its message is the last line."""
    name, server, directory = sys.argv[1:]
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")

    try:
        trial = Trial(name, server, Path(directory))
        for row, fault in FAULTS.items():
            log.info("next: %s", row)
            fault(trial)
            print(json.dumps(trial.noticed()), flush=True)
            if fault is Trial.migrate:
                trial.use_keeper_port()

        log.info("next: %s", OWN_FAILOVER)
        trial.fail_over()
        (Path(directory) / FIGURES_FILE).write_text(json.dumps(trial.measure()))
        print(json.dumps({}))
    except CheckFailed as failure:
        log.exception("a check has failed")
        print(json.dumps(str(failure)))


if __name__ == "__main__":
    main()
