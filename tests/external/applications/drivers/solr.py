"""Drives SolrCloud: two nodes under a chroot, and a collection with two shards of two replicas."""

from pathlib import Path
from typing import Any

from application import DRIVERS, JAVA, LOAD_REQUESTS_MAX, Application, Load, Node, count, http
from waiting import require, wait_until

PORTS = (8983, 8984)


class Solr(Application):
    """Indexes and queries documents, and changes a property that Solr keeps in a znode."""

    package = "solr"
    connections = 2

    def __init__(self, package: Path, directory: Path, connect_string: str) -> None:
        self._nodes: dict[int, Node] = {}
        for port in PORTS:
            self._nodes[port] = start_node(package / "libexec/apache-solr", directory, connect_string, port)
            wait_until("the node is live", lambda: len(self._cluster()["live_nodes"]) == len(self._nodes))

        self._admin("CREATE&name=books&numShards=2&replicationFactor=2&waitForFinalState=true")
        self._indexed: list[int] = []
        self._load = Load(self._index_and_query, OSError)

    def _call(self, path: str, body: object = None, node_index: int = 0) -> Any:
        ports = list(self._nodes)
        return http(ports[node_index % len(ports)], f"solr/{path}", body)

    def _admin(self, action: str) -> Any:
        return self._call(f"admin/collections?action={action}")

    def _cluster(self) -> Any:
        return self._admin("CLUSTERSTATUS")["cluster"]

    def _index_and_query(self, number: int) -> None:
        self._call("books/update?softCommit=true", [{"id": str(number)}], node_index=number)
        self._indexed.append(number)
        if self._call(f"books/select?q=id:{number}", node_index=number + 1)["response"]["numFound"] != 1:
            raise OSError("the other node does not find the document")
        self._admin(f"COLLECTIONPROP&name=books&propertyName=latest&propertyValue={number}")

    def is_healthy(self) -> bool:
        cluster = self._cluster()
        return len(cluster["live_nodes"]) == 2 and cluster["collections"]["books"]["health"] == "GREEN"

    def progress(self) -> int:
        return len(self._load.acknowledged)

    def incidents(self) -> dict[str, int]:
        nodes = self._nodes.values()
        return {
            "refused requests": self._load.refused,
            "expired sessions": count("Our previous ZooKeeper session was expired", *nodes),
            "overseer elections": count(r"Overseer \(id=.*\) starting", *nodes),
            "shard elections": count("I am the new leader", *nodes),
            "replica recoveries": count("Starting recovery process", *nodes),
        }

    def check_safety(self) -> None:
        acknowledged = set(self._indexed)
        self._call("books/update?commit=true")

        # Each node has a replica of both shards, and must answer from its own replicas.
        query = f"books/select?q=*:*&fl=id&rows={LOAD_REQUESTS_MAX}&shards.preference=replica.location:local"
        for node_index in range(len(self._nodes)):
            found = {
                int(document["id"])
                for document in self._call(query, node_index=node_index)["response"]["docs"]
            }
            require(acknowledged <= found, f"{len(acknowledged - found)} acknowledged documents are lost")

    def fail_over(self) -> None:
        # The status page queries every member, so it works only while connections are not redirected.
        status = self._call("admin/zookeeper/status")["zkStatus"]
        require(status["status"] == "green" and "errors" not in status, f"the status page says {status}")

        overseer = self._overseer()
        self._nodes.pop(overseer).kill()
        wait_until("the node has left", lambda: len(self._cluster()["live_nodes"]) == 1)
        wait_until("the other node is the overseer", lambda: self._overseer() != overseer)

    def _overseer(self) -> int:
        """Returns the overseer's port, from a node name such as `127.0.0.1:8983_solr`."""
        return int(self._admin("OVERSEERSTATUS")["leader"].removesuffix("_solr").partition(":")[2])


def start_node(solr: Path, directory: Path, connect_string: str, port: int) -> Node:
    """Starts Jetty as `bin/solr` does."""
    home = directory / f"solr-{port}"
    home.mkdir()

    properties = {
        "zkHost": f"{connect_string}/solr",
        "createZkChroot": "true",
        "host": "127.0.0.1",
        "jetty.port": port,
        "jetty.home": solr / "server",
        "jetty.base": solr / "server",
        "solr.install.dir": solr,
        "solr.default.confdir": solr / "server/solr/configsets/_default/conf",
        "solr.solr.home": home,
        "solr.log.dir": home,
        "java.io.tmpdir": home,
        "log4j2.configurationFile": DRIVERS / "log4j2.properties",
    }

    options = [f"-D{name}={value}" for name, value in properties.items()]
    command = [*JAVA, *options, "-jar", str(solr / "server/start.jar"), "--module=http"]
    return Node(directory / f"solr-{port}.log", command)
