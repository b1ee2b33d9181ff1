"""Tests the Helm chart on a real cluster: rollouts, scaling, restores, upgrades and a migration.

    scenarios.py [SCENARIO]...    by default all of SCENARIOS

run.sh starts it on the cluster's node. Each scenario installs the chart in its own namespace. The
environment variable ROLLOUTS sets the number of rollouts in the scenario `rollouts`.
"""

import base64
import hashlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kazoo.client import KazooClient
from release import HERE, IMAGE, JAVA_IMAGE, PREVIOUS_IMAGE, Release, run, wait_until, writers


@contextmanager
def without_gaps_of_kube_proxy() -> Iterator[None]:
    """Refuses connection attempts that no rule of kube-proxy has matched.

    When a Service gets its first pod, kube-proxy deletes the rule that refuses connections a few
    milliseconds before it adds the rule that forwards them. An attempt in between hangs, and no chart
    can prevent that.
    """
    rule = ["OUTPUT", "--destination", "10.96.0.0/24", "--protocol", "tcp", "--jump", "REJECT"]
    run("iptables", "--wait", "--append", *rule)
    try:
        yield
    finally:
        run("iptables", "--wait", "--delete", *rule)


def rollouts(zk: Release) -> None:
    """A new image, a new configuration and a plain restart each replace all pods, and stall no client."""
    zk.install()
    with without_gaps_of_kube_proxy(), writers(zk.connect_string, kazoo=15, short_lived=2, max_stall=2):
        for rollout in range(int(os.environ.get("ROLLOUTS", "10"))):
            before = zk.pods()
            if rollout % 3 == 0:
                zk.upgrade(f"image={IMAGE if rollout % 2 else JAVA_IMAGE}")
            elif rollout % 3 == 1:
                zk.upgrade(f"config=maxClientCnxns={100 + rollout}")
            else:
                zk.kubectl("rollout", "restart", "statefulset/zk-corral")
                zk.kubectl("rollout", "status", "statefulset/zk-corral", "--timeout=5m")
            assert all(ready and uid != before[name][0] for name, (uid, ready) in zk.pods().items())


def departures(zk: Release) -> None:
    """Evictions and a scale-down stall no client, even if pods do not wait for the other voters."""
    zk.install("replicas=5,rollout.waitForVoters=false")
    # The Java client pauses for up to a second before each address, and three may refuse it.
    with writers(zk.connect_string, short_lived=2, max_stall=5):
        for pod in ["zk-corral-0", "zk-corral-1"]:
            zk.evict(pod)
            zk.wait_until_ready(5)

        # The writers still have the addresses of the removed members when the others restart.
        zk.upgrade("replicas=3,rollout.waitForVoters=true")
        zk.wait_until_ready(3)


def scaling(zk: Release) -> None:
    """Scaling restarts no pod. The last step adds members whose volumes have old data."""
    zk.install("replicas=1")
    first = zk.pods()["zk-corral-0"]
    with writers(zk.connect_string):
        for replicas in [3, 5, 3, 5]:
            zk.upgrade(f"replicas={replicas}")
            zk.wait_until_ready(replicas)
            roles = [member["role"] for member in json.loads(zk.corral("status", "--json"))["members"]]
            assert sorted(roles) == ["follower"] * (replicas - 1) + ["leader"], roles
        assert "go by way of replicas=3" in zk.refuses("replicas=2")
    assert zk.pods()["zk-corral-0"] == first


def mistakes(zk: Release) -> None:
    """An invalid value never reaches a pod, not even a pod that restarts afterwards."""
    zk.install("rollout.checkSeconds=10")
    with writers(zk.connect_string):
        for value, reason in [
            ("replicas=1", "cannot become one of a single voter"),
            ("storage.size=15Gi", "Larger volumes"),
            ("config=tickTime=abc", "tickTime"),
            ("config=tickTmie=1000", "tickTime"),
            ("image=corral:missing,imagePullPolicy=Never", "zk-corral-check"),
            ("secrets={missing}", "zk-corral-check"),
        ]:
            message = zk.refuses(value)
            assert reason in message, message

        before = zk.get("statefulset", "zk-corral")["spec"]
        assert "roll back to a good revision" in zk.helm("rollback", "zk", "2", fails=True)
        assert zk.get("statefulset", "zk-corral")["spec"] == before
        zk.helm("rollback", "zk", "1", "--wait")
        zk.kubectl("delete", "pod", "zk-corral-0")
        zk.wait_until_ready()
        zk.upgrade("config=tickTime=1000", "rollout.checkSeconds=240")

        # No node has this memory, so the rollout stops at its first pod.
        good = json.loads(zk.helm("history", "zk", "--output=json"))[-1]["revision"]
        zk.upgrade("resources.requests.memory=900Gi,resources.limits.memory=900Gi", wait=False)
        wait_until("a pod was stuck", lambda: "Insufficient memory" in zk.kubectl("get", "events"))
        zk.helm("rollback", "zk", str(good), "--wait")


