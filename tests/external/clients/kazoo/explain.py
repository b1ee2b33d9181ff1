"""Provokes the verdicts of `corral explain` with kazoo, and checks them against what kazoo reports.

    explain.py HOST:PORT,HOST:PORT,HOST:PORT CORRAL SCENARIO...

tests/suite/third_party/clients/kazoo.rs starts it. CORRAL is the binary, and each SCENARIO names a
function below. The scenarios run concurrently, and the script prints `all good` if all of them pass.
`failed_member` asks the Rust test to `kill HOST:PORT`.

A client that must pause or crash runs in a child process: this script, with `child` in place of CORRAL.
"""

# Each closure is called within the loop iteration that defines it, so late binding is harmless.
# ruff: noqa: B023

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from ensemble import HOSTS, WAIT_MAX, ask, clients, log, until
from kazoo.client import KazooClient
from kazoo.exceptions import AuthFailedError
from kazoo.security import make_acl

# Session timeouts in seconds. A member that stalls for a third of the timeout is blamed for an
# expiry, so the short timeout cannot be much shorter.
SHORT, LONG = 10, 600


def explain(verdict: str, *question: str, has: Callable[[Any], bool] = lambda _: True) -> Any:
    """Polls `corral explain` until it gives this verdict, because records lag behind client replies."""
    # HOSTS are relays for the client library. The command connects to the members directly.
    command = [sys.argv[2], "explain", *question, "--json", "--server", os.environ["MEMBERS"]]
    answer: Any = None

    def is_expected() -> bool:
        nonlocal answer
        # Each attempt starts a process and many scenarios run at once, so pause between attempts.
        time.sleep(0.3 if answer else 0)
        output = subprocess.run(command, capture_output=True, text=True, check=False)
        answer = json.loads(output.stdout) if output.stdout else {"error": output.stderr}
        return answer.get("verdict") == verdict and has(answer)

    try:
        until(f"{question} was {verdict}", is_expected)
    except AssertionError:
        log(json.dumps(answer, indent=2))
        raise
    return answer


def verdicts(answer: Any) -> list[str]:
    return [change["verdict"] for change in answer["recent_changes"]]


def session(client: KazooClient) -> str:
    return hex(client.client_id[0])


def connect(timeout: int = LONG, hosts: str = HOSTS, client_id: Any = None) -> KazooClient:
    client = KazooClient(hosts, timeout=timeout, client_id=client_id)
    client.start(WAIT_MAX)
    return client


def events_of(client: KazooClient, received: list[Any]) -> list[str]:
    """Returns the types of the events after all callbacks have run. kazoo runs them in order."""
    done = threading.Event()
    marker = client.create("/marker-", ephemeral=True, sequence=True)
    client.get(marker, lambda _: done.set())
    client.delete(marker)
    assert done.wait(WAIT_MAX)
    return [event.type for event in received]


def contend(acquire: Callable[[], object], contenders: Callable[[], list[str]], name: str) -> None:
    """Starts a call that may block, and waits until it has joined the lock's queue."""
    threading.Thread(target=acquire, daemon=True).start()
    until(f"{name} was a contender", lambda: name in contenders())


def queue_is(verdict: str, path: str, holding: list[str], waiting: list[str]) -> Any:
    """Expects these sessions, in this order, in the queue of a lock."""
    expected = [("holds", owner) for owner in holding] + [("waits", owner) for owner in waiting]
    rows = lambda answer: [(row["state"], row["session"]) for row in answer["queue"]]
    return explain(verdict, "lock", path, has=lambda answer: rows(answer) == expected)


