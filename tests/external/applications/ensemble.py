"""Runs the three servers of a trial, and controls which of them the application connects to.

Most outcomes depend on whether a client is connected to the member that fails, but clients choose
their member at random. A firewall rule therefore redirects each new connection of the application to
one chosen member, whatever address the client dialed. Established connections are not affected.

The same rule selects the TLS port or Corral's Keeper port, so the application keeps its
configuration throughout the migration.
"""

import os
import re
import signal
import subprocess
import threading
from pathlib import Path

from certificates import SECURE_PORT, Certificates
from hosts import BRIDGE_ADDRESS, Host, create_bridge
from members import CLIENT_PORT, Member, configure, wait_for_roles
from waiting import WAIT_SECONDS_MAX, require, wait_until

# The maximum session timeout. Patroni does not accept a shorter one.
SESSION_SECONDS = 20

# The firewall recognizes the application's processes by this group id.
APPLICATION_GROUP = 2181

KEEPER_PORT = 9181

# ZooKeeper ignores Corral's keys.
SETTINGS = f"""\
maxSessionTimeout={SESSION_SECONDS * 1000}
corral.migrateFrom={{directory}}/zoo.cfg
corral.zookeeperPasswords=send
"""

HEALTHY = r"(Healthy: |Needs attention: writes are slow\.)"

STOP_SCRIPT = 'pid=$(cat "$1"); kill $pid; while [ -e /proc/$pid ]; do sleep 0.01; done'


class Ensemble:
    """Three hosts that run ZooKeeper until `switch_to` replaces it with Corral."""

    def __init__(self, directory: Path, settings: str, has_keeper_port: bool, has_tls: bool) -> None:
        create_bridge()
        self._directory = directory
        self._port = SECURE_PORT if has_tls else CLIENT_PORT

        settings = SETTINGS + settings
        if has_keeper_port:
            settings += f"corral.keeperPort={KEEPER_PORT}\n"
        if has_tls:
            certificates = Certificates(directory)
            certificates.create()
            settings += certificates.server_settings()

        self._homes = [(Host(number), configure(number, directory, settings)) for number in (1, 2, 3)]
        self._members = [Member("zookeeper", *home) for home in self._homes]
        self.connect_string = ",".join(f"{host.address}:{CLIENT_PORT}" for host, _ in self._homes)

    def roles(self) -> list[Member]:
        """Waits until all members serve. Returns them with the leader first."""
        return wait_for_roles(self._members, WAIT_SECONDS_MAX)

    def route_to(self, member: Member | None) -> None:
        """Redirects new connections to this member. With `None`, they go to the address they dialed."""
        # Always keep one rule. Without any, the kernel stops translating established connections.
        target = f"{member.host.address if member else ''}:{self._port}"
        match = f"--protocol tcp --dport {CLIENT_PORT} --match owner --gid-owner {APPLICATION_GROUP}"
        table = f"*nat\n--append OUTPUT {match} --jump DNAT --to-destination {target}\nCOMMIT\n"
        # The replacement is atomic, so no connection slips through between the old and the new rule.
        subprocess.run(["iptables-restore"], input=table, text=True, check=True)

    def connections(self, member: Member) -> set[int]:
        """Returns the local ports of the application's connections to a member."""
        selection = f"sport = :{self._port} and dst {BRIDGE_ADDRESS}"
        listing = member.host.command("ss", "--no-header", "--numeric", "--tcp", "state", "established")
        lines = subprocess.check_output([*listing, selection], text=True).splitlines()
        return {int(line.rpartition(":")[2]) for line in lines}

    def all_connections(self) -> set[int]:
        """Returns the local ports of the application's connections to any member."""
        return set().union(*map(self.connections, self._members))

    def move_clients_to(self, member: Member) -> None:
        """Resets the application's connections to the other members."""
        self.route_to(member)
        _reset(self.all_connections() - self.connections(member))

    def move_clients_to_keeper_port(self, member: Member) -> None:
        """Resets all of the application's connections, and redirects new ones to the Keeper port."""
        connections = self.all_connections()
        self._port = KEEPER_PORT
        self.route_to(member)
        _reset(connections)

    def problems(self) -> str:
        """Returns the problems that `corral status` reports, except slow writes: the host is shared."""
        command = [os.environ["CORRAL_BIN"], "status", "--server", f"127.0.0.1:{CLIENT_PORT}"]
        status = _output(self._homes[0][0].command(*command))
        return "" if re.match(HEALTHY, status) else status

    def start_corral(self) -> list[Member]:
        """Starts Corral beside each ZooKeeper server, and waits until all of them follow ZooKeeper."""
        successors = []
        for host, directory in self._homes:
            with open(directory / "zoo.cfg", "a") as config:
                config.write("admin.enableServer=true\n")
            successors.append(Member("corral", host, directory))
            status = host.command(os.environ["CORRAL_BIN"], "migrate", "--status", str(directory / "zoo.cfg"))
            wait_until("Corral follows", lambda command=status: _output(command).startswith("following"))
        return successors

    def switch_to(self, successors: list[Member]) -> None:
        """Runs the command of docs/deploy/migration.md, with `nsenter` for `ssh` and `kill` for systemd."""
        for member, (host, directory) in zip(self._members, self._homes):
            (directory / "network").symlink_to(host.namespace)
            (directory / "zookeeper.pid").write_text(str(member.process.pid))
            # Reap the process, because the `stop` command would wait forever for a zombie.
            threading.Thread(target=member.process.wait, daemon=True).start()

        corral, home = os.environ["CORRAL_BIN"], f"{self._directory}/{{id}}"
        via = f"nsenter '--net={home}/network' '{corral}' migrate '{home}/zoo.cfg'"
        stop = f"sh -c '{STOP_SCRIPT}' stop '{home}/zookeeper.pid'"
        configuration = str(self._directory / "1/zoo.cfg")

        output = _output([corral, "migrate", "--switch", "--via", via, "--stop", stop, configuration])
        (self._directory / "switch.log").write_text(output)
        require("verdict     Corral serves" in output, "the switch has failed, see switch.log")
        self._members = successors


def stop(member: Member, number: signal.Signals) -> None:
    """Sends a signal, and waits until the process has exited."""
    member.send_signal(number)
    member.process.wait(WAIT_SECONDS_MAX)


def _reset(local_ports: set[int]) -> None:
    for port in local_ports:
        reset = ["ss", "--kill", "--tcp", f"sport = :{port} and dport = :{CLIENT_PORT}"]
        subprocess.run(reset, stdout=subprocess.DEVNULL, check=True)


def _output(command: list[str]) -> str:
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.run(command, **pipes, text=True, timeout=WAIT_SECONDS_MAX, check=False).stdout
