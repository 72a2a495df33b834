use futures::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use raftduck_model::PartitionId;
use raftduck_model::ledger::TxnId;
use raftduck_request::caller::{Bearer, Role};
use raftduck_request::meter::Meter;
use raftduck_wire::proto::store::{QueryActivity, query_activity};
use tokio::sync::watch;

use super::*;
use crate::activity::{Survey, signal};
use crate::keeper::{Party, State};
use crate::testkit;
use crate::view::ClusterView;

fn open(running: &Arc<Running>, caller: u64) -> Arc<ListedSession> {
    running.open(&Bearer::new(Caller::Token(caller), Role::Write), "test", SessionStatus::default)
}

fn begin(session: &Arc<ListedSession>, id: &str) -> (Listing, RunningQuery) {
    let listing = session.begin(Some(id.to_owned()), "SELECT 1", Meter::default());
    let query = session.running.query(listing.statement.clone());
    (listing, query)
}

fn party(number: u64) -> Party {
    Party { id: TxnId { home: PartitionId(1), number }, state: watch::Sender::default() }
}

#[tokio::test]
async fn each_token_sees_and_ends_its_own_queries_only() {
    let running = Arc::new(Running::default());
    let (first, second) = (begin(&open(&running, 1), "a"), begin(&open(&running, 2), "a"));
    let count = |selection| running.report(selection).sessions.len();
    assert_eq!([Selection::All, Selection::Caller(Some(1)), Selection::Caller(Some(3))].map(count), [2, 1, 0]);
    assert_eq!(running.cancel("a", Some(Caller::Token(3))), 0);
    assert_eq!(running.cancel("b", None), 0);
    assert_eq!(running.cancel("a", Some(Caller::Token(1))), 1);
    assert_eq!(first.1.run(std::future::pending::<()>()).await, None);
    assert_eq!(second.1.run(async { 5 }).await, Some(5));
    drop(first);
    assert_eq!((count(Selection::All), running.count()), (1, 1));
}

#[test]
fn the_gateways_own_list_has_only_the_statements_that_read() {
    let running = Arc::new(Running::default());
    let (own, other) = (open(&running, 1), open(&running, 2));
    let _upload = own.begin(Some("upload".to_owned()), "UPLOAD t", Meter::default());
    let _queries = (begin(&own, "own"), begin(&other, "other"));
    let ids = Vec::from_iter(running.queries(Selection::Caller(Some(1))).into_iter().map(|query| query.id));
    assert_eq!(ids, ["own"]);
    assert_eq!(running.queries(Selection::All).len(), 2);
}

#[tokio::test]
async fn cancelling_a_query_drops_its_result_even_if_the_client_does_not_read() {
    let running = Arc::new(Running::default());
    let (told, hears) = tokio::sync::oneshot::channel::<()>();
    let endless = stream::pending().map(move |piece| {
        let _held = &told;
        piece
    });
    let (_listing, query) = begin(&open(&running, 1), "a");
    let mut rows = query.answer(endless.boxed());
    assert!(rows.next().now_or_never().is_none());
    assert_eq!(running.cancel("a", None), 1);
    assert!(hears.await.is_err(), "what the rows held is gone");
    assert!(rows.next().await.unwrap().is_err());
    drop(rows);
    assert_eq!(running.count(), 0);
}

#[test]
fn a_statement_shows_whom_it_waits_for_and_its_parts_on_the_stores() {
    let running = Arc::new(Running::default());
    let (holder, waiter, held) = (open(&running, 1), open(&running, 2), party(8));
    holder.note_transaction(held.clone());
    let (listing, _query) = begin(&waiter, "a");
    let part = |wait: query_activity::Wait, progress| QueryActivity {
        statement: listing.statement.number(),
        wait: wait.into(),
        progress: Some(progress),
        memory_bytes: 100,
    };
    let parts = [part(query_activity::Wait::Nothing, 0.5), part(query_activity::Wait::Memory, 0.25)];
    let seen = || {
        let report = running.report(Selection::Caller(Some(2)));
        let mut survey =
            Survey { sessions: report.sessions, gaps: Vec::new(), owners: report.owners.into_iter().collect() };
        survey.add_waits(&parts);
        survey.queries().remove(0)
    };
    let wait = waiter.note_wait(LockWait::new(Wanted::Rows(None), Timestamp::now(), held.id));
    assert_eq!((seen().wait.as_deref(), seen().blocked_by), (Some("row"), vec![holder.pid]));
    drop(wait);
    let query = seen();
    assert_eq!((query.wait.as_deref(), query.progress, query.memory_bytes), (Some("memory"), Some(0.25), Some(200)));
    assert!(query.blocked_by.is_empty());
}

#[tokio::test]
async fn only_its_user_and_an_admin_can_terminate_a_session() {
    let control = testkit::control_with(ClusterView::default());
    let (session, held) = (open(&control.running, 1), party(8));
    session.note_transaction(held.clone());
    let send = |caller, role, what| signal(&control, &Bearer::new(Caller::Token(caller), role), session.pid, what);
    assert_eq!(send(2, Role::Write, Signal::Terminate).await.unwrap_err().sqlstate(), "42501");
    assert!(send(1, Role::Read, Signal::Cancel).await.unwrap());
    assert!(!session.cancelled().is_cancelled() && *held.state.borrow() == State::Open);
    assert!(send(2, Role::Admin, Signal::Terminate).await.unwrap());
    assert!(session.cancelled().is_cancelled() && *held.state.borrow() == State::RolledBack);
    assert!(send(2, Role::Admin, Signal::Terminate).await.is_err(), "no store says that no other gateway has it");
}
