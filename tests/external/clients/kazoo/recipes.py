"""Tests kazoo's recipes while the leader is killed.

    recipes.py HOST:PORT,HOST:PORT,HOST:PORT

tests/suite/third_party/clients/kazoo.rs starts it, and serves its requests `kill the leader` and
`heal`. The script checks each recipe's guarantees, but no timing, and prints `all good` at the end.
"""

import itertools
import threading
import time
import traceback

from ensemble import WAIT_MAX, ask, clients, log, until
from kazoo.exceptions import ConnectionLoss


class Threads:
    """Threads whose exceptions fail the test."""

    def __init__(self):
        self.threads = []
        self.failures = []

    def start(self, work, *args):
        def run():
            try:
                work(*args)
            except BaseException:  # noqa: BLE001 - `join` reports it
                self.failures.append(traceback.format_exc())

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        self.threads.append(thread)

    def join(self):
        for thread in self.threads:
            thread.join(WAIT_MAX)
        assert not self.failures, "\n".join(self.failures)
        assert not any(thread.is_alive() for thread in self.threads), "a thread did not end"


class CriticalSection:
    """Detects that two threads are in a critical section."""

    def __init__(self):
        self.inside = None
        self.visits = []

    def visit(self, name, stay):
        assert self.inside is None, f"{name} entered while {self.inside} was inside"
        self.inside = name
        stay()
        assert self.inside == name
        self.inside = None
        self.visits.append(name)


def lock():
    section, rounds = CriticalSection(), 8
    with clients(4) as all_clients:
        threads = Threads()

        def contend(client, name):
            mutex = client.Lock("/lock", name)
            for _ in range(rounds):
                with mutex:
                    section.visit(name, lambda: time.sleep(0.03))

        for number, client in enumerate(all_clients):
            threads.start(contend, client, f"contender-{number}")

        until("some clients had had the lock", lambda: len(section.visits) > 4)
        ask("kill the leader")
        threads.join()
    assert len(section.visits) == 4 * rounds, section.visits


def election():
    section = CriticalSection()
    killed = threading.Event()
    with clients(3) as all_clients:
        threads = Threads()

        def lead(name):
            # The first candidate keeps its leadership while the ensemble elects a new leader.
            section.visit(name, lambda: killed.wait(WAIT_MAX))

        for number, client in enumerate(all_clients):
            name = f"candidate-{number}"
            threads.start(client.Election("/election", name).run, lead, name)

        until("a client led", lambda: section.inside is not None)
        candidates = all_clients[0].Election("/election")
        until("all clients were candidates", lambda: len(candidates.contenders()) == 3)
        ask("kill the leader")
        killed.set()
        threads.join()
    assert sorted(section.visits) == ["candidate-0", "candidate-1", "candidate-2"], section.visits


def queue():
    with clients(2) as (producer, consumer):
        threads = Threads()
        acknowledged, unknown, got = [], set(), []
        done = threading.Event()
        killed = threading.Event()

        def produce():
            items = producer.Queue("/queue")
            number = 0
            while number < 100 or not killed.is_set():
                value = b"%d" % number
                try:
                    items.put(value)
                    acknowledged.append(value)
                except ConnectionLoss:
                    unknown.add(value)
                    until("the producer was connected", lambda: producer.connected)
                number += 1
            for value in range(number, number + 20):
                producer.retry(items.put, b"%d" % value)
                acknowledged.append(b"%d" % value)
            done.set()

        def consume():
            items = consumer.Queue("/queue")
            while True:
                finished = done.is_set()
                value = items.get()
                if value is not None:
                    got.append(value)
                elif finished:
                    return
                else:
                    time.sleep(0.01)

        threads.start(produce)
        threads.start(consume)

        until("30 items had arrived", lambda: len(got) >= 30)
        ask("kill the leader")
        killed.set()
        threads.join()

        assert len(set(got)) == len(got) or producer.suspended, "an item arrived twice"
        assert set(got) <= set(acknowledged) | unknown, "an item arrived that was not put"
        # kazoo reads and deletes an item in two steps. If the connection breaks in between, it may
        # lose the item.
        missing = set(acknowledged) - set(got)
        assert len(missing) <= consumer.suspended, f"{missing} never arrived"
        numbers = [int(value) for value in got]
        assert numbers == sorted(numbers), "items arrived out of order"

        waiting = producer.LockingQueue("/locking-queue")
        waiting.put_all([b"first", b"second"])
        taker = consumer.LockingQueue("/locking-queue")
        assert taker.get(WAIT_MAX) == b"first"

        ask("heal")
        ask("kill the leader")
        # `holds_lock` queries the server, possibly just as the connection to the leader breaks.
        assert consumer.retry(taker.holds_lock), "the consumer lost its item"
        consumer.retry(taker.consume)
        assert taker.get(WAIT_MAX) == b"second"
        consumer.retry(taker.consume)


