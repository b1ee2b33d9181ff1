"""Runs one row with one server, and prints its result as JSON.

    trial.py SERVER ROW SESSION_TIMEOUT DIRECTORY

It needs namespaces of its own for the network and for process ids. When it exits, so do all members.
"""

import json
import logging
import os
import signal
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from clients import LockHolder, Session, Writer
from dead_locks import DeadLocks
from faults import FAULT_SECONDS, FAULTS
from hosts import Host, create_bridge
from kazoo.retry import KazooRetry
from members import Member, configure, wait_for_roles

RECOVERY_SECONDS_MAX = 90

log = logging.getLogger("trial")


@dataclass(frozen=True)
class Result:
    """What the clients have seen. Pauses are in seconds."""

    # The longest time without an acknowledged write. "Others" are the writers whose members were not
    # hit. If all were hit, they are those whose members were not killed.
    pause_of_others: float
    pause_of_all: float
    # Until the locks of dead clients were free: those at the same members, and all.
    dead_lock_of_others: float
    dead_lock_of_all: float
    # How long no member said that it leads.
    leaderless: float
    # Among the clients of the same members.
    disconnects: int
    # Sessions of living clients that have expired.
    expired: int
    # Locks that a writer took while their holder still trusted them.
    second_holders: int
    # Acknowledged writes that a member lacks.
    lost: int


def inject(row: str, members: list[Member], writer: Writer) -> list[Member]:
    """Starts the fault of a row. The leader is the first member. Returns the members that are spared."""
    name, target = row.rsplit(".", 1)
    fault = FAULTS[name]
    victims = {"leader": members[:1], "follower": members[1:2], "all": members}[target.removesuffix("+kill")]

    for victim in victims:
        fault.inject(victim, [other for other in reversed(members) if other is not victim])
    if fault.hits_neighbor:
        victims.append(members[-1])
    if fault.has_large_write:
        writer.client.create_async("/large", os.urandom(900_000))

    if target.endswith("+kill"):
        time.sleep(fault.kill_after)
        members[0].send_signal(signal.SIGKILL)
        return members[1:]
    return [member for member in members if member not in victims] or members


def count_lost(member: Member, writers: list[Writer]) -> int:
    """The number of acknowledged writes that a member lacks."""
    expected = {writer.parent: set(writer.acknowledged) for writer in writers}
    client = Session([member]).client
    client.sync("/")
    return sum(len(names - set(client.get_children(parent))) for parent, names in expected.items())


def measure(row: str, timeout: int, members: list[Member]) -> Result:
    """Starts a writer, a living and a dead lock holder at each member, and runs the fault."""
    members = wait_for_roles(members, RECOVERY_SECONDS_MAX)
    # For each member, the list of all members that begins with it.
    orders = [members[first:] + members[:first] for first in range(len(members))]
    holders = [LockHolder(order, timeout, str(number)) for number, order in enumerate(orders)]
    writers = [Writer(order, timeout, str(number), holders) for number, order in enumerate(orders)]
    dead = DeadLocks(orders)

    time.sleep(3)
    if wait_for_roles(members, RECOVERY_SECONDS_MAX) != members:
        raise RuntimeError("the leader has changed before the fault")

    begin = time.monotonic()
    log.warning("the fault begins; the leader is %s", members[0].host.address)
    spared = inject(row, members, writers[0])
    end = begin + FAULT_SECONDS
    time.sleep(end - time.monotonic())
    log.warning("the fault ends")

    sessions = [*holders, *writers, *dead.sessions]
    disconnects = sum(session.disconnects for session in sessions if session.home in spared)
    for member in members:
        member.heal()

    # A client learns of its expiry only when it reaches a member again.
    wait_for_roles(members, RECOVERY_SECONDS_MAX)
    for session in sessions:
        KazooRetry(max_tries=-1, backoff=1, deadline=RECOVERY_SECONDS_MAX)(session.client.sync, "/")
    for writer in writers:
        writer.stop()
    while not dead.are_free() and time.monotonic() < end + RECOVERY_SECONDS_MAX:
        time.sleep(0.2)

    return Result(
        pause_of_others=max(writer.longest_pause(begin, end) for writer in writers if writer.home in spared),
        pause_of_all=max(writer.longest_pause(begin, end) for writer in writers),
        dead_lock_of_others=dead.held_for(spared),
        dead_lock_of_all=dead.held_for(members),
        leaderless=dead.leaderless(),
        disconnects=disconnects,
        expired=sum(session.has_expired for session in sessions),
        second_holders=len(set().union(*(writer.locks_held_twice for writer in writers))),
        lost=max(count_lost(member, writers) for member in members),
    )


def main() -> None:
    """Runs the trial that the command line names."""
    server, row, timeout, directory = sys.argv[1:]
    logging.basicConfig(filename=f"{directory}/clients.log", format="%(asctime)s %(thread)d %(message)s")

    create_bridge()
    members = [Member(server, Host(number), configure(number, Path(directory))) for number in (1, 2, 3)]
    try:
        print(json.dumps(asdict(measure(row, int(timeout), members))))
    finally:
        for member in members:
            member.remove_cpu_limit()


if __name__ == "__main__":
    main()
