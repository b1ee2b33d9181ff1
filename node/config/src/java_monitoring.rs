//! Warns about settings that would open a JMX port or load a Java agent in ZooKeeper.
use super::settings::{Note, NoteKind};
use super::shell_file::Variables;

/// The variables that set a JMX port in ZooKeeper's script, Kafka's script and Confluent's image.
const PORT_VARIABLES: [&str; 3] = ["JMXPORT", "JMX_PORT", "KAFKA_JMX_PORT"];

/// Prefixes of the flags that open such a port.
const FLAGS: [&str; 2] = ["-Dcom.sun.management.jmxremote.port", "-javaagent"];

const ADVICE: &str = "Corral has no JMX and loads no Java agent, so monitors that use them will get no \
                      answer. For Prometheus, set `metricsProvider.className`, and adapt the dashboards";

/// Returns a warning for each such setting in `variables`, or in the Java command line `arguments`.
pub(super) fn review(variables: &Variables, arguments: &[&str]) -> Vec<Note> {
    // ZooKeeper's script ignores the port if `JMXDISABLE` is set to anything but `false`.
    let is_disabled =
        variables.get("JMXDISABLE").is_some_and(|value| !["", "false"].contains(&value.as_str()));
    let has_port = |name: &&str| !is_disabled && variables.get(*name).is_some_and(|port| !port.is_empty());

    // Start scripts pass flags in variables of many names.
    let of_server = variables.iter().filter(|(name, _)| !name.contains("CLIENT"));
    let words = of_server.flat_map(|(_, value)| value.split_whitespace()).chain(arguments.iter().copied());
    let has_flag = |flag: &&str| words.clone().any(|word| word.starts_with(flag));

    let found = PORT_VARIABLES.into_iter().filter(has_port).chain(FLAGS.into_iter().filter(has_flag));
    found.map(|name| Note::new(NoteKind::Warning, name, ADVICE)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_that_opens_a_port_is_named() {
        let rows: [(&[_], &[_], _); 8] = [
            (&[("JMXPORT", "9999")], &[], "JMXPORT"),
            (&[("JMXPORT", "9999"), ("JMXDISABLE", "false")], &[], "JMXPORT"),
            (&[("JMXPORT", "9999"), ("JMXDISABLE", "true")], &[], ""),
            (&[("KAFKA_JMX_PORT", "9101"), ("JMXPORT", "")], &[], "KAFKA_JMX_PORT"),
            (&[("SERVER_JVMFLAGS", "-Xmx1g -javaagent:/agent.jar=7070:/rules.yml")], &[], "-javaagent"),
            (&[("CLIENT_JVMFLAGS", "-javaagent:/agent.jar")], &[], ""),
            (&[("JVMFLAGS", "-Xmx1g -Dcom.sun.management.jmxremote")], &[], ""),
            (&[], &["-Dcom.sun.management.jmxremote.port=9999"], FLAGS[0]),
        ];

        for (variables, arguments, expected) in rows {
            let variables =
                variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let names = Vec::from_iter(review(&variables, arguments).into_iter().map(|note| note.key));
            assert_eq!(names.join(" "), expected, "{variables:?}");
        }
    }
}
