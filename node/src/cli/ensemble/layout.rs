//! Chooses the ports and directories of a local test ensemble, and writes its configuration files.
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use clap::Args;
use node_server::admin::AdminToken;

/// The distance from the peer port to the election port. Corral does not use the election port, but
/// every server line must have one.
const ELECTION_PORT_OFFSET: u16 = 1000;

/// Options of `corral ensemble`.
#[derive(Args, Clone, Debug)]
pub(crate) struct EnsembleOptions {
    /// Number of members
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(super) members: u16,

    /// Directory for configuration, data and log files
    #[arg(long, default_value = "corral-data")]
    pub(super) dir: PathBuf,

    /// First client port; each member uses the next one
    #[arg(long, value_name = "PORT", default_value_t = 2181, value_parser = port())]
    pub(super) client_port: u16,

    /// First port between members; each member uses the next one
    #[arg(long, value_name = "PORT", default_value_t = 2888, value_parser = port())]
    pub(super) peer_port: u16,

    /// First AdminServer port; each member uses the next free one
    #[arg(long, value_name = "PORT", default_value_t = 8080, value_parser = port())]
    pub(super) admin_port: u16,
}

/// Parses the first port of a range, and leaves room above it for the other members.
fn port() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=60_000)
}

/// One member of the ensemble.
#[derive(Clone, Debug)]
pub(super) struct MemberLayout {
    /// Member id.
    pub(super) id: u64,
    /// Client port.
    pub(super) client_port: u16,
    /// AdminServer port.
    pub(super) admin_port: u16,
    /// Its `dataDir`.
    pub(super) data: PathBuf,
    /// Path of its `zoo.cfg`.
    pub(super) zoo_cfg: PathBuf,
    /// Path of its log file.
    pub(super) log: PathBuf,
}

impl MemberLayout {
    /// Address for clients.
    pub(super) fn client_address(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// The address of the running member's console, with the token that logs in to it.
    pub(super) fn console_link(&self) -> String {
        let server = SocketAddr::from(([127, 0, 0, 1], self.admin_port));
        let token = AdminToken::read(&self.data.join("state").join(AdminToken::FILE_NAME), server);
        let login = token.map(|token| format!("#token={}", token.text())).unwrap_or_default();
        format!("http://{server}/console/{login}")
    }
}

impl EnsembleOptions {
    /// Checks the ports and writes `zoo.cfg` and `myid` of each member.
    ///
    /// # Errors
    /// Names the port that is in use, or the directory that cannot be written.
    pub(super) fn prepare(&self) -> Result<Vec<MemberLayout>, String> {
        let admin_ports = self.choose_ports()?;
        self.check_size()?;

        (1..=self.members)
            .zip(admin_ports)
            .map(|(number, admin_port)| self.write_member(number, admin_port))
            .collect::<io::Result<_>>()
            .map_err(|error| format!("cannot write {}: {error}", self.dir.display()))
    }

    /// The connect string for clients: all client addresses.
    pub(super) fn connect_string(&self) -> String {
        let address = |number| format!("127.0.0.1:{}", self.client_port(number));
        (1..=self.members).map(address).collect::<Vec<_>>().join(",")
    }

    /// The data directories of all members, as a shell brace expansion.
    pub(super) fn data(&self) -> String {
        self.paths_of_all("data")
    }

    /// The log files of all members, as a shell brace expansion.
    pub(super) fn logs(&self) -> String {
        self.paths_of_all("corral.log")
    }

    fn paths_of_all(&self, name: &str) -> String {
        let numbers: Vec<String> = (1..=self.members).map(|number| number.to_string()).collect();
        match numbers.as_slice() {
            [one] => format!("{}/{one}/{name}", self.dir.display()),
            many => format!("{}/{{{}}}/{name}", self.dir.display(), many.join(",")),
        }
    }

    const fn client_port(&self, number: u16) -> u16 {
        self.client_port + number - 1
    }

    const fn peer_port(&self, number: u16) -> u16 {
        self.peer_port + number - 1
    }

    /// Checks that the client and peer ports are free, because a member would report a conflict
    /// only in its log. Returns a free AdminServer port for each member; commands discover these by
    /// themselves.
    fn choose_ports(&self) -> Result<Vec<u16>, String> {
        let clients = (1..=self.members).map(|number| (self.client_port(number), "client"));
        let peers = (1..=self.members).map(|number| (self.peer_port(number), "peer"));
        let mut listeners = Vec::new();
        for (port, kind) in clients.chain(peers) {
            let listener = TcpListener::bind(("127.0.0.1", port)).map_err(|error| match error.kind() {
                io::ErrorKind::AddrInUse => format!(
                    "port {port} is in use; is another server running? Choose other ports with --{kind}-port"
                ),
                _ => format!("cannot listen on port {port}: {error}"),
            })?;
            // Keep each port open until all are checked, which also detects overlapping ranges.
            listeners.push(listener);
        }

        let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
        let admin_ports =
            Vec::from_iter((self.admin_port..=u16::MAX).filter(is_free).take(self.members.into()));
        match admin_ports.len() == usize::from(self.members) {
            true => Ok(admin_ports),
            false => {
                Err("too few ports are free for the AdminServers: choose others with --admin-port".to_owned())
            }
        }
    }