class Child:
    """A handle to a client in a child process. The child executes commands in `serve`."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        number, password = self.call("id")
        self.session, self.client_id = hex(number), (number, bytes.fromhex(password))

    def call(self, command: str) -> Any:
        assert self.process.stdin and self.process.stdout
        print(command, file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def pause(self) -> None:
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)


@contextlib.contextmanager
def child(timeout: int, hosts: str = HOSTS) -> Iterator[Child]:
    """Runs a child, and kills it with SIGKILL at the end of the block."""
    command = [sys.executable, __file__, hosts, "child", str(timeout)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Child(process)
        finally:
            process.kill()


def serve(client: KazooClient) -> None:
    received: list[Any] = []
    for line in sys.stdin:
        answer: object = None
        match line.split():
            case ["id"]:
                answer = client.client_id[0], client.client_id[1].hex()
            case ["watch", path]:
                client.exists(path, lambda event: received.append(event))
            case ["lock", path]:
                lock = client.Lock(path, session(client))
                contend(lock.acquire, client.Lock(path).contenders, session(client))
            case ["events"]:
                until("the client was connected", lambda: client.connected)
                answer = events_of(client, received)
        print(json.dumps(answer), flush=True)


def plain_watches() -> None:
    with clients(1) as (client,):
        received: list[Any] = []
        steps = {
            "get": lambda path: client.get(path, lambda event: received.append(event)),
            "list": lambda path: client.get_children(path, lambda event: received.append(event)),
            "set": lambda path: client.set(path, b"new"),
            "grow": lambda path: client.create(f"{path}/child"),
            "hide": lambda path: client.set_acls(path, [make_acl("world", "anyone", write=True)]),
        }

        for names, verdict, events in [
            ("get set", "sent", ["CHANGED"]),
            ("list grow", "sent", ["CHILD"]),
            ("get set set", "watch_used_up", ["CHANGED"]),
            ("set get", "watch_too_late", []),
            ("get grow", "wrong_watch", []),
            ("list set", "wrong_watch", []),
            ("get hide set", "withheld", []),
            ("set", "no_watch", []),
        ]:
            received.clear()
            path = client.create("/" + names.replace(" ", "-"))
            for name in names.split():
                steps[name](path)
            has_events = lambda answer: verdicts(answer).count("sent") == len(events)
            explain(verdict, "event", path, "--session", session(client), has=has_events)
            assert events_of(client, received) == events, (names, received)


def watch_recipes_below_a_chroot() -> None:
    with clients(1) as (writer,):
        writer.create("/app/config", b"old", makepath=True)
        client = connect(hosts=f"{HOSTS}/app")
        watcher, seen = session(client), dict[str, object]()
        client.sync("/")
        client.DataWatch("/config", lambda data, _: seen.update(data=data))
        client.ChildrenWatch("/config", lambda names: seen.update(names=sorted(names)))

        # The second round needs the watches that the recipes have set again.
        for names in [["a"], ["a", "b"]]:
            writer.set("/app/config", names[-1].encode())
            writer.create(f"/app/config/{names[-1]}")
            until("the recipes were current", lambda: seen == {"data": names[-1].encode(), "names": names})

        expected = ["sent"] * 4 + ["watch_too_late"]
        explain(
            "sent",
            "event",
            "/app/config",
            "--session",
            watcher,
            has=lambda answer: verdicts(answer) == expected,
        )
        assert "chroot" in str(explain("nothing_changed", "event", "/config", "--session", watcher))
        explain("connected", "session", watcher)

        client.stop()
        explain("closed", "session", watcher)
        writer.set("/app/config", b"unseen")
        explain("session_ended", "event", "/app/config", "--session", watcher)
        assert seen["data"] == b"b", seen


def paused_client() -> None:
    with clients(1) as (writer,), child(SHORT) as paused:
        paused.call("watch /paused")
        paused.pause()
        explain("silent", "session", paused.session)

        writer.create("/paused")
        explain("session_ended", "event", "/paused", "--session", paused.session)
        paused.process.send_signal(signal.SIGCONT)

        # The verdict must still report the pause after the client has returned.
        explain(
            "silent",
            "session",
            paused.session,
            has=lambda answer: "told that it had expired" in str(answer),
        )
        assert paused.call("events") == ["NONE"]


def crashed_client() -> None:
    with child(SHORT) as crashed:
        pass
    explain("never_returned", "session", crashed.session)
    assert session(connect(client_id=crashed.client_id)) != crashed.session
    explain("returned_too_late", "session", crashed.session)


def rejected_client() -> None:
    client = connect(SHORT)
    rejected = session(client)
    with contextlib.suppress(AuthFailedError):
        client.add_auth("no-such-scheme", "secret")
    explain("closed_by_member", "session", rejected)


def restarted_holder() -> None:
    with child(LONG) as holder:
        holder.call("watch /restarted")
        holder.call("lock /restarted-lock")
        queue_is("held", "/restarted-lock", [holder.session], [])

    explain("disconnected", "session", holder.session)
    queue_is("stuck", "/restarted-lock", [holder.session], [])
    connect().create("/restarted")
    explain("waiting", "event", "/restarted", "--session", holder.session)

    restarted = connect(client_id=holder.client_id)
    restarted.sync("/")
    # The callback died with its process, and the new process has listed no watch.
    assert "kazoo" in str(explain("probably_discarded", "event", "/restarted", "--session", holder.session))
    queue_is("held", "/restarted-lock", [holder.session], [])

    restarted.stop()
    explain("free", "lock", "/restarted-lock")


def paused_waiter() -> None:
    with clients(1) as (holder,), child(LONG) as waiter:
        assert holder.Lock("/stuck").acquire()
        with child(LONG) as leaving:
            leaving.call("lock /stuck")
        waiter.call("lock /stuck")
        explain("connected", "session", waiter.session, has=lambda answer: bool(answer.get("watches")))

        waiter.pause()
        # The event consumes the waiter's watch, and the paused waiter cannot set the next one.
        connect(client_id=leaving.client_id).stop()
        answer = queue_is("stuck", "/stuck", [session(holder)], [waiter.session])
        assert f"Session {waiter.session} waits for /stuck, but watches neither" in str(answer), answer

        waiter.process.send_signal(signal.SIGCONT)
        queue_is("held", "/stuck", [session(holder)], [waiter.session])


def locks() -> None:
    with clients(4) as four:
        # Each recipe comes with the number of holders after 0, 1, 2 and 3 releases.
        for path, recipes, holders in [
            ("/lock", ["Lock"] * 4, [1, 1, 1, 1]),
            ("/shared", ["ReadLock", "ReadLock", "WriteLock", "ReadLock"], [2, 1, 1, 1]),
        ]:
            queue = [getattr(client, recipe)(path, session(client)) for client, recipe in zip(four, recipes)]
            contenders = four[0].WriteLock(path).contenders
            for lock in queue:
                contend(lock.acquire, contenders, session(lock.client))

            for count in holders:
                until(
                    "the lock was acquired",
                    lambda: sum(contender.is_acquired for contender in queue) == count,
                )
                holding = [session(contender.client) for contender in queue if contender.is_acquired]
                four[0].sync("/")
                queue_is("held", path, holding, contenders()[count:])
                assert queue.pop(0).release()
            explain("free", "lock", path)


def semaphore() -> None:
    with clients(3) as three:
        first, second, third = (
            client.Semaphore("/semaphore", session(client), max_leases=2) for client in three
        )
        assert first.acquire() and second.acquire() and not third.acquire(blocking=False)
        holding = [session(first.client), session(second.client)]
        assert sorted(second.lease_holders()) == sorted(holding)
        queue_is("held", "/semaphore", holding, [])

        assert first.release() and second.release()
        explain("free", "lock", "/semaphore")


def election() -> None:
    with clients(3) as three:
        leaders: list[str] = []
        terms, contenders = threading.Semaphore(0), three[0].Election("/election").contenders

        def lead(name: str) -> None:
            leaders.append(name)
            terms.acquire()

        for client in three:
            name = session(client)
            contend(partial(client.Election("/election", name).run, lead, name), contenders, name)

        for term in range(3):
            until("a leader was elected", lambda: len(leaders) == term + 1)
            three[0].sync("/")
            queue_is("held", "/election", leaders[-1:], contenders()[1:])
            terms.release()
        explain("free", "lock", "/election")


def failed_member() -> None:
    address = HOSTS.split(",")[0]
    stranded, long_lived = session(connect(SHORT, address)), session(connect(LONG, address))
    ask(f"kill {address}")
    explain("unknown", "session", long_lived, has=lambda answer: "is not responding" in answer["text"])
    explain("member_failed", "session", stranded)


def refused_client() -> None:
    """Needs one member with `maxClientCnxns=3`."""
    others = [connect(), connect()]
    with child(SHORT) as crashed:
        crashed.call("lock /refused")

    others.append(connect())
    KazooClient(HOSTS, timeout=SHORT, client_id=crashed.client_id).start_async()
    assert others[0].Lock("/refused").acquire(timeout=WAIT_MAX)
    # The command needs a connection too.
    for other in others:
        other.stop()
    explain("refused", "session", crashed.session)


if sys.argv[2] == "child":
    serve(connect(int(sys.argv[3])))
else:
    with ThreadPoolExecutor(len(sys.argv)) as pool:
        for scenario in [pool.submit(globals()[name]) for name in sys.argv[3:]]:
            scenario.result()
    print("all good", flush=True)
