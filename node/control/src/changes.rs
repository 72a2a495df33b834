//! Follows a table's changes. Whenever the table has a newer commit, one query of `changes()` reads those up to it.

use std::collections::VecDeque;
use std::time::Duration;

use arrow::array::{AsArray, RecordBatch};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, TryStreamExt};
use raftduck_cluster::catalog::with_current_catalog;
use raftduck_model::catalog::QualifiedName;
use raftduck_model::time_travel::{POSITION, Position};
use raftduck_model::{Feature, limits};
use raftduck_query::prepare::time_travel::stamp_of_position;
use raftduck_query::{Execution, Params, Snapshot, Statement, StatementError};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::Param;
use tokio::time::{Instant, sleep};

use crate::Session;

/// The pause between two looks at a table doubles while it does not change, within these bounds.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// After this time without changes, the last checkpoint is repeated.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// A store that takes longer for a look may be frozen.
const LOOK_TIME: Duration = Duration::from_secs(10);

pub enum FeedStart<'a> {
    /// With all rows of the table, as inserts.
    Snapshot,
    Now,
    After(&'a str),
}

#[derive(Debug, PartialEq)]
pub enum FeedItem {
    Rows(RecordBatch),
    /// The rows so far are whole transactions, and all that have committed up to this position.
    Checkpoint(String),
}

pub struct ChangeFeed {
    session: Session,
    table: QualifiedName,
    follows: bool,
    /// Where the current query ends, or the last one has ended.
    position: Option<Position>,
    rows: Option<BoxStream<'static, Result<RecordBatch, Problem>>>,
    ready: Checkpoints,
}

impl Session {
    /// The changes of the table that a URL names. Unless the feed `follows`, it ends with the newest commit.
    pub fn changes<'a>(
        &'a self,
        table: &'a str,
        start: FeedStart<'a>,
        follows: bool,
    ) -> BoxFuture<'a, Result<ChangeFeed, Problem>> {
        Box::pin(async move {
            let logged = self.log("CHANGES", table);
            let feed = ChangeFeed::open(self.clone(), table, start, follows).await;
            logged.end(feed.as_ref().map(|_| None));
            feed
        })
    }
}

impl ChangeFeed {
    async fn open(session: Session, table: &str, start: FeedStart<'_>, follows: bool) -> Result<Self, Problem> {
        let meta = session.catalog().await?;
        meta.require(Feature::Transactions).map_err(StatementError::from)?;
        let table = meta.table_by_path(table).ok_or_else(|| Problem::no_such_table(table))?.qualified_name();
        let mut feed = Self { session, table, follows, position: None, rows: None, ready: Checkpoints::default() };
        let newest = feed.newest().await?;
        feed.position = match start {
            FeedStart::Snapshot => None,
            FeedStart::Now => Some(newest),
            FeedStart::After(text) => Some(Position { stamp: stamp_of_position(text, newest.origin)?, ..newest }),
        };
        // Also if nothing is newer, since only the stores know whether the position is valid.
        feed.query(newest).await?;
        Ok(feed)
    }

