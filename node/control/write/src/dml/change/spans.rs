//! Deletes many rows by cutoffs in the partitions' logs, instead of listing them.
//!
//! The statement's own condition cannot be replicated. Partitions share a physical table, so a replica may apply another
//! partition's DROP COLUMN first. But rows that are deleted together have mostly arrived together. So stores count the
//! matching rows in blocks of log entries, and neighbouring blocks in which all rows match become an [`EntrySpan`].

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};

use arrow::array::RecordBatch;
use bytes::BytesMut;
use raftduck_cluster::route::Part;
use raftduck_model::ident::quote;
use raftduck_model::limits::REWRITTEN_ROWS;
use raftduck_model::{EntrySpan, Feature, KeyDigest, PartitionId, RowIds};
use raftduck_query::gather::{gather, numbers};
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::stored_rows::settled_index;
use raftduck_query::{Execution, StatementError};
use raftduck_rows::arrow_schema;

use super::plan::PlannedPart;
use super::search::Search;
use crate::dml::replace::replacement;

/// About the number of blocks into which the entries of all partitions are divided.
const BLOCKS: u64 = 1 << 15;
/// The rows of a smaller span are listed, which is faster than a condition of its own.
const MIN_SPAN_ROWS: u32 = 1_024;

/// The entries that are still to be written. Each round has at most one for each partition, so that row groups which
/// partitions share become empty together.
type Rounds = VecDeque<Vec<(PartitionId, RowIds)>>;
type RowCounts = BTreeMap<PartitionId, u64>;

/// How a DELETE gets rid of most of its rows.
#[derive(Default)]
pub struct SpanPlan {
    /// The parts of each round.
    pub rounds: VecDeque<Result<Vec<PlannedPart>, StatementError>>,
    /// The ids of all other matching rows, if there is one round and they are few.
    pub rest: Option<Vec<RecordBatch>>,
}

/// Which rows a query looks for, by the value of the statement's condition.
#[derive(Clone, Copy)]
enum Truth<'a> {
    True,
    NotTrue,
    /// Or NULL in one of these columns. The statistics of row groups answer that, unlike [`Self::NotTrue`].
    False(&'a [String]),
}

