//! A session as others see it, and what they can do to it.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};

use jiff::Timestamp;
use parking_lot::Mutex;
use raftduck_model::ledger::TxnId;
use raftduck_request::caller::{Bearer, Caller, Peer};
use raftduck_request::meter::Meter;
use raftduck_wire::http::QueryInfo;
use tokio_util::sync::CancellationToken;

use super::Running;
use super::report::{ACTIVE, IDLE, IN_FAILED_TRANSACTION, IN_TRANSACTION, LockWait, Selection, SessionInfo, moment};
use super::statement::{Listing, RunningStatement};
use crate::advisory::AdvisoryLock;
use crate::keeper::{Party, State};

/// What only the session itself knows. It is asked for this when somebody looks.
#[derive(Default)]
pub struct SessionStatus {
    /// The setting `application_name`, if it has one.
    pub application: Option<String>,
    /// The time of the BEGIN of its open transaction.
    pub transaction_began: Option<Timestamp>,
    pub has_failed: bool,
    /// Those that it holds, by itself or by its transaction.
    pub advisory_locks: BTreeSet<AdvisoryLock>,
}

/// It is listed until it is dropped. Its statements keep it alive.
pub struct ListedSession {
    pub(super) running: Arc<Running>,
    /// Random, so that one that has ended is not mistaken for a later one, here or on another gateway.
    pub pid: i32,
    pub(super) caller: Caller,
    user_name: String,
    protocol: &'static str,
    peer: Peer,
    began: Timestamp,
    pub terminated: CancellationToken,
    /// The parent of the tokens of all statements since the last cancellation.
    cancelled: Mutex<CancellationToken>,
    status: Box<dyn Fn() -> SessionStatus + Send + Sync>,
    work: Mutex<Work>,
}

#[derive(Clone, Default)]
struct Work {
    /// The oldest first. There are several if results are still open.
    statements: Vec<Arc<RunningStatement>>,
    last: Option<Arc<RunningStatement>>,
    /// When a statement last began or ended.
    changed: Option<Timestamp>,
    /// Its transactions. Those that have ended stay until the next begins, since their locks outlast them by a moment.
    parties: Vec<Party>,
    waits: Vec<Weak<LockWait>>,
}

fn is_over(party: &Party) -> bool {
    matches!(*party.state.borrow(), State::Left | State::RolledBack)
}

impl Running {
    /// Adds a session to the list.
    pub fn open(
        self: &Arc<Self>,
        bearer: &Bearer,
        protocol: &'static str,
        status: impl Fn() -> SessionStatus + Send + Sync + 'static,
    ) -> Arc<ListedSession> {
        let terminated = CancellationToken::new();
        let mut session = ListedSession {
            running: self.clone(),
            pid: 0,
            caller: bearer.caller,
            user_name: bearer.name().to_owned(),
            protocol,
            peer: bearer.peer.clone(),
            began: Timestamp::now(),
            cancelled: Mutex::new(terminated.child_token()),
            terminated,
            status: Box::new(status),
            work: Mutex::default(),
        };
        loop {
            session.pid = rand::random_range(1..i32::MAX);
            if let Entry::Vacant(entry) = self.sessions.lock().entry(session.pid) {
                let session = Arc::new(session);
                entry.insert(Arc::downgrade(&session));
                return session;
            }
        }
    }
}

impl ListedSession {
    /// Lists a statement, whose text has no secrets.
    pub fn begin(self: &Arc<Self>, id: Option<String>, sql: &str, meter: Meter) -> Listing {
        let statement = Arc::new(RunningStatement::new(id, sql, meter, self.cancelled().child_token()));
        let mut work = self.work.lock();
        work.statements.push(statement.clone());
        (work.last, work.changed) = (Some(statement.clone()), Some(statement.began));
        Listing { session: self.clone(), statement }
    }

    pub(super) fn end(&self, statement: &Arc<RunningStatement>) {
        let mut work = self.work.lock();
        work.statements.retain(|other| !Arc::ptr_eq(other, statement));
        work.changed = Some(Timestamp::now());
    }

    pub(crate) fn note_transaction(&self, party: Party) {
        let parties = &mut self.work.lock().parties;
        parties.retain(|party| !is_over(party));
        parties.push(party);
    }

    /// The wait is listed until the result is dropped.
    pub(crate) fn note_wait(&self, wait: LockWait) -> Arc<LockWait> {
        let (wait, waits) = (Arc::new(wait), &mut self.work.lock().waits);
        waits.retain(|wait| wait.strong_count() > 0);
        waits.push(Arc::downgrade(&wait));
        wait
    }