    /// None at the end. After an error, a new feed can go on from the last checkpoint.
    pub fn next_item(&mut self) -> BoxFuture<'_, Result<Option<FeedItem>, Problem>> {
        Box::pin(self.read())
    }

    async fn read(&mut self) -> Result<Option<FeedItem>, Problem> {
        loop {
            if let Some(item) = self.ready.items.pop_front() {
                return Ok(Some(item));
            }
            if let Some(rows) = &mut self.rows {
                let Some(rows) = rows.try_next().await? else { break };
                self.ready.add(&rows)?;
            } else if !self.follows {
                return Ok(None);
            } else if !self.wait_for_changes().await? {
                break;
            }
        }
        (self.rows, self.ready) = Default::default();
        Ok(self.position.map(|position| FeedItem::Checkpoint(position.to_string())))
    }

    /// Returns whether a query has begun. If not, a heartbeat is due.
    async fn wait_for_changes(&mut self) -> Result<bool, Problem> {
        let (began, mut pause) = (Instant::now(), MIN_PAUSE);
        while began.elapsed() < HEARTBEAT {
            sleep(pause).await;
            let begun = match self.newest().await {
                Ok(newest)
                    if self.position.is_some_and(|it| it.origin == newest.origin && it.stamp >= newest.stamp) =>
                {
                    Ok(false)
                }
                Ok(newest) => self.query(newest).await.map(|()| true),
                Err(problem) => Err(problem),
            };
            match begun {
                Ok(true) => return Ok(true),
                Err(problem) if problem.retry_delay().is_none() => return Err(problem),
                Ok(false) | Err(_) => pause = MAX_PAUSE.min(2 * pause),
            }
        }
        Ok(false)
    }

    /// The position of the table's newest commit.
    async fn newest(&mut self) -> Result<Position, Problem> {
        let (session, gateway) = (&self.session, self.session.gateway());
        let asked = session.read_request(&Statement::parse("SELECT 1")?, Params::default(), LOOK_TIME)?;
        let work = Execution { statements: &gateway.statements, control: &gateway.control, asked: &asked };
        let look = || async {
            let view = work.control.view();
            let missing = || StatementError::NoSuchTable { name: self.table.to_string(), offset: None };
            let table = view.meta.table_named(&self.table).ok_or_else(missing)?;
            Ok(Position {
                stamp: work.newest_commit_to(&view, table).boxed().await?,
                origin: view.meta.origin(table.id),
            })
        };
        let newest = with_current_catalog(work.control, asked.deadline, false, StatementError::staleness, look).await;
        newest.map_err(|error| match error {
            StatementError::Timeout { .. } => Problem::no_leader("the stores have not told the table's newest commit"),
            error => error.into(),
        })
    }

    /// Begins the query for the changes up to a position. It is not logged: the query log may be what is followed.
    async fn query(&mut self, until: Position) -> Result<(), Problem> {
        let after = self.position.map(|position| Param { text: Some(position.to_string()), kind: None });
        let (table, argument) = (self.table.sql(), if after.is_some() { ", after => $1" } else { "" });
        let statement = Statement::parse(&format!("SELECT * FROM changes('{}'{argument})", table.replace('\'', "''")))?;
        let params = Params::typed(after.into_iter().collect());
        let mut asked = self.session.read_request(&statement, params, limits::INTERNAL_TIME)?;
        asked.snapshot = Snapshot::At(until.stamp);
        self.rows = Some(self.session.query_unlogged(&asked).boxed().await?.batches());
        self.position = self.position.filter(|position| position.stamp > until.stamp).or(Some(until));
        Ok(())
    }
}

/// Puts a checkpoint after the last whole transaction in each batch of sorted changes.
#[derive(Default)]
struct Checkpoints {
    items: VecDeque<FeedItem>,
    /// The position of the last row. More rows may have it.
    open: Option<String>,
}

impl Checkpoints {
    fn add(&mut self, rows: &RecordBatch) -> Result<(), Problem> {
        let positions = rows.column_by_name(POSITION).and_then(|column| column.as_string_opt::<i32>());
        let positions = positions.ok_or_else(|| Problem::new(Code::Internal, "changes have no positions"))?;
        let Some(last) = positions.iter().next_back().flatten() else { return Ok(()) };
        let whole = positions.iter().take_while(|position| *position != Some(last)).count();
        let mut ended = self.open.replace(last.to_owned()).filter(|open| open != last);
        if let Some(before) = whole.checked_sub(1) {
            self.items.push_back(FeedItem::Rows(rows.slice(0, whole)));
            ended = Some(positions.value(before).to_owned());
        }
        self.items.extend(ended.map(FeedItem::Checkpoint));
        self.items.push_back(FeedItem::Rows(rows.slice(whole, rows.num_rows() - whole)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raftduck_request::answer::string_array;

    use super::*;

    #[test]
    fn no_checkpoint_divides_a_transaction() {
        let rows =
            |positions: &str| RecordBatch::try_from_iter([(POSITION, string_array(positions.split(' ')))]).unwrap();
        let mut checkpoints = Checkpoints::default();
        for batch in ["a a", "a b c", "c", "d d"] {
            checkpoints.add(&rows(batch)).unwrap();
        }
        let (rows, after) = (|text| FeedItem::Rows(rows(text)), |text: &str| FeedItem::Checkpoint(text.to_owned()));
        let expected = [rows("a a"), rows("a b"), after("b"), rows("c"), rows("c"), after("c"), rows("d d")];
        assert_eq!(checkpoints.items, expected);
    }
}
