//! Pushes as much of a statement as possible down to the stores, if no store can run it alone, so that they send
//! little.
//!
//! First, some subqueries run alone, so that constants can take their place ([`early`]).
//!
//! Some statements can run completely on each store, over its own partitions ([`by_store`]). For the others,
//! [`mod@cut`] visits the queries in the statement, after [`inline`] has replaced references to WITH clauses with their
//! queries, and [`columns`] stars with the columns that matter. If stores can run a query on their own partitions
//! ([`local`]), they send its rows ([`whole`]) or partial aggregates ([`group`]). If some of its tables are not
//! colocated with the others, the colocated ones are grouped before the join if possible ([`eager`]). Of all remaining
//! tables, stores send only the rows that the statement can need: those that satisfy its conditions ([`pushdown`]) and
//! its semi-joins ([`join`]).

mod by_row;
mod by_store;
mod columns;
mod cut;
mod eager;
mod early;
mod group;
mod grouping;
mod incremental;
mod indexed_expressions;
mod inline;
mod join;
mod keys;
mod local;
mod lookups;
mod merge;
mod names;
mod opaque;
mod pushdown;
mod scope;
mod shuffle_key;
mod source;
mod states;
mod stored_groups;
mod table_refs;
mod top_per_group;
mod using;
mod values;
mod whole;

pub use by_row::{compared_columns, is_by_row, not_a_row_value};
pub use columns::named_columns;
pub use cut::{Cut, Division, GroupEstimate, SplitContext, TableStatistics, cut};
pub use early::{EarlySubqueries, EarlySubquery, MAX_EARLY_ROWS, early_subqueries, has_early_subqueries};
pub use incremental::{IncrementalQuery, ViewContext, split_incremental};
pub use indexed_expressions::{expression_keys, indexed_expressions, read_indexed_expressions};
pub use keys::keys;
pub(crate) use local::groups;
pub use lookups::lookups;
pub use merge::AGGREGATES;
pub(crate) use merge::is_aggregate;
pub use names::Describe;
pub use opaque::STATEFUL;
pub(crate) use source::conditions;
pub(crate) use states::has_states;
pub use states::without_states;
