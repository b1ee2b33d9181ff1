//! Runs an MIT Kerberos KDC on loopback, and writes the files that servers and clients need.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::ports::PortRange;
use crate::{EnsembleOptions, output_text, scratch_directory, wait};

/// The default realm. A principal without `@` belongs to it.
pub const REALM: &str = "CORRAL.TEST";

/// A second realm, whose principals get tickets for the services of [`REALM`].
pub const FOREIGN_REALM: &str = "OTHER.TEST";

/// A third realm, whose principals reach [`REALM`] only through [`FOREIGN_REALM`].
pub const FAR_REALM: &str = "FAR.TEST";

/// The principal that clients ask for by default, if their connect string names `localhost`.
pub const SERVER_PRINCIPAL: &str = "zookeeper/localhost@CORRAL.TEST";

/// The keytab with the keys of [`SERVER_PRINCIPAL`].
pub const SERVER_KEYTAB: &str = "server.keytab";

/// A running KDC with its files. Dropping it ends the KDC.
///
/// Methods take files by name, and keep them in one [directory](Self::file). They panic if a
/// program of MIT Kerberos fails.
#[derive(Debug)]
pub struct Realm {
    name: &'static str,
    kdc: Option<Child>,
    directory: TempDir,
    _ports: PortRange,
}

impl Realm {
    /// Starts a KDC for all realms, and adds [`SERVER_PRINCIPAL`].
    pub fn start() -> Self {
        let realm = Self::start_named(REALM);
        realm.add(SERVER_PRINCIPAL, SERVER_KEYTAB);
        realm
    }

    /// Starts a KDC without principals, whose default realm has this name instead of [`REALM`].
    pub fn start_named(name: &'static str) -> Self {
        let mut ports = PortRange::reserve().expect("ports for the KDC");
        let port = ports.take().expect("a port for the KDC");
        let directory = tempfile::Builder::new().prefix("realm-").tempdir_in(scratch_directory());
        let mut realm =
            Self { name, kdc: None, directory: directory.expect("a directory for the KDC"), _ports: ports };

        for file in ["krb5.conf", "kdc.conf"] {
            realm.write(file, &configuration(name, realm.directory.path(), port));
        }

        for side in [name, FOREIGN_REALM, FAR_REALM] {
            run(realm.command("/usr/sbin/kdb5_util").args(["-r", side, "create", "-s", "-P", "master"]));
        }
        for [to, from] in [[name, FOREIGN_REALM], [FOREIGN_REALM, FAR_REALM]] {
            for side in [to, from] {
                realm.admin(side, &["addprinc", "-pw", "trust", &format!("krbtgt/{to}@{from}")]);
            }
        }

        let mut kdc = realm.command("/usr/sbin/krb5kdc");
        kdc.envs(["KRB5_CONFIG", "KRB5_KDC_PROFILE"].map(|variable| (variable, realm.file("kdc.conf"))));
        kdc.args(["-n", "-r", name, "-r", FOREIGN_REALM, "-r", FAR_REALM])
            .stdin(Stdio::null())
            .stderr(Stdio::null());
        let kdc = realm.kdc.insert(kdc.spawn().expect("start krb5kdc"));

        wait::until("the KDC listened", || {
            assert!(matches!(kdc.try_wait(), Ok(None)), "the KDC has exited");
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()
        });
        realm
    }

