//! A session of the gateway's own, through which sources read and write like any client.

use std::fmt::Display;

use arrow::array::{AsArray, RecordBatch};
use futures::TryStreamExt;
use futures::stream::{self, BoxStream};
use raftduck_control::{
    Bearer, Caller, DatabaseName, Gateway, Options, Outcome, Param, Params, Problem, Role, Session, Statement,
};
use raftduck_model::limits;
use serde::de::DeserializeOwned;

/// The values of `$1`, `$2`, …, which DuckDB casts from their text.
pub(crate) type Values<'a> = &'a [&'a (dyn Display + Sync)];

/// Dropping its last clone rolls an open transaction back.
#[derive(Clone)]
pub(crate) struct Client {
    pub session: Session,
}

impl Client {
    pub(crate) fn new(gateway: &Gateway) -> Result<Self, Problem> {
        let bearer = Bearer::new(Caller::Sources, Role::Admin);
        Ok(Self { session: gateway.session(bearer, "source", DatabaseName::default())? })
    }

    /// Returns the number of the rows that it has changed.
    pub(crate) async fn execute(&self, sql: &str, values: Values<'_>) -> Result<u64, Problem> {
        Ok(if let Outcome::Written(written) = self.run(sql, values).await? { written.rows } else { 0 })
    }

    /// Runs a query whose only column has JSON.
    pub(crate) async fn for_each<T: DeserializeOwned>(
        &self,
        sql: &str,
        values: Values<'_>,
        mut take: impl FnMut(T),
    ) -> Result<(), Problem> {
        let Outcome::Answer(answer) = self.run(sql, values).await? else { return Ok(()) };
        let mut batches = answer.batches();
        while let Some(rows) = batches.try_next().await? {
            for json in rows.column(0).as_string_opt::<i32>().into_iter().flatten().flatten() {
                take(serde_json::from_str(json).map_err(|error| Problem::internal(&error))?);
            }
        }
        Ok(())
    }

    pub(crate) async fn query<T: DeserializeOwned>(&self, sql: &str, values: Values<'_>) -> Result<Vec<T>, Problem> {
        let mut all = Vec::new();
        self.for_each(sql, values, |row| all.push(row)).await.map(|()| all)
    }

    /// Runs a query that may take long.
    pub(crate) async fn scan(&self, sql: &str) -> Result<BoxStream<'static, Result<RecordBatch, Problem>>, Problem> {
        let options = Options { timeout: Some(limits::INTERNAL_TIME), ..Options::default() };
        Ok(match self.session.execute(&Statement::parse(sql)?, Params::default(), options).await? {
            Outcome::Answer(answer) => answer.batches(),
            _ => Box::pin(stream::empty()),
        })
    }

    /// Needs an open transaction.
    pub(crate) async fn savepoint(&self) -> Result<Savepoint<'_>, Problem> {
        self.execute("SAVEPOINT attempt", &[]).await.map(|_| Savepoint(self))
    }

    async fn run(&self, sql: &str, values: Values<'_>) -> Result<Outcome, Problem> {
        let params = values.iter().map(|value| Param { text: Some(value.to_string()), kind: None }).collect();
        let statement = Statement::parse(sql)?;
        let timeout = (!statement.is_read_only()).then_some(limits::INTERNAL_TIME);
        self.session.take_notices();
        self.session.execute(&statement, Params::typed(params), Options { timeout, ..Options::default() }).await
    }
}

pub(crate) struct Savepoint<'a>(&'a Client);

impl Savepoint<'_> {
    /// Undoes all since the savepoint if that has ended in an error. Fails only if the transaction is lost.
    pub(crate) async fn end<T, E>(self, outcome: Result<T, E>) -> Result<Result<T, E>, Problem> {
        if outcome.is_err() {
            self.0.execute("ROLLBACK TO attempt", &[]).await?;
        }
        self.0.execute("RELEASE attempt", &[]).await.map(|_| outcome)
    }
}
