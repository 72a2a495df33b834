//! Deletes the rows of hidden spans whose history has ended.

use std::sync::Arc;
use std::time::Instant;

use raftduck_duckdb::Fault;
use raftduck_model::TableId;

use super::Applier;
use super::background::Pause;
use super::sweep::Sweep;
use crate::relation::Relation;
use crate::{ranges, spans};

/// On a busy store, this takes the so manyth part of the time. It is much faster than writing the rows was.
const SHARE: u32 = 8;

/// The sweep that is under way, with its table and its condition.
#[derive(Default)]
pub(super) struct ExpiredSpans(Option<(TableId, String, Sweep)>);

impl Applier {
    pub(super) fn expired_spans_step(&mut self) -> Result<Pause, Fault> {
        let (shared, before) = (Arc::clone(&self.shared), self.expired_spans.0.take());
        let expired = shared.spans.expired();
        // Worked out for each step, since a split may have given rows another number.
        let rows = expired.and_then(|(table, expired)| Some((table, ranges::inside(&expired, &shared.aliases())?)));
        let Some((table, rows)) = rows else { return Ok(Pause::IDLE) };
        if let Some(pause) = self.obstacle_to_deleting()? {
            self.expired_spans.0 = before;
            return Ok(pause);
        }
        let mut sweep = match before {
            Some((same_table, same_rows, sweep)) if (same_table, &same_rows) == (table, &rows) => sweep,
            _ => Sweep::new(vec![(Relation::Live(table), rows.as_str().into())]),
        };
        sweep.retain_existing(&self.catalog);
        let begun = Instant::now();
        let sweep = self.sweep_briefly(sweep)?;
        if sweep.is_done() {
            self.write(|connection, _, _| {
                shared.commit_spans(connection, || spans::delete_expired(connection, table)).map(drop)
            })?;
            tracing::debug!(%table, rows = sweep.deleted, "hidden rows were dropped");
            self.compactor.recount(table);
            shared.checkpoints.request();
        } else {
            self.expired_spans.0 = Some((table, rows, sweep));
        }
        Ok(Pause::after(begun.elapsed(), SHARE))
    }
}
