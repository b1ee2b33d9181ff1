"""Gives each member a host of its own: a network namespace on a bridge, with a firewall.

The calling process must have a network namespace of its own. The clients run there.
"""

import os
import subprocess
import time

# The address of the clients.
BRIDGE_ADDRESS = "10.0.0.254"


def run(*command: str) -> None:
    """Runs a command, and raises an error if it fails."""
    subprocess.run(command, check=True)


def create_bridge() -> None:
    """Creates the network that connects the hosts and the clients."""
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "lan", "up", "type", "bridge")
    run("ip", "address", "add", f"{BRIDGE_ADDRESS}/24", "dev", "lan")


class Host:
    """A network namespace, which lives as long as this process."""

    def __init__(self, number: int) -> None:
        self.address = f"10.0.0.{number}"
        self._holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        self.namespace = f"/proc/{self._holder.pid}/ns/net"
        while os.readlink(self.namespace) == os.readlink("/proc/self/ns/net"):
            time.sleep(0.01)

        peer = ["peer", "name", "eth0", "netns", str(self._holder.pid)]
        run("ip", "link", "add", f"host{number}", "master", "lan", "up", "type", "veth", *peer)
        self.run("ip", "address", "add", f"{self.address}/24", "dev", "eth0")
        # Packets must have their real size, because the firewall drops whole ones.
        self.run("ip", "link", "set", "eth0", "up", "gso_max_segs", "1")
        self.run("ip", "link", "set", "lo", "up")
        self._is_limited = False

    def command(self, *command: str) -> list[str]:
        """The command line that runs a command on this host."""
        return ["nsenter", f"--net={self.namespace}", *command]

    def run(self, *command: str) -> None:
        """Runs a command on this host."""
        run(*self.command(*command))

    def filter_incoming(self, rule: str) -> None:
        """Adds a rule of iptables. It acts at the receiver, so the sender gets no local error."""
        self.run("iptables", "--wait", "--append", "INPUT", *rule.split())

    def limit_bandwidth(self, rate: str) -> None:
        """Limits what this host sends, with a queue of 100 ms."""
        self.run(*f"tc qdisc add dev eth0 root tbf rate {rate} burst 16kb latency 100ms".split())
        self._is_limited = True

    def heal(self) -> None:
        """Removes all rules and limits."""
        self.run("iptables", "--wait", "--flush", "INPUT")
        if self._is_limited:
            self.run("tc", "qdisc", "delete", "dev", "eth0", "root")
            self._is_limited = False
