//! Finds the rows that `--rows` names.

use crate::applications::{self, Row};
use crate::gray_failures;
use crate::growth::{self, Dimension};
use crate::scenarios::{self, SCENARIOS, Scenario};

/// The rows of the manual, which must include those in which Corral is behind. Rows that can share
/// ZooKeeper's members follow each other, and the first one warms up the whole write path.
pub(crate) const PUBLISHED: &[&str] = &[
    "set-32",
    "set-1",
    "set-32x16",
    "get-32",
    "get-32x16",
    "mixed-32x4",
    "create-32x16",
    "latency-0",
    "told-1000",
    "sessions-32",
    "observers",
    "latency-2",
    "latency-40",
    "tls-set-32x16",
    "tls-set-1",
    "tls-get-32x16",
    "leader-kills",
    "tree",
    "idle-1",
    "leave-5000",
    "set-1MB",
    gray_failures::GROUP,
];

/// The rows of a run, by their kind.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) scenarios: Vec<&'static Scenario>,
    pub(crate) applications: Vec<&'static Row>,
    pub(crate) dimensions: Vec<&'static Dimension>,
    pub(crate) has_gray_failures: bool,
}

impl Selection {
    /// Returns all names of rows and of their groups.
    pub(crate) fn names() -> Vec<&'static str> {
        let mut names: Vec<&str> = SCENARIOS.iter().map(|scenario| scenario.id).collect();
        names.push(applications::GROUP);
        names.extend(applications::ROWS.iter().map(|row| row.id));
        names.push(growth::GROUP);
        names.extend(growth::DIMENSIONS.iter().map(|dimension| dimension.id));
        names.push(gray_failures::GROUP);
        names
    }

    /// Selects the rows with these names. Without names, it selects all scenarios and all loads of
    /// applications.
    pub(crate) fn of(names: &[impl AsRef<str>]) -> Self {
        let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
        if names.is_empty() {
            return Self {
                scenarios: SCENARIOS.iter().collect(),
                applications: applications::ROWS.iter().collect(),
                dimensions: Vec::new(),
                has_gray_failures: false,
            };
        }

        let is_named = |group: &str, id: &str| names.contains(&group) || names.contains(&id);
        Self {
            scenarios: names.iter().filter_map(|id| scenarios::find(id)).collect(),
            applications: applications::ROWS
                .iter()
                .filter(|row| is_named(applications::GROUP, row.id))
                .collect(),
            dimensions: growth::DIMENSIONS
                .iter()
                .filter(|dimension| is_named(growth::GROUP, dimension.id))
                .collect(),
            has_gray_failures: names.contains(&gray_failures::GROUP),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_select_rows_and_groups() {
        let counts = |names: &[&str]| {
            let selection = Selection::of(names);
            [selection.scenarios.len(), selection.applications.len(), selection.dimensions.len()]
        };
        assert_eq!(counts(&[]), [SCENARIOS.len(), applications::ROWS.len(), 0]);
        assert_eq!(counts(&["applications", "grow-depth"]), [0, applications::ROWS.len(), 1]);
        assert_eq!(counts(&["set-1", "set-1MB", "growth"]), [1, 1, growth::DIMENSIONS.len()]);
        assert_eq!(BTreeSet::from_iter(Selection::names()).len(), Selection::names().len());
        assert!(PUBLISHED.iter().all(|row| Selection::names().contains(row)));
    }
}
