//! Installs, upgrades and removes the packages on bare Debian hosts with systemd, in containers.

use harness::Load;
use harness::containers::{Container, Network};
use harness::load_check::check_load;

use super::zkcli;
use crate::prepared;

/// systemd needs to write the control groups of its container, in version 1 or 2.
const BOOT: &str = "cd /sys/fs/cgroup; [ ! -d systemd ] || cd systemd; mount -o remount,bind,rw $PWD; \
                    exec /lib/systemd/systemd --unit=basic.target";

const IN_SYNC: [&str; 3] = ["corral", "health", "--in-sync"];

const CONFIGURE: &str = "sed -i '/^clientPortAddress/d; s/^#server/server/' /etc/corral/zoo.cfg; \
                         hostname | tr -d a-z >/var/lib/corral/myid";

fn boot(network: &Network, name: &str) -> Container {
    boot_image(network, name, "CORRAL_DEBIAN_IMAGE")
}

/// Boots the image that this variable names.
pub(super) fn boot_image(network: &Network, name: &str, variable: &str) -> Container {
    let image = prepared(variable);
    // The unit's sandbox needs mount namespaces.
    let systemd = ["--cap-add=SYS_ADMIN", "--cgroupns=private", "--tmpfs=/run", "--env=container=docker"];
    // An init script finds its process by `/proc/PID/exe`.
    let systemd = [&systemd[..], &["--cap-add=SYS_PTRACE"]].concat();
    let names = ["--network", &network.0, "--network-alias", name, "--hostname", name];
    let packages = format!("--volume={}:/packages:ro", prepared("CORRAL_PACKAGES"));
    let host = Container::run(&[&systemd[..], &names, &[&packages, &image, "sh", "-ec", BOOT]].concat());
    host.wait_for(&["systemctl", "is-active", "basic.target"]);
    host
}

/// `install` is a command with `REVISION` in the name of the file.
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

    let load = Load::start(&addresses, 3);
    for host in &hosts {
        let process = || host.shell("systemctl show --property MainPID corral");
        let before = process();
        host.shell(&install.replace("REVISION", "2"));
        host.wait_for(&IN_SYNC);
        assert_ne!(process(), before, "the upgrade did not restart the member");
        load.wait_for_progress(100);
    }
    check_load(&addresses, &load.pause());
    drop(load);
    hosts[0].shell(
        "systemctl start corral-backup.timer corral-backup; corral restore --check /var/lib/corral-backups/*",
    );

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

#[test]
fn archive_installs_a_server_that_needs_no_library() {
    let network = Network::create();
    let host = boot(&network, "zoo1");
    host.shell(
        "tar -xf /packages/*.tar.gz -C /usr/local --strip-components 1; cp -r /usr/local/etc/corral /etc
         useradd --system corral; systemctl enable --now corral",
    );
    host.wait_for(&IN_SYNC);
    assert!(host.shell("chroot /usr/local /bin/corral version").starts_with("corral "));
    assert!(host.shell("zcat /usr/local/share/man/man1/corral-backup.1.gz").contains("every"));
    host.shell("bash -ec '. /usr/local/share/bash-completion/completions/corral; complete -p corral'");
}
