"""Defines the faults, and which members each one hits. Each combination is a row of the table."""

import signal
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from members import CLIENT_PORT, PEER_PORTS, Member

# Starts a fault on a victim. The second argument has the other members, the leader last.
Injection = Callable[[Member, list[Member]], None]

# The targets of a fault: which members it hits. A row is named `FAULT.TARGET`, such as
# `fsync-2s.leader`. `+kill` also kills the leader. That needs a fault with which the other two
# members are still a majority that can work.
ONE = ("leader", "follower")
ANY = (*ONE, "all", "all+kill")

FAULT_SECONDS = 25


@dataclass(frozen=True)
class Fault:
    """A fault that lasts until the members are healed."""

    targets: tuple[str, ...]
    inject: Injection
    # Whether a client writes 900 kB when the fault has begun.
    has_large_write: bool = False
    # Whether it also hits the first of the other members, as the other end of a link.
    hits_neighbor: bool = False
    # If one member is hit, the clients of the others write again within these seconds. `None` if
    # the writes must wait for longer: at 3 Mbit/s, 900 kB need 4.8 s to reach two followers.
    pause_max: float | None = 3.0
    # The seconds until the leader dies, in the row that kills it.
    kill_after: float = 5.0


def disk(line: str) -> Injection:
    """A fault of `disk_faults.c`."""
    return lambda victim, _: victim.set_disk_fault(line)


def slow_link(victim: Member, _: list[Member]) -> None:
    """Limits what the victim sends to 3 Mbit/s."""
    victim.host.limit_bandwidth("3mbit")


def outgoing(rule: str) -> Injection:
    """A firewall rule for the packets from the victim to the other members."""

    def inject(victim: Member, others: list[Member]) -> None:
        for other in others:
            other.host.filter_incoming(f"--source {victim.host.address} {rule}")

    return inject


def inbound(action: str) -> Injection:
    """A firewall rule for all ports on which the victim listens."""
    rule = f"--protocol tcp --match multiport --dports {CLIENT_PORT},{PEER_PORTS} --jump {action}"
    return lambda victim, _: victim.host.filter_incoming(rule)


def cut(count: int) -> Injection:
    """Drops all packets between the victim and this number of other members."""

    def inject(victim: Member, others: list[Member]) -> None:
        for other in others[:count]:
            outgoing("--jump DROP")(victim, [other])
            outgoing("--jump DROP")(other, [victim])

    return inject


def repeat(begin: Callable[[], None], end: Callable[[], None], length: float, starts: range) -> None:
    """Runs a short fault at each of these seconds from now."""
    now = time.monotonic()

    def run() -> None:
        for start in starts:
            time.sleep(max(0, now + start - time.monotonic()))
            begin()
            time.sleep(length)
            end()

    threading.Thread(target=run, daemon=True).start()


def pauses(length: float, every: int, are_in_turn: bool = False) -> Injection:
    """Stops the victim repeatedly, as swapping or a busy hypervisor does."""

    def inject(victim: Member, others: list[Member]) -> None:
        position = sum(other.host.address < victim.host.address for other in others)
        first, step = (position * every, 3 * every) if are_in_turn else (0, every)

        stop = partial(victim.send_signal, signal.SIGSTOP)
        resume = partial(victim.send_signal, signal.SIGCONT)
        repeat(stop, resume, length, range(first, FAULT_SECONDS - 2, step))

    return inject


def gaps(length: int, every: int) -> Injection:
    """Drops what the other members send to the victim, repeatedly."""

    def inject(victim: Member, others: list[Member]) -> None:
        rule = f"--source {','.join(other.host.address for other in others)} --jump DROP"
        drop = partial(victim.host.filter_incoming, rule)
        repeat(drop, victim.host.heal, length, range(0, FAULT_SECONDS - length, every))

    return inject


FAULTS = {
    "nothing": Fault(("all", "all+kill"), lambda *_: None),
    "fsync-50ms": Fault(ANY, disk("slow 50000 -disk/")),
    "fsync-400ms": Fault((*ANY, "follower+kill"), disk("slow 400000 -disk/")),
    "fsync-2s": Fault((*ANY, "follower+kill"), disk("slow 2000000 -disk/")),
    "log-disk-hung": Fault(ONE, disk("hang 1 /log-disk/")),
    "state-disk-hung": Fault(ANY, disk("hang 1 /state-disk/")),
    "audit-disk-hung": Fault(ANY, disk("hang 1 /audit-disk/")),
    "output-blocked": Fault(ANY, lambda victim, _: victim.block_output()),
    "cpu-tenth": Fault(ANY, lambda victim, _: victim.limit_cpu(0.1)),
    "3-mbit": Fault(ANY, slow_link),
    # The leader dies in the middle of the transfer. Near its end, chance decides whether only one
    # follower has the write. Either server then needs 2.4 s more to pass it on to the other.
    "3-mbit-900-kB": Fault(ANY, slow_link, has_large_write=True, pause_max=None, kill_after=2.5),
    "loss-10%": Fault(ANY, outgoing("--match statistic --mode random --probability 0.1 --jump DROP")),
    "inbound-closed": Fault(ONE, inbound("DROP")),
    "outbound-closed": Fault(
        ONE, outgoing(f"--protocol tcp --match multiport --dports {PEER_PORTS} --jump DROP")
    ),
    "one-link-cut": Fault(ONE, cut(1), hits_neighbor=True),
    "no-descriptors": Fault((*ONE, "all"), lambda victim, _: victim.use_up_descriptors()),
    "inbound-refused": Fault(ONE, inbound("REJECT --reject-with tcp-reset")),
    "isolated": Fault(ONE, cut(2)),
    "large-packets-lost": Fault(
        ONE, outgoing("--match length --length 1400:65535 --jump DROP"), has_large_write=True
    ),
    "frozen": Fault(ONE, lambda victim, _: victim.send_signal(signal.SIGSTOP)),
    "pauses": Fault(ONE, pauses(1, every=3)),
    "pauses-in-turn": Fault(("all", "all+kill"), pauses(0.7, every=3, are_in_turn=True)),
    "gaps-1s": Fault(ANY, gaps(1, every=6)),
    "gaps-3s": Fault(("all",), gaps(3, every=12)),
}

ROWS = [f"{name}.{target}" for name, fault in FAULTS.items() for target in fault.targets]
