//! Counts and looks up watches, without changing them.

use proto::SessionId;

use super::{ArmedWatch, Mode, Watches};
use crate::command::WatchKind;

impl Watches {
    /// The watch of a session that has this path and kind.
    pub(crate) fn armed(&self, session: SessionId, path: &str, kind: WatchKind) -> Option<ArmedWatch> {
        let watch = self.find(session, path, Mode::of(kind))?.watch();
        (watch.kind == kind && self.sessions.contains_key(&session)).then_some(watch)
    }

    /// The number of a session's watches.
    pub(crate) fn count_of(&self, session: SessionId) -> usize {
        self.sessions.get(&session).map_or(0, |of_session| of_session.watches)
    }

    /// The number of a session's one-shot watches that have fired.
    pub(crate) fn fired_count_of(&self, session: SessionId) -> usize {
        self.sessions.get(&session).map_or(0, |of_session| of_session.fired.len())
    }

    /// The number of watches at a path, with some of ended sessions.
    pub(crate) fn count_at(&self, path: &str) -> usize {
        self.paths.get(path).map_or(0, |path_watches| path_watches.len())
    }

    /// Tells whether no session has a watch.
    pub(crate) fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// The watches at a path, ordered by session, from the session `first` on.
    pub(crate) fn at<'a>(
        &'a self,
        path: &str,
        first: SessionId,
    ) -> impl Iterator<Item = (SessionId, ArmedWatch)> + use<'a> {
        let sessions = self.paths.get(path).into_iter().flat_map(move |watches| watches.sessions_from(first));
        self.live(sessions).flatten().map(|packed| (packed.session(), packed.watch()))
    }
}
