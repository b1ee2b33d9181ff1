"""Logs in with kazoo, and answers one command per input line.

    client.py HOST:PORT SERVICE [USER PASSWORD]

tests/suite/third_party/kerberos/library.rs starts it, and describes the commands. The script uses
DIGEST-MD5 if it is given a password, and Kerberos otherwise.
"""

import queue
import sys
from typing import NamedTuple

from kazoo.client import KazooClient
from kazoo.protocol.serialization import int_struct, write_string
from kazoo.protocol.states import KeeperState
from kazoo.security import CREATOR_ALL_ACL


class AddWatch(NamedTuple):
    """The request for a persistent watch, which kazoo lacks.

    A one-shot watch would not do, because ACLs do not filter missed one-shot events.
    """

    path: str
    type = 106

    def serialize(self):
        return write_string(self.path) + int_struct.pack(0)

    def deserialize(self, _buffer, _offset):
        return None


class Client(KazooClient):
    """Keeps its watches after a reconnect, unlike kazoo."""

    def add_watch(self, path, callback):
        self._data_watchers[path].add(callback)
        result = self.handler.async_result()
        self._call(AddWatch(path), result)
        result.get()

    def _reset_watchers(self):
        if self._state != KeeperState.CONNECTING:
            super()._reset_watchers()


hosts, service, *user = sys.argv[1:]
options = {"mechanism": "GSSAPI", "service": service}
if user:
    options = {"mechanism": "DIGEST-MD5", "username": user[0], "password": user[1]}

client = Client(hosts, timeout=30, sasl_options=options, command_retry={"max_tries": 10})
client.start(timeout=60)
events = queue.Queue()

for line in sys.stdin:
    match line.split():
        case ["own", path]:
            client.retry(client.create, path, acl=CREATOR_ALL_ACL, ephemeral=True)
            owner = client.get_acls(path)[0][0].id
            print(f"{owner.scheme}:{owner.id}", flush=True)
        case ["watch", path]:
            client.add_watch(path, lambda event: events.put(event.path))
            print("watching", flush=True)
        case ["event"]:
            print(events.get(timeout=60), flush=True)
        case _:
            sys.exit(f"unknown command: {line}")
