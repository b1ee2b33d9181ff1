//! Installs, upgrades and removes the packages on bare Debian hosts with systemd, in containers.
//!
//! `/packages` has each package in two revisions of the same build, so that one can upgrade the
//! other.

use std::process::Command;

use harness::containers::{Container, Network, docker, root, run_successfully};
use harness::full_history::{ABSENCE_MS, AbsentWatcher, create};
use harness::load_check::check_load;
use harness::{Load, wait};

use super::notices::{STATIC_LIBRARIES, assert_notices};
use super::zkcli;
use crate::prepared;

/// systemd needs to write the control groups of its container, in version 1 or 2.
const BOOT: &str = "cd /sys/fs/cgroup; [ ! -d systemd ] || cd systemd; mount -o remount,bind,rw $PWD; \
                    exec /lib/systemd/systemd --unit=basic.target";

const IN_SYNC: [&str; 3] = ["corral", "health", "--in-sync"];

/// Turns the sample configuration into that of an ensemble. The host `zoo2` gets the id 2.
const CONFIGURE: &str = "sed -i '/^clientPortAddress/d; s/^#server/server/' /etc/corral/zoo.cfg; \
                         hostname | tr -d a-z >/var/lib/corral/myid";

pub(super) fn boot(network: &Network, name: &str) -> Container {
    boot_image(network, name, "CORRAL_DEBIAN_IMAGE")
}

/// Boots the image that this environment variable names.
pub(super) fn boot_image(network: &Network, name: &str, variable: &str) -> Container {
    let image = prepared(variable);
    // The unit's sandbox needs mount namespaces.
    let systemd = ["--cap-add=SYS_ADMIN", "--cgroupns=private", "--tmpfs=/run", "--env=container=docker"];
    // An init script finds its process by `/proc/PID/exe`.
    let systemd = [&systemd[..], &["--cap-add=SYS_PTRACE"]].concat();
    // Docker's AppArmor profile forbids `mount`, regardless of capabilities.
    let systemd = [&systemd[..], &["--security-opt=apparmor=unconfined"]].concat();

    let names = ["--network", &network.0, "--network-alias", name, "--hostname", name];
    let packages = format!("--volume={}:/packages:ro", prepared("CORRAL_PACKAGES"));
    let host = Container::run(&[&systemd[..], &names, &[&packages, &image, "sh", "-ec", BOOT]].concat());
    host.wait_for(&["systemctl", "is-active", "basic.target"]);
    host
}

/// Kills the leader. The others must keep serving, and systemd must restart it.
fn kill_leader(hosts: &[Container], load: &Load) {
    let leads = |host: &&Container| {
        host.shell("bash -c 'exec 3<>/dev/tcp/127.0.0.1/2181; echo srvr >&3; cat <&3'")
            .contains("Mode: leader")
    };
    let leader = wait::until("a member led", || hosts.iter().find(leads));

    leader.shell("systemctl kill --signal=KILL corral");
    load.wait_for_progress(100);
    leader.wait_for(&IN_SYNC);
}

/// Installs, upgrades, reloads, removes and reinstalls a package. `install` is a command with the
/// placeholder `REVISION` in the file name.
fn check_life_cycle(install: &str, remove: &str) {
    let network = Network::create();
    let hosts = ["zoo1", "zoo2", "zoo3"].map(|name| boot(&network, name));
    let addresses = hosts.each_ref().map(Container::client_address);
    let start_all = || {
        for host in &hosts {
            host.shell(&format!(
                "{}; {CONFIGURE}; systemctl enable --now corral",
                install.replace("REVISION", "1")
            ));
        }
        hosts.iter().for_each(|host| host.wait_for(&IN_SYNC));
    };

    start_all();
    zkcli(addresses[0], "create /installed package");

    // A rolling upgrade under load.
    let load = Load::start(&addresses, 3);
    for host in &hosts {
        let process = || host.shell("systemctl show --property MainPID corral");
        let before = process();
        host.shell(&install.replace("REVISION", "2"));
        host.wait_for(&IN_SYNC);
        assert_ne!(process(), before, "the upgrade did not restart the member");
        load.wait_for_progress(100);
    }

    kill_leader(&hosts, &load);
    check_load(&addresses, &load.pause());
    drop(load);

    // A reload keeps the process.
    let process = hosts[0].shell("systemctl show --property MainPID corral");
    hosts[0].shell("systemctl reload corral");
    hosts[0].wait_for(&IN_SYNC);
    assert_eq!(hosts[0].shell("systemctl show --property MainPID corral"), process);

    hosts[0].shell(
        "systemctl start corral-backup.timer corral-backup; corral restore --check /var/lib/corral-backups/*",
    );

    // The data survives the removal of the package.
    for host in &hosts {
        host.shell(&format!("{remove}; test ! -e /usr/bin/corral; ! systemctl is-active corral"));
    }
    start_all();
    assert_eq!(zkcli(addresses[1], "get /installed"), "package");
}

#[test]
fn deb_keeps_all_data_through_upgrade_and_removal() {
    check_life_cycle("dpkg --install /packages/corral_*-REVISION_*.deb", "dpkg --purge corral");
}

#[test]
fn rpm_keeps_all_data_through_upgrade_and_removal() {
    // The database of rpm does not know the shell of a Debian host.
    check_life_cycle("rpm --upgrade --nodeps /packages/corral-[0-9]*-REVISION.*.rpm", "rpm --erase corral");
}