    /// The token that the next [`Self::cancel`] cancels.
    pub fn cancelled(&self) -> CancellationToken {
        self.cancelled.lock().clone()
    }

    /// Cancels the statement that runs, and the results that are still open.
    pub fn cancel(&self) {
        std::mem::replace(&mut *self.cancelled.lock(), self.terminated.child_token()).cancel();
        self.statements().iter().for_each(|statement| statement.cancel());
    }

    /// Cancels its statements with this id, and returns their number.
    pub(super) fn cancel_statements(&self, id: &str) -> u32 {
        let mut statements = self.statements();
        statements.retain(|statement| statement.id() == id);
        // The others wait with the session's token.
        if statements.iter().all(|statement| statement.is_query()) {
            statements.iter().for_each(|statement| statement.cancel());
        } else {
            self.cancel();
        }
        statements.len() as u32
    }

    /// Rolls its transactions back, unless they are committing, and refuses all that follows.
    pub(super) fn terminate(&self) {
        // Nobody would open the gateway's own sessions again.
        if matches!(self.caller, Caller::Anonymous | Caller::Token(_)) {
            self.terminated.cancel();
        }
        self.cancel();
        self.work.lock().parties.iter().for_each(|party| _ = State::end(&party.state, State::RolledBack));
    }

    fn statements(&self) -> Vec<Arc<RunningStatement>> {
        self.work.lock().statements.clone()
    }

    /// The transactions for whose locks it is to blame.
    pub(super) fn transactions(&self) -> Vec<TxnId> {
        self.work.lock().parties.iter().map(|party| party.id).collect()
    }

    pub(super) fn is_in(&self, selection: Selection) -> bool {
        selection.includes(self.caller.number(), Some(self.pid))
    }

    /// Its statements that read tables.
    pub(super) fn queries(&self) -> Vec<QueryInfo> {
        let statements = self.statements().into_iter().filter(|statement| statement.is_query());
        statements.map(|statement| self.describe(&statement, &(self.status)())).collect()
    }

    fn describe(&self, statement: &RunningStatement, status: &SessionStatus) -> QueryInfo {
        QueryInfo {
            pid: Some(self.pid),
            gateway: Some(self.running.name.clone()),
            user_name: Some(self.user_name.clone()),
            client_address: self.client_address(),
            application: self.application(status),
            ..statement.info()
        }
    }

    fn client_address(&self) -> Option<String> {
        self.peer.address.map(|address| address.to_string())
    }

    fn application(&self, status: &SessionStatus) -> Option<String> {
        status.application.clone().or_else(|| self.peer.agent.as_deref().map(str::to_owned))
    }

    /// None once it is terminated and does nothing, though its client may not have noticed.
    pub(super) fn info(&self) -> Option<SessionInfo> {
        let Work { statements, last, changed, parties, waits } = self.work.lock().clone();
        let waits: Vec<_> = waits.iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone).collect();
        let is_active = !statements.is_empty() || !waits.is_empty();
        if self.terminated.is_cancelled() && !is_active {
            return None;
        }
        let status = (self.status)();
        let state = match status.transaction_began {
            _ if is_active => ACTIVE,
            None => IDLE,
            Some(_) if status.has_failed => IN_FAILED_TRANSACTION,
            Some(_) => IN_TRANSACTION,
        };
        let query = |statement: &Arc<RunningStatement>| {
            let info = QueryInfo { memory_bytes: statement.process_bytes(), ..self.describe(statement, &status) };
            (statement.number(), info)
        };
        let (queries, shown) = (statements.iter().map(query).collect(), statements.last().or(last.as_ref()));
        Some(SessionInfo {
            pid: self.pid,
            gateway: self.running.name.clone(),
            protocol: Some(self.protocol.to_owned()),
            user_name: Some(self.user_name.clone()),
            client_address: self.client_address(),
            client_port: self.peer.port,
            application: self.application(&status),
            state: Some(state.to_owned()),
            began_at: Some(moment(self.began)),
            transaction_began_at: status.transaction_began.or(statements.first().map(|first| first.began)).map(moment),
            state_changed_at: Some(moment(changed.unwrap_or(self.began))),
            statement_began_at: shown.map(|statement| moment(statement.began)),
            query_id: shown.map(|statement| statement.id()),
            sql: shown.map(|statement| statement.sql.clone()),
            caller: self.caller.number(),
            transactions: parties.iter().filter(|party| !is_over(party)).map(|party| party.id).collect(),
            advisory_locks: status.advisory_locks,
            waits,
            queries,
            ..SessionInfo::default()
        })
    }
}

impl Drop for ListedSession {
    fn drop(&mut self) {
        self.running.sessions.lock().remove(&self.pid);
    }
}
