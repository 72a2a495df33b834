//! A connection's session, and the results that it has not fetched yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::{FlightData, FlightEndpoint, FlightInfo, Ticket};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use raftduck_control::{
    Bearer, Options, Outcome, Params, Problem, Session, Statement, TransactionStatus, split_script,
};
use raftduck_formats::MemoryReserver;
use tokio::sync::MutexGuard;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use uuid::Uuid;

use crate::status;

/// How many results wait for their `DoGet`, and for how long. Each holds a running query.
const PENDING_RESULTS: usize = 32;
const TICKET_TIME: Duration = Duration::from_secs(30);

pub(crate) type Messages<T> = BoxStream<'static, Result<T, Status>>;

pub(crate) struct Client {
    pub bearer: Bearer,
    session: Session,
    /// Calls use the session in turn. True if the last one has left an implicit transaction open.
    turn: tokio::sync::Mutex<bool>,
    pending: Arc<Mutex<VecDeque<Pending>>>,
}

struct Pending {
    ticket: Uuid,
    rows: Messages<FlightData>,
    _expiry: AbortOnDropHandle<()>,
}

impl Client {
    pub(crate) fn new(session: Session) -> Self {
        Self { bearer: session.bearer().clone(), session, turn: false.into(), pending: Arc::default() }
    }

    pub(crate) fn reserve(&self) -> Result<MemoryReserver, Status> {
        self.session.reserve().map_err(status::of)
    }

    pub(crate) async fn turn(&self) -> Result<Turn<'_>, Status> {
        let mut turn = Turn { session: &self.session, is_holding: self.turn.lock().await };
        if *turn.is_holding {
            turn.store_rows().await?;
        }
        Ok(turn)
    }

    /// Keeps a result, and says how to fetch it.
    pub(crate) fn offer(
        &self,
        schema: SchemaRef,
        batches: BoxStream<'static, Result<RecordBatch, Problem>>,
    ) -> Result<FlightInfo, Status> {
        let batches = batches.map_err(|problem| status::of(problem).into());
        let encoder = FlightDataEncoderBuilder::new().with_schema(schema.clone()).build(batches);
        // The encoder unpacks dictionaries, and clients compare the two schemas.
        let info = FlightInfo::new().try_with_schema(&encoder.known_schema().unwrap_or(schema));
        let (ticket, all) = (Uuid::new_v4(), Arc::downgrade(&self.pending));
        let _expiry = AbortOnDropHandle::new(tokio::spawn(async move {
            tokio::time::sleep(TICKET_TIME).await;
            if let Some(all) = all.upgrade() {
                all.lock().retain(|pending| pending.ticket != ticket);
            }
        }));
        let mut pending = self.pending.lock();
        if pending.len() == PENDING_RESULTS {
            pending.pop_front();
        }
        pending.push_back(Pending { ticket, rows: encoder.err_into().boxed(), _expiry });
        let endpoint = FlightEndpoint::new().with_ticket(Ticket::new(ticket.as_bytes().to_vec()));
        Ok(info.map_err(status::invalid)?.with_endpoint(endpoint).with_ordered(true))
    }

    pub(crate) fn fetch(&self, ticket: &[u8]) -> Result<Messages<FlightData>, Status> {
        let mut pending = self.pending.lock();
        let position = pending.iter().position(|pending| pending.ticket.as_bytes() == ticket);
        position.and_then(|position| pending.remove(position)).map(|found| found.rows).ok_or_else(|| {
            Status::not_found(format!("a ticket is valid once, on its own connection, for {TICKET_TIME:?}"))
        })
    }
}

/// One call's use of the session.
pub(crate) struct Turn<'a> {
    pub session: &'a Session,
    is_holding: MutexGuard<'a, bool>,
}

impl Turn<'_> {
    /// Gathers the inserts that follow into few writes.
    pub(crate) fn hold_rows(&mut self) {
        self.session.begin_implicit();
        *self.is_holding = true;
    }

    pub(crate) async fn store_rows(&mut self) -> Result<(), Status> {
        *self.is_holding = false;
        self.session.end_implicit().await.map_err(status::of)
    }

    pub(crate) fn parse(&self, script: &str) -> Result<Vec<Statement>, Status> {
        let texts = split_script(script);
        let statements = texts.and_then(|texts| texts.into_iter().map(|(_, sql)| Statement::parse(sql)).collect());
        statements.inspect_err(|_| self.session.fail()).map_err(status::of)
    }

    /// Runs the statements, and returns the outcome of the last, which takes the parameters.
    pub(crate) async fn run(&self, script: &[Statement], params: Params) -> Result<Outcome, Status> {
        let (last, before) = script.split_last().ok_or_else(|| Status::invalid_argument("the statement is empty"))?;
        for statement in before {
            count(self.execute(statement, Params::default()).await?).await?;
        }
        self.execute(last, params).await
    }

    async fn execute(&self, statement: &Statement, params: Params) -> Result<Outcome, Status> {
        // Flight SQL has no warnings, and gRPC replaces a lost connection without telling its user.
        let failure = match (statement.tag(), self.session.transaction_status()) {
            ("COMMIT" | "ROLLBACK", TransactionStatus::Idle) => {
                Some("no transaction is open; if there was one, it was lost with its connection")
            }
            ("COMMIT", TransactionStatus::Failed) => Some("the transaction had failed, and is rolled back"),
            _ => None,
        };
        let outcome = self.session.execute(statement, params, Options::default()).await;
        self.session.take_notices();
        let outcome = outcome.map_err(status::of)?;
        failure.map_or(Ok(outcome), |text| Err(Status::aborted(text)))
    }
}

impl Drop for Turn<'_> {
    /// Discards the rows of a call that has failed or was cancelled.
    fn drop(&mut self) {
        if *self.is_holding {
            self.session.fail();
        }
    }
}

/// The number of rows that a statement has changed or returned.
pub(crate) async fn count(outcome: Outcome) -> Result<i64, Status> {
    match outcome {
        Outcome::Answer(answer) => {
            let rows = answer.batches().try_fold(0, async |rows, batch| Ok(rows + batch.num_rows() as i64));
            rows.await.map_err(status::of)
        }
        Outcome::Written(written) => Ok(written.rows as i64),
        Outcome::Done(_) => Ok(0),
    }
}
