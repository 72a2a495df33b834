use bytes::Bytes;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::KeyTransaction;
use raftduck_cluster::route::testkit::{Cluster, cluster};
use raftduck_cluster::testkit::{column, control_with, partition, seen, store, table};
use raftduck_cluster::view::{GroupView, Leader};
use raftduck_jobs::{Call, JobId};
use raftduck_model::kv::{self, Change, Expiry};
use raftduck_model::{ColumnType, GroupId};
use raftduck_request::answer::{record_batch, string_array};
use raftduck_request::caller::Auth;
use raftduck_wire::http::{Consistency, JobState, STATEMENTS};
use raftduck_wire::proto::store::Role as RaftRole;
use tokio_util::sync::CancellationToken;

use super::*;

/// A session of the token `token` with these rights, in a cluster with the table `t`.
async fn session(rights: &str) -> (Cluster, Session) {
    let cluster = cluster().await;
    cluster.tell(&table(vec![column("k", ColumnType::Varchar)]));
    let session = session_of(cluster.control(), rights);
    (cluster, session)
}

fn session_of(control: Control, rights: &str) -> Session {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("token {rights}\n")).unwrap();
    let auth = Auth::load(None, Some(file.path())).unwrap();
    let gateway = Gateway::new(control.into(), auth, CancellationToken::new());
    gateway.session(gateway.auth.bearer(Some(b"token")).unwrap(), "test", DatabaseName::Own).unwrap()
}

/// Returns the SQLSTATE of an error.
async fn run(session: &Session, sql: &str) -> Result<(), &'static str> {
    let outcome = session.execute(&Statement::parse(sql).unwrap(), Params::default(), Options::default()).await;
    outcome.map(drop).map_err(|problem| problem.sqlstate())
}

const INSERT: &str = "INSERT INTO t (k) VALUES ('a')";

#[tokio::test]
async fn a_token_without_the_right_cannot_write() {
    for rights in ["read", "admin keys=a"] {
        let (cluster, session) = session(rights).await;
        for sql in [
            INSERT,
            "INSERT INTO t FROM t",
            "UPDATE t SET k = 'b'",
            "DELETE FROM t",
            "EXPLAIN DELETE FROM t",
            "DROP TABLE t",
            "CREATE TABLE u AS FROM t",
        ] {
            assert_eq!(run(&session, sql).await, Err("42501"), "{rights}: {sql}");
        }
        let rows = record_batch(vec![("k", string_array(["a"]))]).unwrap();
        let written = session.write(&table(vec![column("k", ColumnType::Varchar)]), rows).await;
        assert_eq!(written.unwrap_err().code(), Code::Forbidden);
        assert_eq!(cluster.truth.lock().rows(), 0);
    }
}

#[tokio::test]
async fn a_timeout_blames_a_missing_majority_only_if_one_is_missing() {
    for (follower, code) in [(Some(RaftRole::Follower), Code::StatementTimeout), (None, Code::NoLeader)] {
        let mut view = seen([Some(RaftRole::Leader), follower, None]);
        Arc::make_mut(&mut view.meta).replicas = partition(1).replicas;
        view.leaders.insert(GroupId::META, Leader { store: store(1), term: 1, ready: true });
        for reported in view.stores.values_mut() {
            reported.groups.insert(GroupId::META, GroupView { role: RaftRole::Follower, ..GroupView::default() });
        }
        // None of these stores ever answers.
        let session = session_of(control_with(view), "write");
        run(&session, "SET statement_timeout = '3ms'").await.unwrap();
        let insert = Statement::parse("INSERT INTO t VALUES ('a')").unwrap();
        let problem = session.execute(&insert, Params::default(), Options::default()).await.err().unwrap();
        assert_eq!((problem.code(), problem.sqlstate()), (code, "57014"), "{problem:?}");
        assert!(problem.to_string().starts_with("the statement was given up after 3 ms"), "{problem:?}");
        assert_eq!(format!("{problem:?}").contains("majority"), follower.is_none(), "{problem:?}");
    }
}

fn refusal<T>(outcome: Result<T, Problem>) -> Option<Code> {
    outcome.err().map(|problem| problem.code())
}

async fn change(session: &Session, then: Vec<Change>) -> Option<Code> {
    refusal(session.change_keys(KeyTransaction { then, ..KeyTransaction::default() }, None).await)
}

fn put(key: &'static [u8]) -> Change {
    Change { key: key.into(), value: Some(Bytes::new()) }
}

#[tokio::test]
async fn a_token_without_the_right_changes_no_key_and_no_queue() {
    for rights in ["read", "read keys=a queues=q", "admin keys=b queues=r", "admin tables=t"] {
        let (_cluster, session) = session(rights).await;
        let mut refusals = vec![change(&session, vec![put(b"a")]).await];
        refusals.push(refusal(session.complete_jobs("q", Vec::new()).await));
        for call in [
            Call::Add { request: JobId(1), body: None, jobs: Vec::new() },
            Call::Lease(serde_json::from_str("{}").unwrap()),
            Call::CancelAll(JobState::Ready),
            Call::Delete(JobId(1)),
            Call::Unschedule("nightly".to_owned()),
        ] {
            refusals.push(refusal(session.call_queue("q".to_owned(), call).await));
        }
        assert_eq!(refusals, [Some(Code::Forbidden); 7], "{rights}");
    }
}

