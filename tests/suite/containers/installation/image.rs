//! Reads the licence notices of both images, starts one as OpenShift does, and runs `zkCli.sh`
//! in the image that has it.

use harness::containers::Container;

use super::last_answer;
use super::notices::{STATIC_LIBRARIES, assert_notices};
use crate::prepared;

#[test]
fn images_have_the_licences_of_their_programs() {
    let programs = [&STATIC_LIBRARIES[..], &["bash", "busybox", "netcat-openbsd", "libbsd", "krb5"]].concat();
    let with_java = [&programs[..], &["openjdk", "zookeeper", "netty", "libslf4j-java"]].concat();
    for (image, sources) in [("CORRAL_IMAGE", programs), ("CORRAL_ZKCLI_IMAGE", with_java)] {
        let container = Container::run(&["--network=none", &prepared(image)]);
        assert_notices(&container, "/usr/share/doc/corral", &sources);
    }
}

#[test]
fn zkcli_works_with_the_variables_of_each_image() {
    let image = &prepared("CORRAL_ZKCLI_IMAGE");
    for variable in ["ZOO_CFG_EXTRA=clientPort=2182", "ZOO_PORT_NUMBER=2182", "ZOOKEEPER_CLIENT_PORT=2182"] {
        let container = Container::run(&["--network=none", "--env", variable, image]);
        container.wait_for(&["corral", "health"]);

        container.shell("echo 'create /a hello' | zkCli.sh -server localhost:2182");
        assert_eq!(last_answer(&container.shell("zkCli.sh -server localhost:2182 get /a")), "hello");
    }
}

#[test]
fn image_serves_as_any_user_of_group_0() {
    for volume in ["--volume=/data", "--volume=/bitnami/zookeeper"] {
        let options =
            ["--network=none", "--user=1000670000:0", "--cap-drop=ALL", volume, &prepared("CORRAL_IMAGE")];
        let container = Container::run(&options);
        container.wait_for(&["corral", "health"]);
        assert!(container.shell("corral backup /tmp/backup").contains("verified"));
    }
}
