//! Runs the shell blocks of the operator manual against real members, and checks their effect.

use harness::manual::{self, Block, Shell, runnable_blocks};
use harness::{Ensemble, EnsembleOptions, Op, Session, wait};

use super::{TIMEOUT_MS, create, exists};

fn start(members: usize) -> Ensemble {
    Ensemble::start(&EnsembleOptions::members(members).with_admin())
}

/// A shell on a member's host. A directory that all members share stands in for `/backups`.
fn shell_on(ensemble: &Ensemble, id: usize) -> Shell {
    let backups = ensemble.directory(1).join("backups");
    std::fs::create_dir_all(&backups).unwrap();

    let shell = Shell::on_member(ensemble, id).replacing("/backups", backups.to_str().unwrap());
    shell.succeed(&format!("export CORRAL_SERVER={}", ensemble.address(id)));
    shell
}

fn wait_until_in_sync(shell: &Shell) {
    shell.succeed("until corral health --in-sync=all; do sleep 0.1; done");
}

#[track_caller]
fn assert_has(printed: &str, part: &str) {
    assert!(printed.contains(part), "`{part}` is not in\n{printed}");
}

/// The configuration line with which the security page creates the user `super`.
fn super_user_line() -> String {
    let mut blocks = manual::blocks("docs/reference/security.md").into_iter();
    blocks.find(|block| block.text.contains("superDigest")).unwrap().text
}

/// Starts a member whose configuration has only the server lines of these members.
fn start_with_lines_of(ensemble: &mut Ensemble, id: usize, members: &[usize]) {
    let is_kept = |line: &&str| {
        let is_listed = members.iter().any(|member| line.starts_with(&format!("server.{member}=")));
        is_listed || !line.starts_with("server.")
    };
    let config = ensemble.config(id);
    ensemble.set_config(id, &Vec::from_iter(config.lines().filter(is_kept)).join("\n"));
    ensemble.start_member(id);
}

/// A shell whose `systemctl restart` stops the member, and waits for the file `started`.
fn shell_with_systemd(ensemble: &Ensemble, id: usize) -> Shell {
    let pid = ensemble.pid(id).unwrap();
    let restart = format!("touch stopped && kill {pid} && until [ -e started ]; do sleep 0.1; done");
    shell_on(ensemble, id)
        .replacing("sudo -u corral ", "")
        .replacing("sudo systemctl restart corral", &restart)
}

/// Runs the restart block on one member. The test stands in for systemd.
fn restart(ensemble: &mut Ensemble, id: usize, block: &Block) {
    let shell = shell_with_systemd(ensemble, id);
    std::thread::scope(|scope| {
        scope.spawn(|| shell.run(block));
        assert!(ensemble.wait_for_exit(id).success());
        ensemble.start_member(id);
        std::fs::write(shell.directory().join("started"), "").unwrap();
    });
}

/// Pastes the whole restart block on member 1. It must fail for this cause, and restart nothing.
#[track_caller]
fn assert_restart_is_refused(ensemble: &Ensemble, cause: &str) {
    let [restart_member, _, _] = runnable_blocks("docs/operate/restart.md");
    // `corral health` cannot take the member's address from an invalid configuration.
    let check = format!("--in-sync=all {}", ensemble.address(1));
    let shell = shell_with_systemd(ensemble, 1).replacing("--in-sync=all", &check);

    let refused = shell.execute(&restart_member.text);

    assert_ne!(refused.code, 0, "{}", refused.printed);
    assert_has(&refused.printed, cause);
    assert_ne!(refused.printed.lines().last(), Some("in sync"));
    assert!(!shell.directory().join("stopped").exists());
    create(ensemble, 1, "/still-serving");
}

#[test]
fn rolling_restart_between_the_checks_of_an_upgrade_keeps_sessions_and_data() {
    let [before_upgrade] = runnable_blocks("docs/operate/upgrade.md");
    let [restart_member, _, _] = runnable_blocks("docs/operate/restart.md");
    let mut ensemble = start(3);
    create(&ensemble, 1, "/kept");
    let mut session = Session::open(&ensemble.addresses(), TIMEOUT_MS).unwrap();

    let shell = shell_on(&ensemble, 1);
    assert_has(&shell.run(&before_upgrade), "all 3 members are identical");
    assert_has(&shell.succeed("corral restore --check before-upgrade"), "verified");

    for id in ensemble.ids() {
        restart(&mut ensemble, id, &restart_member);
        assert_eq!(session.call_until_answered(&Op::exists("/kept", false)).unwrap().err, 0);
    }
    ensemble.compare_digests().unwrap();
}