#[tokio::test]
async fn a_limited_token_reaches_only_its_own_keys_and_queues() {
    let (_cluster, session) = session("admin keys=a/mine queues=mine").await;
    let refusals = [
        refusal(session.key("a/b", Consistency::Stale).await),
        refusal(session.keys("a/", "", 1, true, Consistency::Stale).await),
        refusal(session.watch_keys("a/", false, None).await),
        refusal(session.call_queue("q".to_owned(), Call::Look).await),
        refusal(session.call_queue("mine".to_owned(), Call::Queues).await),
        refusal(session.queues().await),
        refusal(session.schedule("q", "nightly".to_owned()).await),
        refusal(session.watch_jobs("q", None).await),
        change(&session, vec![put(b"a/mine"), kv::with_lease(b"a/mine", b"a/b")]).await,
        change(&session, vec![put(b"a/mine"), Change { key: Expiry::mark(b"a/b"), value: None }]).await,
    ];
    assert_eq!(refusals, [Some(Code::Forbidden); 10]);
    assert_eq!(
        change(&session, vec![put(b"a/mine"), put(raftduck_maintenance::archive::RESTORING)]).await,
        Some(Code::BadRequest)
    );
}

#[tokio::test]
async fn a_token_with_bounds_requeues_no_statements() {
    let (_cluster, session) = session("write time=1s").await;
    for call in [Call::Requeue(JobId(1)), Call::RequeueAll(JobState::Dead)] {
        assert_eq!(refusal(session.call_queue(STATEMENTS.to_owned(), call).await), Some(Code::Forbidden));
    }
}

#[tokio::test]
async fn an_implicit_transaction_writes_at_its_end_unless_it_failed() {
    let (cluster, session) = session("write").await;
    for (fails, expected) in [(true, 0), (false, 2)] {
        session.begin_implicit();
        run(&session, INSERT).await.unwrap();
        run(&session, INSERT).await.unwrap();
        assert_eq!(cluster.truth.lock().rows(), 0);
        if fails {
            session.fail();
        }
        session.end_implicit().await.unwrap();
        assert_eq!(cluster.truth.lock().rows(), expected);
    }
}

#[tokio::test]
async fn held_rows_are_not_written_under_another_definition() {
    let (cluster, session) = session("write").await;
    session.begin_implicit();
    run(&session, INSERT).await.unwrap();
    let mut altered = table(vec![column("k", ColumnType::Varchar), column("v", ColumnType::BigInt)]);
    altered.version.0 += 1;
    cluster.tell(&altered);
    assert_eq!(session.end_implicit().await.unwrap_err().code(), Code::TableDropped);
    assert_eq!(cluster.truth.lock().rows(), 0);
}

#[tokio::test]
async fn a_failed_transaction_accepts_only_a_rollback_which_restores_its_settings() {
    let (_cluster, session) = session("write").await;
    for (sql, expected, name) in [
        ("BEGIN READ ONLY", Ok(()), ""),
        ("SET application_name = a", Ok(()), "a"),
        ("SAVEPOINT s", Ok(()), "a"),
        ("SET application_name = b", Ok(()), "b"),
        (INSERT, Err("25006"), "b"),
        ("SELECT 1", Err("25P02"), "b"),
        ("ROLLBACK TO missing", Err("3B001"), "b"),
        ("ROLLBACK TO s", Ok(()), "a"),
        ("SET LOCAL application_name = c", Ok(()), "c"),
        ("COMMIT", Ok(()), "a"),
        (INSERT, Ok(()), "a"),
    ] {
        assert_eq!(
            (run(&session, sql).await, session.setting("application_name").unwrap()),
            (expected, name.to_owned()),
            "{sql}"
        );
    }
}

#[test]
fn a_chain_leaves_a_transaction_open() {
    let script = ["BEGIN", "COMMIT AND CHAIN", "COMMIT"].map(|sql| Statement::parse(sql).unwrap());
    assert!(leaves_transaction_open(&script[..2]) && !leaves_transaction_open(&script));
}

#[tokio::test]
async fn one_token_cannot_take_all_sessions() {
    let (_cluster, first) = session("read").await;
    let open = || first.gateway().session(Bearer::clone(&first.bearer()), "test", DatabaseName::Own);
    let most = first.gateway().limits().connections;
    let mut others: Vec<_> = (0..most).map_while(|_| open().ok()).collect();
    assert!(others.len() + 1 < most);
    assert_eq!(open().err().map(|problem| problem.sqlstate()), Some("53300"));
    others.pop();
    assert!(open().is_ok());
}
