//! Uses `corral ensemble` as a developer would to test an application.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use harness::local_ensemble::{LocalEnsemble, reserve_ports};
use harness::{output_text, wait};
use rustix::process::{Pid, Signal, kill_process};

fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {line}")]);
    command
}

#[test]
fn advised_commands_work_beside_a_web_application_and_ctrl_c_stops_restarted_members() {
    let (first_port, _ports) = reserve_ports();
    // The application occupies the port that the first AdminServer would take.
    let _application = TcpListener::bind(("127.0.0.1", first_port + 6)).unwrap();
    let mut ensemble = LocalEnsemble::start(first_port);

    let status = ensemble.wait_for_line("  try ").replacen("try", "", 1);
    wait::until("the status named a leader", || {
        output_text(&shell(&status).output().unwrap()).contains(" leads").then_some(())
    });

    // Kill each member, and restart it with the advised command.
    let restarted = [1, 2, 3].map(|id| {
        let file = ensemble.directory.path().join(format!("corral-data/{id}/data/zookeeper_server.pid"));
        let pid = || Pid::from_raw(fs::read_to_string(&file).ok()?.parse().ok()?);
        kill_process(wait::until("the member had a pid file", pid), Signal::KILL).unwrap();

        let advice = ensemble.wait_for_line(&format!("/{id}/zoo.cfg")).replace("restart it with:", "");
        let mut restart = shell(&format!("{advice} --until-stdin-ends"));
        let member = restart.stdin(Stdio::piped()).spawn().unwrap();
        wait::until("the member had started", || {
            pid().filter(|current| *current == Pid::from_child(&member))
        });
        member
    });

    assert!(ensemble.stop().success());
    assert!(ensemble.addresses().iter().all(|address| TcpStream::connect(address).is_err()));
    for mut member in restarted {
        assert!(member.wait().unwrap().success());
    }
}

#[test]
fn member_that_is_killed_before_a_leader_is_reported_ends_no_other() {
    let (first_port, _ports) = reserve_ports();
    let ensemble = LocalEnsemble::spawn(first_port);
    let file = ensemble.directory.path().join("corral-data/1/data/zookeeper_server.pid");
    let pid = || Pid::from_raw(fs::read_to_string(&file).ok()?.parse().ok()?);

    kill_process(wait::until("the member had a pid file", pid), Signal::KILL).unwrap();
    assert!(ensemble.wait_for_line("restart it with").contains("/1/zoo.cfg"));
}

#[test]
fn members_end_with_the_terminal_of_their_ensemble() {
    let (first_port, _ports) = reserve_ports();
    let mut ensemble = LocalEnsemble::start(first_port);

    ensemble.stop_by(Signal::HUP);
    let is_closed = |address| TcpStream::connect(address).is_err();
    wait::until("all members had ended", || ensemble.addresses().into_iter().all(is_closed).then_some(()));
}
