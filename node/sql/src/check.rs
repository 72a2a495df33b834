//! Finds out which tables and functions a statement uses, and refuses what is not allowed.
//!
//! Only known kinds of nodes are accepted; all others are refused. Syntax trees come from [`Tree::parse`], which limits
//! their depth. So the recursion here is limited, too.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::access::AccessError;
use raftduck_model::ids::TableId;
use raftduck_model::meta::Meta;
use raftduck_model::table::{Column, Table};

use crate::functions::{is_deep_path, is_short_regex};
use crate::params::Params;
use crate::tree::Tree;

mod rows;
mod size;
mod walk;

/// The columns of a table that a statement may read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Columns {
    /// All columns, or unknown.
    All,
    /// The columns with these names, in lower case. There may be none.
    Named(BTreeSet<String>),
}

impl Columns {
    /// The matching columns of a table.
    pub(crate) fn of(&self, table: &Table) -> Vec<Column> {
        let is_read = |column: &&Column| match self {
            Self::All => true,
            Self::Named(names) => names.contains(&column.name.to_ascii_lowercase()),
        };
        table.columns.iter().filter(is_read).cloned().collect()
    }
}

/// What a statement reads, and where it may run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StatementInfo {
    /// The tables of the catalog that the statement reads.
    pub tables: BTreeMap<TableId, Columns>,
    /// The names of its parameters: `1` for `$1` or the first `?`, `name` for `$name`.
    pub parameters: BTreeSet<String>,
    /// The hashes of the partition keys of all rows that the statement can need, once [`crate::keys`] has found them.
    /// If absent, it may need any row.
    pub keys: Option<BTreeSet<u64>>,
    /// Whether the statement has subqueries that may run before it, once [`crate::has_early_subqueries`] has searched.
    pub has_early_subqueries: bool,
    /// Whether a table has an AT, which [`crate::time_travel`] has to replace before the statement can run.
    pub has_time_travel: bool,
    /// Whether [`crate::aggregates::correct`] may change it.
    pub has_suspect_aggregates: bool,
    /// Whether it calls a function for sketches, which older workers lack.
    pub has_sketches: bool,
    /// Whether it [truncates to hours](crate::truncates_to_hours) in another zone than UTC.
    pub has_zoned_hours: bool,
    /// Why no store may run the statement, whatever its parameters are. None if a store may. See
    /// [`StatementInfo::needs_process`].
    pub process: Option<String>,
    /// Whether [`crate::restrict_to_recent`] may apply to it, once [`crate::is_newest_first`] has looked.
    pub is_newest_first: bool,
    /// Whether one of its tables moves old rows to files.
    pub(crate) has_moving_table: bool,
    /// Whether the statement reads JSON with a path that a parameter gives.
    pub(crate) has_path_parameter: bool,
    /// Whether a parameter of the statement is a regular expression.
    pub(crate) has_regex_parameter: bool,
    /// How many bytes of the statement's own text constants may be copied into each row that it makes.
    pub(crate) row_text: u64,
    /// Names of columns that the statement or its tables define, in lower case. They hide keywords such as
    /// `current_date`.
    pub(crate) defined: BTreeSet<String>,
    /// The columns of each table that it reads, by the table's name in lower case.
    pub(crate) columns: BTreeMap<String, Vec<(String, ColumnType)>>,
}

/// How many bytes the statement's own text constants may add to one row on a store. DuckDB processes 2,048 rows at a
/// time, which makes 128 MiB, and its memory limit does not include such texts.
const ROW_TEXT: u64 = 64 << 10;
/// The maximum length of a text parameter on a store. It may be used as a pattern.
const PARAMETER_TEXT: usize = 4 << 10;

impl StatementInfo {
    /// Why no store may run the statement with these parameters. None if a store may.
    pub fn needs_process(&self, params: &Params) -> Option<String> {
        let (own, longest) = (self.row_text, params.longest_text());
        match &self.process {
            Some(reason) => Some(reason.clone()),
            None if own > ROW_TEXT => Some(format!("its texts may add {own} bytes to each row, more than {ROW_TEXT}")),
            None if longest > PARAMETER_TEXT => {
                Some(format!("a parameter has {longest} bytes, more than {PARAMETER_TEXT}"))
            }
            None if self.has_path_parameter && params.0.values().any(|value| is_deep_path(&value.text)) => {
                Some("a parameter is a JSON path that may find the same parts of a value many times".to_owned())
            }
            None if self.has_regex_parameter && !params.0.values().all(|value| is_short_regex(&value.text)) => {
                Some("a parameter is a regular expression that is long, or repeats much".to_owned())
            }
            None => None,
        }
    }
}

/// Why a statement is refused. Offsets are byte positions in the text that DuckDB parsed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CheckError {
    /// The catalog has no table with this name. Contains the position of the name.
    #[error("there is no table {0:?}")]
    NoSuchTable(String, Option<usize>),
    /// The statement uses a table of another schema, or a forbidden function. Contains the reason and the position.
    #[error("{0}")]
    Refused(String, Option<usize>),
    #[error(transparent)]
    Access(#[from] AccessError),
    /// A view or macro cannot be used in this way. Contains the reason and the position.
    #[error("{0}")]
    Invalid(String, Option<usize>),
    /// The statement uses something that is unsupported or unknown.
    #[error("{what} is not supported{advice}")]
    Unsupported {
        what: String,
        /// What to do instead, after a colon. May be empty.
        advice: &'static str,
        /// Its position in the statement.
        offset: Option<usize>,
    },
    /// The statement would become too large when DuckDB binds it.
    #[error("a statement has at most {most} {what}: put repeated parts into a table or a WITH clause")]
    TooLarge {
        /// What there is too much of.
        what: &'static str,
        most: u64,
    },
}

impl CheckError {
    /// The position of the error in the statement in bytes, if it is known.
    pub fn offset(&self) -> Option<usize> {
        match self {
            Self::NoSuchTable(_, offset)
            | Self::Refused(_, offset)
            | Self::Invalid(_, offset)
            | Self::Unsupported { offset, .. } => *offset,
            Self::TooLarge { .. } | Self::Access(_) => None,
        }
    }
}

/// Returns what a statement reads and where it may run, or refuses it.
pub fn check(tree: &Tree, catalog: &Meta) -> Result<StatementInfo, CheckError> {
    size::check(tree, catalog)?;
    let mut walk = walk::Walk::new(catalog, tree);
    walk.part(tree)?;
    Ok(walk.facts())
}

#[cfg(test)]
mod tests;
