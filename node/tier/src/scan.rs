//! Finds the row groups that a scan needs, and fetches them ahead of its reader.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use raftduck_model::bounds::Value;
use tokio_util::task::AbortOnDropHandle;

use crate::error::Error;
use crate::files::Files;
use crate::footer::Footer;
use crate::layout::Layout;
use crate::request::{HeldSlice, Request};
use crate::row_group::{Fetched, RowGroup};

/// So many footers, and so many row groups, are on their way or wait for the reader: one for each CPU, within these limits.
const MIN_READ_AHEAD: usize = 8;
const MAX_READ_AHEAD: usize = 32;

impl Files {
    /// The row groups in the order of the slices. Nothing is fetched before the first is asked for.
    pub fn scan(&self, slices: Vec<HeldSlice>, request: Request) -> BoxStream<'static, Result<RowGroup, Error>> {
        let (request, planner, fetcher) = (Arc::new(request), self.clone(), self.clone());
        let ahead = self.runtime().metrics().num_workers().clamp(MIN_READ_AHEAD, MAX_READ_AHEAD);
        let plans =
            stream::iter(slices).map(move |held| planner.spawn(planner.clone().plan(held, Arc::clone(&request))));
        let groups = plans.buffered(ahead).map_ok(|groups| stream::iter(groups).map(Ok)).try_flatten();
        groups.map_ok(move |group| fetcher.spawn(fetcher.clone().fetch(group))).try_buffered(ahead).boxed()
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
