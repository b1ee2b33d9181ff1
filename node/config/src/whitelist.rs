//! Decides which four-letter words are answered.

/// The allowed words: `4lw.commands.whitelist`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Whitelist {
    words: Vec<String>,
}

impl Whitelist {
    /// Parses a list such as `ruok, srvr`. `*` allows all words.
    pub fn parse(list: &str) -> Self {
        Self {
            words: list
                .split(',')
                .map(|word| word.trim().to_owned())
                .filter(|word| !word.is_empty())
                .collect(),
        }
    }

    /// Adds a word.
    #[must_use]
    pub fn with(mut self, word: &str) -> Self {
        self.words.push(word.to_owned());
        self
    }

    /// Whether this word is answered. `srvr` and Corral's own words always are, because scripts and
    /// probes need them.
    pub fn allows(&self, word: &str) -> bool {
        let is_always_allowed = matches!(word, "srvr" | "isyn" | "iown" | "iall" | "idif" | "admn" | "adid");
        is_always_allowed || self.words.iter().any(|allowed| allowed == word || allowed == "*")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(list: &str, allowed: &[&str], refused: &[&str]) {
        let whitelist = Whitelist::parse(list);
        for word in allowed {
            assert!(whitelist.allows(word), "`{list}` should allow {word}");
        }
        for word in refused {
            assert!(!whitelist.allows(word), "`{list}` should refuse {word}");
        }
    }

    #[test]
    fn whitelist_allows_only_named_words() {
        check("ruok, srvr", &["ruok", "srvr"], &["mntr", "*", ""]);
        check("*", &["ruok", "mntr"], &[]);
        check("ruok", &["ruok", "srvr"], &["mntr"]);
        check("", &["srvr"], &["ruok", ""]);
    }
}
