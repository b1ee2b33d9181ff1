//! Manages the sessions of one period of read-only mode.
use machine::command::PASSWORD_BYTES;
use proto::SessionId;
use subtle::ConstantTimeEq;

/// One period of read-only mode.
///
/// Its sessions exist on this member only, and have neither ephemerals nor watches. So the server
/// stores none of them: a client resumes its session with the id and the password of the period.
#[derive(Debug)]
pub(super) struct ReadOnlyPeriod {
    /// A random number that distinguishes the period from others.
    id: u32,
    password: [u8; PASSWORD_BYTES],
    /// The number of the newest session. 0 if there is none.
    last_session: u32,
}

impl ReadOnlyPeriod {
    /// Begins a period.
    pub(super) const fn new(id: u32, password: [u8; PASSWORD_BYTES]) -> Self {
        Self { id, password, last_session: 0 }
    }

    /// Returns the id of a new session.
    pub(super) const fn open_session(&mut self) -> SessionId {
        self.last_session = self.last_session.saturating_add(1);
        SessionId::read_only(self.id, self.last_session)
    }

    /// Returns whether the session belongs to this period, and `password` is correct. The
    /// comparison takes constant time.
    pub(super) fn authenticates(&self, session: SessionId, password: &[u8]) -> bool {
        let opened = SessionId::read_only(self.id, 1)..=SessionId::read_only(self.id, self.last_session);
        opened.contains(&session) && bool::from(self.password.ct_eq(password))
    }

    /// Returns the password, which all sessions of the period share.
    pub(super) const fn password(&self) -> [u8; PASSWORD_BYTES] {
        self.password
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_can_be_resumed_only_in_its_own_period() {
        let mut current = ReadOnlyPeriod::new(7, [1; PASSWORD_BYTES]);
        let not_opened = SessionId::read_only(7, 1);
        assert!(!current.authenticates(not_opened, &[1; PASSWORD_BYTES]));

        let first = current.open_session();
        let second = current.open_session();
        assert_ne!(first, second);
        assert!(
            current.authenticates(first, &[1; PASSWORD_BYTES])
                && current.authenticates(second, &[1; PASSWORD_BYTES])
        );
        assert!(!current.authenticates(first, &[2; PASSWORD_BYTES]) && !current.authenticates(first, &[]));

        let mut later = ReadOnlyPeriod::new(8, [1; PASSWORD_BYTES]);
        later.open_session();
        assert!(!later.authenticates(first, &[1; PASSWORD_BYTES]));
    }
}
