//! Runs the image with the commands, probes and volumes of manifests for other images.

use harness::containers::Container;

use crate::prepared;

#[test]
fn image_runs_the_scripts_of_existing_manifests() {
    let image = prepared("CORRAL_IMAGE");
    let stateful_set =
        "export ZOO_MY_ID=$((${HOSTNAME##*-} + 1)); exec /docker-entrypoint.sh zkServer.sh start-foreground";
    // The options of `docker run`, the container's command, and a probe that must pass. The rows
    // imitate manifests for the official image (two), for Bitnami's and for Confluent's.
    let rows: [(&[&str], &[&str], &str); 4] = [
        (
            &[],
            &["zkServer.sh", "start-foreground", "/conf/zoo.cfg"],
            "echo srvr | nc -w 2 localhost 2181 | grep Mode",
        ),
        (
            &["--hostname=zk-4"],
            &["sh", "-c", stateful_set],
            "corral health && zkServer.sh status && grep -x 5 /data/myid",
        ),
        (
            &[
                "--read-only",
                "--volume=/bitnami",
                "--env=ZOO_PORT_NUMBER=2182",
                "--env=ZOO_4LW_COMMANDS_WHITELIST=ruok",
            ],
            &["bash", "-c", "exec /entrypoint.sh /run.sh"],
            "/opt/bitnami/scripts/zookeeper/healthcheck.sh && test -d /bitnami/zookeeper/data/log",
        ),
        (
            &["--volume=/var/lib/zookeeper/data", "--env=ZOOKEEPER_CLIENT_PORT=32181"],
            &[],
            "nc -z localhost 32181 && bin/zkServer.sh status | grep standalone && test -d /var/lib/zookeeper/data/state",
        ),
    ];
    for (options, command, probe) in rows {
        Container::run(&[&["--network=none"], options, &[&image], command].concat())
            .wait_for(&["sh", "-c", probe]);
    }
}