    /// Refuses to change the number of members of an existing ensemble. The membership is in the
    /// members' logs.
    fn check_size(&self) -> Result<(), String> {
        let existing = (1..=255).take_while(|number| self.dir.join(number.to_string()).is_dir()).count();
        if existing == 0 || existing == usize::from(self.members) {
            return Ok(());
        }

        Err(format!(
            "{dir} contains an ensemble of {existing} members, not {}: choose another --dir, or remove it",
            self.members,
            dir = self.dir.display()
        ))
    }

    fn write_member(&self, number: u16, admin_port: u16) -> io::Result<MemberLayout> {
        let directory = self.dir.join(number.to_string());
        let data = directory.join("data");
        std::fs::create_dir_all(&data)?;

        // Absolute paths let the member be restarted from any working directory.
        let directory = directory.canonicalize()?;
        std::fs::write(data.join("myid"), format!("{number}\n"))?;
        let zoo_cfg = directory.join("zoo.cfg");
        std::fs::write(&zoo_cfg, self.zoo_cfg(number, admin_port, &directory))?;

        Ok(MemberLayout {
            id: number.into(),
            client_port: self.client_port(number),
            admin_port,
            data: directory.join("data"),
            zoo_cfg,
            log: directory.join("corral.log"),
        })
    }

    fn zoo_cfg(&self, number: u16, admin_port: u16, directory: &Path) -> String {
        // A backslash starts an escape sequence in a properties file.
        let directory = directory.display().to_string().replace('\\', "\\\\");
        let mut text = format!(
            "# Written by `corral ensemble` at every start.\n\
             tickTime=2000\n\
             initLimit=10\n\
             syncLimit=5\n\
             dataDir={directory}/data\n\
             dataLogDir={directory}/log\n\
             clientPortAddress=127.0.0.1\n\
             clientPort={}\n\
             maxClientCnxns=0\n\
             maxSessionTimeout=3600000\n\
             4lw.commands.whitelist=*\n\
             admin.serverAddress=127.0.0.1\n\
             admin.serverPort={admin_port}\n",
            self.client_port(number)
        );

        for number in 1..=self.members {
            let peer = self.peer_port(number);
            let election = peer + ELECTION_PORT_OFFSET;
            text.push_str(&format!("server.{number}=127.0.0.1:{peer}:{election}\n"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use node_config::LocalHost;

    use super::*;

    fn options(dir: &Path, members: u16) -> EnsembleOptions {
        EnsembleOptions { members, dir: dir.to_owned(), client_port: 2181, peer_port: 2888, admin_port: 8080 }
    }

    #[test]
    fn configuration_of_a_member() {
        insta::assert_snapshot!(options(Path::new("corral-data"), 3).zoo_cfg(
            2,
            8081,
            Path::new("/srv/corral-data/2")
        ));
    }

    #[test]
    fn written_configuration_is_valid() {
        let directory = tempfile::tempdir().expect("a directory");
        let dir = directory.path().join("größe \\ 1");
        let member = options(&dir, 3).write_member(3, 8082).expect("must write the files");
        let config = node_config::load(&member.zoo_cfg, &LocalHost).expect("must parse").config;

        assert_eq!(config.member.get(), 3);
        assert_eq!(config.client_listen.unwrap().port, 2183);
        assert_eq!(config.admin.map(|admin| admin.listen.port), Some(8082));
        assert_eq!(config.consensus.voters().len(), 3);
        assert!(config.consensus.data_dir.ends_with("größe \\ 1/3/data"), "{:?}", config.consensus.data_dir);
    }

    #[test]
    fn paths_are_shell_expansions() {
        let options = options(Path::new("corral-data"), 3);
        assert_eq!(options.connect_string(), "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183");
        assert_eq!(options.logs(), "corral-data/{1,2,3}/corral.log");
    }

    #[test]
    fn port_in_use_is_reported() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let options = EnsembleOptions { client_port: port, ..options(Path::new("nowhere"), 1) };

        assert_eq!(
            options.prepare().expect_err("must fail"),
            format!(
                "port {port} is in use; is another server running? Choose other ports with --client-port"
            )
        );
    }

    #[test]
    fn number_of_members_cannot_change() {
        let directory = tempfile::tempdir().expect("a directory");
        for number in 1..=3 {
            options(directory.path(), 3).write_member(number, 8080).expect("must write the files");
        }

        assert_eq!(options(directory.path(), 3).check_size(), Ok(()));
        let refusal = options(directory.path(), 5).check_size().expect_err("must fail");
        assert!(
            refusal.ends_with("contains an ensemble of 3 members, not 5: choose another --dir, or remove it"),
            "{refusal}"
        );
    }
}
