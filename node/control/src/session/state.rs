//! The state of a session between statements: its settings, its transaction and the savepoints in it. No I/O.

use std::sync::Arc;

use jiff::Timestamp;
use raftduck_cluster::transaction::{self, CommitKey};
use raftduck_query::StatementRequest;
use raftduck_request::problem::{Code, Problem};
use raftduck_request::settings::Settings;

use super::transaction::{Position, Writes};

const MAX_SAVEPOINTS: usize = 1_000;
/// The savepoint around a block that handles errors. Only this one may be in an implicit transaction.
pub const BLOCK_SAVEPOINT: &str = "_pg_block";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionStatus {
    Idle,
    Open,
    /// A statement has failed. Only ROLLBACK is accepted.
    Failed,
}

#[derive(Default)]
pub(super) struct State {
    /// What RESET returns to.
    initial: Arc<Settings>,
    settings: Scoped,
    pub transaction: Option<Transaction>,
    /// The last transaction, while its rollback may go on.
    pub rolled_back: Option<Arc<transaction::Transaction>>,
}

#[derive(Clone, Default)]
struct Scoped {
    session: Arc<Settings>,
    /// The same with the changes of SET LOCAL, if there are any.
    local: Option<Arc<Settings>>,
}

#[derive(Default)]
pub(super) struct Transaction {
    /// Whether it began with BEGIN, and not by the rules of a protocol.
    pub is_explicit: bool,
    pub began: Timestamp,
    pub has_failed: bool,
    /// Whether the client knows that some of its statements cannot be undone.
    pub is_warned: bool,
    pub writes: Writes,
    /// Its part in the cluster, from its first statement on. None below level 9.
    pub started: Option<Arc<transaction::Transaction>>,
    /// That of the script which has begun it.
    pub key: Option<CommitKey>,
    /// The keys of the materialized views to refresh after its commit, each with the statement that asked for it.
    pub refreshes: Vec<(String, StatementRequest)>,
    /// The tables with ON COMMIT DROP.
    pub dropped_at_commit: Vec<raftduck_model::TableId>,
    /// Whether it has committed under its key before, so that its writes are skipped.
    pub is_replay: bool,
    settings_before: Scoped,
    savepoints: Vec<Savepoint>,
}

struct Savepoint {
    name: String,
    position: Position,
    stored: transaction::Savepoint,
    settings: Scoped,
}

impl State {
    pub(super) fn settings(&self) -> Arc<Settings> {
        self.settings.local.as_ref().unwrap_or(&self.settings.session).clone()
    }

    pub(super) fn set_initial(&mut self, name: &str, value: &str) -> Result<(), Problem> {
        Arc::make_mut(&mut self.initial).set(name, value)?;
        self.set(name, Some(value), false)
    }

    pub(super) fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> Result<(), Problem> {
        let has_started = self.transaction.as_ref().is_some_and(|open| open.started.is_some());
        if name == "transaction_isolation" && has_started && value != Some(self.settings().isolation()) {
            return Err(refusal("25001", "the isolation level has to be set before the transaction's first statement"));
        }
        let value = value.or(self.initial.get(name)).unwrap_or_default();
        let Scoped { session, local } = &mut self.settings;
        if !is_local {
            Arc::make_mut(session).set(name, value)?;
        } else if self.transaction.is_some() {
            local.get_or_insert_with(|| session.clone());
        }
        local.as_mut().map_or(Ok(()), |local| Arc::make_mut(local).set(name, value))
    }

    pub(super) fn reset_all(&mut self) {
        self.settings = Scoped { session: self.initial.clone(), local: None };
    }

    pub(super) fn status(&self) -> TransactionStatus {
        match self.transaction.as_ref().filter(|transaction| transaction.is_explicit) {
            None => TransactionStatus::Idle,
            Some(transaction) if transaction.has_failed => TransactionStatus::Failed,
            Some(_) => TransactionStatus::Open,
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.has_failed)
    }

    pub(super) fn check_not_failed(&self) -> Result<(), Problem> {
        if self.has_failed() {
            return Err(
                refusal("25P02", "the transaction is aborted, because a statement in it failed").hint("send ROLLBACK")
            );
        }
        Ok(())
    }

