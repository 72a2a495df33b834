//! Runs queries that read incremental views.
//!
//! A query first assumes that the stored segments are right. Once its stores have begun their transactions, a census
//! checks that. Deleted rows never return, so segments that are whole then were whole before.
//!
//! That does not hold for joined tables, where a row may come and go in between. So these are checked first, at a
//! snapshot that the query then reads too.

use std::sync::Arc;

use raftduck_cluster::catalog;
use raftduck_cluster::view::ClusterView;
use raftduck_model::catalog::MaterializedView;
use raftduck_request::answer::Answer;
use raftduck_sql::Explain;
use raftduck_wire::http::{Consistency, Partial};

use super::joins::Inputs;
use super::record::Record;
use super::segments::Segments;
use crate::prepare::Names;
use crate::{Execution, Snapshot, StatementError, StatementRequest};

/// After this many attempts with stored segments, a query reads the sources alone.
const ATTEMPTS: usize = 2;

/// A view whose stored segments a query reads.
struct Stored<'a> {
    inputs: Inputs<'a>,
    segments: Segments,
}

impl Execution<'_> {
    /// Like [`Self::select_as`], for a text in which names may mean materialized views.
    pub(crate) async fn select_written(
        self,
        cluster: Arc<ClusterView>,
        text: &str,
        explain: Option<Explain>,
        may_spread: bool,
    ) -> Result<Answer, StatementError> {
        if cluster.meta.materialized_views().next().is_some() {
            let parsed = self.parse(text, &cluster.meta).await?;
            let views: Vec<_> = cluster.meta.materialized_views().filter(|view| parsed.reads(view.object.id)).collect();
            if !views.is_empty() {
                let query = ViewQuery { work: self, cluster: &cluster, text, explain, may_spread };
                return Box::pin(query.run(&views)).await;
            }
        }
        self.select_as(cluster, text, explain, self.names(), may_spread).await
    }
}

#[derive(Clone, Copy)]
struct ViewQuery<'a> {
    work: Execution<'a>,
    cluster: &'a Arc<ClusterView>,
    text: &'a str,
    explain: Option<Explain>,
    may_spread: bool,
}

