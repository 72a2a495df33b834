//! Many runs of one statement in a transaction, as drivers send them.

use futures::future::BoxFuture;
use raftduck_cluster::catalog::newest_view;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::OnConflict;
use raftduck_query::{Execution, Options, Params, Statement, StatementError, StatementRequest};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::Param;
use raftduck_write::batch::Batch;

use super::Session;

pub enum BatchOutcome {
    /// The number of rows of each run.
    Done(Vec<u64>),
    /// Nothing was written. The runs have to go one by one.
    Unsuited,
    /// Nothing was written. Smaller batches show which run fails, if any does by itself.
    Refused,
}

impl Session {
    /// Runs a statement with each list of parameters, in few writes. It needs an open transaction.
    pub fn execute_batch<'a>(
        &'a self,
        statement: &'a Statement,
        runs: Vec<Vec<Param>>,
        options: Options,
    ) -> BoxFuture<'a, Result<BatchOutcome, Problem>> {
        let given = self.given_time(&options);
        let done = self.or_fail(async move {
            self.confirm_rights().await?;
            let asked = self.join(self.request(statement, Params::default(), &options)?).await?;
            let (session, statement) = (self.clone(), statement.clone());
            self.to_end(async move { session.run_batch(&statement, &asked, &runs).await }).await
        });
        Box::pin(async move { done.await.map_err(|problem| self.name_timeout(problem, given)) })
    }

    async fn run_batch(
        &self,
        statement: &Statement,
        asked: &StatementRequest,
        runs: &[Vec<Param>],
    ) -> Result<BatchOutcome, Problem> {
        let work = Execution { control: &self.waiting(Some(asked)), statements: &self.gateway().statements, asked };
        work.check_temporary_schema().await?;
        newest_view(work.control, asked.deadline).await?;
        self.store_for_policies().await?;
        let work = Execution { asked: &*work.begin_attempt().await?, ..work };
        let (Some(transaction), Some(batch)) = (&asked.call.transaction, Batch::plan(work)) else {
            return Ok(BatchOutcome::Unsuited);
        };
        let _turn = crate::statement::take_turn(work).await?;
        let logged = self.log(statement.tag(), statement.original());
        let runs: Vec<&[Param]> = runs.iter().map(Vec::as_slice).collect();
        // A driver sends a large batch in pieces, which then share one write.
        if let Some((table, pieces)) = batch.replacing_rows(&runs).await {
            for rows in pieces {
                let room = self.reserve()?;
                let fits = self.in_transaction(|open| open.writes.hold(table.clone(), rows, OnConflict::Replace, room));
                // Held rows would miss a turn that it has waited for.
                if !fits.ok_or(WriteError::Aborted)? || work.control.waiter().has_places() {
                    self.store_held(None, false).await?;
                }
            }
            logged.end(Ok(Some(runs.len() as u64)));
            return Ok(BatchOutcome::Done(vec![1; runs.len()]));
        }
        self.store_held(None, false).await?;
        let start = transaction.begin_statement();
        let outcome = match batch.run(&runs).await.map_err(StatementError::into) {
            Ok(Some(counts)) => {
                logged.end(Ok(Some(counts.iter().sum())));
                return Ok(BatchOutcome::Done(counts));
            }
            Ok(None) => BatchOutcome::Unsuited,
            Err(problem) if may_be_of_one_run(&problem) => BatchOutcome::Refused,
            Err(problem) => {
                logged.end(Err(&problem));
                return Err(problem);
            }
        };
        logged.end(Ok(Some(0)));
        transaction.roll_back_to(start, asked.deadline).await?;
        Ok(outcome)
    }
}

fn may_be_of_one_run(problem: &Problem) -> bool {
    use Code::{BadStatement, BadValue, DuplicateKey, NotReturned, NotSupported, TableDropped, TooLarge};
    matches!(
        problem.code(),
        BadStatement | BadValue | DuplicateKey | NotReturned | NotSupported | TableDropped | TooLarge
    )
}