#[test]
#[ignore = "run `make check-packages`"]
fn deb_of_the_previous_release_is_upgraded_and_restored_under_load() {
    let [old, new] = ["dpkg --install /previous.deb", "dpkg --install /packages/corral_*-1_*.deb"];
    let directory = tempfile::tempdir().unwrap();
    let package = run_successfully(
        Command::new(root().join("tests/external/downloads/previous-package.sh")).arg(directory.path()),
    );

    let network = Network::create();
    let hosts = ["zoo1", "zoo2", "zoo3"].map(|name| boot(&network, name));
    let addresses = hosts.each_ref().map(Container::client_address);
    for host in &hosts {
        docker(&["cp", &package, &format!("{}:/previous.deb", host.0)]);
        let allow_absence = format!("echo maxSessionTimeout={ABSENCE_MS} >>/etc/corral/zoo.cfg");
        host.shell(&format!("{old}; {CONFIGURE}; {allow_absence}; systemctl enable --now corral"));
    }
    hosts.iter().for_each(|host| host.wait_for(&IN_SYNC));

    // This watcher stays disconnected through the upgrades, and must receive its events afterwards.
    let watcher = AbsentWatcher::after_full_history(addresses[0]);

    let load = Load::start(&addresses, 3);
    let mut versions = Vec::new();
    for (round, install) in [new, old, new].into_iter().enumerate() {
        for host in &hosts {
            host.shell(install);
            host.wait_for(&IN_SYNC);
            load.wait_for_progress(100);
        }
        create(addresses[0], &format!("/topics/{round}"));
        hosts[0].shell("corral digest");
        assert!(hosts[0].shell("corral level").starts_with("feature level 4"));
        versions.push(hosts[0].shell("corral version"));
    }
    assert_ne!(versions[0], versions[1]);

    kill_leader(&hosts, &load);
    assert_eq!(watcher.missed_paths(addresses[2]), ["/topics/0", "/topics/1", "/topics/2"]);
    check_load(&addresses, &load.pause());
}

#[test]
fn package_adopts_the_configuration_and_the_user_of_zookeeper() {
    let network = Network::create();
    let host = boot(&network, "zoo1");
    host.shell(
        "useradd --system zookeeper; install -d -o zookeeper -m 700 /srv/zk /etc/zookeeper/conf
         printf 'dataDir=/srv/zk\\nclientPort=2199\\nadmin.serverPort=8099\\n' >/etc/zookeeper/conf/zoo.cfg
         dpkg --install /packages/corral_*-1_*.deb; systemctl start corral",
    );
    host.wait_for(&IN_SYNC);
    host.shell("corral health localhost:2199; test -d /srv/zk/state; systemctl start corral-backup");
}

#[test]
fn package_does_not_adopt_the_sample_file_with_its_data_in_tmp() {
    let network = Network::create();
    let host = boot(&network, "zoo1");
    let printed = host.shell(
        "mkdir -p /etc/zookeeper/conf
         printf 'dataDir=/tmp/zookeeper\nclientPort=2181\n' >/etc/zookeeper/conf/zoo.cfg
         dpkg --install /packages/corral_*-1_*.deb; systemctl start corral",
    );

    assert!(printed.contains("Corral reads /etc/corral/zoo.cfg"), "{printed}");
    host.wait_for(&IN_SYNC);
    host.shell("test -d /var/lib/corral/state; test ! -e /tmp/zookeeper");
}

/// Checks a host that has started its member. `make release` runs the tests that call this.
fn check_installation(host: &Container, prefix: &str) {
    host.wait_for(&IN_SYNC);
    host.shell(&format!("test -x {prefix}/bin/corral-kerberos"));
    zkcli(host.client_address(), "create /installed package");
    assert_eq!(zkcli(host.client_address(), "get /installed"), "package");

    let documents = format!("{prefix}/share/doc/corral");
    assert_notices(host, &documents, &STATIC_LIBRARIES);
    let manual = run_successfully(
        Command::new("find").args(["docs", "-type", "f", "!", "-name", "*.pyc"]).current_dir(root()),
    );
    // Pages of the manual link the other files.
    let linked = "SECURITY.md ARCHITECTURE.md tests/tools/bench/README.md deploy/monitoring/alerts.yml";
    host.shell(&format!("cd {documents}; ls {} {linked}", manual.replace('\n', " ")));
}

/// Installs the first revision of a package. `query` prints the version of the installed package.
fn check_package(install: &str, query: &str) {
    let network = Network::create();
    let host = boot(&network, "zoo1");
    host.shell(&format!(
        "{install}; sed -i /^clientPortAddress/d /etc/corral/zoo.cfg; systemctl start corral"
    ));
    check_installation(&host, "/usr");

    let installed = host.shell(query);
    let built = host.shell("corral version | cut -d' ' -f2");
    assert_eq!(installed, format!("1:{}-1", built.replacen('-', "~", 1)));
}

#[test]
fn deb_installs_a_server_with_its_manual_and_notices() {
    check_package("dpkg --install /packages/corral_*-1_*.deb", "dpkg-query -Wf '${Version}' corral");
}

#[test]
fn rpm_installs_a_server_with_its_manual_and_notices() {
    check_package("rpm --install --nodeps /packages/corral-[0-9]*-1.*.rpm", "rpm -q --qf '%{EVR}' corral");
}

#[test]
fn archive_installs_a_server_that_needs_no_library() {
    let network = Network::create();
    let host = boot(&network, "zoo1");
    host.shell(
        "tar -xf /packages/*-linux-*.tar.gz -C /usr/local --strip-components 1
         cp -r /usr/local/etc/corral /etc; sed -i /^clientPortAddress/d /etc/corral/zoo.cfg
         useradd --system corral; systemctl enable --now corral",
    );
    check_installation(&host, "/usr/local");
    assert!(host.shell("chroot /usr/local /bin/corral version").starts_with("corral "));
    assert!(host.shell("zcat /usr/local/share/man/man1/corral-backup.1.gz").contains("every"));
    host.shell("bash -ec '. /usr/local/share/bash-completion/completions/corral; complete -p corral'");
}