impl<'a> ViewQuery<'a> {
    async fn run(self, views: &[MaterializedView<'a>]) -> Result<Answer, StatementError> {
        let mut stored = Vec::new();
        for view in views {
            stored.extend(self.stored(*view).await?);
        }
        let answer = match self.with_segments(stored).await {
            Some(answer) => answer,
            None => self.select(self.work.names()).await,
        };
        self.check_histories(views).await?;
        answer
    }

    /// The segments that the query may read for a view, if there are any.
    async fn stored(self, view: MaterializedView<'a>) -> Result<Option<Stored<'a>>, StatementError> {
        let (work, meta) = (self.work, &self.cluster.meta);
        let Some(incremental) = view.incremental() else { return Ok(None) };
        let (inputs, zone) = (Inputs::of(work, meta, view, incremental)?, &view.materialization.time_zone);
        if work.asked.call.settings.time_zone() != zone && (incremental.is_zoned || !incremental.fits(inputs.tables()))
        {
            if view.history().is_none() {
                return Ok(None);
            }
            let what = format!("the history of {:?} is computed in the time zone {zone}", view.object.name.to_string());
            return Err(StatementError::refused(what, &format!("SET TimeZone = '{zone}'")));
        }
        let is_expiring = view.history().is_some_and(|history| history.deleting.is_some());
        // Segments have the newest commits, and none of a transaction's own writes.
        let has_written = work.asked.call.transaction.as_ref().is_some_and(|open| open.has_written());
        let is_other_state = has_written || work.asked.snapshot != Snapshot::Newest;
        if is_expiring || is_other_state || work.asked.led_by.is_some() || !self.cluster.reaches_all_leaders() {
            return Ok(None);
        }
        let record = Record::load(work, view.key()).await.ok();
        let segments = record.filter(|record| record.is_current(meta, &inputs)).map(|record| record.segments);
        Ok(segments.map(|segments| Stored { inputs, segments }))
    }

    /// Discards the segments that joined tables have outdated. Returns the snapshot at which the others are right.
    async fn check_joins(self, stored: &mut [Stored<'a>]) -> Option<Snapshot> {
        let Execution { control, asked, .. } = self.work;
        if !stored.iter().any(Stored::has_joins) {
            return Some(asked.snapshot);
        }
        control.history_holds.hold_all(&asked.call.history);
        // It is taken after the records were read, so it has all rows that they count.
        let snapshot = Snapshot::At(control.router.newest_commit(asked.deadline).await.ok()?);
        for one in stored {
            if one.has_joins() {
                one.inputs.check(&mut one.segments, snapshot).await.ok()?;
            }
        }
        Some(snapshot)
    }

    /// None if the query has to do without segments.
    async fn with_segments(self, mut stored: Vec<Stored<'a>>) -> Option<Result<Answer, StatementError>> {
        let snapshot = Box::pin(self.check_joins(&mut stored)).await?;
        // A replica that is behind may lack the rows of a segment.
        let asked = StatementRequest {
            snapshot,
            consistency: Consistency::Linearizable,
            partial: Partial::Deny,
            ..self.work.asked.clone()
        };
        let strict = ViewQuery { work: Execution { asked: &asked, ..self.work }, ..self };
        for attempt in 1..=ATTEMPTS {
            stored.retain(|one| one.segments.batches().next().is_some());
            if stored.is_empty() {
                break;
            }
            let coverages = stored.iter().map(|one| (one.inputs.view.object.id, one.segments.coverage())).collect();
            let answer = match strict.select(Names::Covered(self.work.search_path(), coverages)).await {
                Err(StatementError::TooLarge { .. } | StatementError::Partial { .. } | StatementError::NoQuorum(_)) => {
                    break;
                }
                // Only an error of the statement may come from a deleted row.
                Err(error) if !matches!(error, StatementError::Statement { .. }) => return Some(Err(error)),
                answer if self.explain == Some(Explain::Plan) => return Some(answer),
                answer => answer,
            };
            let mut lost = Vec::new();
            for one in &stored {
                lost.push(one.lost_rows(self.work).await?);
            }
            if lost.iter().all(|rows| *rows == 0) {
                return Some(answer);
            }
            drop(answer);
            for (one, lost) in stored.iter_mut().zip(lost).filter(|_| attempt < ATTEMPTS) {
                one.inputs.source.invalidate(&mut one.segments, lost).await.ok()?;
            }
        }
        None
    }

    async fn select(self, names: Names) -> Result<Answer, StatementError> {
        Box::pin(self.work.select_as(self.cluster.clone(), self.text, self.explain, names, self.may_spread)).await
    }

    /// Fails if rows may have left a source for a batch of history that the query has not read.
    async fn check_histories(self, views: &[MaterializedView<'_>]) -> Result<(), StatementError> {
        let Execution { control, asked, .. } = self.work;
        if views.iter().all(|view| view.history().is_none()) {
            return Ok(());
        }
        let is_lenient = asked.consistency == Consistency::Stale && !control.view().reaches_all_leaders();
        let now = if is_lenient { control.view() } else { catalog::newest_view(control, asked.deadline).await? };
        let committed = |view: MaterializedView<'_>| view.history().map(|history| history.committed.clone());
        if views.iter().all(|view| now.meta.materialized_view(view.key()).and_then(committed) == committed(*view)) {
            return Ok(());
        }
        Err(StatementError::CatalogChanged("the history of a materialized view has grown meanwhile".to_owned()))
    }
}

impl Stored<'_> {
    fn has_joins(&self) -> bool {
        !self.inputs.joined.is_empty() && self.segments.batches().next().is_some()
    }

    /// How many rows were deleted from the segments. None if that is unknown, or if their batches may be deleted.
    async fn lost_rows(&self, work: Execution<'_>) -> Option<u64> {
        let (source, key) = (self.inputs.source, self.inputs.view.key());
        let (census, record) = tokio::join!(source.census(&self.segments), Record::load(work, key));
        let (census, record) = (census.ok()?, record.ok()?);
        self.segments.batches().all(|batch| record.has(batch)).then_some(census.lost)
    }
}
