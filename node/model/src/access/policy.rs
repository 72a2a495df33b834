//! Row policies.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::privileges::Privileges;
use super::securable::Securable;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Policy {
    pub commands: Privileges,
    /// A row has to pass all restrictive policies, and one of the others.
    pub is_restrictive: bool,
    pub roles: BTreeSet<String>,
    /// The condition for stored rows. Its names have their schemas, as in a view.
    pub using: Option<String>,
    /// That for new rows, if it is another.
    pub check: Option<String>,
    /// The table's columns that these name.
    pub columns: BTreeSet<String>,
    /// The names in them that have no qualifier, and so could come to mean a column of another relation.
    pub bare_names: BTreeSet<String>,
    /// The other relations and the macros that they use, each with its columns among `bare_names`.
    pub uses: Vec<(Securable, BTreeSet<String>)>,
}

impl Policy {
    pub fn bare_names_among(&self, columns: &[&String]) -> BTreeSet<String> {
        columns.iter().map(|name| name.to_ascii_lowercase()).filter(|name| self.bare_names.contains(name)).collect()
    }
}

/// Which conditions of which command's policies a row has to pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowTest {
    Using(Privileges),
    Check(Privileges),
}

impl RowTest {
    pub const SELECT: Self = Self::Using(Privileges::SELECT);

    /// The SQL of what these policies ask together. None if that is nothing.
    pub(super) fn condition<'a>(self, policies: impl Iterator<Item = &'a Policy>) -> Option<String> {
        let (mut any, mut all) = (Vec::new(), Vec::new());
        for policy in policies {
            let (command, sql) = match self {
                Self::Using(command) => (command, policy.using.as_ref()),
                Self::Check(command) => (command, policy.check.as_ref().or(policy.using.as_ref())),
            };
            if let Some(sql) = sql.filter(|_| policy.commands.contains(command)) {
                if policy.is_restrictive { &mut all } else { &mut any }.push(format!("({sql}\n)"));
            }
        }
        if any.is_empty() {
            return Some("false".to_owned());
        }
        if !any.iter().any(|sql| sql.eq_ignore_ascii_case("(true\n)")) {
            all.insert(0, format!("({})", any.join(" OR ")));
        }
        (!all.is_empty()).then(|| all.join(" AND "))
    }
}
