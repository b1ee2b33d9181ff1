//! Tests the three containers of `docker-compose.yml` under load: each is killed, paused,
//! disconnected and recreated with empty volumes. At the end all are stopped.

mod cluster;
mod manifests;

use std::time::Instant;

use cluster::Cluster;
use harness::containers::docker;
use harness::load_check::check_load;
use harness::{Load, output_text, run_corral};

/// A fault of one container.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The container is killed and started again.
    Kill,
    /// The processes of the container are frozen and resumed.
    Pause,
    /// The container is disconnected from the other members and from clients, and connected again.
    CutOff,
    /// The container is removed with its volumes, and created with empty ones.
    LoseVolumes,
}

impl Fault {
    const ALL: [Self; 4] = [Self::Kill, Self::Pause, Self::CutOff, Self::LoseVolumes];

    fn begin(self, cluster: &Cluster, index: usize) {
        match self {
            Self::Kill => drop(docker(&["kill", &cluster.container(index)])),
            Self::Pause => drop(docker(&["pause", &cluster.container(index)])),
            Self::CutOff => cluster.disconnect(index),
            Self::LoseVolumes => cluster.remove(index),
        }
    }

    fn end(self, cluster: &Cluster, index: usize) {
        match self {
            Self::Kill => drop(docker(&["start", &cluster.container(index)])),
            Self::Pause => drop(docker(&["unpause", &cluster.container(index)])),
            Self::CutOff => cluster.connect(index),
            Self::LoseVolumes => cluster.create(index),
        }
    }
}

#[test]
fn containers_survive_kills_pauses_partitions_and_volume_loss() {
    let start = Instant::now();
    let log = |what: &str| eprintln!("{:>4} s: {what}", start.elapsed().as_secs());
    let cluster = Cluster::up();
    cluster.wait_until_serving();
    log("three containers serve");
    let chosen_port = docker(&["port", &cluster.container(2), "8082"]);
    let by_client_port = cluster.addresses[..2].iter().map(ToString::to_string);
    for server in by_client_port.chain([format!("http://{chosen_port}")]) {
        let status = run_corral(&["status", "--server", &server]);
        assert!(output_text(&status).contains("leads"), "{status:?}");
    }
    let load = Load::start(&cluster.addresses, 3);
    load.wait_for_progress(30);

    for fault in Fault::ALL {
        // Each container once, beginning with the current leader.
        let first = cluster.leader();
        for index in (first..first + cluster.addresses.len()).map(|index| index % cluster.addresses.len()) {
            let was_leader = cluster.leads(index);
            fault.begin(&cluster, index);
            if was_leader {
                cluster.wait_for_leader_besides(index);
            }
            load.wait_for_progress(30);
            fault.end(&cluster, index);
            cluster.wait_until_serving();
            load.wait_for_progress(30);
            check_load(&cluster.addresses, &load.pause());
            load.resume();
            log(&format!(
                "{fault:?} of {}{}: writes continued, it serves again, and no write is lost",
                cluster::SERVICES[index],
                if was_leader { " (leader)" } else { "" }
            ));
        }
    }

    drop(load);
    for index in 0..cluster.addresses.len() {
        let container = cluster.container(index);
        docker(&["stop", "--time", "10", &container]);
        // 137 would mean that the container did not stop in time and was killed.
        assert_eq!(docker(&["inspect", "--format", "{{.State.ExitCode}}", &container]), "0", "{container}");
    }
}
