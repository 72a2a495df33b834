//! The anomalies of Martin Kleppmann's Hermitage suite, with the outcomes that PostgreSQL has.

use std::sync::Arc;

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig};
use tokio_postgres::Client;

use super::transactions::{outcome, wait_for_waiter};
use super::{connect, lines};

/// Each line of a case is `session: statement => outcome`. An outcome is rows or a SQLSTATE, and two of them are for
/// READ COMMITTED and for REPEATABLE READ. After `waits`, the session's `resumes` has the statement's outcome. The table
/// begins with the rows 1|10 and 2|20.
const CASES: &[(&str, &str)] = &[
    (
        "G0, write cycles",
        "1: UPDATE t SET v = 11 WHERE id = 1
         2: UPDATE t SET v = 12 WHERE id = 1 => waits
         1: UPDATE t SET v = 21 WHERE id = 2
         1: COMMIT
         2: resumes =>  / 40001
         1: FROM t ORDER BY id => 1|11 2|21
         2: UPDATE t SET v = 22 WHERE id = 2 =>  / 25P02
         2: COMMIT
         1: FROM t ORDER BY id => 1|12 2|22 / 1|11 2|21",
    ),
    (
        "G1a, aborted reads",
        "1: UPDATE t SET v = 101 WHERE id = 1
         2: FROM t ORDER BY id => 1|10 2|20
         1: ROLLBACK
         2: FROM t ORDER BY id => 1|10 2|20",
    ),
    (
        "G1b, intermediate reads",
        "1: UPDATE t SET v = 101 WHERE id = 1
         2: FROM t ORDER BY id => 1|10 2|20
         1: UPDATE t SET v = 11 WHERE id = 1
         1: COMMIT
         2: FROM t ORDER BY id => 1|11 2|20 / 1|10 2|20",
    ),
    (
        "G1c, circular information flow",
        "1: UPDATE t SET v = 11 WHERE id = 1
         2: UPDATE t SET v = 22 WHERE id = 2
         1: FROM t WHERE id = 2 => 2|20
         2: FROM t WHERE id = 1 => 1|10
         1: COMMIT
         2: COMMIT
         1: FROM t ORDER BY id => 1|11 2|22",
    ),
    (
        "OTV, observed transaction vanishes",
        "1: UPDATE t SET v = 11 WHERE id = 1
         1: UPDATE t SET v = 19 WHERE id = 2
         2: UPDATE t SET v = 12 WHERE id = 1 => waits
         1: COMMIT
         2: resumes =>  / 40001
         3: FROM t WHERE id = 1 => 1|11
         2: UPDATE t SET v = 18 WHERE id = 2 =>  / 25P02
         3: FROM t WHERE id = 2 => 2|19
         2: COMMIT
         3: FROM t ORDER BY id => 1|12 2|18 / 1|11 2|19",
    ),
    (
        "PMP, predicate-many-preceders",
        "1: FROM t WHERE v = 30
         2: INSERT INTO t VALUES (3, 30)
         2: COMMIT
         1: FROM t WHERE v % 3 = 0 => 3|30 / ",
    ),
    (
        "PMP with a write predicate",
        "1: UPDATE t SET v = v + 10
         2: DELETE FROM t WHERE v = 20 => waits
         1: COMMIT
         2: resumes =>  / 40001
         2: FROM t WHERE v = 20 => 1|20 / 25P02",
    ),
    (
        "P4, lost update",
        "1: FROM t WHERE id = 1 => 1|10
         2: FROM t WHERE id = 1 => 1|10
         1: UPDATE t SET v = 11 WHERE id = 1
         2: UPDATE t SET v = 11 WHERE id = 1 => waits
         1: COMMIT
         2: resumes =>  / 40001",
    ),
    (
        "P4 with an upsert",
        "2: FROM t WHERE id = 1 => 1|10
         1: UPDATE t SET v = 11 WHERE id = 1
         1: COMMIT
         2: INSERT OR REPLACE INTO t VALUES (1, 11) =>  / 40001",
    ),
    (
        "G-single, read skew",
        "1: FROM t WHERE id = 1 => 1|10
         2: UPDATE t SET v = 12 WHERE id = 1
         2: UPDATE t SET v = 18 WHERE id = 2
         2: COMMIT
         1: FROM t WHERE id = 2 => 2|18 / 2|20",
    ),
    (
        "G-single with predicates",
        "1: FROM t WHERE v % 5 = 0 ORDER BY id => 1|10 2|20
         2: UPDATE t SET v = 12 WHERE v = 10
         2: COMMIT
         1: FROM t WHERE v % 3 = 0 => 1|12 / ",
    ),
    (
        "G-single with a write predicate",
        "1: FROM t WHERE id = 1 => 1|10
         2: UPDATE t SET v = 12 WHERE id = 1
         2: UPDATE t SET v = 18 WHERE id = 2
         2: COMMIT
         1: DELETE FROM t WHERE v = 20 =>  / 40001",
    ),
    (
        "G2-item, write skew",
        "1: FROM t ORDER BY id => 1|10 2|20
         2: FROM t ORDER BY id => 1|10 2|20
         1: UPDATE t SET v = 11 WHERE id = 1
         2: UPDATE t SET v = 21 WHERE id = 2
         1: COMMIT
         2: COMMIT
         1: FROM t ORDER BY id => 1|11 2|21",
    ),
    (
        "G2, anti-dependency cycles",
        "1: FROM t WHERE v % 3 = 0
         2: FROM t WHERE v % 3 = 0
         1: INSERT INTO t VALUES (3, 30)
         2: INSERT INTO t VALUES (4, 42)
         1: COMMIT
         2: COMMIT
         1: FROM t WHERE v % 3 = 0 ORDER BY id => 3|30 4|42",
    ),
    (
        "a key that another transaction inserts",
        "1: INSERT INTO t VALUES (3, 30)
         2: INSERT INTO t VALUES (3, 31) => waits
         1: COMMIT
         2: resumes => 23505",
    ),
    (
        "a key that another transaction gives back",
        "1: INSERT INTO t VALUES (3, 30)
         2: INSERT INTO t VALUES (3, 31) => waits
         1: ROLLBACK
         2: resumes
         2: FROM t WHERE id = 3 => 3|31",
    ),
    (
        "a row that another transaction gives a new key",
        "1: UPDATE t SET id = 3 WHERE id = 1
         2: UPDATE t SET v = 11 WHERE v = 10 => waits
         1: COMMIT
         2: resumes =>  / 40001
         2: FROM t ORDER BY id => 2|20 3|11 / 25P02",
    ),
    (
        "a row's next version is no duplicate of it",
        "1: UPDATE t SET v = 11 WHERE id = 1
         2: UPDATE t SET id = 1, v = v + 1 WHERE id = 1 => waits
         1: COMMIT
         2: resumes =>  / 40001
         2: FROM t WHERE id = 1 => 1|12 / 25P02
         2: UPDATE t SET id = 2 WHERE id = 1 => 23505 / 25P02",
    ),
    (
        "P4 with a MERGE",
        "1: UPDATE t SET v = 11 WHERE id = 1
         2: MERGE INTO t USING (SELECT 1 AS i) s ON id = i WHEN MATCHED THEN UPDATE SET v = v + 1 => waits
         1: COMMIT
         2: resumes =>  / 40001
         2: FROM t WHERE id = 1 => 1|12 / 25P02",
    ),
    (
        "TRUNCATE locks its table",
        "1: TRUNCATE t
         2: INSERT INTO t VALUES (3, 30) => waits
         1: COMMIT
         2: resumes
         2: COMMIT
         1: FROM t => 3|30",
    ),
    (
        "a deadlock",
        "1: UPDATE t SET v = 11 WHERE id = 1
         2: UPDATE t SET v = 22 WHERE id = 2
         1: UPDATE t SET v = 21 WHERE id = 2 => waits
         2: UPDATE t SET v = 12 WHERE id = 1 => 40P01
         1: resumes
         1: FROM t ORDER BY id => 1|11 2|21",
    ),
];

