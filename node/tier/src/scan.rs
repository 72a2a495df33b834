//! Finds the row groups that a scan needs, and fetches them ahead of its reader.

use std::ops::Range;
use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use parquet::file::metadata::RowGroupMetaData;
use raftduck_model::PartitionId;
use raftduck_model::bounds::{Bounds, Condition, Value};
use raftduck_model::tier::Slice;
use raftduck_rows::statistics;
use tokio_util::task::AbortOnDropHandle;

use crate::error::Error;
use crate::files::Files;
use crate::footer::{Footer, leaves};
use crate::layout::Layout;
use crate::row_group::{Fetched, RowGroup};

/// So many footers, and so many row groups, are on their way or wait for the reader.
const READ_AHEAD: usize = 8;

/// A slice, and the partition that has it.
#[derive(Clone, Debug)]
pub struct HeldSlice(pub PartitionId, pub Arc<Slice>);

impl HeldSlice {
    /// Those of a column of [`Layout::scanned`], if they are known without the file.
    pub fn bounds(&self, column: usize) -> Option<Bounds> {
        let Self(part, slice) = self;
        match column {
            Layout::PART => Some(Bounds::between(part.0, part.0)),
            Layout::DELETED_BY => Some(Bounds::of(slice.deleted_by.map(|write| Value::Int(write.into())))),
            Layout::INDEX => Some(Bounds::between(slice.first, slice.last)),
            _ => {
                let place = column.checked_sub(Layout::FIRST_OWN)? as u32;
                slice.file.bounds.iter().find(|(bounded, _)| *bounded == place).map(|(_, bounds)| bounds.clone())
            }
        }
    }
}

/// What is read of some slices of one version.
pub struct Request {
    pub layout: Arc<Layout>,
    /// Positions in [`Layout::scanned`], also in the condition.
    pub columns: Vec<usize>,
    /// Rows for which it does not hold may be left out.
    pub condition: Condition,
    /// Only the rows at these positions of the file, which are sorted.
    pub positions: Option<Vec<u32>>,
}

impl Request {
    /// The columns that come from the file, by their positions there.
    pub(crate) fn stored_columns(&self) -> Vec<usize> {
        let mut stored = Vec::from_iter(self.columns.iter().filter_map(|column| column.checked_sub(Layout::INDEX)));
        stored.sort_unstable();
        stored.dedup();
        stored
    }

    pub(crate) fn positions_in(&self, rows: &Range<u32>) -> Option<&[u32]> {
        let all = self.positions.as_deref()?;
        Some(&all[all.partition_point(|it| *it < rows.start)..all.partition_point(|it| *it < rows.end)])
    }

    fn bounds(&self, held: &HeldSlice, group: &RowGroupMetaData, column: usize) -> Option<Bounds> {
        let Some(stored) = column.checked_sub(Layout::INDEX) else { return held.bounds(column) };
        let (leaf, kind) = (leaves(group.schema_descr(), stored).next()?, self.layout.stored.field(stored).data_type());
        statistics::bounds(group.column(leaf), kind, group.num_rows() as u64)
    }
}

impl Files {
    /// The row groups in the order of the slices. Nothing is fetched before the first is asked for.
    pub fn scan(&self, slices: Vec<HeldSlice>, request: Request) -> BoxStream<'static, Result<RowGroup, Error>> {
        let (request, planner, fetcher) = (Arc::new(request), self.clone(), self.clone());
        let plans =
            stream::iter(slices).map(move |held| planner.spawn(planner.clone().plan(held, Arc::clone(&request))));
        let groups = plans.buffered(READ_AHEAD).map_ok(|groups| stream::iter(groups).map(Ok)).try_flatten();
        groups.map_ok(move |group| fetcher.spawn(fetcher.clone().fetch(group))).try_buffered(READ_AHEAD).boxed()
    }

    /// As a task, so that it goes on while the reader is busy.
    fn spawn<T, F>(&self, work: F) -> impl Future<Output = Result<T, Error>> + use<T, F>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        AbortOnDropHandle::new(self.runtime().spawn(work)).map(|outcome| outcome?)
    }

    async fn plan(self, held: HeldSlice, request: Arc<Request>) -> Result<Vec<RowGroup>, Error> {
        let HeldSlice(_, slice) = &held;
        if slice.is_counted && request.stored_columns().is_empty() && request.positions.is_none() {
            return Ok(vec![RowGroup { held, request, fetched: None }]);
        }
        let bytes = self.read(slice, vec![slice.file.footer]).await?.pop().map(|(_, bytes)| bytes).unwrap_or_default();
        let footer = Arc::new(Footer::decode(&bytes, &request.layout)?);
        let within = |bound: &Option<Value>, test: fn(&Value, &Value) -> bool, end: u64| {
            bound.as_ref().is_some_and(|bound| test(bound, &Value::Int(end.into())))
        };
        let mut groups = Vec::new();
        for (number, (group, rows)) in footer.row_groups().enumerate() {
            let bounds = |column| request.bounds(&held, group, column);
            let (min, max) = bounds(Layout::INDEX).map(|it| (it.min, it.max)).unwrap_or_default();
            let is_outside = within(&max, Value::lt, slice.first) || within(&min, Value::gt, slice.last);
            if !is_outside && request.positions_in(&rows) != Some(&[]) && request.condition.may_hold(bounds) {
                let is_inside = within(&min, Value::ge, slice.first) && within(&max, Value::le, slice.last);
                let fetched = Fetched { footer: Arc::clone(&footer), number, rows, is_inside, chunks: Arc::default() };
                groups.push(RowGroup { held: held.clone(), request: Arc::clone(&request), fetched: Some(fetched) });
            }
        }
        Ok(groups)
    }

    async fn fetch(self, mut group: RowGroup) -> Result<RowGroup, Error> {
        let columns = group.needed_columns();
        if let Some(fetched) = &mut group.fetched {
            fetched.chunks = self.read(&group.held.1, fetched.footer.chunks(fetched.number, &columns)?).await?.into();
        }
        Ok(group)
    }
}