#[test]
fn restart_recipe_refuses_to_stop_a_member_that_the_quorum_needs() {
    let mut ensemble = start(3);
    ensemble.wait_until_recovered();
    ensemble.kill(3);
    ensemble.wait_until_serving();

    assert_restart_is_refused(&ensemble, "member 3");
}

#[test]
fn restart_recipe_refuses_to_stop_a_member_that_would_not_start_again() {
    let ensemble = start(3);
    wait_until_in_sync(&shell_on(&ensemble, 1));
    ensemble.append_config_line(1, "server.4=zoo4");

    assert_restart_is_refused(&ensemble, "`zoo4` has no port");
}

#[test]
fn drain_moves_a_client_to_another_member() {
    let [_, _, drain] = runnable_blocks("docs/operate/restart.md");
    let ensemble = start(3);
    create(&ensemble, 2, "/app");
    let client = shell_on(&ensemble, 2);
    client.succeed(&format!("corral watch /app --server $CORRAL_SERVER,{} &> log &", ensemble.address(3)));
    client.succeed("until grep watches log; do sleep 0.1; done");

    let shell = shell_on(&ensemble, 1);
    wait_until_in_sync(&shell);
    shell.run(&drain);

    client.succeed(&format!("until grep 'on {}' log; do sleep 0.1; done", ensemble.address(3)));
    ensemble.wait_for_metric(2, "corral_draining", 1);
}

#[test]
fn member_commands_add_promote_remove_and_replace() {
    let [change_members] = runnable_blocks("docs/operate/members.md");
    let [log_in, add, promote, remove, replace] = &change_members.steps()[..] else {
        panic!("{change_members:?}")
    };

    let options = EnsembleOptions::members(7).with_admin().with_config_line("reconfigEnabled=true");
    let mut ensemble = Ensemble::prepare(&options.with_config_line(&super_user_line()));
    for id in 1..=3 {
        start_with_lines_of(&mut ensemble, id, &[1, 2, 3]);
    }
    ensemble.wait_until_serving();
    create(&ensemble, 1, "/kept");

    let shell = shell_on(&ensemble, 2)
        .replacing("server.4=zoo4:2888:3888:observer;2181", &ensemble.server_line(4, "observer"))
        .replacing("server.7=zoo7:2888:3888;2181", &ensemble.server_line(7, "participant"));
    wait_until_in_sync(&shell);
    shell.run_step(log_in);

    start_with_lines_of(&mut ensemble, 4, &[1, 2, 3, 4]);
    assert_has(&shell.run_step(add), "observer");
    ensemble.wait_until_serving();
    shell.run_step(promote);
    wait_until_in_sync(&shell);

    shell.run_step(remove);
    ensemble.kill(1);
    wait_until_in_sync(&shell);

    start_with_lines_of(&mut ensemble, 7, &[2, 3, 4, 7]);
    ensemble.kill(3);
    wait::until("member 7 ran", || ensemble.four_letter(7, "ruok").ok());
    ensemble.wait_for_leader();
    shell.run_step(replace);

    ensemble.wait_until_serving();
    let voters = shell.succeed("corral get /zookeeper/config | grep participant | cut -d= -f1");
    assert_eq!(voters, "server.2\nserver.4\nserver.7\n");
    assert!(exists(&ensemble, 7, "/kept"));
}

#[test]
fn restore_returns_all_members_to_the_backup() {
    let [back_up, restore, _] = runnable_blocks("docs/operate/backup.md");
    let [compare, _, _] = runnable_blocks("docs/repair/disaster-recovery.md");
    let mut ensemble = start(3);
    let shell = shell_on(&ensemble, 1);
    shell.succeed("corral create /before data");
    shell.run(&back_up);
    create(&ensemble, 1, "/after");

    ensemble.kill_all();
    for id in ensemble.ids() {
        shell_on(&ensemble, id).run(&restore);
    }
    ensemble.start_all();

    shell.ask(&compare);
    assert!(exists(&ensemble, 2, "/before"));
    assert!(!exists(&ensemble, 2, "/after"));
}

