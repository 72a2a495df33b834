//! Answers a query for the newest rows without the files of moved rows, if the workers have enough of its rows.

use std::sync::Arc;

use futures::{StreamExt, stream};
use raftduck_cluster::view::ClusterView;
use raftduck_duckdb::Scratch;
use raftduck_request::answer::{Answer, ResultItem};
use raftduck_rows::batch::value_bytes;
use raftduck_sql::{Params, Tree, restrict_to_recent};

use crate::gather::for_each_batch;
use crate::prepare::{Names, Query};
use crate::{Execution, StatementError, StatementRequest};

/// The rows are held until it is known that they are all.
const MAX_ROWS: u64 = 10_000;
const MAX_BYTES: usize = 8 << 20;

impl Execution<'_> {
    /// None if the query has to run as it is.
    pub(super) async fn answer_from_recent_rows(
        self,
        view: &Arc<ClusterView>,
        query: &Query,
        may_spread: bool,
    ) -> Result<Option<Answer>, StatementError> {
        if query.has_time_travel()
            || !query.files.is_empty()
            || !query.promql_calls.is_empty()
            || self.asked.is_per_store
        {
            return Ok(None);
        }
        let (sql, facts, catalog, clock) =
            (query.sql.clone(), query.facts.clone(), view.meta.clone(), self.asked.clock);
        let restrict = move |scratch: &Scratch| {
            let mut tree = Tree::parse(&scratch.parse(&sql)?)?;
            let limit = restrict_to_recent(&mut tree, &facts, &catalog, clock).filter(|limit| *limit <= MAX_ROWS);
            limit.map(|limit| Ok::<_, StatementError>((scratch.unparse(&tree.to_json())?, limit))).transpose()
        };
        let Some((sql, limit)) = self.scratch(restrict).await?? else { return Ok(None) };
        let asked = StatementRequest { params: Params::default(), ..self.asked.clone() };
        let answer =
            Execution { asked: &asked, ..self }.select_as(view.clone(), &sql, None, Names::Resolved, may_spread);
        match async { complete(&asked, answer.await?, limit).await }.await {
            // The column's name may mean something else in a WHERE. If the error is the query's own, it comes again.
            Err(StatementError::Statement { .. } | StatementError::Resources(_)) => Ok(None),
            outcome => outcome,
        }
    }
}

/// The answer, if it has as many rows as were asked for.
async fn complete(asked: &StatementRequest, answer: Answer, limit: u64) -> Result<Option<Answer>, StatementError> {
    let (mut items, mut rows, mut bytes) = (Vec::new(), 0, 0);
    let truncated = for_each_batch(asked, answer.pieces, |batch| {
        (rows, bytes) = (rows + batch.num_rows() as u64, bytes + value_bytes(&batch));
        items.push(Ok(ResultItem::Rows(batch)));
        if bytes > MAX_BYTES {
            Err(StatementError::Resources("the rows are too large to hold".to_owned()))
        } else {
            Ok(())
        }
    })
    .await?;
    items.push(Ok(ResultItem::End { truncated }));
    Ok((truncated || rows == limit).then(|| Answer { pieces: stream::iter(items).boxed(), ..answer }))
}
