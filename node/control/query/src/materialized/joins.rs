//! The tables that an incremental view reads, and what changes of the joined ones mean for its segments.
//!
//! Stored segments are right for a [`Basis`] of each joined table. If that loses a row, nothing says which segments it
//! has matched, so all are discarded. New rows only discard those in which a probe finds a match.

use std::collections::{BTreeMap, HashMap};

use futures::future::{BoxFuture, try_join_all};
use raftduck_model::catalog::{Incremental, MaterializedView, QualifiedName};
use raftduck_model::meta::Meta;
use raftduck_model::{Table, TableId};
use raftduck_sql::materialized::{Rows, Span, in_spans, partial, probe};

use super::segments::{Basis, Segments};
use super::source::{Census, Source};
use crate::remote::size::usage;
use crate::stored_rows::generated_numbers;
use crate::{Execution, Snapshot, StatementError, StatementRequest};

pub struct Inputs<'a> {
    work: Execution<'a>,
    pub(super) view: MaterializedView<'a>,
    incremental: &'a Incremental,
    pub source: Source<'a>,
    pub(super) joined: Vec<Source<'a>>,
}

/// The rows of a joined table: those of its basis, those that have come since, and both together.
struct Growth {
    old: Span,
    added: Option<Span>,
    all: Span,
}

impl<'a> Inputs<'a> {
    pub fn of(
        work: Execution<'a>,
        meta: &'a Meta,
        view: MaterializedView<'a>,
        incremental: &'a Incremental,
    ) -> Result<Self, StatementError> {
        let named = |name: &QualifiedName| {
            let missing = || StatementError::NoSuchTable { name: name.to_string(), offset: None };
            meta.table_named(name).map(|table| Source::new(work, meta, table)).ok_or_else(missing)
        };
        let source = named(&incremental.source)?;
        let joined = incremental.joined.iter().map(|table| named(&table.name)).collect::<Result<_, _>>()?;
        Ok(Self { work, view, incremental, source, joined })
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Table> {
        [&self.source].into_iter().chain(&self.joined).map(|input| input.table)
    }

    /// Where a view begins: no row is in a segment or a basis.
    pub fn no_segments(&self) -> Segments {
        let mut segments = Segments::new(self.source.partitions);
        segments.bases = self.joined.iter().map(empty_basis).collect();
        segments
    }

    /// The query for the partial result of some rows of the source, joined with the bases.
    pub fn partial(&self, segments: &Segments, span: Span) -> String {
        partial(self.view.key(), self.incremental, &self.rows(span, segments.bases.iter().map(Basis::span)))
    }

    fn rows(&self, source: Span, joined: impl Iterator<Item = Span>) -> Vec<Rows<'_>> {
        self.tables().zip([source].into_iter().chain(joined)).map(|(table, span)| Rows::within(table, span)).collect()
    }

    /// Whether a joined table differs from its basis.
    pub fn have_changed<'s>(&'s self, segments: &'s Segments) -> BoxFuture<'s, Result<bool, StatementError>> {
        Box::pin(async move {
            let counts = self.censuses(segments, Snapshot::Newest).await?;
            Ok(counts.iter().any(|census| census.lost > 0 || census.uncovered > 0))
        })
    }

    /// Discards the segments that are not right for the joined tables' rows at a snapshot.
    pub(super) async fn check(&self, segments: &mut Segments, snapshot: Snapshot) -> Result<(), StatementError> {
        let counts = self.censuses(segments, snapshot).await?;
        if counts.iter().any(|census| census.lost > 0) {
            segments.discard_all();
            return Ok(());
        }
        let growths = Vec::from_iter(segments.bases.iter().zip(counts).map(|(basis, census)| Growth {
            old: basis.span(),
            added: (census.uncovered > 0).then(|| basis.tail()),
            all: Span { until: None, ..basis.span() },
        }));
        self.discard_matches(segments, &growths, snapshot).await.map(drop)
    }

