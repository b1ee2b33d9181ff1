//! Tells the command line why the AdminServer refused a request, in a machine-readable form.
//!
//! The reason is sent in a header, because the bodies must match ZooKeeper's.
use axum::http::HeaderMap;
use node_explain::Rejection;

const HEADER: &str = "corral-refusal";

/// Why the AdminServer has refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The caller must log in as another user.
    LoginNeeded,
    /// The server has no command of this name.
    UnknownCommand,
    /// The member does not serve clients.
    NotServing,
    /// Any other reason, including one that only a newer build knows.
    Other,
}

impl RefusalReason {
    /// Reads the reason from a response's header, or else infers it from the `error` text.
    pub fn of_response(status: u16, headers: &HeaderMap, error: &str) -> Self {
        let Some(word) = headers.get(HEADER) else { return Self::of_text(status, error) };

        let known = [Self::LoginNeeded, Self::UnknownCommand, Self::NotServing];
        known.into_iter().find(|reason| word == reason.word()).unwrap_or(Self::Other)
    }

    /// ZooKeeper sends only the text.
    fn of_text(status: u16, error: &str) -> Self {
        match status {
            401 | 403 if error.starts_with("Not auth") => Self::LoginNeeded,
            _ if error.starts_with("Unknown command") => Self::UnknownCommand,
            _ if error.contains("not currently serving") => Self::NotServing,
            _ => Self::Other,
        }
    }

    pub(super) const fn of_rejection(rejection: &Rejection) -> Self {
        if rejection.needs_login { Self::LoginNeeded } else { Self::Other }
    }

    /// The header, as a part of a response.
    pub(super) const fn header(self) -> [(&'static str, &'static str); 1] {
        [(HEADER, self.word())]
    }

    /// The value of the header. These strings must never change.
    const fn word(self) -> &'static str {
        match self {
            Self::LoginNeeded => "login_needed",
            Self::UnknownCommand => "unknown_command",
            Self::NotServing => "not_serving",
            Self::Other => "other",
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse as _;

    use super::*;

    #[test]
    fn header_decides_whatever_the_text_says() {
        for (reason, word) in [
            (RefusalReason::LoginNeeded, "login_needed"),
            (RefusalReason::UnknownCommand, "unknown_command"),
            (RefusalReason::NotServing, "not_serving"),
            (RefusalReason::Other, "other"),
        ] {
            let response = reason.header().into_response();
            assert_eq!(response.headers()["corral-refusal"], word);
            for text in ["Not authorized", "another wording"] {
                assert_eq!(RefusalReason::of_response(403, response.headers(), text), reason);
            }
        }
    }

    #[test]
    fn reason_of_a_newer_build_is_accepted() {
        let response = [(HEADER, "new_reason")].into_response();
        assert_eq!(
            RefusalReason::of_response(403, response.headers(), "Not authorized"),
            RefusalReason::Other
        );
    }

    #[test]
    fn text_decides_without_the_header() {
        for (status, text, reason) in [
            (401, "Not authenticated", RefusalReason::LoginNeeded),
            (403, "Not authorized", RefusalReason::LoginNeeded),
            (200, "Unknown command: drain", RefusalReason::UnknownCommand),
            (200, "This ZooKeeper instance is not currently serving requests", RefusalReason::NotServing),
            (401, "A client certificate is required", RefusalReason::Other),
            (404, "Not authorized", RefusalReason::Other),
        ] {
            assert_eq!(RefusalReason::of_response(status, &HeaderMap::new(), text), reason, "{text}");
        }
    }
}
