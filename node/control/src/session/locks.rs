//! The locks that a client asks for: those of tables, and advisory ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
pub use raftduck_cluster::advisory::AdvisoryLock;
use raftduck_cluster::catalog::with_current_catalog;
use raftduck_cluster::transaction::{Claim, LockRequest, Transaction, wait_for_table, wait_for_writers};
use raftduck_cluster::waiter::Party;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::Feature;
use raftduck_model::catalog::{ObjectKind, ObjectName};
use raftduck_query::{Execution, Options, Params, Statement, StatementError, StatementRequest};
use raftduck_request::caller::Bearer;
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::ParsedStatement;
use raftduck_sql::head::TableLocks;
use raftduck_write::ddl;
use raftduck_write::dml::for_update::{check_unchanged, restricted_tables};

use super::{Inner, Session};

/// The most advisory locks of a session, and of its transaction.
const MOST_LOCKS: usize = 1_024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockScope {
    Session,
    Transaction,
}

/// The advisory locks that outlast a session's transactions.
pub(super) struct SessionLocks {
    /// It writes nothing, and is alive for as long as the session has such locks.
    holder: Arc<Transaction>,
    /// How often each was taken.
    counts: BTreeMap<AdvisoryLock, u64>,
}

impl Inner {
    /// Those that the session or its transaction holds.
    pub(super) fn advisory_locks(&self) -> BTreeSet<AdvisoryLock> {
        let own = self.locks.lock().as_ref().map(|locks| locks.holder.clone());
        let started = self.state.lock().transaction.as_ref().and_then(|open| open.started.clone());
        own.into_iter().chain(started).flat_map(|holder| holder.advisory_locks()).collect()
    }
}

impl Session {
    /// A request that only has the session's rights and timeout.
    pub(crate) fn bare_request(&self, options: &Options) -> Result<StatementRequest, Problem> {
        let mut asked = self.request(&Statement::parse("SELECT 1")?, Params::default(), options)?;
        asked.call.transaction = self.started();
        Ok(asked)
    }

    /// Waits for a transaction that has altered the table of a write, since its columns give parameters their types.
    pub(super) async fn wait_for_new_columns(&self, asked: &StatementRequest) -> Result<(), Problem> {
        let meta = self.control().view().meta.clone();
        let table = asked.head.written_table().and_then(|name| meta.find_table(name, &self.search_path()));
        let committed = self.gateway().control.view().meta.clone();
        if let Some(table) =
            table.filter(|old| committed.stored_table(old.id).is_some_and(|new| new.version > old.version))
        {
            let (control, started) =
                (&self.waiting(Some(asked)), self.in_transaction(|open| open.started.clone()).flatten());
            wait_for_table(control, started.as_deref(), table.id, Claim::Shared, asked.deadline).await?;
        }
        Ok(())
    }

    /// LOCK TABLE.
    pub(super) async fn lock_tables(&self, locks: &TableLocks, options: &Options) -> Result<(), Problem> {
        if !locks.tables.is_empty() && self.has_transactions() && self.started().is_none() {
            return Err(Problem::new(Code::BadStatement, "LOCK TABLE needs a transaction").with_sqlstate("25P01"));
        }
        self.lock(&locks.tables, locks.nowait, options).await
    }

    /// Takes the locks of FOR UPDATE and its kin, and then makes the statement a part of the open transaction.
    pub(super) async fn lock_and_join(
        &self,
        mut asked: StatementRequest,
        locks: &TableLocks,
        options: &Options,
    ) -> Result<StatementRequest, Problem> {
        let (meta, path) = (self.catalog().await?, self.search_path());
        // The other names are those of functions and of WITH.
        let exists = |name: &&ObjectName| {
            meta.occupant(ObjectKind::Table, &meta.resolve(ObjectKind::Table, name, &path)).is_some()
        };
        let tables: Vec<_> = locks.tables.iter().filter(exists).cloned().collect();
        self.lock(&tables, locks.nowait, options).await?;
        asked.call.bearer = Bearer::clone(&self.bearer());
        let warn = |text| self.0.notices.warn(text);
        asked.call.for_update = restricted_tables(&self.control().view().meta, &self.search_path(), locks, warn);
        if let ParsedStatement::Catalog(_) | ParsedStatement::CreateMaterializedView(_) = *asked.head {
            self.0.notices.warn("FOR UPDATE and FOR SHARE are left out of a definition: its readers lock nothing");
            asked.call.for_update.clear();
        }
        let (asked, control) = (self.join(asked).await?, &self.control());
        for table in &tables {
            let check =
                || check_unchanged(Execution { control, statements: &self.gateway().statements, asked: &asked }, table);
            with_current_catalog(control, asked.deadline, true, StatementError::staleness, check).await?;
        }
        Ok(asked)
    }

