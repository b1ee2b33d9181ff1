//! Migrates an ensemble of Debian's ZooKeeper package, and removes that package.
//!
//! Each host is a container with systemd. The migration has three steps: Corral *follows* ZooKeeper
//! and copies its writes, `corral migrate --switch` stops ZooKeeper and lets Corral serve, and
//! `corral migrate --finish` makes Corral independent of ZooKeeper's files.

use std::fs;

use harness::containers::{Container, Network};
use harness::load_check::check_load;
use harness::{Load, manual, output_text, run_corral, wait};

use super::packages::boot_image;
use super::zkcli;

/// Configures a ZooKeeper ensemble whose users are in a file that only the `zookeeper` user can
/// read.
const CONFIGURE: &str = r#"cd /etc/zookeeper/conf
    hostname | tr -d a-z >myid
    sed -i 's|^dataDir=.*|dataDir=/var/lib/zookeeper|' zoo.cfg
    for id in 1 2 3; do echo "server.$id=zoo$id:2888:3888"; done >>zoo.cfg
    echo 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_app="secret"; };' >jaas.conf
    chown zookeeper jaas.conf; chmod 600 jaas.conf
    echo 'JAVA_OPTS="-Djava.security.auth.login.config=/etc/zookeeper/conf/jaas.conf"' >>/etc/default/zookeeper
    systemctl start zookeeper"#;

/// Installs Corral, and makes it follow the ZooKeeper ensemble.
const FOLLOW: &str = "dpkg --install /packages/corral_*-1_*.deb
    printf '\\n%s\\n' corral.migrateFrom=/etc/zookeeper/conf/zoo.cfg corral.zookeeperPasswords=send \
        >>/etc/zookeeper/conf/zoo.cfg
    systemctl enable --now corral";

const IN_SYNC: [&str; 3] = ["corral", "health", "--in-sync=all"];

/// Runs `corral migrate --switch`, with `docker exec` standing in for `ssh`.
fn switch(hosts: &[Container]) {
    let directory = tempfile::tempdir().unwrap();
    let ssh = directory.path().join("ssh");
    let cases: String = (1..).zip(hosts).map(|(id, host)| format!("{id}) host={};; ", host.0)).collect();
    fs::write(&ssh, format!("case $1 in {cases}esac; shift; exec docker exec -i $host \"$@\"")).unwrap();
    let on_host = |command: &str| format!("sh {} {{id}} {command}", ssh.display());

    // Use the manual's commands, because systemd treats the package's init script differently from
    // a unit.
    let commands: String =
        manual::blocks("docs/deploy/migration.md").into_iter().map(|block| block.text).collect();
    let documented = |option: &str| {
        let (_, rest) = commands.split_once(&format!("{option} 'ssh {{host}} ")).unwrap();
        on_host(&format!("sh -c {}", rest.split('\'').next().unwrap().replace("sudo ", "")))
    };

    let via = on_host("corral migrate");
    let [stop, start] = ["--stop", "--start"].map(documented);
    let options = ["--members", "zoo1,zoo2,zoo3", "--via", &via, "--stop", &stop, "--start", &start];

    // ZooKeeper's leader may step down before the members are sure that they have all its commits.
    // The switch then rolls back, and can be repeated.
    wait::until("the switch succeeded", || {
        let output = run_corral(&[&["migrate", "--switch"], &options[..]].concat());
        let text = output_text(&output);
        eprintln!("{text}");
        let has_ended_safely = text.contains("ZooKeeper serves") && !text.contains("UNFINISHED");
        assert!(output.status.success() || has_ended_safely, "the switch has failed for another reason");
        output.status.success().then_some(())
    });
}

#[test]
fn finished_member_outlives_the_purge_of_zookeeper_and_another_refuses_to_start() {
    let network = Network::create();
    let hosts =
        ["zoo1", "zoo2", "zoo3"].map(|name| boot_image(&network, name, "CORRAL_DEBIAN_ZOOKEEPER_IMAGE"));
    hosts.iter().for_each(|host| drop(host.shell(CONFIGURE)));
    let addresses = hosts.each_ref().map(Container::client_address);
    wait::until("ZooKeeper served", || {
        addresses.iter().copied().all(harness::accepts_sessions).then_some(())
    });
    zkcli(addresses[0], "create /migrated data");

    hosts.iter().for_each(|host| drop(host.shell(FOLLOW)));
    hosts.iter().for_each(|host| host.wait_for(&["sh", "-c", "corral migrate --status | grep ^following"]));
    switch(&hosts);
    hosts.iter().for_each(|host| host.wait_for(&IN_SYNC));

    // Removing ZooKeeper's package too early deletes the links that lead to the configuration.
    let [first, _, last] = &hosts;
    last.shell("dpkg --remove zookeeperd; cp -a /etc/alternatives/zookeeper-conf /etc/zookeeper/conf /var/lib/zookeeper/myid /root");
    last.shell("dpkg --remove zookeeper; systemctl restart corral");
    last.wait_for(&["sh", "-c", "systemctl show --property ExecMainStatus corral | grep =2"]);
    assert!(first.shell("! corral migrate --finish 2>&1").contains("member 3 is not responding"));

    // Restore the links, as reinstalling the package would.
    last.shell("cd /root; cp -a zookeeper-conf /etc/alternatives; cp -a conf /etc/zookeeper; cp -a myid /var/lib/zookeeper");
    last.shell("systemctl restart corral");
    hosts.iter().for_each(|host| host.wait_for(&IN_SYNC));

    // After `--finish`, the members survive the purge and a restart.
    let load = Load::start(&addresses, 3);
    for host in &hosts {
        host.shell("corral migrate --finish; corral migrate --finish; dpkg --purge zookeeperd zookeeper");
        load.wait_for_progress(50);
    }

    for host in &hosts {
        host.shell("test ! -e /var/lib/zookeeper; systemctl restart corral");
        host.wait_for(&IN_SYNC);
        assert_eq!(host.shell("stat --format %U /var/lib/corral/zookeeper_server.pid").trim(), "corral");
        assert_eq!(host.shell("runuser -u corral cat /var/lib/corral/last-data-dir"), "/var/lib/corral");
        host.shell("grep -q /etc/corral/jaas.conf /etc/corral/java.env; systemctl start corral-backup");
    }

    check_load(&addresses, &load.pause());
    assert_eq!(zkcli(addresses[2], "get /migrated"), "data");
}
