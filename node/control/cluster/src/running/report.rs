//! What gateways ask each other, and their answers. Both are JSON, which a gateway of another release may read.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use raftduck_model::ledger::TxnId;
use raftduck_model::{StoreId, TableId};
use raftduck_request::caller::{Bearer, Caller};
use raftduck_wire::http::QueryInfo;
use serde::{Deserialize, Serialize};

use super::Running;
use crate::advisory::AdvisoryLock;

/// How long a store or a gateway may take to answer.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);

/// The way to a gateway.
#[derive(Clone, Copy)]
pub(crate) enum Route {
    Here,
    Through { store: StoreId, gateway: u64 },
}

// The states of a session, by PostgreSQL's names.
pub(crate) const ACTIVE: &str = "active";
pub(crate) const IDLE: &str = "idle";
pub(crate) const IN_TRANSACTION: &str = "idle in transaction";
pub(crate) const IN_FAILED_TRANSACTION: &str = "idle in transaction (aborted)";

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Question {
    /// The answer is a [`Report`].
    Sessions(Selection),
    /// The answer is a list of [`super::Total`]s.
    Totals(Selection),
    /// The answer is whether there is a session with this pid.
    Signal(i32, Signal),
}

/// Whose sessions or totals are wanted.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Selection {
    All,
    /// By [`Caller::number`].
    Caller(Option<u64>),
    Pid(i32),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Signal {
    /// Ends the session's statement.
    Cancel,
    /// Ends the session, and rolls its transaction back.
    Terminate,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub sessions: Vec<SessionInfo>,
    /// The transactions of all sessions, also of those that were not asked for, with their pids.
    pub owners: Vec<(TxnId, i32)>,
}

/// A row of `raftduck.sessions`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionInfo {
    pub(crate) pid: i32,
    pub(crate) gateway: String,
    pub(crate) protocol: Option<String>,
    pub(crate) user_name: Option<String>,
    pub(crate) client_address: Option<String>,
    pub(crate) client_port: Option<u16>,
    pub(crate) application: Option<String>,
    pub(crate) state: Option<String>,
    pub(crate) began_at: Option<String>,
    pub(crate) transaction_began_at: Option<String>,
    pub(crate) state_changed_at: Option<String>,
    pub(crate) statement_began_at: Option<String>,
    pub(crate) query_id: Option<String>,
    pub(crate) sql: Option<String>,
    pub(crate) wait: Option<String>,
    pub(crate) blocked_by: Vec<i32>,
    // The others are no columns.
    pub(crate) caller: Option<u64>,
    /// Those that are open.
    pub(crate) transactions: Vec<TxnId>,
    pub(crate) advisory_locks: BTreeSet<AdvisoryLock>,
    pub(crate) waits: Vec<LockWait>,
    /// The oldest first, each with the number that the stores know it by.
    pub(crate) queries: Vec<(u64, QueryInfo)>,
    /// None for a transaction that no gateway has reported.
    #[serde(skip)]
    pub(crate) route: Option<Route>,
}

/// A wait for another transaction.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LockWait {
    pub wanted: Wanted,
    pub since: String,
    /// It has the lock, or is ahead in the queue for it.
    pub holder: TxnId,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Wanted {
    /// Rows or unique values, of this table if it is known.
    Rows(Option<TableId>),
    /// To write to a table.
    TableToWrite(TableId),
    /// To keep all other writers out of a table.
    WholeTable(TableId),
    Advisory(AdvisoryLock),
    /// A name in the catalog, or all unique values of a table.
    Other,
}

impl LockWait {
    pub(crate) fn new(wanted: Wanted, since: Timestamp, holder: TxnId) -> Self {
        Self { wanted, since: moment(since), holder }
    }
}

/// With all digits, so that these texts are in the order of their times.
pub(crate) fn moment(time: Timestamp) -> String {
    format!("{time:.6}")
}

impl Selection {
    /// What a bearer may see and end.
    pub fn of(bearer: &Bearer) -> Self {
        // Others read what the gateway stores for a materialized view, or for a job without an author.
        let is_for_others = matches!(bearer.caller, Caller::Jobs | Caller::Views);
        if is_for_others || bearer.sees_only().is_some() { Self::Caller(bearer.caller.number()) } else { Self::All }
    }

    pub(crate) fn includes(self, caller: Option<u64>, pid: Option<i32>) -> bool {
        match self {
            Self::All => true,
            Self::Caller(wanted) => wanted == caller,
            Self::Pid(wanted) => Some(wanted) == pid,
        }
    }
}

impl Running {
    pub(crate) fn answer(&self, question: Question) -> serde_json::Result<Vec<u8>> {
        match question {
            Question::Sessions(selection) => serde_json::to_vec(&self.report(selection)),
            Question::Totals(selection) => serde_json::to_vec(&self.totals.list(selection)),
            Question::Signal(pid, signal) => {
                let session = self.session(pid);
                match (&session, signal) {
                    (Some(session), Signal::Cancel) => session.cancel(),
                    (Some(session), Signal::Terminate) => session.terminate(),
                    (None, _) => {}
                }
                serde_json::to_vec(&session.is_some())
            }
        }
    }

    pub(crate) fn report(&self, selection: Selection) -> Report {
        let mut report = Report::default();
        for session in self.sessions() {
            report.owners.extend(session.transactions().into_iter().map(|txn| (txn, session.pid)));
            if session.is_in(selection) {
                report.sessions.extend(session.info());
            }
        }
        report
    }
}
