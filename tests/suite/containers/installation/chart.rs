//! Renders the Helm chart, and runs its pods as plain containers.
//!
//! `tests/external/kubernetes` tests the chart on a real cluster.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use harness::containers::{Container, Network, docker, root, run_successfully};
use harness::load_check::check_load;
use harness::{Load, corral_command, output_text};
use serde_json::Value;

use crate::prepared;

/// The headless service of the release `zk` in the namespace `test`.
pub(super) const SERVICE: &str = "zk-corral.test.svc.cluster.local";

/// The security context of the pods.
pub(super) const RESTRICTED: [&str; 4] =
    ["--read-only", "--user=1000:1000", "--cap-drop=ALL", "--entrypoint="];

fn renderer(values: &str) -> Command {
    let mut script = Command::new(root().join("tests/external/downloads/render-chart.sh"));
    script.args(["--is-upgrade", "--set", values]);
    script
}

/// Renders the chart with these values. Returns the validated resources, keyed by `Kind/name`.
pub(super) fn render(values: &str) -> Value {
    serde_json::from_str(&run_successfully(&mut renderer(values))).unwrap()
}

/// The `command` of a container, a probe or a hook.
pub(super) fn command(owner: &Value) -> Vec<&str> {
    owner["command"].as_array().unwrap().iter().map(|word| word.as_str().unwrap()).collect()
}

pub(super) fn pod(chart: &Value) -> &Value {
    &chart["StatefulSet/zk-corral"]["spec"]["template"]
}

fn zoo_cfg(chart: &Value) -> &str {
    pod(chart)["metadata"]["annotations"]["corral/zoo.cfg"].as_str().unwrap()
}

pub(super) fn server_lines(chart: &Value) -> &str {
    chart["ConfigMap/zk-corral-members"]["data"]["servers.cfg"].as_str().unwrap()
}

