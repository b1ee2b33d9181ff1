"""Runs members of Corral or ZooKeeper with the same `zoo.cfg`, and impairs their processes."""

import os
import resource
import signal
import socket
import subprocess
import threading
import time
import uuid
from pathlib import Path

from hosts import Host

CLIENT_PORT = 2181
PEER_PORTS = "2888,3888"

ZOO_CFG = """\
tickTime=2000
initLimit=10
syncLimit=5
clientPort=2181
dataDir={directory}/state-disk
dataLogDir={directory}/log-disk
admin.enableServer=false
4lw.commands.whitelist=*
preAllocSize=4096
audit.enable=true
corral.auditFile={directory}/audit-disk/audit.log
server.1=10.0.0.1:2888:3888
server.2=10.0.0.2:2888:3888
server.3=10.0.0.3:2888:3888
"""

# As in ZooKeeper's own configuration, both logs are written synchronously.
LOG4J = """\
appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%d %p [%t] %c{{1}}: %m%n
appender.audit.type=File
appender.audit.name=audit
appender.audit.fileName={directory}/audit-disk/audit.log
rootLogger=INFO, out
logger.audit=INFO, audit
logger.audit.name=org.apache.zookeeper.audit
logger.audit.additivity=false
"""


def configure(number: int, parent: Path, settings: str = "") -> Path:
    """Creates the directory of a member. `settings` are further lines of its `zoo.cfg`."""
    directory = parent / str(number)
    for disk in ("state-disk", "log-disk", "audit-disk"):
        (directory / disk).mkdir(parents=True)
    (directory / "state-disk/myid").write_text(f"{number}\n")
    (directory / "zoo.cfg").write_text((ZOO_CFG + settings).format(directory=directory))
    (directory / "log4j2.properties").write_text(LOG4J.format(directory=directory))
    return directory


class Member:
    """One server process on a host."""

    def __init__(self, server: str, host: Host, directory: Path) -> None:
        self.host = host
        self._server = server
        self._directory = directory
        self._cgroup: Path | None = None

        self._output_is_read = threading.Event()
        self._output_is_read.set()
        reader, self._output = os.pipe()
        threading.Thread(target=self._copy_output, args=[reader], daemon=True).start()
        self.process = self._start()

    def _start(self) -> subprocess.Popen[bytes]:
        command = [os.environ["CORRAL_BIN"], "serve"]
        if self._server == "zookeeper":
            # The optimizing compiler would take CPU time from the trials that run beside this one.
            command = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
            command += [f"-Dlog4j2.configurationFile={self._directory}/log4j2.properties"]
            command += ["-Dzookeeper.jmx.log4j.disable=true", "-cp", os.environ["ZOOKEEPER_JARS"] + "/*"]
            command += ["org.apache.zookeeper.server.quorum.QuorumPeerMain"]

        library, faults = os.environ["DISK_FAULTS_LIBRARY"], str(self._directory / "faults")
        return subprocess.Popen(
            self.host.command(*command, str(self._directory / "zoo.cfg")),
            env=os.environ | {"LD_PRELOAD": library, "CORRAL_DISK_FAULTS": faults},
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=self._output,
        )

    def _copy_output(self, reader: int) -> None:
        with open(self._directory / f"{self._server}.log", "ab", buffering=0) as log:
            while self._output_is_read.wait():
                log.write(os.read(reader, 4096).replace(b"\0", b""))

    def mode(self) -> str | None:
        """`leader` or `follower`, if the member serves."""
        try:
            with socket.create_connection((self.host.address, CLIENT_PORT), timeout=2) as connection:
                connection.sendall(b"srvr")
                answer = connection.makefile().read()
        except OSError:
            return None
        return answer.partition("Mode: ")[2].partition("\n")[0] or None

    def send_signal(self, number: signal.Signals) -> None:
        """Sends a signal to the process."""
        self.process.send_signal(number)

    def set_disk_fault(self, line: str) -> None:
        """Sets a fault in the format of `disk_faults.c`."""
        (self._directory / "faults").write_text(line)

    def block_output(self) -> None:
        """Stops reading the log output, and fills its pipe as earlier lines would."""
        self._output_is_read.clear()
        threading.Thread(target=os.write, args=[self._output, bytes(1 << 20)], daemon=True).start()

    def limit_cpu(self, cores: float) -> None:
        """Gives the process a CPU quota for each 100 ms, as a container's limit does."""
        micros, root = int(cores * 100_000), Path("/sys/fs/cgroup")
        is_v2 = (root / "cgroup.controllers").exists()
        self._cgroup = (root if is_v2 else root / "cpu") / f"fault-table-{uuid.uuid4()}"
        self._cgroup.mkdir()
        (self._cgroup / ("cpu.max" if is_v2 else "cpu.cfs_quota_us")).write_text(str(micros))
        (self._cgroup / "cgroup.procs").write_text(str(self.process.pid))

    def use_up_descriptors(self) -> None:
        """Prevents the process from opening more files or sockets. It keeps the open ones."""
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.prlimit(self.process.pid, resource.RLIMIT_NOFILE, (3, hard))

    def heal(self) -> None:
        """Ends all faults. A process that has ended is started again, as a service manager would."""
        self.host.heal()
        self.set_disk_fault("")
        self._output_is_read.set()
        self.remove_cpu_limit()

        if self.process.poll() is not None:
            self.process = self._start()
            return

        self.send_signal(signal.SIGCONT)
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.prlimit(self.process.pid, resource.RLIMIT_NOFILE, (hard, hard))

    def remove_cpu_limit(self) -> None:
        """Deletes the control group, which would outlive the trial."""
        if self._cgroup is not None:
            for pid in (self._cgroup / "cgroup.procs").read_text().split():
                (self._cgroup.parent / "cgroup.procs").write_text(pid)
            self._cgroup.rmdir()
            self._cgroup = None


def wait_for_roles(members: list[Member], seconds: float) -> list[Member]:
    """Waits until all members serve. Returns them with the leader first."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        modes = [member.mode() for member in members]
        if None not in modes and modes.count("leader") == 1:
            return sorted(members, key=lambda member: modes[members.index(member)] != "leader")
        time.sleep(0.5)
    raise TimeoutError(f"not all members serve after {seconds} s")
