//! Puts together what the gateways say of their sessions, the stores of their queries, and the partitions of their
//! transactions. These answer at slightly different times.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures::future::{BoxFuture, join};
use jiff::Timestamp;
use raftduck_model::Feature;
use raftduck_model::ledger::TxnId;
use raftduck_request::caller::Auth;
use raftduck_wire::http::QueryInfo;
use raftduck_wire::proto::store::{QueryActivity, query_activity};
use tokio::time::Instant;

use super::gateways::Gateways;
use crate::control::Control;
use crate::running::oldest_first;
use crate::running::report::{IN_TRANSACTION, PATIENCE, Question, Report, Selection, SessionInfo, Wanted, moment};
use crate::transaction::{self, OpenTransaction};

/// The sessions of all gateways.
#[derive(Default)]
pub struct Survey {
    pub sessions: Vec<SessionInfo>,
    /// Tells the user what is missing.
    pub gaps: Vec<String>,
    /// The pids of the sessions that transactions belong to.
    pub(crate) owners: HashMap<TxnId, i32>,
}

impl Survey {
    /// What the gateways report. It needs no quorum.
    pub fn of_gateways(control: &Control, selection: Selection) -> BoxFuture<'_, Self> {
        Box::pin(async move {
            let mut gateways = Gateways::find(control).await;
            let mut survey = Self::default();
            for (route, report) in gateways.ask::<Report>(control, Question::Sessions(selection)).await {
                survey.owners.extend(report.owners);
                survey.sessions.extend(report.sessions.into_iter().map(|it| SessionInfo { route: Some(route), ..it }));
            }
            survey.add_waits(&gateways.queries);
            Self { gaps: gateways.gaps, ..survey }
        })
    }

    /// Also has a session for each transaction that no gateway reports, so that it can be found and ended like any:
    /// those of the HTTP API, of a gateway's upkeep, and of missing gateways. `tokens` has the names of their users.
    pub fn with_transactions<'a>(
        control: &'a Control,
        selection: Selection,
        tokens: Option<&'a Auth>,
    ) -> BoxFuture<'a, Self> {
        Box::pin(async move {
            if !control.view().meta.has(Feature::Transactions) {
                return Self::of_gateways(control, selection).await;
            }
            let listed = transaction::list(control, Instant::now() + PATIENCE);
            let (mut survey, listed) = join(Self::of_gateways(control, selection), listed).await;
            let mut open = listed.unwrap_or_else(|error| {
                survey.gaps.push(format!("transactions without a session are missing: {error}"));
                Vec::new()
            });
            let awaited: HashSet<_> = open.iter().filter_map(|open| open.waits_for).collect();
            open.retain(|open| {
                let matters = open.owner.is_detached || !open.tables.is_empty() || awaited.contains(&open.id);
                let is_selected = selection.includes(open.owner.caller, Some(survey.pid_of(open.id)));
                matters && is_selected && !survey.owners.contains_key(&open.id)
            });
            for open in open {
                let user_name = open.owner.caller.and_then(|caller| name_of(caller, control, tokens));
                let session = SessionInfo { user_name, ..survey.session_for(open) };
                survey.sessions.push(session);
            }
            survey
        })
    }

    /// The running statements, the oldest first.
    pub fn queries(&self) -> Vec<QueryInfo> {
        let queries = self.sessions.iter().flat_map(|session| &session.queries);
        oldest_first(queries.map(|(_, query)| query.clone()))
    }

    /// That of its session. Without one, it is made of the random bits of the id, so that all gateways agree on it.
    pub(crate) fn pid_of(&self, txn: TxnId) -> i32 {
        self.owners.get(&txn).copied().unwrap_or((txn.number as u32 >> 1).max(1).cast_signed())
    }

    fn session_for(&self, OpenTransaction { id, owner, begun, waits_for, .. }: OpenTransaction) -> SessionInfo {
        let began = Timestamp::from_microsecond(begun.unix_micros() as i64).ok().map(moment);
        SessionInfo {
            pid: self.pid_of(id),
            gateway: owner.gateway,
            protocol: owner.is_detached.then(|| "http".to_owned()),
            state: owner.is_detached.then(|| IN_TRANSACTION.to_owned()),
            began_at: began.clone(),
            transaction_began_at: began,
            wait: waits_for.map(|_| "lock".to_owned()),
            blocked_by: Vec::from_iter(waits_for.map(|holder| self.pid_of(holder))),
            caller: owner.caller,
            transactions: vec![id],
            ..SessionInfo::default()
        }
    }

    /// Completes the sessions and their statements with whom they wait for, and with their parts on the stores.
    pub(crate) fn add_waits(&mut self, on_stores: &[QueryActivity]) {
        let mut parts = HashMap::<u64, Vec<&QueryActivity>>::new();
        on_stores.iter().for_each(|part| parts.entry(part.statement).or_default().push(part));
        let mut sessions = std::mem::take(&mut self.sessions);
        for session in &mut sessions {
            for (number, query) in &mut session.queries {
                add_parts(query, parts.get(&*number).map(Vec::as_slice).unwrap_or_default());
            }
            let holders: BTreeSet<_> = session.waits.iter().map(|wait| self.pid_of(wait.holder)).collect();
            session.blocked_by = Vec::from_iter(holders);
            session.wait = session.waits.first().map(|wait| wait_for(&wait.wanted).to_owned());
            // The earlier ones are only open results.
            if let Some((_, newest)) = session.queries.last_mut() {
                session.wait = session.wait.take().or(newest.wait.take());
                (newest.wait, newest.blocked_by) = (session.wait.clone(), session.blocked_by.clone());
            }
        }
        self.sessions = sessions;
    }
}

fn wait_for(wanted: &Wanted) -> &'static str {
    match wanted {
        Wanted::Rows(_) => "row",
        Wanted::Advisory(_) => "advisory",
        Wanted::TableToWrite(_) | Wanted::WholeTable(_) | Wanted::Other => "lock",
    }
}

/// A statement has the memory of all of its parts beside that on its gateway, and is as far as the slowest.
fn add_parts(query: &mut QueryInfo, parts: &[&QueryActivity]) {
    query.memory_bytes =
        parts.iter().map(|part| part.memory_bytes).chain(query.memory_bytes).reduce(u64::saturating_add);
    query.progress = parts.iter().filter_map(|part| part.progress).reduce(f64::min);
    let wait = parts.iter().find_map(|part| match part.wait() {
        query_activity::Wait::Nothing => None,
        query_activity::Wait::Slot => Some("slot".to_owned()),
        query_activity::Wait::Memory => Some("memory".to_owned()),
    });
    query.wait = wait.or(query.wait.take());
}

fn name_of(caller: u64, control: &Control, tokens: Option<&Auth>) -> Option<String> {
    let of_user = control.view().meta.access.role_by_id(caller).map(|(name, _)| name.clone());
    of_user.or_else(|| {
        let bearer = tokens?.bearers().into_iter().find(|bearer| bearer.caller.number() == Some(caller))?;
        Some(bearer.name().to_owned())
    })
}