fn backup_login(chart: &Value) -> String {
    let encoded = chart["Secret/zk-corral-backup-login"]["data"]["auth"].as_str().unwrap();
    run_successfully(Command::new("sh").args(["-c", r#"echo "$0" | base64 -d"#, encoded]))
}

#[test]
fn values_render_to_valid_resources() {
    let chart = render("config=a=b: #c,secrets={tls},storage.className=ssd,networkPolicy=false");
    assert!(zoo_cfg(&chart).ends_with("\na=b: #c") && !zoo_cfg(&chart).contains("admin."));
    assert!(chart["CronJob/zk-corral-backup"].is_null() && chart["NetworkPolicy/zk-corral"].is_null());

    let ports = chart["Service/zk-corral"]["spec"]["ports"].as_array().unwrap();
    let peer_port = ports.iter().find(|port| port["name"] == "peer").unwrap();
    assert_eq!(peer_port["appProtocol"], "tcp", "a service mesh must not terminate HTTP/2");

    let chart = render("replicas=5,observers=2");
    let lines = server_lines(&chart).lines();
    let observers = lines.filter_map(|line| line.strip_suffix(":observer")?.split('=').next());
    assert_eq!(observers.collect::<Vec<_>>(), ["server.4", "server.5"]);
    assert_eq!(pod(&chart), pod(&render("replicas=3")), "scaling must restart no pod");

    let chart = render("migrateFrom=dataDir=/old");
    let member = &pod(&chart)["spec"]["containers"][0];
    assert_eq!(pod(&chart)["metadata"]["annotations"]["corral/old.cfg"], "dataDir=/old");
    assert!(
        command(member)[2].ends_with("migrate --from /conf/old.cfg") && member["livenessProbe"].is_null()
    );

    let chart = render("config=secureClientPort=3181,runAs=any,spread=OnePerNode,storage.persistent=false");
    assert_eq!(chart["NetworkPolicy/zk-corral"]["spec"]["ingress"][0]["ports"][1]["port"], 3181);
    assert_eq!(chart["Service/zk-corral-client"]["spec"]["ports"][1]["port"], 3181);
    let spec = &pod(&chart)["spec"];
    assert!(spec["securityContext"]["runAsUser"].is_null() && spec["securityContext"]["fsGroup"].is_null());
    assert!(spec["affinity"]["podAntiAffinity"].to_string().contains("kubernetes.io/hostname"));
}

#[test]
fn members_know_the_generated_login_of_the_backup_job() {
    let chart = render("backup.enabled=true");
    let login = backup_login(&chart);

    let user =
        run_successfully(&mut corral_command(&["acl", "digest", login.strip_prefix("digest:").unwrap()]));
    assert!(zoo_cfg(&chart).contains(&format!("chartBackup=digest:{}", user.trim())), "{}", zoo_cfg(&chart));
    assert!(chart["CronJob/zk-corral-backup"].to_string().contains("zk-corral-backup-login"));
}

#[test]
fn each_value_has_an_effect() {
    let schema = fs::read_to_string(root().join("deploy/helm/values.schema.json")).unwrap();
    let schema: Value = serde_json::from_str(&schema).unwrap();
    // The generated login for backups would differ each time.
    let base = "backup.enabled=true,backup.authSecret=a,serviceMonitor.enabled=true,auth.jaasSecret=a,restore.file=a,\
        kerberos.keytabSecret=a,kerberos.realm=A";
    let unchanged = render(base);
    let changes = "image=x imagePullPolicy=Never imagePullSecrets[0].name=x replicas=5 observers=1 config=x \
        migrateFrom=x env[0].name=X secrets={x} auth.superDigestSecret=x auth.jaasSecret=x auth.required=true \
        storage.size=2Gi storage.logSize=1Gi storage.className=x resources.limits.memory=2Gi \
        rollout.waitForVoters=false rollout.checkSeconds=99 probes.startupSeconds=99 probes.livenessSeconds=99 \
        spread=ScheduleAnyway nodeSelector.x=x tolerations[0].key=x priorityClassName=x serviceAccountName=x \
        affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=x runAs=7 \
        podAnnotations.x=x podLabels.x=x initContainers[0].name=x extraVolumes[0].name=x \
        extraVolumeMounts[0].name=x,extraVolumeMounts[0].mountPath=/x clusterDomain=x networkPolicy=false \
        service.type=NodePort service.annotations.x=x serviceMonitor.enabled=false serviceMonitor.labels.x=x \
        backup.enabled=false backup.schedule=x backup.keep=1 backup.keepDaily=1 backup.size=1Gi \
        backup.className=x backup.authSecret=x restore.file=x restore.claim=x \
        kerberos.keytabSecret=x kerberos.realm=X kerberos.principal=x/x kerberos.krb5Conf=x \
        kerberos.rules={DEFAULT} kerberos.removeHostFromPrincipal=true kerberos.removeRealmFromPrincipal=true";

    for change in changes.split_whitespace() {
        assert_ne!(render(&format!("{base},{change}")), unchanged, "{change} is ignored");
    }

    // Every value in the schema is among the changes above. The suite `tidy` checks the manual.
    for (name, value) in schema["properties"].as_object().unwrap() {
        // The keys of `affinity` and `resources` are those of Kubernetes, so one change covers
        // each.
        let is_passed_through = ["affinity", "resources"].contains(&name.as_str());
        let paths = match value["properties"].as_object() {
            Some(nested) if !is_passed_through => nested.keys().map(|key| format!("{name}.{key}")).collect(),
            _ => vec![name.clone()],
        };
        for path in paths {
            // A parent chart sets the first two, and the test above covers the third.
            let is_exempt = ["global", "enabled", "storage.persistent"].contains(&&*path);
            assert!(is_exempt || changes.contains(&path), "{path} is not tried");
        }
    }
}

#[test]
fn unknown_foreign_and_unsafe_values_are_rejected() {
    for (values, advice) in [
        ("replica=5", "replica"),
        ("storage.sise=1Gi", "sise"),
        ("storage.size=10", "size"),
        ("replicas=0", "replicas"),
        ("replicaCount=5", "use `replicas`"),
        ("persistence.size=50Gi", "use `storage`"),
        ("auth.client.enabled=true", "use `auth.jaasSecret`"),
        ("image.tag=1", "image=REGISTRY/NAME:TAG"),
        ("image.tag=1,replicaCount=5,tls.a=b", "use `secrets`"),
        ("restore.claim=x", "To end a restore"),
        ("observers=3", "less than `replicas`"),
        ("auth.required=true", "needs users"),
        ("kerberos.realm=A", "need `kerberos.keytabSecret`"),
        ("kerberos.keytabSecret=a", "needs `kerberos.realm`"),
        ("kerberos.keytabSecret=a,kerberos.realm=A,kerberos.principal=zookeeper", "principal"),
        ("kerberos.keytabSecret=a,kerberos.realm=A,env[0].name=JAVA_TOOL_OPTIONS", "use JVMFLAGS"),
        ("auth.superDigestSecret=a,env[0].name=JAVA_TOOL_OPTIONS", "use JVMFLAGS"),
        ("config=server.9=a:1:2", "must not set server lines"),
        ("replicas=1,storage.persistent=false", "loses all data"),
        ("podLabels.app\\.kubernetes\\.io/name=x", "must not set"),
    ] {
        let output = renderer(values).output().unwrap();
        assert!(!output.status.success() && output_text(&output).contains(advice), "{values}: {output:?}");
    }
}

#[test]
fn rollout_under_load_loses_no_write() {
    let chart = render("backup.enabled=true");
    let member = &pod(&chart)["spec"]["containers"][0];
    let directory = tempfile::tempdir().unwrap();
    let [config, servers] =
        [("zoo.cfg", zoo_cfg(&chart)), ("servers.cfg", server_lines(&chart))].map(|(name, text)| {
            fs::write(directory.path().join(name), text).unwrap();
            format!("--volume={}:/conf/{name}:ro", directory.path().join(name).display())
        });

    let image = prepared("CORRAL_IMAGE");
    let image = image.as_str();
    let network = Network::create();
    let pods = ["zk-corral-0", "zk-corral-1", "zk-corral-2"].map(|name| {
        let alias = format!("--network-alias={name}.{SERVICE}");
        let pod = [
            "--network",
            &network.0,
            "--hostname",
            name,
            "--network-alias",
            SERVICE,
            "--network-alias=zk-corral-client",
            &alias,
            &config,
            &servers,
            "--env=REVISION=1",
            image,
        ];
        Container::run(&[&RESTRICTED[..], &pod, &command(member)].concat())
    });

    let wait_until_ready = |pod: &Container| {
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            pod.wait_for(&command(&member[probe]["exec"]));
        }
    };
    pods.iter().for_each(wait_until_ready);

    let addresses = pods.each_ref().map(Container::client_address);
    let load = Load::start(&addresses, 3);
    // Only the probes pace the rollout. In the second rollout, each pod gets an empty volume.
    for while_stopped in ["true", "rm -r /data/*"] {
        for pod in pods.iter().rev() {
            docker(&["stop", &pod.0]);
            docker(&[
                "run",
                "--rm",
                "--network=none",
                "--volumes-from",
                &pod.0,
                image,
                "sh",
                "-c",
                while_stopped,
            ]);
            load.wait_for_progress(100);
            docker(&["start", &pod.0]);
            wait_until_ready(pod);
        }
    }

    // `kubectl rollout restart` begins with the last pod, although the first one is down.
    docker(&["stop", &pods[0].0]);
    let hook = command(&member["lifecycle"]["preStop"]["exec"]);
    let mut leaving =
        Command::new("docker").args(["exec", &pods[2].0]).args(hook).stderr(Stdio::piped()).spawn().unwrap();
    let mut reasons = BufReader::new(leaving.stderr.take().unwrap()).lines().map(Result::unwrap);
    // The hook must keep waiting, for more rounds than a hook that gives up would take.
    assert!(
        reasons.by_ref().filter(|line| line.contains("not in sync")).nth(7).is_some(),
        "the hook has ended"
    );

    load.wait_for_progress(100);
    docker(&["start", &pods[0].0]);
    reasons.for_each(drop);

    assert!(leaving.wait().unwrap().success());
    pods[0].wait_for(&["corral", "health", "--in-sync=all"]);
    check_load(&addresses, &load.pause());

    // The backup job works against these pods.
    let job_template = &chart["CronJob/zk-corral-backup"]["spec"]["jobTemplate"];
    let job = &job_template["spec"]["template"]["spec"]["containers"][0];
    let login = format!("--env=CORRAL_AUTH={}", backup_login(&chart));
    let printed = docker(
        &[&["run", "--rm", "--network", &network.0, &login], &RESTRICTED[..], &[image], &command(job)]
            .concat(),
    );
    assert!(printed.contains("saved       /data/corral-"), "{printed}");
}
