"""Uses Zuul's ZooKeeper layer as a scheduler does, and prints a line for each event.

    zuul_node.py ZUUL_CONF

zuul.py starts it, and reads its output. The process maintains a tree cache, joins an election, and
stores objects for as long as it is the winner.
"""

import logging
import os
import sys
import time
import uuid
from configparser import ConfigParser
from contextlib import suppress

from kazoo.exceptions import NodeExistsError
from kazoo.protocol.states import ZnodeStat
from zuul.zk import ZooKeeperClient
from zuul.zk.cache import ZuulTreeCache
from zuul.zk.election import SessionAwareElection
from zuul.zk.vendor.states import WatchedEvent
from zuul.zk.zkobject import ZKContext, ZKObject

ROOT = "/zuul/builds"
BUILDS_MAX = 7_200
BUILD_INTERVAL = 0.5


class Build(ZKObject):
    """An object that has only a name."""

    def getPath(self) -> str:
        return f"{ROOT}/{self.name}"

    def serialize(self, context: ZKContext) -> bytes:
        return f'{{"name": "{self.name}"}}'.encode()


class BuildCache(ZuulTreeCache):
    """Tracks the builds with a recursive persistent watch."""

    def parsePath(self, path: str) -> tuple[str, bool, None]:
        return path.removeprefix(f"{ROOT}/"), True, None

    def objectFromRaw(self, key: str, data: bytes, stat: ZnodeStat) -> Build:
        build = Build._fromRaw(self._zk_context, data, stat, None)
        report(f"cached {build.name}")
        return build

    def updateFromRaw(self, build: Build, key: str, data: bytes, stat: ZnodeStat) -> None:
        build._updateFromRaw(self._zk_context, data, stat, None)

    def preCacheHook(self, event: WatchedEvent, exists: bool, *_content: object) -> None:
        if not exists:
            report(f"evicted {event.path}")


def report(line: str) -> None:
    """Writes the line in one system call, so that output from several threads does not interleave."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def store_builds(client: ZooKeeperClient, election: SessionAwareElection) -> None:
    """Runs on the election's winner. Zuul raises an error here once the session has ended."""
    report("elected")
    with ZKContext(client, election, None, logging.getLogger("builds")) as context:
        for _ in range(BUILDS_MAX):
            name = uuid.uuid4().hex
            # Zuul retries a `create` whose reply was lost, and then finds its own znode.
            with suppress(NodeExistsError):
                Build.new(context, name=name)
            # `Build.new` also returns without an error if the session ends between two attempts.
            if not election.is_still_valid():
                return
            report(f"stored {name}")
            time.sleep(BUILD_INTERVAL)


def main() -> None:
    """Connects with the settings in ZUUL_CONF, fills the cache, and joins the election."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    configuration = ConfigParser()
    configuration.read(sys.argv[1])

    client = ZooKeeperClient.fromConfig(configuration)
    client.connect()
    client.client.add_listener(lambda state: report(f"connection {state}"))

    BuildCache(client, ROOT).ensureReady()
    report("ready")
    election = SessionAwareElection(client.client, "/zuul/election")
    election.run(store_builds, client, election)


if __name__ == "__main__":
    main()
