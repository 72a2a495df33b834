//! Transactions that last for several requests, which may reach different gateways.

use std::sync::Arc;

use raftduck_cluster::transaction::{Commit, CommitKey, Transaction};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{BodyDigest, Feature, limits};
use raftduck_query::{Options, Params};
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{BeginRequest, OpenedTransaction};
use raftduck_write::key;

use super::Session;

impl Session {
    /// Begins a transaction that outlasts this session, and runs the request's statements in it. `key` is that of
    /// its commit.
    pub async fn begin_detached(
        &self,
        request: &BeginRequest,
        key: Option<&str>,
    ) -> Result<OpenedTransaction, Problem> {
        self.require(Role::Write)?;
        let (control, caller) = (&self.gateway().control, self.bearer().caller.number());
        control.view().meta.require(Feature::Transactions)?;
        let key = key.map(|key| key::of_script(control, key, BodyDigest(0))).transpose()?;
        let mut duplicate = false;
        if let Some(CommitKey { home, key, .. }) = key {
            let earlier = control.router.committed(home, key, control.deadline()).await;
            duplicate = earlier.map_err(WriteError::Unwritten)?.is_some();
        }
        let started = Arc::new(Transaction::detachable(control, caller, key.map(|key| key.home)));
        {
            let mut state = self.0.state.lock();
            let open = state.begin();
            (open.is_explicit, open.started) = (true, Some(started.clone()));
        }
        if let Some(sql) = &request.sql {
            let options = Options { timeout: Some(limits::INTERNAL_TIME), ..Options::default() };
            self.run_script(sql, Params::default(), options).await?;
            self.store_held(None, false).await?;
        }
        Ok(OpenedTransaction { id: started.detach(control.deadline()).await?.to_string(), duplicate })
    }

    /// The transaction for one of its requests, which `request` tells from the others.
    pub(crate) async fn resume(&self, id: &str, request: String) -> Result<Transaction, Problem> {
        let (control, caller) = (&self.gateway().control, self.bearer().caller.number());
        Ok(Transaction::resume(control, caller, self.transaction_id(id)?, request, control.deadline()).await?)
    }

    pub async fn renew_detached(&self, id: &str) -> Result<(), Problem> {
        Ok(self.resume(id, String::new()).await?.renew(self.gateway().control.deadline()).await?)
    }

    pub async fn roll_back_detached(&self, id: &str) -> Result<(), Problem> {
        Ok(self.resume(id, String::new()).await?.abandon(self.gateway().control.deadline()).await?)
    }

    /// Returns false, and leaves it open, if another transaction has committed under the key. It can be repeated.
    pub async fn commit_detached(&self, id: &str, key: Option<&str>) -> Result<bool, Problem> {
        let (control, txn) = (&self.gateway().control, self.transaction_id(id)?);
        let key = match key {
            Some(key) => key::of_script(control, key, BodyDigest(txn.number))?,
            None => CommitKey::of_transaction(txn),
        };
        if key.home != txn.home {
            let detail = "a commit can only have the Idempotency-Key with which its transaction began";
            return Err(Problem::new(Code::BadRequest, detail));
        }
        let (session, id) = (self.clone(), id.to_owned());
        let outcome = self.to_end(async move {
            let resumed = session.resume(&id, String::new()).await?;
            Ok(resumed.commit_resumed(key, session.gateway().control.deadline()).await?)
        });
        let outcome = match outcome.await {
            Ok(Commit::Done) => return Ok(true),
            Ok(Commit::Unknown) => return Err(Problem::busy("no quorum confirmed the commit in time")),
            outcome => outcome,
        };
        // An earlier attempt may have committed it.
        let found = control.router.committed(key.home, key.key, control.deadline()).await;
        let is_own = found.map_err(WriteError::Unwritten)?.is_some_and(|found| found.body == key.body);
        if is_own { Ok(true) } else { outcome.map(|_| false) }
    }
}