def member_down(zk: Release) -> None:
    """An upgrade does not begin, and a rollout does not continue, while a voter is down."""
    zk.install("rollout.checkSeconds=10")
    with writers(zk.connect_string):
        # Cut off the pod's network. The pod continues to exist, as it would on a failed node.
        address = zk.get("pod", "zk-corral-0")["status"]["podIP"]
        sandbox = ["nsenter", f"--net={network_of(address)}", "ip", "link", "set", "eth0"]
        run(*sandbox, "down")
        wait_until("member 1 was unready", lambda: not zk.pods()["zk-corral-0"][1])
        assert "only 2 of 3 voters are in sync" in zk.refuses("config=maxClientCnxns=99")

        # No Helm hook guards this command, so the first pod to terminate must wait on its own.
        before = zk.pods()
        zk.kubectl("rollout", "restart", "statefulset/zk-corral")
        zk.kubectl("rollout", "status", "statefulset/zk-corral", "--timeout=45s", fails=True)
        assert all(uid == before[name][0] for name, (uid, _) in zk.pods().items())
        zk.corral("create", "/written-meanwhile", pod=2)
        run(*sandbox, "up")
        zk.kubectl("rollout", "status", "statefulset/zk-corral", "--timeout=5m")


def no_majority(zk: Release) -> None:
    """The last member stays in the Services, so that clients find the next leader at once."""
    zk.install()
    with writers(zk.connect_string, timeout=40):
        addresses = [zk.get("pod", f"zk-corral-{pod}")["status"]["podIP"] for pod in range(2)]
        links = [
            ["nsenter", f"--net={network_of(address)}", "ip", "link", "set", "eth0"] for address in addresses
        ]
        readiness = lambda: [ready for _, ready in zk.pods().values()]

        for link in links:
            run(*link, "down")
        wait_until("the pods without a network were unready", lambda: not any(readiness()[:2]))
        # Three probes in a row must fail before a pod is unready.
        for _ in range(8):
            assert readiness() == [False, False, True]
            time.sleep(1)

        for link in links:
            run(*link, "up")
        ask = ["exec", "zk-corral-2", "--", "sh", "-c", "corral health --in-sync=all || true"]
        wait_until("all were in sync", lambda: zk.kubectl(*ask) == "in sync\n")

        # While the others serve, a member that takes no clients still leaves the Services.
        zk.corral("drain", "3", pod=2)
        wait_until("the drained member was unready", lambda: readiness() == [True, True, False])


def network_of(address: str) -> Path:
    """Returns the network namespace of the pod with this address."""
    has_it = lambda path: f" {address}/" in run("nsenter", f"--net={path}", "ip", "address")
    return next(filter(has_it, Path("/run/netns").iterdir()))


