use raftduck_model::ColumnType;

use super::*;
use crate::answer::{record_batch, string_array};
use crate::caller::Auth;
use crate::route::testkit::{Cluster, cluster};
use crate::testkit::{column, table};

/// A session of the token `token` with these rights, in a cluster with the table `t`.
async fn session(rights: &str) -> (Cluster, Session) {
    let (cluster, file) = (cluster().await, tempfile::NamedTempFile::new().unwrap());
    cluster.tell(&table(vec![column("k", ColumnType::Varchar)]));
    std::fs::write(file.path(), format!("token {rights}\n")).unwrap();
    let auth = Auth::load(None, Some(file.path())).unwrap();
    let gateway = Gateway::new(cluster.control().into(), auth, CancellationToken::new());
    (cluster, gateway.session(gateway.authenticate(Some(b"token")).unwrap(), "test", DatabaseName::Own).unwrap())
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

#[tokio::test]
async fn one_token_cannot_take_all_sessions() {
    let (_cluster, first) = session("read").await;
    let open = || first.gateway().session(first.bearer().clone(), "test", DatabaseName::Own);
    let most = first.gateway().limits().connections;
    let mut others: Vec<_> = (0..most).map_while(|_| open().ok()).collect();
    assert!(others.len() + 1 < most);
    assert_eq!(open().err().map(|problem| problem.sqlstate()), Some("53300"));
    others.pop();
    assert!(open().is_ok());
}
