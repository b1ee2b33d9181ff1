//! Builds and starts the program of each client library.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, Result};
use harness::client_programs::{DEBIAN_C_FLAGS, client_source, compile_c, compile_go, compile_java, java};
use harness::python::python_with_kazoo;
use harness::{java_class_path, lock};
use rustix::process::Signal;

use super::application::Application;
use super::writer::{DIRECTORIES, LEAVES, Tree};

/// The session timeout of all programs.
pub(super) const SESSION_TIMEOUT_MS: u64 = 12_000;

/// A client library, and the way in which an application uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Library {
    /// The Java client with a persistent recursive watch, and no reads.
    JavaWatcher,
    /// The Java client with one-shot watches.
    Java,
    /// Curator's `CuratorCache`.
    CuratorCache,
    /// Curator's `TreeCache`.
    TreeCache,
    /// Curator's `PathChildrenCache`.
    PathChildrenCache,
    /// The C client with one-shot watches.
    C,
    /// kazoo's `DataWatch` and `ChildrenWatch`.
    Kazoo,
    /// The Go client with one-shot watches.
    Go,
}

impl Library {
    pub(super) const ALL: [Self; 8] = [
        Self::JavaWatcher,
        Self::Java,
        Self::CuratorCache,
        Self::TreeCache,
        Self::PathChildrenCache,
        Self::C,
        Self::Kazoo,
        Self::Go,
    ];

    /// Returns the command that starts the program, and builds the program if necessary.
    fn command(self) -> Result<Command> {
        let java_mode = match self {
            Self::C => return Ok(Command::new(compile_c("audit/audit.c", &DEBIAN_C_FLAGS))),
            Self::Go => return Ok(Command::new(compile_go("audit/audit.go"))),
            Self::Kazoo => {
                let mut python = Command::new(python_with_kazoo());
                python.arg(client_source("audit/audit.py"));
                return Ok(python);
            }
            Self::JavaWatcher => "listener",
            Self::Java => "one-shot",
            Self::CuratorCache => "curator-cache",
            Self::TreeCache => "tree-cache",
            Self::PathChildrenCache => "path-children-cache",
        };

        let mut java = java(&compile_java(&[client_source("audit/Audit.java")], &java_class_path()?));
        // Ten JVMs share the machine with the members.
        java.args(["-Xmx128m", "-XX:+UseSerialGC", "Audit", java_mode]);
        Ok(java)
    }
}

/// A running program, killed when dropped.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) library: Library,
    pub(super) tree: Tree,
    application: Arc<Mutex<Application>>,
    child: Child,
}

impl Program {
    /// Starts a program. Its error output goes to a file in `logs`.
    pub(super) fn start(library: Library, tree: Tree, servers: &str, logs: &Path) -> Result<Self> {
        fs::create_dir_all(logs)?;
        let mut command = library.command()?;
        command.args([servers, &SESSION_TIMEOUT_MS.to_string(), tree.credentials(), tree.root()]);
        command.args([DIRECTORIES, LEAVES].map(|count| count.to_string()));
        command.stdout(Stdio::piped()).stderr(File::create(logs.join(format!("{library:?}-{tree:?}")))?);

        let mut child = command.spawn().with_context(|| format!("start {command:?}"))?;
        let output = BufReader::new(child.stdout.take().context("the program has no output")?);

        let application = Arc::<Mutex<Application>>::default();
        let shared = application.clone();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok).chain(["failed by its exit".into()]) {
                lock(&shared).record(&line);
            }
        });

        Ok(Self { library, tree, application, child })
    }

    pub(super) fn application(&self) -> MutexGuard<'_, Application> {
        lock(&self.application)
    }

    pub(super) fn signal(&self, signal: Signal) {
        harness::send_signal(&self.child, signal);
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ended = self.child.kill().and_then(|()| self.child.wait());
    }
}
