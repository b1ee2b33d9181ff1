//! Creates the commands that the tests apply.

use bytes::Bytes;
use machine::{
    Action, Applied, Command, ConnectionId, EntryFlags, Machine, Operation, Outcome, WatchChange, WatchKind,
};
use proto::request::{Create, Write};
use proto::{Acl, Attachment, MemberId, OpCode, Seq, SessionId, Text, ZnodePath, Zxid};

/// The data of every znode.
pub(crate) static DATA: [u8; 100] = [b'x'; 100];

/// Panics if the command is rejected, because that would measure something else.
pub(crate) fn apply(machine: &mut Machine, command: &Command) -> Applied {
    let applied = machine.apply(command);
    match &applied.outcome {
        Outcome::Answered { result: Ok(_), .. }
        | Outcome::WatchesUpdated { .. }
        | Outcome::Opened { .. }
        | Outcome::Closed { .. } => applied,
        _ => panic!("{command:?}: {applied:?}"),
    }
}

/// A session with the numbers of its last write and its last watch update.
pub(crate) struct Client {
    pub(crate) session: SessionId,
    seq: u64,
    updates: u64,
}

impl Client {
    /// Opens a session.
    pub(crate) fn open(machine: &mut Machine, connection: u64) -> Self {
        let opened = apply(machine, &open(connection));
        let Outcome::Opened { session, .. } = opened.outcome else { panic!("not opened: {opened:?}") };
        Self { session, seq: 0, updates: 0 }
    }

    /// The next write of the session.
    pub(crate) fn write(&mut self, write: Write) -> Command {
        self.seq += 1;
        let op = match write {
            Write::Create(_) => OpCode::Create,
            Write::Delete { .. } => OpCode::Delete,
            Write::Multi(_) => OpCode::Multi,
            _ => OpCode::SetData,
        };
        let seq = Seq::new(self.seq);
        let operation = Operation { op, write: Some(write) };
        let session = self.session;
        let attachment = Attachment::new(1);
        let identities = Vec::new();
        command(Action::Write { session, attachment, seq, identities, operation })
    }

    /// Sets watches that were answered at the zxid `seen`.
    pub(crate) fn watch(&mut self, paths: impl Iterator<Item = String>, seen: Zxid) -> Command {
        self.watch_as(WatchKind::Data, paths, seen)
    }

    /// Like [`Self::watch`], for any kind of watch.
    pub(crate) fn watch_as(
        &mut self,
        kind: WatchKind,
        paths: impl Iterator<Item = String>,
        seen: Zxid,
    ) -> Command {
        self.updates += 1;
        let watch = |path: String| {
            let path = ZnodePath::parse(&path).expect("the path is legal");
            WatchChange { path, kind, zxid: seen, is_set: true }
        };
        let session = self.session;
        let attachment = Attachment::new(1);
        let changes = paths.map(watch).collect();
        command(Action::UpdateWatches { session, attachment, number: self.updates, changes, seen })
    }
}

/// Opens a session on this connection.
pub(crate) fn open(connection: u64) -> Command {
    let connection = ConnectionId { member: MemberId::new(1), boot: 1, number: connection };
    let password = [0; 16];
    let address = Text::from_static("10.0.0.1");
    command(Action::Open { connection, password, timeout_ms: 4_000, address })
}

/// Creates a persistent znode.
pub(crate) fn create(path: &str) -> Create {
    Create {
        path: path.into(),
        data: Some(Bytes::from_static(&DATA)),
        acl: Some(vec![Acl::open()]),
        flags: 0,
        ttl: None,
        container: false,
        with_stat: false,
    }
}

/// Wraps an action in a command with the default entry flags.
pub(crate) fn command(action: Action) -> Command {
    Command { time: 1, flags: EntryFlags::default(), action }
}
