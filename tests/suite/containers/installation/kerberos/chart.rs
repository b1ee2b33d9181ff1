//! Runs the pods and jobs of a Helm release with Kerberos as plain containers, without Kubernetes.

use std::fs;
use std::process::Command;

use harness::containers::{Container, Network};
use harness::output_text;
use harness::realm::{Realm, SERVER_KEYTAB, SERVER_PRINCIPAL};
use serde_json::Value;
use tempfile::TempDir;

use super::super::chart::{RESTRICTED, SERVICE, command, pod, render, server_lines};
use super::{CLIENT, kerberos_name, public_directory, publish, sasl_name, start_realm};
use crate::prepared;

/// The base values of each release. All secrets are named `keys`.
const VALUES: &str =
    "kerberos.keytabSecret=keys,kerberos.realm=CORRAL.TEST,auth.required=true,auth.superDigestSecret=keys";

/// Stands in for the kubelet: fills the volumes and environment variables of one release.
struct Kubelet {
    chart: Value,
    config: TempDir,
    secret: TempDir,
    network: Network,
}

impl Kubelet {
    fn new(values: &str) -> Self {
        let chart = render(&format!("{VALUES},{values}"));
        let config = public_directory();
        let volumes = list(&pod(&chart)["spec"]["volumes"]);
        let projected = &volumes.iter().find(|volume| volume["name"] == "config").unwrap()["projected"];
        for item in list(&projected["sources"][0]["downwardAPI"]["items"]) {
            let annotation = &pod(&chart)["metadata"]["annotations"][field_key(item)];
            publish(config.path(), text(&item["path"]), text(annotation));
        }
        publish(config.path(), "servers.cfg", server_lines(&chart));

        Self { chart, config, secret: public_directory(), network: Network::create() }
    }

    fn set_keytab(&self, realm: &Realm, keytab: &str) {
        publish(self.secret.path(), "keytab", fs::read(realm.file(keytab)).unwrap());
    }

    /// The arguments of `docker run` for the container of the pod with this ordinal.
    fn arguments(&self, template: &Value, ordinal: &str) -> Vec<String> {
        let container = &template["spec"]["containers"][0];
        let mut arguments = Vec::from(RESTRICTED.map(str::to_owned));
        arguments.push(format!("--network={}", self.network.0));

        for mount in list(&container["volumeMounts"]).iter().filter(|mount| mount["name"] != "data") {
            assert!(mount["subPath"].is_null(), "the kubelet would not renew {mount}");
            let directory = if mount["name"] == "config" { &self.config } else { &self.secret };
            arguments.push(format!(
                "--volume={}:{}:ro",
                directory.path().display(),
                text(&mount["mountPath"])
            ));
        }

        let mut variables: Vec<(&str, String)> = Vec::new();
        // A variable has a literal value, or comes from a secret, the pod's index or its revision.
        for variable in list(&container["env"]) {
            let source = &variable["valueFrom"];
            let value = match variable["value"].as_str() {
                Some(value) => expand(value, &variables),
                None if source["fieldRef"].is_null() => "super:unused".to_owned(),
                None if field_key(source) == "apps.kubernetes.io/pod-index" => ordinal.to_owned(),
                None => "revision".to_owned(),
            };
            variables.push((text(&variable["name"]), value));
        }

        arguments.extend(variables.iter().map(|(name, value)| format!("--env={name}={value}")));
        arguments.push(prepared("CORRAL_IMAGE"));
        arguments.extend(command(container).iter().map(|word| expand(word, &variables)));
        arguments
    }

