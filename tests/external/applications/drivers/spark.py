"""Drives Spark's standalone mode: two masters, a worker, and an application that runs jobs."""

from pathlib import Path
from typing import Any

from application import Application, Node, compile_java, count, http
from waiting import require, wait_until

# Maps each master's web UI port to its RPC port.
MASTERS = {8080: 7077, 8081: 7078}
URL = "spark://" + ",".join(f"127.0.0.1:{port}" for port in MASTERS.values())


class Spark(Application):
    """A master exits when it loses its leadership. The driver restarts it, as systemd would."""

    package = "pyspark"
    # Each master has one for the election, and one for the registered workers and applications.
    connections = 4

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        java = compile_java("SparkJobs", package, directory)
        environment = {
            "SPARK_HOME": str(package),
            "SPARK_LOCAL_IP": "127.0.0.1",
            "SPARK_SCALA_VERSION": "2.13",
        }

        master = [*java, "-Dspark.deploy.recoveryMode=ZOOKEEPER", "-Dspark.master.rest.enabled=false"]
        master += [f"-Dspark.deploy.zookeeper.url={connect_string}", "org.apache.spark.deploy.master.Master"]
        self._masters: dict[int, Node] = {}
        for page, port in MASTERS.items():
            options = f"--host 127.0.0.1 --port {port} --webui-port {page}".split()
            self._masters[page] = Node(directory / f"master-{page}.log", [*master, *options], environment)
        self._exits = 0
        wait_until("one master is active", lambda: self._statuses() == ["ALIVE", "STANDBY"])

        worker = [*java, "org.apache.spark.deploy.worker.Worker", "--work-dir", str(directory / "executors")]
        Node(directory / "worker.log", [*worker, *f"--cores 1 --webui-port 8090 {URL}".split()], environment)
        self._jobs = Node(directory / "application.log", [*java, "SparkJobs", URL], environment)
        wait_until("a job has finished", self.progress)
        self._registered = registered(self._active()[1])

    def _statuses(self) -> list[str]:
        statuses = sorted(http(page, "json/")["status"] for page in self._masters)
        require(statuses.count("ALIVE") < 2, "two masters are active")
        return statuses

    def _active(self) -> tuple[int, Any]:
        states = {page: http(page, "json/") for page in self._masters}
        active = [(page, state) for page, state in states.items() if state["status"] == "ALIVE"]
        require(len(active) == 1, f"{len(active)} masters are active")
        return active[0]

    def is_healthy(self) -> bool:
        for master in self._masters.values():
            if not master.is_running():
                self._exits += 1
                master.start()
        return self._statuses() == ["ALIVE", "STANDBY"]

    def progress(self) -> int:
        return count("^job finished", self._jobs)

    def incidents(self) -> dict[str, int]:
        return {
            "master exits": self._exits,
            "failovers": count("I have been elected leader", *self._masters.values()),
            "failed jobs": count("^job failed", self._jobs),
            "executor restarts": count("Executor added", self._jobs),
        }

    def check_safety(self) -> None:
        now = registered(self._active()[1])
        require(now == self._registered, f"the master knows {now}, and not {self._registered}")

    def fail_over(self) -> None:
        self._masters.pop(self._active()[0]).kill()
        wait_until("the standby is active", lambda: self._statuses() == ["ALIVE"])


def registered(state: Any) -> list[str]:
    """Returns the ids of the live workers and the running applications in a master's state."""
    members = state["workers"] + state["activeapps"]
    return [member["id"] for member in members if member["state"] in ("ALIVE", "RUNNING")]
