//! Reads the Kerberos service of a member from the `Krb5LoginModule` of its JAAS section.
use std::path::PathBuf;

use super::host::HostEnvironment;
use super::jaas::{self, LoginModule};
use super::java_flags::JavaFlags;
use super::settings::Settings;

/// The service for which clients get their tickets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosConfig {
    /// The member's principal. Without a realm, it has the default realm.
    pub principal: String,
    /// The file with its keys; `None` for the system's default.
    pub keytab: Option<PathBuf>,
    /// The file that replaces the system's `krb5.conf`.
    pub krb5_conf: Option<PathBuf>,
    /// The realm that replaces the default realm of that file.
    pub default_realm: Option<String>,
}

/// Reads the module. A member never contacts the KDC, so options for its own login have no effect.
///
/// # Errors
/// The reason why the module is unusable, worded to follow "section `NAME` in FILE".
pub(super) fn read(
    module: &LoginModule,
    settings: &Settings,
    flags: &JavaFlags,
    host: &dyn HostEnvironment,
) -> Result<KerberosConfig, String> {
    let option = |name: &str| {
        let expand = |value| {
            jaas::expand(value, flags).ok_or_else(|| {
                format!("has a `${{…}}` without a value in `{name}`: set it with `-D` in JVMFLAGS")
            })
        };
        module.option(name).map(expand).transpose()
    };

    let principal = option("principal")?.filter(|principal| !principal.is_empty() && principal != "*");
    let principal = principal.ok_or("must name the member's `principal`, such as zookeeper/HOST@REALM")?;
    if principal.contains("/_HOST") {
        return Err(
            "has `_HOST` in its `principal`, which ZooKeeper does not replace either: write the host, or \
                    `${name}` for a flag `-Dname=…`"
                .to_owned(),
        );
    }

    let uses_keytab = option("useKeyTab")?.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if !uses_keytab {
        return Err("needs `useKeyTab=true`, because only a keytab has the keys of a service".to_owned());
    }

    let krb5_conf = settings.text("java.security.krb5.conf").map(PathBuf::from);
    // The Kerberos library would silently skip a missing file, and principals would then map to
    // different names.
    if let Some(file) = &krb5_conf {
        host.read(file)
            .map_err(|error| format!("needs {}, which cannot be read ({error})", file.display()))?;
    }

    let default_realm = settings.text("java.security.krb5.realm").map(str::to_owned);
    let principal = match &default_realm {
        Some(realm) if !principal.contains('@') => format!("{principal}@{realm}"),
        _ => principal,
    };
    let keytab = option("keyTab")?.map(|name| keytab_path(&name));

    Ok(KerberosConfig { principal, keytab, krb5_conf, default_realm })
}

/// Removes the prefixes that Java allows.
fn keytab_path(name: &str) -> PathBuf {
    match name.split_once(':') {
        Some((kind, path)) if ["file", "any"].iter().any(|prefix| kind.eq_ignore_ascii_case(prefix)) => {
            path.into()
        }
        _ => name.into(),
    }
}