    /// Starts the members, and waits until all their probes pass.
    fn start_members(&self) -> Vec<Container> {
        let start = |ordinal: usize| {
            let names = [
                format!("--hostname=zk-corral-{ordinal}"),
                format!("--network-alias=zk-corral-{ordinal}.{SERVICE}"),
            ];
            let arguments = self.arguments(pod(&self.chart), &ordinal.to_string());
            Container::run(&Vec::from_iter(names.iter().chain(&arguments).map(String::as_str)))
        };
        let members = Vec::from_iter((0..server_lines(&self.chart).lines().count()).map(start));

        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let probe = command(&pod(&self.chart)["spec"]["containers"][0][probe]["exec"]);
            members.iter().for_each(|member| member.wait_for(&probe));
        }
        members
    }

    /// Runs the jobs that precede an upgrade and a rollback. Both must reject the release with
    /// `reason`, or pass if it is `None`.
    #[track_caller]
    fn expect_checks(&self, reason: Option<&str>) {
        for job in ["Job/zk-corral-check", "Job/zk-corral-recheck"] {
            let template = &self.chart[job]["spec"]["template"];
            let ordinal = text(&template["metadata"]["labels"]["apps.kubernetes.io/pod-index"]);
            let arguments = self.arguments(template, ordinal);
            let output = Command::new("docker").args(["run", "--rm"]).args(arguments).output().unwrap();
            let printed = output_text(&output);
            assert_eq!(output.status.success(), reason.is_none(), "{job}: {printed}");
            assert!(printed.contains(reason.unwrap_or_default()), "{job}: {printed}");
        }
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// The name of the label or annotation to which a `fieldRef` refers.
fn field_key(owner: &Value) -> &str {
    text(&owner["fieldRef"]["fieldPath"]).split('\'').nth(1).unwrap()
}

/// Replaces `$(NAME)` and `$$`, as Kubernetes does.
fn expand(value: &str, variables: &[(&str, String)]) -> String {
    let expand_part = |part: &str| {
        variables
            .iter()
            .fold(part.to_owned(), |part, (name, value)| part.replace(&format!("$({name})"), value))
    };
    Vec::from_iter(value.split("$$").map(expand_part)).join("$")
}

#[test]
fn each_pod_has_its_own_principal_and_takes_a_renewed_keytab() {
    // Helm's `--set` removes one of the backslashes.
    let rule = r"RULE:[2:$1.$0](app\\.CORRAL.*)s/\\..*/-mapped/";
    let kubelet = Kubelet::new(&format!(
        "kerberos.rules[0]={rule},kerberos.rules[1]=DEFAULT,\
         kerberos.removeHostFromPrincipal=true,kerberos.removeRealmFromPrincipal=true"
    ));

    let realm = start_realm();
    let principals = [0, 1, 2]
        .map(|ordinal| format!("zookeeper/zk-corral-client-{ordinal}.test.svc.cluster.local@CORRAL.TEST"));

    // The checks reject a keytab that lacks the principal of one pod.
    realm.add(&principals[0], "members.keytab");
    realm.add(&principals[1], "members.keytab");
    kubelet.set_keytab(&realm, "members.keytab");
    kubelet.expect_checks(Some(&principals[2]));

    realm.add(&principals[2], "members.keytab");
    kubelet.set_keytab(&realm, "members.keytab");
    let members = kubelet.start_members();
    kubelet.expect_checks(None);
    for (member, principal) in members.iter().zip(&principals) {
        assert_eq!(kerberos_name(&realm, member, principal), "app-mapped");
    }

    realm.renew_key(&principals[1], "members.keytab");
    kubelet.set_keytab(&realm, "members.keytab");
    assert_eq!(kerberos_name(&realm, &members[1], &principals[1]), "app-mapped");
}

#[test]
fn shared_principal_works_beside_users_with_passwords() {
    let kubelet = Kubelet::new("replicas=1,kerberos.principal=zookeeper/localhost,auth.jaasSecret=keys");
    let realm = start_realm();
    kubelet.set_keytab(&realm, SERVER_KEYTAB);
    let digest = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let kerberos = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
                    keyTab=\"/kerberos/keytab\" principal=\"${principal}\";";

    publish(kubelet.secret.path(), "jaas.conf", format!("Server {{ {digest} user_bob=secret; }};"));
    kubelet.expect_checks(Some(kerberos));

    publish(
        kubelet.secret.path(),
        "jaas.conf",
        format!("Server {{ {digest} user_bob=secret; {kerberos} }};"),
    );
    realm.add("zookeeper/other@CORRAL.TEST", "other.keytab");
    kubelet.set_keytab(&realm, "other.keytab");
    kubelet.expect_checks(Some(SERVER_PRINCIPAL));

    kubelet.set_keytab(&realm, SERVER_KEYTAB);
    let members = kubelet.start_members();
    assert_eq!(kerberos_name(&realm, &members[0], SERVER_PRINCIPAL), CLIENT);
    let bob = realm.jvm_flags("bob.jaas", &format!("Client {{ {digest} username=bob password=secret; }};"));
    assert_eq!(sasl_name(&members[0], &bob.join(" ")), "bob");
}
