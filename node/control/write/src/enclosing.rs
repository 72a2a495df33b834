//! The transaction around a statement that takes several steps: the session's, or one of its own.

use std::sync::Arc;
use std::time::Duration;

use raftduck_cluster::control::Control;
use raftduck_cluster::transaction::{Commit, CommitKey, Transaction};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::Feature;
use raftduck_query::{Execution, StatementError, StatementRequest, Statements};
use tokio::time::Instant;

use crate::key;

const ROLLBACK_WAIT: Duration = Duration::from_secs(2);

pub(crate) struct Enclosing<'a> {
    statements: &'a Statements,
    control: Control,
    asked: StatementRequest,
    pub transaction: Arc<Transaction>,
    /// What its own transaction commits under.
    key: Option<(String, CommitKey)>,
}

impl<'a> Enclosing<'a> {
    /// None if the statement has committed under its key before.
    pub(crate) async fn begin(work: Execution<'a>) -> Result<Option<Self>, StatementError> {
        let (Execution { statements, control, .. }, mut asked) = (work, work.asked.clone());
        control.view().meta.require(Feature::Transactions)?;
        let given = asked.call.key.take();
        if let Some(transaction) = asked.call.transaction.clone() {
            return Ok(Some(Self { statements, control: control.clone(), asked, transaction, key: None }));
        }
        let key = key::of_script(control, &asked.name, asked.digest())?;
        if given.is_some() {
            match control.router.committed(key.home, key.key, asked.deadline).await.map_err(WriteError::Unwritten)? {
                Some(found) if found.body == key.body => return Ok(None),
                Some(_) => return Err(WriteError::KeyReused.into()),
                None => {}
            }
        }
        let transaction = Arc::new(Transaction::new(control, asked.call.caller.number(), Some(key.home)));
        asked.call.transaction = Some(transaction.clone());
        let (control, key) = (control.within(Some(transaction.clone())), Some((asked.name.clone(), key)));
        Ok(Some(Self { statements, control, asked, transaction, key }))
    }

    pub(crate) fn work(&self) -> Execution<'_> {
        Execution { statements: self.statements, control: &self.control, asked: &self.asked }
    }

    /// Commits or rolls back a transaction of the statement's own.
    pub(crate) async fn end<T>(self, outcome: Result<T, StatementError>) -> Result<T, StatementError> {
        let Some((name, key)) = self.key else { return outcome };
        if outcome.is_err() {
            self.transaction.roll_back();
            self.transaction.draft_ended(Instant::now() + ROLLBACK_WAIT).await;
            return outcome;
        }
        match self.transaction.commit(key, 0, self.asked.deadline).await? {
            Commit::Done => outcome,
            // Another attempt has won, perhaps with other rows.
            Commit::Duplicate | Commit::Unknown => Err(WriteError::CommitUnknown { key: name }.into()),
        }
    }
}
