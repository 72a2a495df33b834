//! The functions by which TimescaleDB's tables and views are set up, and others that have no counterpart.

use raftduck_model::catalog::ObjectKind;

use super::{invalid, without_casts};
use crate::ast::{Expr, LiteralKind};
use crate::expression::{leading_name, significant};
use crate::node::{cast, constant};
use crate::resolve::{Environment, Resolver};

const MISSING: &[(&str, &str)] = &[
    (
        "create_hypertable add_dimension set_chunk_time_interval set_integer_now_func",
        ": leave it out, since every table is partitioned, and skips rows by their time",
    ),
    (
        "add_retention_policy remove_retention_policy drop_chunks",
        ": use ALTER TABLE … SET (retention = '30 days'), or RESET (retention); of the table's materialized views, \
         only those with keep_history go on counting the deleted rows",
    ),
    (
        "add_compression_policy remove_compression_policy compress_chunk decompress_chunk add_reorder_policy",
        ": leave it out, since all rows are compressed; ALTER TABLE … SET (sort_key = …) chooses their order",
    ),
    (
        "show_chunks hypertable_size hypertable_detailed_size chunks_detailed_size hypertable_compression_stats",
        ": there are no chunks, and raftduck.table_sizes has the size of each table",
    ),
    ("approximate_row_count", ": use count(*)"),
    ("remove_continuous_aggregate_policy", ": leave it out, since an incremental view is always current"),
    ("add_job alter_job delete_job", ": `raftduck schedule` runs a statement regularly"),
    ("stats_agg", ": use avg, stddev, corr or regr_slope, which materialized views keep current too"),
    ("candlestick_agg", ": use first(price, ts), max(price), min(price) and last(price, ts)"),
    ("counter_agg gauge_agg time_weight", ": compare each row with the one before it, by lag() OVER (…)"),
];

/// What to do instead of calling a function. None if it is not one of these.
pub(super) fn advice(name: &str) -> Option<&'static str> {
    MISSING.iter().find(|(names, _)| names.split(' ').any(|known| known == name)).map(|(_, advice)| *advice)
}

impl<E: Environment> Resolver<'_, E> {
    /// `add_continuous_aggregate_policy`. An incremental view is always current, so there is no job whose id to return.
    pub(super) fn refresh_policy(&mut self, node: &mut Expr) -> Result<(), E::Error> {
        let all = node.as_call().map_or(&[][..], |call| call.arguments.as_slice());
        let view = all.iter().find(|it| it.name.is_empty() || it.name.eq_ignore_ascii_case("continuous_aggregate"));
        let tokens = significant(view.and_then(|view| without_casts(&view.expr).text()).unwrap_or_default());
        let (written, _) = leading_name(&tokens).ok_or_else(|| invalid(node, "it needs a view's name in quotes"))?;
        let name = self.catalog.resolve(ObjectKind::View, &written, &self.scope.path);
        let is_current = self.scope.path.shows_name(&name)
            && self.catalog.materialized_views().any(|view| view.object.name == name && view.incremental().is_some());
        if !is_current {
            let why = format!("there is no incremental materialized view {:?}", written.to_string());
            return Err(invalid(node, &why).into());
        }
        node.kind = cast(constant(LiteralKind::Null, ""), "INTEGER").kind;
        self.changes += 1;
        Ok(())
    }
}