impl Search<'_> {
    /// After an error it is empty: the search for the remaining rows then finds them all, or reports it.
    pub async fn plan_spans(&self) -> SpanPlan {
        let found = self.find_rounds().await.inspect_err(|error| tracing::debug!(%error, "no spans were found"));
        let (rounds, rest) = found.unwrap_or_default();
        let parts = |round: Vec<_>| round.iter().map(|(partition, spans)| self.deletion(*partition, spans)).collect();
        SpanPlan { rounds: rounds.into_iter().map(parts).collect(), rest }
    }

    fn deletion(&self, partition: PartitionId, spans: &RowIds) -> Result<PlannedPart, StatementError> {
        let (no_rows, mut gone) = (RecordBatch::new_empty(arrow_schema::of_table(&self.table)), BytesMut::new());
        spans.encode(&mut gone);
        let (key, digest) = (KeyDigest(rand::random()), self.work.asked.digest());
        let part = Part { key, digest, gone: gone.freeze(), ..replacement(partition, &no_rows, [].into_iter())? };
        Ok(PlannedPart { part, rows: spans.rows() as u64 })
    }

    async fn find_rounds(&self) -> Result<(Rounds, Option<Vec<RecordBatch>>), StatementError> {
        // The same number of rows means the same rows only where no open transaction has added any.
        let settled = settled_index(self.work, &self.table).await?.unwrap_or(u64::MAX);
        let least = self.work.control.limits.min_span_rows.max(1);
        let Some((span, rows)) = self.leading_span(settled).await? else { return Ok(Default::default()) };
        // After the count, so that it has the new version of a row which was updated before that. Concurrent loads leave a
        // few batches of such rows.
        let (rest, mut rounds) = (self.few_matches(span.end, least.saturating_mul(2)).await?, Rounds::new());
        if rest.is_none()
            && let Some(last) = self.outermost(span.end, settled, "DESC", Truth::True).await?
        {
            rounds = in_rounds(&self.mixed_blocks(span.end, last).await?);
        }
        let others = rest.as_ref().map_or(least, |rest| rest.iter().map(|ids| ids.num_rows() as u64).sum());
        if rows.is_empty() || rows.values().sum::<u64>() + others < least {
            return Ok((rounds, None));
        }
        let Some(entries) = self.common_span(span.start..=span.end - 1, rows) else { return Ok((rounds, None)) };
        rounds.push_front(entries);
        Ok((rounds, rest))
    }

    /// The range in which all rows match and before which none does, with their numbers. None if no settled row matches.
    /// All partitions begin with this span, so that one comparison hides it.
    async fn leading_span(&self, settled: u64) -> Result<Option<(Range<u64>, RowCounts)>, StatementError> {
        let hides = self.view.meta.has(Feature::HiddenSpans);
        if hides && self.head.filter.is_none() {
            return Ok(Some((0..settled.saturating_add(1), self.count_rows(0, settled).await?)));
        }
        let Some(first) = self.outermost(0, settled, "ASC", Truth::True).await? else { return Ok(None) };
        if !hides {
            return Ok(Some((first..first, RowCounts::new())));
        }
        let (before, (end, rows)) = tokio::try_join!(self.last_before(first), self.leading_matches(first, settled))?;
        Ok(Some((before.map_or(0, |before| before + 1)..end, rows)))
    }

    /// The `_idx` of the first such row in this range and order.
    async fn outermost(
        &self,
        first: u64,
        last: u64,
        order: &str,
        test: Truth<'_>,
    ) -> Result<Option<u64>, StatementError> {
        let or_null = |column: &String| format!("OR {}.{} IS NULL ", quote(&self.head.alias), quote(column));
        let (before, after) = match test {
            Truth::True => ("", String::new()),
            Truth::NotTrue => ("", "IS NOT TRUE".to_owned()),
            Truth::False(columns) => ("NOT", columns.iter().map(or_null).collect()),
        };
        let select = format!("SELECT _idx {} AND ({before}", self.rows(first, last));
        let sql = self.around_condition(&select, &format!("{after}) ORDER BY _idx {order} LIMIT 1"));
        Ok(self.numbers(&sql).await?.pop().map(|[index]| index))
    }

    /// The ids of the matching rows from this `_idx` on. None if there are more than `most`.
    async fn few_matches(&self, first: u64, most: u64) -> Result<Option<Vec<RecordBatch>>, StatementError> {
        let sql = self.query(Some(format!("{}._idx >= {first}", quote(&self.head.alias))), false).await?;
        let asked = self.request_for(&sql, Some(most));
        let (ids, has_more) = gather(Execution { asked: &asked, ..self.work }, || self.view_now(), &sql.text).await?;
        Ok((!has_more).then_some(ids))
    }

    /// The `_idx` before which all rows in this range match, as the first does, and how many these are in each partition.
    async fn leading_matches(&self, first: u64, last: u64) -> Result<(u64, RowCounts), StatementError> {
        let compared = self.analyse().await?.compared;
        let is_false = Truth::False(compared.as_deref().unwrap_or_default());
        let end = self.outermost(first, last, "ASC", is_false).await?.unwrap_or(last + 1);
        let rows = self.count_rows(first, end.saturating_sub(1)).await?;
        if compared.is_some() {
            return Ok((end, rows));
        }
        // That has overlooked the rows for which the condition is NULL.
        let select = format!("SELECT count(*) {} AND", self.rows(first, end.saturating_sub(1)));
        // Settled rows only get fewer. So if as many match later, all of them did.
        if self.numbers(&self.around_condition(&select, "")).await? == [[rows.values().sum::<u64>()]] {
            return Ok((end, rows));
        }
        let end = self.outermost(first, last, "ASC", Truth::NotTrue).await?.unwrap_or(last + 1);
        Ok((end, self.count_rows(first, end.saturating_sub(1)).await?))
    }

    async fn count_rows(&self, first: u64, last: u64) -> Result<RowCounts, StatementError> {
        let mut sql = self.with_clause();
        // DuckDB groups small integers row by row, and other values a constant vector at a time.
        let rows = self.rows(first, last);
        sql.push(&format!("SELECT _part::DOUBLE::UBIGINT, count(*) {rows} GROUP BY _part::DOUBLE"));
        Ok(self.numbers(&sql).await?.into_iter().map(|[part, rows]| (PartitionId(part as u32), rows)).collect())
    }

    /// The entries for a span in which all rows match. None if a partition has more of them than an entry can say.
    fn common_span(&self, span: RangeInclusive<u64>, mut rows: RowCounts) -> Option<Vec<(PartitionId, RowIds)>> {
        let has_floor = *span.start() == 0 && !self.table.is_replicated();
        for partition in self.view.meta.partitioning().filter(|_| has_floor).iter().flat_map(|map| map.partitions()) {
            rows.entry(partition).or_default();
        }
        let (first, last) = span.into_inner();
        let entry = |(partition, rows): (PartitionId, u64)| {
            Some((partition, RowIds::of_spans(vec![EntrySpan { first, last, rows: rows.try_into().ok()? }])))
        };
        rows.into_iter().map(entry).collect()
    }

    /// The clauses FROM and WHERE for the table's rows in a range of `_idx`.
    fn rows(&self, first: u64, last: u64) -> String {
        format!(
            "FROM {} AS {} WHERE _idx BETWEEN {first} AND {last}",
            quote(&self.exposed.name),
            quote(&self.head.alias)
        )
    }

    /// The highest `_idx` of a row before this one.
    async fn last_before(&self, index: u64) -> Result<Option<u64>, StatementError> {
        let mut sql = self.with_clause();
        sql.push(&format!("SELECT _idx {} ORDER BY _idx DESC LIMIT 1", self.rows(0, index.saturating_sub(1))));
        Ok(self.numbers(&sql).await?.pop().map(|[index]| index))
    }

    /// All rows in this range, in order.
    async fn mixed_blocks(&self, first: u64, last: u64) -> Result<Vec<Block>, StatementError> {
        let select = format!(
            "SELECT _part, min(_idx), max(_idx), sum(n)::BIGINT, sum(matching)::BIGINT FROM (
            SELECT *, sum(n) OVER (PARTITION BY _part ORDER BY _idx) // greatest(sum(n) OVER () // {BLOCKS}, 1) AS block
            FROM (SELECT _part, _idx, count(*) AS n, count(CASE WHEN"
        );
        let rest = format!(
            "THEN true END) AS matching {} GROUP BY _part, _idx)) GROUP BY _part, block",
            self.rows(first, last)
        );
        let block = |[partition, first, last, rows, matching]: [u64; 5]| Block {
            partition: PartitionId(partition as u32),
            first,
            last,
            rows,
            matching,
        };
        let mut blocks =
            Vec::from_iter(self.numbers(&self.around_condition(&select, &rest)).await?.into_iter().map(block));
        blocks.sort_unstable_by_key(|block| (block.partition, block.first));
        Ok(blocks)
    }

    /// The query that has the statement's condition between these texts.
    fn around_condition(&self, before: &str, after: &str) -> SplicedSql {
        let mut sql = self.with_clause();
        sql.push(before).push(" (");
        match &self.head.filter {
            Some(filter) => sql.push_user(&self.work.asked.sql, filter),
            None => sql.push("true"),
        };
        sql.push("\n) ").push(after);
        sql
    }

    async fn numbers<const N: usize>(&self, sql: &SplicedSql) -> Result<Vec<[u64; N]>, StatementError> {
        let asked = self.request_for(sql, Some(4 * BLOCKS));
        let (batches, more) = gather(Execution { asked: &asked, ..self.work }, || self.view_now(), &sql.text).await?;
        // If a block is missing, no two are known to be neighbours.
        if more {
            return Err(StatementError::Internal("there are too many blocks".to_owned()));
        }
        Ok(batches.iter().map(numbers).collect::<Result<Vec<_>, _>>()?.concat())
    }
}

/// The rows of consecutive entries.
struct Block {
    partition: PartitionId,
    first: u64,
    last: u64,
    rows: u64,
    matching: u64,
}

fn in_rounds(blocks: &[Block]) -> Rounds {
    let mut rounds = Rounds::new();
    for blocks in blocks.chunk_by(|one, next| one.partition == next.partition) {
        let mut entries: Vec<Vec<EntrySpan>> = Vec::new();
        for span in blocks.split(|block| block.matching < block.rows).flat_map(spans) {
            let rows = |entry: &[EntrySpan]| entry.iter().chain([&span]).map(|span| span.rows as usize).sum::<usize>();
            match entries.last_mut() {
                Some(entry) if entry.len() < RowIds::MAX_SPANS && rows(entry) <= REWRITTEN_ROWS => entry.push(span),
                _ => entries.push(vec![span]),
            }
        }
        rounds.resize_with(rounds.len().max(entries.len()), Vec::new);
        for (round, entry) in rounds.iter_mut().zip(entries) {
            round.push((blocks[0].partition, RowIds::of_spans(entry)));
        }
    }
    rounds
}

/// Joins neighbouring blocks, up to the rows that one entry should delete.
fn spans(blocks: &[Block]) -> Vec<EntrySpan> {
    let mut spans: Vec<EntrySpan> = Vec::new();
    for block in blocks {
        let Ok(rows) = u32::try_from(block.rows) else { break };
        match spans.last_mut() {
            Some(span) if span.rows as usize + rows as usize <= REWRITTEN_ROWS => {
                (span.last, span.rows) = (block.last, span.rows + rows);
            }
            _ => spans.push(EntrySpan { first: block.first, last: block.last, rows }),
        }
    }
    spans.retain(|span| span.rows >= MIN_SPAN_ROWS);
    spans
}
