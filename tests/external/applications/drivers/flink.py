"""Drives Flink: two JobManagers, a TaskManager, and a job that takes a checkpoint each second."""

from pathlib import Path

from application import Application, Node, compile_java, count, http
from waiting import require, wait_until

PORTS = (8081, 8082)
JOB_MANAGER = "org.apache.flink.runtime.entrypoint.StandaloneSessionClusterEntrypoint"
TASK_MANAGER = "org.apache.flink.runtime.taskexecutor.TaskManagerRunner"

# The memory sizes are explicit, because Flink's start scripts, which derive them, are not used.
CONFIG = """\
high-availability.type: zookeeper
high-availability.zookeeper.quorum: {connect_string}
high-availability.zookeeper.client.tolerate-suspended-connections: true
high-availability.storageDir: file://{directory}/recovery
execution.target: remote
execution.checkpointing.interval: 1 s
execution.checkpointing.dir: file://{directory}/checkpoints
heartbeat.interval: 2 s
heartbeat.timeout: 30 s
pekko.ask.timeout: 60 s
jobmanager.rpc.address: 127.0.0.1
jobmanager.memory.process.size: 1g
rest.address: 127.0.0.1
taskmanager.host: 127.0.0.1
taskmanager.cpu.cores: 1
taskmanager.memory.framework.heap.size: 128m
taskmanager.memory.framework.off-heap.size: 64m
taskmanager.memory.task.heap.size: 128m
taskmanager.memory.task.off-heap.size: 0m
taskmanager.memory.managed.size: 16m
taskmanager.memory.network.min: 16m
taskmanager.memory.network.max: 16m
taskmanager.memory.jvm-metaspace.size: 256m
taskmanager.memory.jvm-overhead.min: 192m
taskmanager.memory.jvm-overhead.max: 192m
"""


class Flink(Application):
    """A unit of work is a checkpoint, because Flink records each one in znodes."""

    package = "flink"
    connections = 3
    # Flink skips each checkpoint that is due while its client waits a random time to reconnect.
    uncompared = ("skipped checkpoints",)

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        (directory / "config.yaml").write_text(
            CONFIG.format(connect_string=connect_string, directory=directory)
        )
        java = [*compile_java("FlinkJob", package, directory), "--add-opens=java.base/java.util=ALL-UNNAMED"]
        options = ["--configDir", str(directory)]

        self._managers = [
            Node(directory / f"jobmanager-{port}.log", [*java, JOB_MANAGER, *options, f"-Drest.port={port}"])
            for port in PORTS
        ]
        self._tasks = Node(directory / "taskmanager.log", [*java, TASK_MANAGER, *options])
        wait_until("the TaskManager is registered", lambda: http(PORTS[0], "overview")["taskmanagers"])

        client = Node(directory / "client.log", [*java, "FlinkJob", str(directory)])
        wait_until("the job is submitted", lambda: not client.is_running() and self.progress())

    def is_healthy(self) -> bool:
        # The standby forwards the request to the leader that it has found in a znode.
        return all(http(port, "overview")["jobs-running"] == 1 for port in PORTS)

    def progress(self) -> int:
        return count("Completed checkpoint", *self._managers)

    def incidents(self) -> dict[str, int]:
        missing = count("Failed to trigger or complete checkpoint", *self._managers)
        skipped = count(r"^Caused by: \S+IllegalStateException: Connection state: SUSPENDED", *self._managers)
        return {
            "skipped checkpoints": skipped,
            "failed checkpoints": missing - skipped,
            "job restarts": count("^job started at", self._tasks),
            "failovers": count("DefaultDispatcherRunner was granted leadership", *self._managers),
        }

    def check_safety(self) -> None:
        # A second active JobManager, or a restored old checkpoint, would repeat or lower an id.
        completed = [int(checkpoint) for checkpoint in self._tasks.find(r"^checkpoint (\d+) completed")]
        require(completed and completed == sorted(set(completed)), "the ids of checkpoints have gone back")

        durable = 0
        for event in self._tasks.find(r"^(?:job started at|checkpoint \d+ completed at) record \d+$"):
            record = int(event.rpartition(" ")[2])
            require(record >= durable, f"{event}, but record {durable} was in a completed checkpoint")
            durable = record

    def fail_over(self) -> None:
        before = {node: count("Completed checkpoint", node) for node in self._managers}

        def find_active() -> Node | None:
            return next((node for node in before if count("Completed checkpoint", node) > before[node]), None)

        starts = count("^job started at", self._tasks)
        wait_until("a checkpoint completes", find_active).kill()
        wait_until("the standby restores the job", lambda: count("^job started at", self._tasks) > starts)