def counter():
    with clients(3) as all_clients:
        threads = Threads()
        rounds = 60
        killed = threading.Event()
        counts = [0, 0, 0]

        def count(number, client):
            shared = client.Counter("/counter", default=0)
            while counts[number] < rounds or not killed.is_set():
                shared += 1
                counts[number] += 1

        for number, client in enumerate(all_clients):
            threads.start(count, number, client)

        until("all clients had counted", lambda: min(counts) > 10)
        ask("kill the leader")
        killed.set()
        threads.join()

        all_clients[0].retry(all_clients[0].sync, "/counter")
        value = all_clients[0].Counter("/counter", default=0).value
        # After a lost connection, a client retries an increment that may have succeeded.
        most = sum(counts) + sum(client.suspended for client in all_clients)
        assert sum(counts) <= value <= most, f"counted {sum(counts)}, found {value}, expected at most {most}"


def barrier():
    with clients(4) as all_clients:
        threads = Threads()
        passed = []
        gate = all_clients[0].Barrier("/barrier")
        gate.create()

        def wait(client, name):
            # kazoo drops its watches when a connection breaks, so a single long wait might hang.
            client.retry(client.sync, "/barrier")
            closed = client.Barrier("/barrier")
            until("the barrier was removed", lambda: client.retry(closed.wait, 0.5))
            passed.append(name)

        for number, client in enumerate(all_clients[1:]):
            threads.start(wait, client, number)
        time.sleep(0.2)

        ask("kill the leader")
        assert passed == [], "a client passed a closed barrier"
        all_clients[0].retry(gate.remove)
        threads.join()
        assert sorted(passed) == [0, 1, 2]

        ask("heal")
        threads = Threads()
        entered, may_leave = [], threading.Event()

        def meet(client, name):
            room = client.DoubleBarrier("/double-barrier", 3)
            room.enter()
            entered.append(name)
            may_leave.wait(WAIT_MAX)
            # For the same reason, no client may wait to leave while connections break.
            client.retry(client.sync, "/double-barrier")
            room.leave()

        for number, client in enumerate(all_clients[:2]):
            threads.start(meet, client, number)
        until(
            "two clients waited",
            lambda: (
                all_clients[3].exists("/double-barrier")
                and len(all_clients[3].get_children("/double-barrier")) == 2
            ),
        )
        assert entered == [], "a client entered before all had arrived"

        threads.start(meet, all_clients[2], 2)
        until("three clients had entered", lambda: len(entered) == 3 or threads.failures)
        ask("kill the leader")
        may_leave.set()
        threads.join()

        all_clients[3].retry(all_clients[3].sync, "/double-barrier")
        left = all_clients[3].retry(all_clients[3].get_children, "/double-barrier")
        assert left == [], f"clients did not leave: {left}"


def party():
    with clients(3) as all_clients:
        parties = [client.Party("/party", f"guest-{number}") for number, client in enumerate(all_clients)]
        for guest in parties:
            guest.join()

        ask("kill the leader")
        for client, guest in zip(all_clients, parties):
            client.retry(client.sync, "/party")
            guests = client.retry(sorted, guest)
            assert guests == ["guest-0", "guest-1", "guest-2"], guests

        all_clients[1].retry(parties[1].leave)
        all_clients[2].retry(all_clients[2].sync, "/party")
        guests = all_clients[2].retry(lambda: sorted(parties[2]))
        assert guests == ["guest-0", "guest-2"], guests


def data_watch():
    with clients(2) as (writer, watcher):
        writer.ensure_path("/data-watch")
        seen = []

        @watcher.DataWatch("/data-watch")
        def changed(data, stat):
            if stat is not None:
                seen.append((stat.version, data))

        def write(numbers):
            for number in numbers:
                writer.retry(writer.set, "/data-watch", b"%d" % number)

        write(range(50))
        until("a change was seen", lambda: len(seen) > 1)
        ask("kill the leader")
        write(range(50, 100))
        until("the last value was seen", lambda: seen[-1][1] == b"99")

        versions = [version for version, _ in seen]
        assert versions == sorted(versions), f"versions went back: {versions}"


def children_watch():
    with clients(2) as (writer, watcher):
        writer.ensure_path("/children-watch")
        # kazoo abandons a ChildrenWatch if the znode does not exist yet on the watcher's member.
        watcher.sync("/children-watch")
        seen = []

        @watcher.ChildrenWatch("/children-watch")
        def changed(children):
            seen.append(set(children))

        def write(numbers):
            for number in numbers:
                writer.retry(writer.ensure_path, f"/children-watch/{number}")

        write(range(30))
        until("a change was seen", lambda: len(seen) > 1)
        ask("kill the leader")
        write(range(30, 60))

        final = {str(number) for number in range(60)}
        until("all children were seen", lambda: seen[-1] == final)
        for earlier, later in itertools.pairwise(seen):
            assert earlier <= later, "a child disappeared"


for recipe in (lock, election, queue, counter, barrier, party, data_watch, children_watch):
    started = time.monotonic()
    recipe()
    log(f"{recipe.__name__}: good, {time.monotonic() - started:.1f} s")
    ask("heal")
print("all good", flush=True)