def restore(zk: Release) -> None:
    """Restores a backup. Also covers a custom user id, a separate log volume, and passwords in Secrets."""
    digest = "super:" + base64.b64encode(hashlib.sha1(b"super:secret").digest()).decode()
    jaas = 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_a="b"; };'
    zk.kubectl(
        "create",
        "secret",
        "generic",
        "keys",
        f"--from-literal=digest={digest}",
        f"--from-literal=jaas.conf={jaas}",
    )

    zk.install(
        "backup.enabled=true,runAs=1000670000,storage.logSize=1Gi,auth.superDigestSecret=keys,auth.jaasSecret=keys"
    )

    assert zk.kubectl("exec", "zk-corral-0", "--", "stat", "-Lc%a", "/auth/jaas.conf") == "440\n"
    assert "NoAuth" in zk.corral("create", "/zookeeper/config/x", fails=True)
    zk.corral("create", "/zookeeper/config/x", "--auth=digest:super:secret")

    zk.corral("create", "/kept")
    zk.kubectl("create", "job", "now", "--from=cronjob/zk-corral-backup")
    zk.kubectl("wait", "job/now", "--for=condition=Complete", "--timeout=5m")
    file = zk.kubectl("logs", "job/now").split("saved       /data/")[1].split()[0]
    zk.corral("create", "/later")

    assert file in zk.refuses("restore.file=mistyped")
    client = subprocess.Popen(
        [sys.executable, HERE / "writer.py", zk.connect_string, "40"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert client.stdout.readline()
    zk.upgrade(f"restore.file={file}")
    assert zk.get("cronjob", "zk-corral-backup")["spec"]["suspend"]
    digests = zk.kubectl("logs", "--selector=app.kubernetes.io/component=restore", "--tail=1").splitlines()
    assert len(digests) == 3 and len(set(digests)) == 1, digests

    zk.upgrade("restore.file=")
    assert zk.corral("ls", "/", pod=2).split() == ["kept", "zookeeper"]
    assert "SessionExpiredError" in client.communicate(timeout=300)[1]

    zk.corral("create", "/later")
    zk.upgrade(f"restore.file={file}")
    zk.upgrade("restore.file=,restore.claim=")
    assert zk.corral("ls", "/").split() == ["kept", "zookeeper"]


def previous_release(zk: Release) -> None:
    """Upgrades the previous release while its history is full, rolls back, and upgrades again."""
    commit = run(str(HERE / "../../../deploy/build/previous_release.sh"), "--check").strip()
    zk.install_chart_of(commit, f"image={PREVIOUS_IMAGE}")
    fill_history(zk)

    old_version = zk.corral("version")
    with writers(zk.connect_string):
        zk.upgrade(f"image={IMAGE}")
        assert zk.corral("version") != old_version
        zk.helm("rollback", "zk", "1", "--wait")
        assert zk.corral("version") == old_version
        zk.corral("digest")
        zk.upgrade(f"image={IMAGE}")
        assert zk.corral("level").startswith("feature level 4")
    zk.corral("digest")
    assert json.loads(zk.corral("get", "/busy", "--json"))["version"] == 1_100_000


def fill_history(zk: Release) -> None:
    """Makes more changes than the history holds."""
    client = KazooClient(zk.connect_string, timeout=40)
    client.start(60)
    client.create("/busy")
    for _ in range(1100):
        multi = client.transaction()
        for _ in range(1000):
            multi.set_data("/busy", b"")
        multi.commit()
    client.stop()


def migration(zk: Release) -> None:
    """Migrates from ZooKeeper by the steps of docs/deploy/migration.md."""
    lines = ["dataDir=/data", "clientPort=2181", "tickTime=2000", "initLimit=10", "syncLimit=5"]
    lines += ["quorumListenOnAllIPs=true", "admin.enableServer=false", "4lw.commands.whitelist=*"]
    lines += [
        f"server.{pod + 1}=old-{pod}.peers.{zk.namespace}.svc.cluster.local:2888:3888" for pod in range(3)
    ]
    old = "\n".join(lines)

    zk.kubectl("create", "configmap", "old", f"--from-literal=zoo.cfg={old}")
    zk.kubectl("apply", f"--filename={HERE / 'zookeeper.yaml'}")
    zk.kubectl("rollout", "status", "statefulset/old", "--timeout=5m")

    with writers(",".join([f"old.{zk.namespace}.svc.cluster.local:2181"] * 3), timeout=40):
        config = "config=corral.zookeeperPasswords=send\n4lw.commands.whitelist=*"
        zk.install(f"migrateFrom={old}", config, wait=False)

        kubectl = f"kubectl --namespace {zk.namespace}"
        migrate = [os.environ["CORRAL_BIN"], "migrate", "--clients-prepared"]
        migrate += [
            "--members=zk-corral-0,zk-corral-1,zk-corral-2",
            f"--via={kubectl} exec -i {{name}} -- corral migrate",
        ]
        wait_until(
            "the check passed",
            lambda: subprocess.run([*migrate, "--check"], capture_output=True, check=False).returncode == 0,
        )

        zk.kubectl("delete", "statefulset", "old", "--cascade=orphan")
        selector = zk.get("service", "zk-corral")["spec"]["selector"]
        zk.kubectl(
            "patch",
            "service",
            "old",
            "--type=json",
            "--patch",
            json.dumps([{"op": "replace", "path": "/spec/selector", "value": selector}]),
        )

        print(run(*migrate, "--switch", f"--stop={kubectl} delete pod {{name}}"))
        zk.wait_until_ready()
        zk.upgrade("migrateFrom=")
        zk.upgrade(config.replace("=send", "=accept"))
        zk.upgrade("config=4lw.commands.whitelist=*")
    assert not zk.get("pods", "--selector=app=old")["items"]


SCENARIOS = [
    mistakes,
    member_down,
    no_majority,
    restore,
    scaling,
    departures,
    previous_release,
    migration,
    rollouts,
]

if __name__ == "__main__":
    by_name = {scenario.__name__: scenario for scenario in SCENARIOS}
    for name in sys.argv[1:] or by_name:
        print(name, flush=True)
        started, release = time.monotonic(), Release(name.replace("_", "-") + f"-{os.getpid()}")
        try:
            by_name[name](release)
        except BaseException:
            release.describe()
            raise

        # The namespace lingers for half of the pods' grace period even if they exit at once.
        run("kubectl", "delete", "namespace", release.namespace, "--wait=false")
        release.wait_until_ready(members=0)
        print(f"  passed in {time.monotonic() - started:.0f} s", flush=True)
