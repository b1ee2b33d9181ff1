"""Runs the clients of a trial: kazoo sessions that write, and idle ones that hold locks."""

import contextlib
import itertools
import threading
import time

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NodeExistsError
from kazoo.protocol.states import KazooState
from kazoo.retry import KazooRetry
from members import CLIENT_PORT, Member

SESSION_TIMEOUT = 10
WRITE_INTERVAL = 0.05
WRITES_PER_LOCK_ATTEMPT = 5


class Session:
    """A client that connects to the first member, and then tries all of them in turn."""

    def __init__(self, members: list[Member], timeout: int = SESSION_TIMEOUT) -> None:
        # The member to which it connects first.
        self.home = members[0]
        hosts = ",".join(f"{member.host.address}:{CLIENT_PORT}" for member in members)
        retry = KazooRetry(max_tries=-1, delay=0.1, backoff=1, max_jitter=0)
        self.client = KazooClient(hosts, timeout, randomize_hosts=False, connection_retry=retry)

        self.has_expired = False
        self.disconnects = 0
        self.client.add_listener(self._state_changed)
        self.client.start(60)

    def _state_changed(self, state: KazooState) -> None:
        self.has_expired |= state == KazooState.LOST
        self.disconnects += state == KazooState.SUSPENDED


class LockHolder(Session):
    """Creates an ephemeral znode, and then only pings."""

    def __init__(self, members: list[Member], timeout: int, name: str) -> None:
        super().__init__(members, timeout)
        self.name = name
        self.client.create(f"/locks/{name}", ephemeral=True, makepath=True)

    def trusts_its_lock(self) -> bool:
        """Whether its library has given it no reason to stop working."""
        return self.client.connected and not self.has_expired


class Writer(Session):
    """Creates one znode after the other, and takes each lock that it finds free."""

    def __init__(self, members: list[Member], timeout: int, name: str, holders: list[LockHolder]) -> None:
        super().__init__(members, timeout)
        self.parent = f"/writes/{name}"
        # The time of each acknowledged write, by the name of its znode.
        self.acknowledged: dict[str, float] = {}
        # The names of the locks that it has taken while their holders still trusted them.
        self.locks_held_twice: set[str] = set()
        self._holders = holders
        self._stop = threading.Event()

        self.client.ensure_path(self.parent)
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self) -> None:
        for number in itertools.count():
            if self._stop.wait(WRITE_INTERVAL):
                return
            # The outcome of a failed request is unknown, so it counts neither way.
            with contextlib.suppress(KazooException):
                self.client.create(f"{self.parent}/{number}")
                self.acknowledged[str(number)] = time.monotonic()
                if number % WRITES_PER_LOCK_ATTEMPT == 0:
                    self._take_free_locks()

    def _take_free_locks(self) -> None:
        taken = self.client.get_children("/locks")
        for holder in (holder for holder in self._holders if holder.name not in taken):
            with contextlib.suppress(NodeExistsError):
                self.client.create(f"/locks/{holder.name}", ephemeral=True)
                if holder.trusts_its_lock():
                    self.locks_held_twice.add(holder.name)

    def stop(self) -> None:
        """Starts no more writes."""
        self._stop.set()

    def longest_pause(self, begin: float, end: float) -> float:
        """The longest time without an acknowledged write between two moments."""
        times = [begin, *(at for at in list(self.acknowledged.values()) if begin < at < end), end]
        return max(later - earlier for earlier, later in itertools.pairwise(times))