    /// The open transaction, or a new implicit one.
    pub(super) fn begin(&mut self) -> &mut Transaction {
        self.transaction.get_or_insert_with(|| Transaction {
            began: Timestamp::now(),
            settings_before: self.settings.clone(),
            ..Transaction::default()
        })
    }

    /// Ends the transaction. Unless it is committed, the settings are as before it.
    pub(super) fn end(&mut self, is_committed: bool) -> Writes {
        let Some(transaction) = self.transaction.take() else { return Writes::default() };
        // An open result may still refer to it.
        transaction.started.as_ref().inspect(|started| started.roll_back());
        if !is_committed {
            self.rolled_back = transaction.started.or(self.rolled_back.take());
            self.settings = transaction.settings_before;
        }
        self.settings.local = None;
        transaction.writes
    }

    /// The transaction in which a savepoint of this name may be.
    fn explicit(&mut self, savepoint: &str) -> Result<&mut Transaction, Problem> {
        let explicit = self.transaction.as_mut().filter(|it| it.is_explicit || savepoint == BLOCK_SAVEPOINT);
        explicit.ok_or_else(|| refusal("25P01", "savepoints exist only between BEGIN and COMMIT"))
    }

    pub(super) fn savepoint(&mut self, name: &str) -> Result<(), Problem> {
        let settings = self.settings.clone();
        let Transaction { writes, savepoints, started, .. } = self.explicit(name)?;
        if savepoints.len() == MAX_SAVEPOINTS {
            let detail = format!("a transaction has at most {MAX_SAVEPOINTS} savepoints");
            return Err(Problem::new(Code::TooLarge, detail).hint("RELEASE those that are no longer needed"));
        }
        let stored = started.as_ref().map(|started| started.savepoint()).unwrap_or_default();
        savepoints.push(Savepoint { name: name.to_owned(), position: writes.position(), stored, settings });
        Ok(())
    }

    pub(super) fn release(&mut self, name: &str) -> Result<(), Problem> {
        self.explicit(name)?.pop_savepoint(name).map(drop)
    }

    /// The caller has to undo the failed writes of [`Transaction::started`].
    pub(super) fn roll_back_to(&mut self, name: &str) -> Result<(), Problem> {
        let transaction = self.explicit(name)?;
        let savepoint = transaction.pop_savepoint(name)?;
        transaction.writes.roll_back(savepoint.position)?;
        transaction.started.as_ref().inspect(|started| started.fail_since(savepoint.stored));
        let settings = savepoint.settings.clone();
        transaction.has_failed = false;
        transaction.savepoints.push(savepoint);
        self.settings = settings;
        Ok(())
    }
}

impl Transaction {
    /// Fails it, and gives up the writes that no savepoint can keep, since others may wait for them. Returns what is left
    /// to undo them in.
    pub(super) fn fail(&mut self) -> Option<Arc<transaction::Transaction>> {
        let started = self.started.clone().filter(|_| !self.has_failed);
        self.has_failed = true;
        match self.savepoints.last() {
            Some(savepoint) => started.inspect(|started| started.fail_since(savepoint.stored)),
            None => started.inspect(|started| started.roll_back()).and(None),
        }
    }

    /// After held rows were lost, no savepoint may lead back to a state that had them.
    pub(super) fn fail_for_good(&mut self) {
        self.has_failed = true;
        self.savepoints.clear();
    }

    /// Removes the latest savepoint of this name, and all after it.
    fn pop_savepoint(&mut self, name: &str) -> Result<Savepoint, Problem> {
        let place = self.savepoints.iter().rposition(|savepoint| savepoint.name == name);
        let savepoint = place.and_then(|place| self.savepoints.drain(place..).next());
        savepoint.ok_or_else(|| refusal("3B001", format!("there is no savepoint {name:?}")))
    }
}

fn refusal(sqlstate: &'static str, detail: impl Into<String>) -> Problem {
    Problem::new(Code::BadStatement, detail).with_sqlstate(sqlstate)
}
