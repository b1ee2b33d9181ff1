//! Finds the rows that `--rows` names.

use crate::applications::{self, Row};
use crate::growth::{self, Dimension};
use crate::scenarios::{self, SCENARIOS, Scenario};

/// The rows of a run, by their kind.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) scenarios: Vec<&'static Scenario>,
    pub(crate) applications: Vec<&'static Row>,
    pub(crate) dimensions: Vec<&'static Dimension>,
}

impl Selection {
    /// Returns all names of rows and of their groups.
    pub(crate) fn names() -> Vec<&'static str> {
        let mut names: Vec<&str> = SCENARIOS.iter().map(|scenario| scenario.id).collect();
        names.push(applications::GROUP);
        names.extend(applications::ROWS.iter().map(|row| row.id));
        names.push(growth::GROUP);
        names.extend(growth::DIMENSIONS.iter().map(|dimension| dimension.id));
        names
    }

    /// Selects the rows with these names. Without names, it selects all rows of the manual.
    pub(crate) fn of(names: &[String]) -> Self {
        if names.is_empty() {
            return Self {
                scenarios: SCENARIOS.iter().collect(),
                applications: applications::ROWS.iter().collect(),
                dimensions: Vec::new(),
            };
        }

        let is_named = |group: &str, id: &str| names.iter().any(|name| name == group || name == id);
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
            let selection = Selection::of(&names.iter().map(ToString::to_string).collect::<Vec<_>>());
            [selection.scenarios.len(), selection.applications.len(), selection.dimensions.len()]
        };
        assert_eq!(counts(&[]), [SCENARIOS.len(), applications::ROWS.len(), 0]);
        assert_eq!(counts(&["applications", "grow-depth"]), [0, applications::ROWS.len(), 1]);
        assert_eq!(counts(&["set-1", "set-1MB", "growth"]), [1, 1, growth::DIMENSIONS.len()]);
        assert_eq!(BTreeSet::from_iter(Selection::names()).len(), Selection::names().len());
    }
}
