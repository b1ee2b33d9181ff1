"""Kills a lock holder at each member, and measures how long its lock stays held."""

import contextlib
import itertools
import socket
import struct
import threading
import time

from clients import SESSION_TIMEOUT, Session
from kazoo.exceptions import KazooException
from members import CLIENT_PORT, Member

# The sessions that look at the locks outlast each fault.
LONG_TIMEOUT = 30
POLL_INTERVAL = 0.2


def take_lock_and_die(member: Member) -> None:
    """Speaks the protocol itself, because a library would close its session, or reconnect."""

    def sized(data: bytes) -> bytes:
        return struct.pack(">i", len(data)) + data

    # A connect request: protocol version, last zxid, timeout, session id and password.
    connect = struct.pack(">iqiq", 0, 0, SESSION_TIMEOUT * 1000, 0) + sized(bytes(16))
    path = sized(f"/dead/{member.host.address}".encode())
    # One entry with all permissions.
    acl = struct.pack(">ii", 1, 31) + sized(b"world") + sized(b"anyone")
    # The xid, the opcode of create, the path, empty data, the ACL and the flag for ephemeral.
    create_ephemeral = struct.pack(">ii", 1, 1) + path + sized(b"") + acl + struct.pack(">i", 1)

    with socket.create_connection((member.host.address, CLIENT_PORT)) as connection:
        with connection.makefile("rb") as replies:
            for request in (connect, create_ephemeral):
                connection.sendall(sized(request))
                reply = replies.read(int.from_bytes(replies.read(4), "big"))
        if not reply.endswith(path):
            raise RuntimeError("the lock was not taken")


class DeadLocks:
    """The locks of the dead clients, and the sessions that wait for them."""

    def __init__(self, orders: list[list[Member]]) -> None:
        # `orders` has a list of all members for each session, beginning with the session's own member.
        self.sessions = [Session(order, LONG_TIMEOUT) for order in orders]
        self.sessions[0].client.create("/dead")
        for session in self.sessions:
            take_lock_and_die(session.home)

        self._died_at = time.monotonic()
        self._freed_at: dict[Member, float] = {}
        # The times at which a member answered that it leads.
        self._led_at: list[float] = []

        for session in self.sessions:
            session.client.sync("/dead")
            threading.Thread(target=self._poll_locks, args=[session], daemon=True).start()
            threading.Thread(target=self._poll_mode, args=[session.home], daemon=True).start()

    def are_free(self) -> bool:
        """Whether all locks have been seen to be free."""
        return len(self._freed_at) == len(self.sessions)

    def _poll_locks(self, session: Session) -> None:
        while not self.are_free():
            with contextlib.suppress(KazooException):
                held = session.client.get_children("/dead")
                for member in (other.home for other in self.sessions if other.home.host.address not in held):
                    self._freed_at.setdefault(member, time.monotonic())
            time.sleep(POLL_INTERVAL)

    def _poll_mode(self, member: Member) -> None:
        while not self.are_free():
            if member.mode() == "leader":
                self._led_at.append(time.monotonic())
            time.sleep(POLL_INTERVAL)

    def held_for(self, members: list[Member]) -> float:
        """The seconds from the deaths until the locks of these members' clients were free."""
        return max(self._freed_at.get(member, time.monotonic()) for member in members) - self._died_at

    def leaderless(self) -> float:
        """The seconds in which no member said that it leads, until all locks were free."""
        answers = itertools.pairwise(sorted(self._led_at))
        gaps = [later - earlier - POLL_INTERVAL for earlier, later in answers]
        return sum(gap for gap in gaps if gap > POLL_INTERVAL / 2)