    /// Outside of a transaction, it only waits until the tables are free.
    async fn lock(&self, tables: &[ObjectName], nowait: bool, options: &Options) -> Result<(), Problem> {
        if tables.is_empty() {
            return Ok(());
        }
        self.require(Role::Write)?;
        let mut asked = self.bare_request(options)?;
        self.catalog().await?.require(Feature::Transactions)?;
        if nowait {
            Arc::make_mut(&mut asked.call.settings).set("lock_timeout", "1ms")?;
        }
        let (control, deadline) = (&self.waiting(Some(&asked)), asked.deadline);
        let work = Execution { control, statements: &self.gateway().statements, asked: &asked };
        let attempt = || async {
            let asked = &*work.begin_attempt().await?;
            if asked.call.transaction.is_some() {
                return ddl::lock(Execution { asked, ..work }, tables).await;
            }
            for name in tables {
                let table = work.target(&control.view().meta, name)?.id;
                wait_for_table(control, None, table, Claim::Exclusive, deadline).await?;
                wait_for_writers(control, table, deadline).await?;
            }
            Ok(())
        };
        Ok(with_current_catalog(control, deadline, true, StatementError::staleness, attempt).await?)
    }

    /// The transaction that holds the session's advisory locks, if it has any.
    pub(super) fn advisory_party(&self) -> Option<Party> {
        self.0.locks.lock().as_ref()?.holder.party()
    }

    fn new_holder(&self) -> Arc<Transaction> {
        Arc::new(Transaction::new(&self.listed_control(), self.bearer().caller.number(), None))
    }

    /// Returns false if another session holds it, unless this one `waits`.
    pub fn take_advisory_lock(
        &self,
        lock: AdvisoryLock,
        scope: LockScope,
        waits: bool,
    ) -> BoxFuture<'_, Result<bool, Problem>> {
        Box::pin(self.or_fail(async move {
            self.bearer().role.require(Role::Write)?;
            self.gateway().control.view().meta.require(Feature::Transactions)?;
            let asked = self.bare_request(&Options::default())?;
            let holder = match scope {
                LockScope::Session => self.0.locks.lock().as_ref().map(|locks| locks.holder.clone()),
                LockScope::Transaction => asked.call.transaction.clone(),
            };
            let holder = holder.unwrap_or_else(|| self.new_holder());
            if holder.lock_count() >= MOST_LOCKS {
                return Err(Problem::new(
                    Code::TooLarge,
                    format!("a session holds at most {MOST_LOCKS} advisory locks"),
                ));
            }
            let (name, deadline, control) = (&lock.name(), asked.deadline, self.waiting(Some(&asked)));
            let statement = waits.then_some(&control);
            let request = LockRequest { name, claim: lock.claim(), session: Some(self.0.id), statement, deadline };
            match holder.lock(request).await {
                Err(WriteError::Blocked { .. }) if !waits => return Ok(false),

                taken => taken?,
            }
            if scope == LockScope::Session {
                let mut locks = self.0.locks.lock();
                *locks
                    .get_or_insert(SessionLocks { holder, counts: BTreeMap::new() })
                    .counts
                    .entry(lock)
                    .or_default() += 1;
            } else if asked.call.transaction.is_none() {
                release(&holder).await;
            }
            Ok(true)
        }))
    }

    /// Returns whether the session has held it.
    pub fn release_advisory_lock(&self, lock: AdvisoryLock) -> BoxFuture<'_, Result<bool, Problem>> {
        Box::pin(self.or_fail(async move {
            let (holder, kept) = {
                let mut locks = self.0.locks.lock();
                let Some(SessionLocks { holder, counts }) = locks.as_mut().filter(|it| it.counts.contains_key(&lock))
                else {
                    self.0.notices.warn("the session does not hold this advisory lock");
                    return Ok(false);
                };
                counts.entry(lock.clone()).and_modify(|count| *count -= 1);
                counts.retain(|_, count| *count > 0);
                let left = (holder.clone(), counts.keys().find(|held| held.key == lock.key).map(AdvisoryLock::claim));
                locks.take_if(|locks| locks.counts.is_empty());
                left
            };
            holder.unlock(&lock.name(), kept, self.gateway().control.deadline()).await?;
            Ok(true)
        }))
    }

    pub async fn release_advisory_locks(&self) {
        let locks = self.0.locks.lock().take();
        if let Some(locks) = locks {
            release(&locks.holder).await;
        }
    }

    /// Fails once if others may have taken the session's advisory locks.
    pub(super) fn check_advisory_locks(&self) -> Result<(), Problem> {
        match self.0.locks.lock().take_if(|locks| locks.holder.check_alive().is_err()) {
            Some(_) => Err(Problem::new(Code::LeaseOver, "the session has lost its advisory locks").hint(
                "they end after 12 hours, by KILL TRANSACTION, or when the gateway loses touch with the workers",
            )),
            None => Ok(()),
        }
    }
}

/// Rolls a transaction back, and returns when others can take its named locks.
pub(super) async fn release(transaction: &Transaction) {
    transaction.roll_back();
    if let Some(release) = transaction.release_locks() {
        // It goes on if the client leaves.
        let _ = tokio::spawn(release).await;
    }
}
