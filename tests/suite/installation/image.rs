//! Builds the images, and runs `zkCli.sh` in the one that has it.

use std::process::Command;

use harness::containers::{Container, docker, root, run_successfully};
use harness::corral_binary;

use crate::last_answer;

/// Builds an image with the server under test. Each script adds to its content.
pub(crate) fn build(tag: &str, scripts: &[&str]) {
    let folder = root().join("deploy/docker");
    run_successfully(Command::new(folder.join("context.sh")).arg(corral_binary().unwrap()));
    for script in scripts {
        run_successfully(&mut Command::new(folder.join(script)));
    }
    docker(&["build", "--quiet", "--tag", tag, folder.join("context").to_str().unwrap()]);
}

#[test]
#[ignore = "run `make check-install`"]
fn zkcli_works_with_the_variables_of_each_image() {
    let image = "corral:zkcli-under-test";
    build(image, &["add-zkcli.sh"]);
    for variable in ["ZOO_CFG_EXTRA=clientPort=2182", "ZOO_PORT_NUMBER=2182", "ZOOKEEPER_CLIENT_PORT=2182"] {
        let container = Container::run(&["--network=none", "--env", variable, image]);
        container.wait_for(&["corral", "health"]);
        container.shell("echo 'create /a hello' | zkCli.sh -server localhost:2182");
        assert_eq!(last_answer(&container.shell("zkCli.sh -server localhost:2182 get /a")), "hello");
    }
}