async fn run(admin: &Client, sessions: &[Arc<Client>], case: &str, level: usize) -> Result<()> {
    admin.batch_execute("CREATE OR REPLACE TABLE t (id INTEGER PRIMARY KEY, v INTEGER)").await?;
    admin.batch_execute("INSERT INTO t VALUES (1, 10), (2, 20)").await?;
    for session in sessions {
        lines(session, &format!("BEGIN ISOLATION LEVEL {}", ["READ COMMITTED", "REPEATABLE READ"][level])).await?;
    }
    let mut waiting = None;
    for line in case.lines().map(str::trim) {
        let (step, expected) = line.split_once(" =>").unwrap_or((line, ""));
        let expected = expected.split('/').nth(level).unwrap_or(expected).trim();
        let (session, sql) = (sessions[step[..1].parse::<usize>()? - 1].clone(), step[3..].to_owned());
        if expected == "waits" {
            waiting = Some(tokio::spawn(async move { outcome(&session, &sql).await }));
            wait_for_waiter(admin).await?;
            continue;
        }
        let found = match waiting.take_if(|_| sql == "resumes") {
            Some(waiting) => waiting.await?,
            None => outcome(&session, &sql).await,
        };
        ensure!(found == expected, "`{line}` gives `{found}`");
    }
    for session in sessions {
        session.batch_execute("ROLLBACK").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn both_levels_have_the_outcomes_of_postgresql() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 4, partitions: 6, ..ClusterConfig::default() }).await?;
    let (admin, mut sessions) = (connect(&cluster).await?, Vec::new());
    for _ in 0..3 {
        sessions.push(Arc::new(connect(&cluster).await?));
    }
    for (name, case) in CASES {
        for level in 0..2 {
            run(&admin, &sessions, case, level)
                .await
                .map_err(|error| error.context(format!("{name}, level {level}")))?;
        }
    }
    Ok(())
}