    /// Gives the bases the joined tables' current rows, and discards the segments that are not right for these. Returns
    /// false if the change is one that outdates all segments.
    ///
    /// A basis counts its rows before they are probed or joined, so a deletion in between shows in the next census.
    pub fn advance<'s>(&'s self, segments: &'s mut Segments) -> BoxFuture<'s, Result<bool, StatementError>> {
        Box::pin(async move {
            let counts = self.censuses(segments, Snapshot::Newest).await?;
            let (has_lost, mut growths) = (counts.iter().any(|census| census.lost > 0), Vec::new());
            for ((joined, basis), census) in self.joined.iter().zip(&mut segments.bases).zip(counts) {
                if census.lost > 0 {
                    *basis = empty_basis(joined);
                }
                let old = basis.clone();
                if census.lost > 0 || census.uncovered > 0 {
                    let tail = joined.extents(&in_spans(&[old.tail()])).await?;
                    basis.extend(&tail);
                }
                let added = (basis.rows > old.rows).then(|| Span { after: old.end.clone(), ..basis.span() });
                growths.push(Growth { old: old.span(), added, all: basis.span() });
            }
            if has_lost {
                segments.discard_all();
                return Ok(false);
            }
            self.discard_matches(segments, &growths, Snapshot::Newest).await
        })
    }

    async fn censuses(&self, segments: &Segments, snapshot: Snapshot) -> Result<Vec<Census>, StatementError> {
        let mut counts = Vec::new();
        for (joined, basis) in self.joined.iter().zip(&segments.bases) {
            let joined = joined.at(snapshot);
            counts.push(async move { joined.census_outside(&[basis.tail()], basis.rows).await });
        }
        try_join_all(counts).await
    }

    /// Lets one table grow after the other, and discards the segments that any step changes. Returns false if a step has
    /// no probe, or its probe fails.
    async fn discard_matches(
        &self,
        segments: &mut Segments,
        growths: &[Growth],
        snapshot: Snapshot,
    ) -> Result<bool, StatementError> {
        for (place, growth) in growths.iter().enumerate() {
            let Some(added) = &growth.added else { continue };
            let Some(sql) = self.probe(segments, growths, place, added) else {
                segments.discard_all();
                return Ok(false);
            };
            if segments.batches().next().is_none() {
                continue;
            }
            let zone = [("TimeZone", &self.view.materialization.time_zone)];
            let asked = StatementRequest { snapshot, ..self.work.asked.derived().with_settings(zone)? };
            match generated_numbers(self.work, asked, &sql).await {
                Ok(found) => segments.discard(&self.source.read_extents(found)),
                // The view's own query may still work.
                Err(StatementError::Statement { .. } | StatementError::TooLarge { .. }) => {
                    segments.discard_all();
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// The query for the extents of the segments' rows that the `added` rows of one joined table concern.
    fn probe(&self, segments: &Segments, growths: &[Growth], place: usize, added: &Span) -> Option<String> {
        let before = growths.iter().take(place).map(|growth| &growth.all);
        let after = growths.iter().skip(place + 1).map(|growth| &growth.old);
        let rows = self.rows(segments.span(0..segments.list.len()), before.chain([added]).chain(after).cloned());
        let matches = probe(self.view.key(), self.incremental, place, &rows)?;
        Some(self.source.extents_query(&format!("({matches})")))
    }
}

fn empty_basis(joined: &Source<'_>) -> Basis {
    Basis { table: joined.table.id, version: joined.table.version, end: vec![0; joined.partitions], rows: 0 }
}

/// See [`raftduck_sql::ViewContext::tables`]. The size of a single table does not matter, so no store is asked for it.
pub async fn names_and_rows(work: Execution<'_>, tables: &[&Table]) -> BTreeMap<TableId, (QualifiedName, u64)> {
    let known = if tables.len() > 1 { usage::of(work, tables, true).await } else { HashMap::new() };
    let rows = |table: &Table| known.get(&table.id).map_or(0, |usage| usage.rows);
    tables.iter().map(|table| (table.id, (table.qualified_name(), rows(table)))).collect()
}
