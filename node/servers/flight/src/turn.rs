//! One call's use of its session: finds the state that earlier calls have left, runs statements, and keeps the new one.

use std::sync::Arc;
use std::time::Instant;

use futures::TryStreamExt;
use raftduck_control::{
    Code, Options, Outcome, Params, Problem, Refused, Session, Statement, TransactionStatus, split_script,
};
use tokio::sync::OwnedMutexGuard;
use tonic::Status;

use crate::client::Client;
use crate::sessions::{Identity, Settings, Slot, Stored};
use crate::status;

pub(crate) struct Turn {
    pub session: Session,
    identity: Identity,
    slot: OwnedMutexGuard<Slot>,
}

impl Turn {
    pub(crate) async fn take(client: &Client) -> Result<Self, Status> {
        let mut slot = client.server.sessions.lock(client.bearer.caller, client.identity).await;
        slot.connection = client.connection.as_ref().map(Arc::downgrade);
        let session = match slot.session.clone() {
            Some(session) => session,
            None => {
                let session = client.new_session()?;
                if let Identity::Session(id) = client.identity {
                    let settings = session.stored_settings(id).await.map_err(status::of)?.ok_or_else(elsewhere)?;
                    session.apply_settings(&settings).map_err(status::of)?;
                    slot.stored = Stored::Settings(settings);
                }
                session
            }
        };
        let mut turn = Self { session, identity: client.identity, slot };
        if turn.slot.is_holding {
            turn.store_rows().await?;
        }
        // The last call may have been cancelled before it got to this.
        turn.keep_state().await?;
        Ok(turn)
    }

    /// Makes the session's state available to the client's next call, wherever that arrives.
    async fn keep_state(&mut self) -> Result<(), Status> {
        let settings = self.session.portable_settings();
        let is_stateless = settings.as_ref().is_some_and(Settings::is_empty);
        match self.identity {
            // `run` has made sure that a transaction ends within the call.
            Identity::Unknown if is_stateless || self.session.transaction_status() != TransactionStatus::Idle => {}
            Identity::Unknown => return Err(unidentified()),
            Identity::Connection(_) => self.slot.session = (!is_stateless).then(|| self.session.clone()),
            Identity::Session(id) => {
                let wanted = Stored::from(settings.clone());
                if self.slot.stored == wanted {
                    return Ok(());
                }
                let was_pinned = std::mem::take(&mut self.slot.stored) == Stored::Pinned;
                match self.session.store_settings(id, settings).await {
                    Ok(()) => {
                        self.slot.session = (wanted == Stored::Pinned).then(|| self.session.clone());
                        self.slot.stored = wanted;
                    }
                    // A COMMIT has succeeded, and must not be repeated. The session stays here until its next call.
                    Err(_) if was_pinned => {}
                    Err(problem) => return Err(status::of(problem)),
                }
            }
        }
        Ok(())
    }

    /// Ends the session. The id then stands for a new one.
    pub(crate) async fn close(client: &Client) -> Result<(), Status> {
        let mut slot = client.server.sessions.lock(client.bearer.caller, client.identity).await;
        let was_here = std::mem::take(&mut *slot).session.is_some();
        let Identity::Session(id) = client.identity else { return Ok(()) };
        let (session, none) = (client.new_session()?, Some(Settings::new()));
        match session.stored_settings(id).await.map_err(status::of)? {
            stored if stored == none => Ok(()),
            // The gateway that has it would go on without the others knowing.
            None if !was_here => Err(elsewhere()),
            _ => session.store_settings(id, none).await.map_err(status::of),
        }
    }

    /// Makes what follows one transaction, whose inserts are gathered into few writes.
    pub(crate) fn hold_rows(&mut self) {
        self.session.begin_implicit();
        self.slot.is_holding = true;
    }

    pub(crate) async fn store_rows(&mut self) -> Result<(), Status> {
        self.slot.is_holding = false;
        self.session.end_implicit().await.map_err(status::of)
    }

    pub(crate) fn parse(&self, script: &str) -> Result<Vec<Statement>, Status> {
        let texts = split_script(script);
        let statements = texts.and_then(|texts| texts.into_iter().map(|(_, sql)| Statement::parse(sql)).collect());
        let statements = statements.inspect_err(|problem| self.session.log_refusal(Refused::Sql(script), problem));
        statements.inspect_err(|_| self.session.fail()).map_err(status::of)
    }

    /// Runs the statements, and returns the outcome of the last, which takes the parameters.
    pub(crate) async fn run(&mut self, script: &[Statement], params: Params) -> Result<Outcome, Status> {
        let (last, before) = script.split_last().ok_or_else(|| Status::invalid_argument("the statement is empty"))?;
        if self.identity == Identity::Unknown && raftduck_control::leaves_transaction_open(script) {
            return Err(unidentified());
        }
        for statement in before {
            count(self.execute(statement, Params::default()).await?).await?;
        }
        self.execute(last, params).await
    }

    async fn execute(&mut self, statement: &Statement, params: Params) -> Result<Outcome, Status> {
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
        // Also after an error: a failed COMMIT ends its transaction.
        let kept = self.keep_state().await;
        let outcome = outcome.map_err(status::of)?;
        kept?;
        failure.map_or(Ok(outcome), |text| Err(Status::aborted(text)))
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.slot.seen = Some(Instant::now());
        // Discards the rows of a call that has failed or was cancelled.
        if self.slot.is_holding {
            self.session.fail();
        }
    }
}

fn elsewhere() -> Status {
    let detail = "this session's transaction or temporary tables are on another gateway, or were lost: nothing was run";
    let hint = "connect again, and have a proxy send all calls of a session to one gateway";
    status::of_session(Problem::new(Code::BadRequest, detail).hint(hint).with_sqlstate("08003"))
}

fn unidentified() -> Status {
    let detail = "settings, transactions and temporary tables need a session, and this call through a proxy names none";
    let hint =
        "log in with the token as the password and send the header that the handshake returns, or send cookies back";
    status::of_session(Problem::new(Code::NotSupported, detail).hint(hint))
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
