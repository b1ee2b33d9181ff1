//! Tests how commands find their servers: by `--server`, a variable, or the file of defaults.

use std::fs;

use harness::{Ensemble, EnsembleOptions, corral_command, output_text, run_corral};

use super::create;

#[test]
fn option_overrides_variable_and_variable_overrides_file() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    for path in ["/file", "/variable", "/option"] {
        create(&ensemble, 1, path);
        create(&ensemble, 1, &format!("{path}{path}"));
    }
    let server = |chroot: &str| format!("{}/{chroot}", ensemble.address(1));

    let home = ensemble.directory(1);
    fs::create_dir_all(home.join(".config/corral")).unwrap();
    fs::write(
        home.join(".config/corral/client.env"),
        format!("\u{feff}CORRAL_SERVER={}\r\n", server("file")),
    )
    .unwrap();

    let mut list = corral_command(&["ls", "/"]);
    list.env_remove("CORRAL_CLIENT_CONFIG").env_remove("XDG_CONFIG_HOME").env("HOME", home);
    assert_eq!(output_text(&list.output().unwrap()), "file\n");
    assert_eq!(output_text(&list.env("CORRAL_SERVER", server("variable")).output().unwrap()), "variable\n");
    assert_eq!(output_text(&list.args(["--server", &server("option")]).output().unwrap()), "option\n");
}

#[test]
fn invalid_defaults_file_fails_commands_except_health() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1));
    let file = ensemble.directory(1).join("client.env");
    fs::write(&file, "CORRAL_SERVERS=zoo1\n").unwrap();
    let run = |arguments: &[&str]| {
        let mut command = corral_command(arguments);
        command.env("CORRAL_CLIENT_CONFIG", &file).env("ZOOCFGDIR", ensemble.directory(1)).output().unwrap()
    };

    let refused = run(&["ls", "/"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(output_text(&refused).contains("client.env:1: unknown name `CORRAL_SERVERS`"), "{refused:?}");
    assert!(run(&["health"]).status.success());
}

#[test]
fn all_commands_take_the_option_server() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    let server = ensemble.address(1).to_string();

    for command in ["status", "health", "word ruok", "ls /", "level", "bench --seconds 0.1 --warmup 0"] {
        let arguments = Vec::from_iter(command.split(' ').chain(["--server", &server]));
        let output = run_corral(&arguments);
        assert!(output.status.success(), "{command}: {}", output_text(&output));
    }
}

#[test]
fn stored_password_goes_only_to_the_servers_that_it_was_stored_for() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(3));
    let [first, second, other] = [1, 2, 3].map(|id| ensemble.address(id).to_string());
    let file = ensemble.directory(1).join("client.env");

    // An ACL with the scheme `auth` is accepted only after a login.
    let logs_in = |variable: &str, option: &str| {
        let mut create = corral_command(&["create", "/n-", "--sequential", "--acl", "auth::cdrwa"]);
        create.env("CORRAL_CLIENT_CONFIG", &file);
        create.envs((!variable.is_empty()).then_some(("CORRAL_SERVER", variable)));
        let output =
            create.args((!option.is_empty()).then(|| format!("--server={option}"))).output().unwrap();
        assert_ne!(output_text(&output).contains("without a login"), output.status.success(), "{output:?}");
        output.status.success()
    };

    fs::write(&file, format!("CORRAL_SERVER={first},{second}\nCORRAL_AUTH=digest:alice:secret\n")).unwrap();
    assert!(logs_in("", "") && logs_in("", &second) && logs_in(&other, &first));
    assert!(!logs_in("", &other) && !logs_in(&other, "") && !logs_in("", &format!("{first},{other}")));

    fs::write(&file, "CORRAL_AUTH=digest:alice:secret\n").unwrap();
    assert!(logs_in(&first, "") && !logs_in(&first, &other) && !logs_in("", &other));
}