    /// Path of a file in the realm's directory. `krb5.conf` and `kdc.log` always exist.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a file into the realm's directory, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        fs::write(self.file(name), text).expect("the realm's directory is writable");
        self.file(name)
    }

    /// Adds a principal, and appends its keys to a keytab.
    pub fn add(&self, principal: &str, keytab: &str) {
        self.admin(self.realm_of(principal), &["addprinc", "-nokey", principal]);
        self.renew_key(principal, keytab);
    }

    /// Adds a principal with one key of this encryption type, and appends the key to a keytab.
    /// Tickets for the principal and their session keys have this type.
    pub fn add_with_type(&self, principal: &str, keytab: &str, encryption_type: &str) {
        let realm = self.realm_of(principal);
        let keys = format!("{encryption_type}:normal");
        self.admin(realm, &["addprinc", "-nokey", principal]);
        self.admin(realm, &["ktadd", "-k", keytab, "-e", &keys, principal]);
        self.admin(realm, &["setstr", principal, "session_enctypes", encryption_type]);
    }

    /// Gives a principal new keys with the next key version, and appends them to a keytab.
    pub fn renew_key(&self, principal: &str, keytab: &str) {
        self.admin(self.realm_of(principal), &["ktadd", "-k", keytab, principal]);
    }

    /// Runs a command of `kadmin.local` in the realm's directory.
    pub fn admin(&self, realm: &str, arguments: &[&str]) {
        let mut kadmin = self.command("/usr/sbin/kadmin.local");
        run(kadmin.args(["-r", realm]).args(arguments).current_dir(self.directory.path()));
    }

    /// A command that uses this KDC, and the realm's ticket cache that [`Self::kinit`] fills.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.env("KRB5_CONFIG", self.file("krb5.conf")).env("KRB5_KDC_PROFILE", self.file("krb5.conf"));
        command.env("KRB5CCNAME", self.file("tickets"));
        command
    }

    /// Replaces the ticket cache of C and Python clients with a new one for this principal.
    pub fn kinit(&self, principal: &str, keytab: &str) {
        run(self.command("kinit").arg("-kt").arg(self.file(keytab)).arg(principal));
    }

    /// A section of a JAAS file, such as `Server` or `Client`, that logs in with a keytab.
    pub fn jaas_section(&self, section: &str, principal: &str, keytab: &str) -> String {
        let principal = principal.replace('\\', r"\\");
        let keytab = self.file(keytab);
        format!(
            "{section} {{\n  com.sun.security.auth.module.Krb5LoginModule required\n  \
             useKeyTab=true storeKey=true useTicketCache=false\n  \
             keyTab=\"{}\" principal=\"{principal}\";\n}};\n",
            keytab.display()
        )
    }

    /// Writes a JAAS file, and returns the JVM flags that name it and `krb5.conf`. They suit
    /// Corral, ZooKeeper and Java clients.
    pub fn jvm_flags(&self, jaas_file: &str, sections: &str) -> [String; 2] {
        [
            format!("-Djava.security.auth.login.config={}", self.write(jaas_file, sections).display()),
            format!("-Djava.security.krb5.conf={}", self.file("krb5.conf").display()),
        ]
    }

    /// Makes the members accept Kerberos logins as [`SERVER_PRINCIPAL`], using `server.jaas`.
    pub fn secure(&self, options: EnsembleOptions) -> EnsembleOptions {
        self.secure_with(
            options,
            "server.jaas",
            &self.jaas_section("Server", SERVER_PRINCIPAL, SERVER_KEYTAB),
        )
    }

    /// Makes the members accept SASL logins using a JAAS file with these sections.
    pub fn secure_with(
        &self,
        mut options: EnsembleOptions,
        jaas_file: &str,
        sections: &str,
    ) -> EnsembleOptions {
        options.jvm_flags.extend(self.jvm_flags(jaas_file, sections));
        options.with_config_line("authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider")
    }

    fn realm_of(&self, principal: &str) -> &'static str {
        [FOREIGN_REALM, FAR_REALM].into_iter().find(|realm| principal.ends_with(realm)).unwrap_or(self.name)
    }
}

impl Drop for Realm {
    fn drop(&mut self) {
        if let Some(kdc) = &mut self.kdc {
            let _gone = kdc.kill().and_then(|()| kdc.wait());
        }
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            eprintln!("the KDC's files are kept in {}", self.directory.path().display());
        }
    }
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command.stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}; run `make test-all`"));
    assert!(output.status.success(), "{command:?}: {}", output_text(&output));
}

/// One file for the KDC, servers and clients. It turns off every use of DNS.
fn configuration(name: &str, directory: &Path, port: u16) -> String {
    let directory = directory.display();
    let realms = [name, FOREIGN_REALM, FAR_REALM].map(|realm| {
        format!(
            "{realm} = {{
  kdc = 127.0.0.1:{port}
  kdc_listen = 127.0.0.1:{port}
  kdc_tcp_listen = 127.0.0.1:{port}
  reject_bad_transit = false
    database_name = {directory}/{realm}
  key_stash_file = {directory}/{realm}.stash
}}
"
        )
    });
    format!(
        "[libdefaults]
default_realm = {name}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = \"\"
rdns = false
[domain_realm]
localhost = {name}
[logging]
default = FILE:{directory}/kdc.log
[realms]
{}",
        realms.concat()
    )
}
