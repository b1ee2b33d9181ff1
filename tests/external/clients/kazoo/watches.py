"""Tests kazoo's watches while members are killed. kazoo does not resend them after a reconnect.

    watches.py HOST:PORT,HOST:PORT,HOST:PORT

tests/suite/third_party/clients/kazoo.rs starts it, and serves its requests `heal` and
`away HOST:PORT CHANGE PATH CHANGE PATH ...`. For `away`, the Rust test suspends this process, kills the
given member, makes the changes, and then resumes the process. With `leader` in place of the address,
it kills the leader. The script prints `all good` at the end.

kazoo discards its callbacks when it loses its connection, so the script uses two kinds of client.
One is unmodified kazoo, whose recipes read again after a reconnect. The other, `Remembering`, keeps
its callbacks, and must receive all events although it sends only pings.
"""

from ensemble import Client, ask, clients, log, until
from kazoo.protocol.serialization import Watch
from kazoo.protocol.states import KeeperState

CREATED, DELETED, CHANGED, CHILD = 1, 2, 3, 4


class Remembering(Client):
    """A client that keeps its watches after a reconnect, and records the events that it receives."""

    def __init__(self):
        super().__init__()
        self.received = []
        self.called = []
        deliver = self._connection._read_watch_event

        def read(buffer, offset):
            event, _ = Watch.deserialize(buffer, offset)
            self.received.append((event.type, event.path))
            return deliver(buffer, offset)

        self._connection._read_watch_event = read

    def _reset_watchers(self):
        if self._state != KeeperState.CONNECTING:
            super()._reset_watchers()

    def record_call(self, event):
        self.called.append((event.type, event.path))


def address(client):
    host, port = client._connection._socket.getpeername()
    return f"{host}:{port}"


def one_shots(when, root, victim):
    """Tests watches of each kind, with changes made while the client is disconnected and afterwards."""
    at = lambda name: f"{root}/{name}"
    with clients(1) as (writer,), clients(1, Remembering) as (watcher,):
        writer.create(root)
        data = ["set", "gone", "remade", "set-later"]
        children = ["grew", "grew-and-shrank", "left", "grows-later"]
        for name in data + children:
            writer.create(at(name))

        watcher.sync(root)
        for name in data:
            watcher.get(at(name), watcher.record_call)
        for name in ["came", "came-and-went", "comes-later"]:
            assert watcher.exists(at(name), watcher.record_call) is None
        for name in children:
            watcher.get_children(at(name), watcher.record_call)
        # The member replicates a session's watches before the session's next write.
        watcher.set(root, b"all set")

        changes = [
            ("set", "set"),
            ("delete", "gone"),
            ("create", "came-and-went"),
            ("create", "came"),
            ("delete", "remade"),
            ("create", "remade"),
            ("set", "remade"),
            ("create", "grew/child"),
            ("create", "grew-and-shrank/child"),
            ("delete", "grew-and-shrank/child"),
            ("delete", "came-and-went"),
            ("delete", "left"),
        ]
        ask(f"away {victim(watcher)} " + " ".join(f"{verb} {at(name)}" for verb, name in changes))
        expected = [
            (CHANGED, at("set")),
            (DELETED, at("gone")),
            (CREATED, at("came-and-went")),
            (CREATED, at("came")),
            (DELETED, at("remade")),
            (CHILD, at("grew")),
            (CHILD, at("grew-and-shrank")),
            (DELETED, at("left")),
        ]
        # The events must arrive with the watcher's next ping.
        until(f"all events arrived {when}", lambda: len(watcher.received) >= len(expected))
        assert watcher.received == expected, watcher.received

        writer.retry(writer.set, at("set-later"), b"")
        writer.retry(writer.ensure_path, at("comes-later"))
        writer.retry(writer.ensure_path, at("grows-later/child"))
        # These watches have fired already, so the writes cause no events.
        for name in ["set", "came", "remade"]:
            writer.retry(writer.set, at(name), b"again")
        expected += [(CHANGED, at("set-later")), (CREATED, at("comes-later")), (CHILD, at("grows-later"))]

        # A reply arrives after all earlier events.
        watcher.retry(watcher.sync, root)
        watcher.retry(watcher.get, root)
        assert watcher.received == expected, watcher.received
        until("all callbacks had run", lambda: len(watcher.called) >= len(expected))
        names = {CREATED: "CREATED", DELETED: "DELETED", CHANGED: "CHANGED", CHILD: "CHILD"}
        assert watcher.called == [(names[kind], path) for kind, path in expected], watcher.called
    ask("heal")


def recipes():
    """Tests kazoo's own watch recipes, which reread after a reconnect and must tolerate extra events."""
    with clients(2) as (writer, watcher):
        for path in ["/recipes", "/recipes/data", "/recipes/children"]:
            writer.create(path)
        watcher.sync("/recipes")

        data, children = [], []
        watcher.DataWatch("/recipes/data", lambda value, stat: data.append((stat.version, value)))
        watcher.ChildrenWatch("/recipes/children", lambda names: children.append(set(names)))
        watcher.set("/recipes", b"all set")

        changes = "set /recipes/data create /recipes/children/1 create /recipes/children/2 delete /recipes/children/1"
        ask(f"away {address(watcher)} {changes} set /recipes/data")
        until("the last value was seen", lambda: data[-1][0] == 2)
        until("the children were seen", lambda: children[-1] == {"2"})

        writer.retry(writer.set, "/recipes/data", b"later")
        writer.retry(writer.ensure_path, "/recipes/children/3")
        until("the recipes went on", lambda: data[-1] == (3, b"later") and children[-1] == {"2", "3"})
        versions = [version for version, _ in data]
        assert versions == sorted(versions), f"versions went back: {versions}"
    ask("heal")


one_shots("after its member was killed", "/member", address)
log("member killed: good")
one_shots("after the leader was killed", "/leader", lambda watcher: "leader")
log("leader killed: good")
recipes()
log("recipes: good")
print("all good", flush=True)