#[test]
fn survivor_reports_the_lost_majority_and_begins_a_new_ensemble() {
    let [status] = runnable_blocks("docs/repair/troubleshooting.md");
    let [_, print_zxid, confirm] = runnable_blocks("docs/repair/disaster-recovery.md");
    let mut ensemble = start(3);
    let shell = shell_on(&ensemble, 1);
    create(&ensemble, 1, "/kept");

    ensemble.kill(2);
    ensemble.kill(3);
    shell.ask(&status);

    ensemble.stop(1);
    let unconfirmed = shell.execute(&print_zxid.text);
    assert_eq!(unconfirmed.code, 1);
    assert_has(&unconfirmed.printed, "its last zxid is 0x");
    shell.run(&confirm);

    // Member 3 does not return.
    ensemble.clear_data(2);
    for id in [1, 2] {
        start_with_lines_of(&mut ensemble, id, &[1, 2]);
    }
    ensemble.wait_until_serving();
    create(&ensemble, 2, "/kept/child");
}

#[test]
fn acls_hide_a_secret_and_let_another_user_read_its_parent() {
    let [set_acls, _, _] = runnable_blocks("docs/operate/znodes.md");
    let ensemble = start(1);
    let shell = shell_on(&ensemble, 1);
    shell.succeed("corral create /app blue && echo hidden > password.txt");

    shell.run(&set_acls);
    assert_has(&shell.succeed("corral get /app/password"), "hidden");

    shell.succeed("export CORRAL_AUTH=digest:bob:other");
    assert_has(&shell.succeed("corral get /app"), "blue");
    assert_has(&shell.execute("corral set /app green").printed, "NoAuth");
    assert_has(&shell.execute("corral get /app/password").printed, "NoAuth");
}

#[test]
fn quota_has_a_soft_and_a_hard_limit() {
    let [_, set_quota, _] = runnable_blocks("docs/operate/znodes.md");
    let ensemble = start(1);
    let shell = shell_on(&ensemble, 1);
    create(&ensemble, 1, "/app");

    shell.run(&set_quota);

    let limits = shell.succeed("corral get /zookeeper/quota/app/zookeeper_limits");
    assert_has(&limits, "count=10000,");
    assert_has(&limits, "byteHardLimit=100000000");
}

#[test]
fn subtree_returns_from_a_backup_and_a_dump_and_reaches_another_server() {
    let [_, _, subtrees] = runnable_blocks("docs/operate/znodes.md");
    let old = start(1);
    let new = start(1);
    let shell = shell_on(&old, 1)
        .replacing("old:2181", &old.connect_string())
        .replacing("new:2181", &new.connect_string());
    for path in ["/app", "/app/child", "/kafka", "/kafka/config", "/kafka/config/topics"] {
        create(&old, 1, path);
    }
    shell.succeed("corral backup /backups/today && corral rm -r /kafka/config");

    shell.run(&subtrees);
    assert!(exists(&old, 1, "/kafka/config/topics"));
    assert!(exists(&new, 1, "/app/child"));

    shell.succeed("corral rm -r /app && corral load app.dump");
    assert!(exists(&old, 1, "/app/child"));
}

#[test]
fn explanation_names_the_author_of_a_deletion() {
    let [explain] = runnable_blocks("docs/repair/explain.md");
    let ensemble = start(1);
    let shell = shell_on(&ensemble, 1);
    shell.succeed("corral create /app a && corral create /app/config b && corral rm /app/config");

    shell.ask(&explain);
}

#[test]
fn printed_digest_makes_a_super_user() {
    let [print_digest] = runnable_blocks("docs/reference/security.md");
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_config_line(&super_user_line()));
    let shell = shell_on(&ensemble, 1);

    let printed = shell.run(&print_digest);
    assert_has(&super_user_line(), printed.lines().next().unwrap());

    shell.succeed("corral create /private hidden --acl auth::cdrwa --auth digest:alice:secret");
    assert_has(&shell.succeed("corral get /private --auth digest:super:secret"), "hidden");
    assert_has(&shell.execute("corral get /private --auth digest:super:wrong").printed, "NoAuth");
}
