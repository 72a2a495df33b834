//! Volumes of all earlier levels can be opened, with their rows, catalog and keys, and with log entries that are in no
//! checkpoint.
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use raftduck_model::Feature;
use raftduck_model::meta::LEVEL;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::launch::TOKEN;
use raftduck_tests::{volume, wait};
use raftduck_wire::client::{Client, KeyIs, Rows, RowsOptions};
use raftduck_wire::http::{NewJob, RowsAnswer, SqlRequest, media};
use serde_json::{Value, from_str, json};
use tokio::runtime::Runtime;

pub(crate) mod shop;

const PARTITIONS: u32 = 2;
const ROWS: usize = 5_000;

const TABLES: [&str; 10] = [
    "CREATE TABLE every (k BIGINT NOT NULL, b BOOLEAN, i1 TINYINT, i2 SMALLINT, i4 INTEGER, h HUGEINT, u1 UTINYINT, \
     u2 USMALLINT, u4 UINTEGER, u8 UBIGINT, f4 FLOAT, f8 DOUBLE, d DECIMAL(20, 4), s VARCHAR, x BLOB, dt DATE, tm TIME, \
     ts TIMESTAMP, iv INTERVAL, id UUID, l INTEGER[], st STRUCT(a INTEGER, b VARCHAR)) PARTITIONED BY (k)",
    "INSERT INTO every VALUES (1, true, -1, -2, -3, 99999999999999999999999999999999999999, 1, 2, 3, \
     18446744073709551615, 1.5, -2.25, 1234567890123456.7891, 'Zürich', '\\xAA\\x00'::BLOB, '2013-01-02', '03:04:05.6', \
     '2013-01-02 03:04:05.678901', INTERVAL 3 DAY, '00112233-4455-6677-8899-aabbccddeeff', [1, NULL, 3], \
     {'a': 1, 'b': 'x'})",
    "INSERT INTO every (k) VALUES (2)",
    "CREATE TABLE gone (a BIGINT)",
    "DROP TABLE gone",
    "CREATE TABLE many (n BIGINT, word VARCHAR) PARTITIONED BY (n)",
    "INSERT INTO many VALUES (-1, 'gone'), (-2, 'gone')",
    "DELETE FROM many WHERE n = -1",
    "CREATE TABLE everywhere (a BIGINT) WITH (replicated)",
    "INSERT INTO everywhere VALUES (5)",
];

/// From this level on, the volumes have a row and a key with a value of this length, which takes several rows in the
/// file.
const LONG_LEVEL: u32 = 5;
const LONG: usize = 40_000;

/// A key that is the lease of two others. One was added before the last checkpoint, and one after it.
const LEASE: &str = "held/by";
const LEASED: [&str; 2] = ["held/before", "held/after"];

/// These are only in the log, since no checkpoint follows them.
const CHANGES: [&str; 2] = ["DELETE FROM many WHERE n < 0", "UPDATE many SET word = 'changed' WHERE n % 1000 = 7"];

/// What volumes have from [`Feature::Catalog`] on, before the last checkpoint.
const OBJECTS: [&str; 13] = [
    "CREATE SCHEMA app",
    "CREATE TYPE app.mood AS ENUM ('low', 'high')",
    "CREATE TABLE app.typed (id SERIAL, tz TIMESTAMPTZ, ns TIMESTAMP_NS, j JSON, m MAP(VARCHAR, INTEGER), e app.mood, \
     a INTEGER[2])",
    "INSERT INTO app.typed (tz, ns, j, m, e, a) VALUES ('2013-01-02 03:04:05+01', '2013-01-02 03:04:05.123456789', \
     '[7]', MAP {'k': 8}, 'high', [1, 9])",
    "CREATE TABLE app.draft (id BIGINT PRIMARY KEY, spare INTEGER, label VARCHAR, score VARCHAR)",
    "INSERT INTO app.draft VALUES (1, 0, 'one', '1'), (2, 0, 'two', '2')",
    "ALTER TABLE app.draft DROP COLUMN spare",
    "ALTER TABLE app.draft RENAME COLUMN label TO name",
    "ALTER TABLE app.draft RENAME TO users",
    "CREATE MACRO app.shout(word) AS upper(word)",
    "CREATE VIEW app.scores AS SELECT id, app.shout(name) AS name, score FROM users",
    "COMMENT ON VIEW app.scores IS 'kept'",
    "INSERT OR REPLACE INTO app.users VALUES (1, 'first', '1')",
];
/// Their changes after it.
const OBJECT_CHANGES: [&str; 3] = [
    "INSERT INTO app.users VALUES (3, 'three', '3')",
    "ALTER TABLE app.users ALTER score TYPE INTEGER USING score::INTEGER * 10",
    "INSERT OR REPLACE INTO app.users VALUES (2, 'second', 5)",
];

/// The volumes that a release wrote, if that of its level is from an earlier commit. These have `MAINTAINED` too.
const RELEASES: [(&str, u32); 1] = [("92085f8a", 8)];

/// Objects that gateways keep up to date, and the rows that reach them after the last checkpoint.
const MAINTAINED: &str = "
    CREATE TABLE app.visits (ts TIMESTAMP, page VARCHAR) WITH (sort_key = 'page', retention = '100 years');
    INSERT INTO app.visits VALUES ('2024-01-01', 'a'), ('2024-01-02', 'a');
    CREATE MATERIALIZED VIEW app.pages WITH (keep_history) AS SELECT page, count(*) AS n FROM app.visits GROUP BY ALL;
    CREATE MATERIALIZED VIEW app.earlier WITH (refresh = 'manual') AS SELECT count(*) AS m FROM app.visits";
const LATE_VISIT: &str = "INSERT INTO app.visits VALUES ('2024-01-03', 'a')";

/// From [`Feature::Transactions`] on. The transactions before the last checkpoint, each in a session of its own. The last
/// two stay open.
const TRANSACTIONS: [&str; 5] = [
    "CREATE TABLE app.accounts (id INTEGER PRIMARY KEY, balance INTEGER) WITH (history = '100 years');
     INSERT INTO app.accounts SELECT i, 100 FROM range(10) AS r(i)",
    "BEGIN; UPDATE app.accounts SET balance = 90 WHERE id < 2; UPDATE app.accounts SET balance = 110 WHERE id IN (2, 3); COMMIT",
    "BEGIN; DELETE FROM app.accounts WHERE id < 5; UPDATE app.accounts SET balance = 0; ROLLBACK",
    "BEGIN; DELETE FROM app.accounts WHERE id = 4; UPDATE app.accounts SET balance = 200 WHERE id = 5",
    "BEGIN; DELETE FROM app.accounts WHERE id = 6; UPDATE app.accounts SET balance = 0 WHERE id = 7",
];
/// How they go on after it. The last one never ends.
const LATE_STEPS: [&str; 5] = [
    "SELECT 1",
    "BEGIN; UPDATE app.accounts SET balance = 50 WHERE id = 8; SAVEPOINT s; DELETE FROM app.accounts WHERE id < 4;
     ROLLBACK TO s; UPDATE app.accounts SET balance = 150 WHERE id = 9; COMMIT",
    "BEGIN; DELETE FROM app.accounts WHERE id < 4; ROLLBACK",
    "COMMIT",
    "INSERT INTO app.accounts VALUES (10, 1), (11, 1); DELETE FROM app.accounts WHERE id = 0",
];

/// From [`Feature::Declarations`] on, before the last checkpoint and after it.
const DECLARED: [&str; 2] = [
    "CREATE TABLE app.members (mail VARCHAR UNIQUE, age INTEGER CONSTRAINT adult CHECK (age >= 18), tags JSONB);
     INSERT INTO app.members VALUES ('a', 20, '[1]')",
    "INSERT INTO app.members VALUES ('b', 30, '[2]')",
];

/// From [`Feature::Lineage`] on, after the last checkpoint.
const SWAP: &str = "
    CREATE TABLE app.notes (owner VARCHAR) WITH (history = '100 years'); INSERT INTO app.notes VALUES ('ada');
    CREATE MATERIALIZED VIEW app.kept WITH (refresh = 'manual') AS FROM app.notes;
    CREATE ROLE guest; GRANT USAGE ON SCHEMA app TO guest; GRANT SELECT ON app.kept TO guest;
    ALTER TABLE app.notes ENABLE ROW LEVEL SECURITY; ALTER TABLE app.notes RENAME TO old_notes;
    CREATE TABLE app.notes (owner VARCHAR) WITH (history = '100 years')";

/// From [`Feature::DeclaredTypes`] on, before the last checkpoint and after it.
const USER_TYPES: [&str; 2] = [
    "CREATE DOMAIN app.age AS INTEGER DEFAULT 18 CHECK (VALUE > 0); CREATE TYPE app.rank AS ENUM ('low', 'high');
     CREATE TABLE app.staff (age app.age, mood app.rank); INSERT INTO app.staff (mood) VALUES ('high')",
    "ALTER TYPE app.rank ADD VALUE 'mid' BEFORE 'high'",
];

/// Queries whose results must equal those of the build that wrote the volume.
const QUERIES: [&str; 4] = [
    "SELECT * FROM every ORDER BY k",
    "SELECT count(*), sum(n), count(DISTINCT word), min(late), max(late), count(late) FROM many",
    "SELECT n, word, late FROM many WHERE n % 1000 = 7 ORDER BY n",
    "SHOW TABLES",
];

fn fixture(name: &str) -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join(format!("fixtures/volume-{name}"))
}

async fn insert(client: &Client, key: &str, from: usize) -> RowsAnswer {
    let rows: Vec<Value> = (from..from + ROWS).map(|n| json!({"n": n, "word": format!("word {}", n % 321)})).collect();
    let body = serde_json::to_vec(&rows).unwrap().into();
    let rows = Rows { body, content_type: media::JSON };
    let options = RowsOptions { key: Some(key.to_owned()), ..RowsOptions::default() };
    client.insert("many", &rows, &options).await.unwrap()
}

async fn answers(client: &Client) -> Value {
    let mut answers = Vec::new();
    for question in QUERIES {
        let answer: Value = client.statement(&SqlRequest::new(question), None).await.unwrap();
        answers.push(json!({"sql": question, "columns": answer["columns"], "rows": answer["rows"]}));
    }
    json!(answers)
}

async fn check_objects(client: &Client) {
    let scores = json!([[1, "FIRST", 10], [2, "SECOND", 5], [3, "THREE", 30]]);
    assert_eq!(rows(client, "FROM app.scores ORDER BY id").await.unwrap(), scores);
    let comment = "SELECT comment FROM duckdb_views() WHERE view_name = 'scores'";
    assert_eq!(rows(client, comment).await.unwrap(), json!([["kept"]]));
    let typed = "SELECT hour(tz), ns::VARCHAR, j->>0, m['k'], e > 'low'::app.mood, a[2] FROM app.typed";
    assert_eq!(rows(client, typed).await.unwrap(), json!([[2, "2013-01-02 03:04:05.123456789", "7", 8, true, 9]]));
    for sql in ["INSERT OR IGNORE INTO app.users (id) VALUES (1), (3)", "INSERT INTO app.typed (e) VALUES ('low')"] {
        client.insert_sql(&SqlRequest::new(sql), None).await.unwrap();
    }
    let counts = "SELECT count(DISTINCT id), (SELECT count(*) FROM app.users) FROM app.typed";
    assert_eq!(rows(client, counts).await.unwrap(), json!([[2, 3]]));
}

async fn check_transactions(client: &Client) {
    let balances = "SELECT list(balance ORDER BY id) FROM app.accounts";
    let committed = json!([[[90, 90, 110, 110, 200, 100, 100, 50, 150]]]);
    assert_eq!(rows(client, balances).await.unwrap(), committed);
    let opened = client.value("accounts/opened").await.unwrap().unwrap().0;
    let earlier = format!("{balances} AT (TIMESTAMP => '{}')", str::from_utf8(&opened).unwrap());
    assert_eq!(rows(client, &earlier).await.unwrap(), json!([[vec![100; 10]]]));
    // This waits until the open transaction is given up and undone.
    let update = SqlRequest::new("UPDATE app.accounts SET balance = balance");
    assert_eq!(client.insert_sql(&update, None).await.unwrap().rows, 9);
    assert_eq!(rows(client, balances).await.unwrap(), committed);
}

/// Returns the session of each of [`TRANSACTIONS`].
async fn begin_transactions(cluster: &Cluster, client: &Client) -> Vec<tokio_postgres::Client> {
    let (url, mut sessions) =
        (format!("postgres://anyone:{TOKEN}@{}/raftduck", cluster.postgres_address(0)), Vec::new());
    for sql in TRANSACTIONS {
        let (session, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        session.batch_execute(sql).await.unwrap();
        if sessions.is_empty() {
            // A new leader's stamps are up to a second ahead of the clock.
            tokio::time::sleep(Duration::from_secs(2)).await;
            client.put("accounts/opened", jiff::Timestamp::now().to_string(), KeyIs::Absent).await.unwrap();
        }
        sessions.push(session);
    }
    sessions
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn a_volume_of_any_level_is_opened_and_goes_on() {
    // All levels at once, since most of the time is spent waiting. A panic names its thread.
    thread::scope(|scope| {
        let levels = (1..=LEVEL).map(|level| (format!("level-{level}"), level));
        for (name, level) in levels.chain(RELEASES.map(|(commit, level)| (commit.to_owned(), level))) {
            let thread = thread::Builder::new().name(name.clone());
            thread.spawn_scoped(scope, move || Runtime::new().unwrap().block_on(check_volume(&name, level))).unwrap();
        }
    });
}

async fn check_volume(name: &str, level: u32) {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("volume");
    volume::unpack(&fixture(name).join("volume"), &data).unwrap();
    let mut cluster = Cluster::reopen(&data, PARTITIONS).await.unwrap();
    let client = cluster.retrying_client().unwrap();
    assert_eq!(cluster.status().await.unwrap().level, level, "the fixture is of another level");
    let expected: Value = serde_json::from_slice(&std::fs::read(fixture(name).join("answers.json")).unwrap()).unwrap();
    if Feature::Lineage.is_at(level) {
        assert_eq!(rows(&client, "FROM app.kept").await.unwrap(), json!([["ada"]]));
        assert_eq!(rows(&client, "SET ROLE guest; FROM app.kept").await.unwrap(), json!([]));
        let error = rows(&client, "FROM app.notes AT (TIMESTAMP => '2026-01-01')").await.unwrap_err();
        assert!(format!("{error:#}").contains("replaced"), "{error:#}");
    }
    if Feature::DeclaredTypes.is_at(level) {
        let script = "ALTER TYPE app.rank ADD VALUE 'top'; ALTER TABLE app.staff ADD since app.age;
            INSERT INTO app.staff (mood) VALUES ('top'), ('mid'); SELECT list(mood ORDER BY mood), min(since) FROM app.staff";
        assert_eq!(rows(&client, script).await.unwrap(), json!([[["mid", "high", "top"], 18]]));
    }
    if Feature::KeyValues.is_at(level) {
        assert_eq!(client.value("before/checkpoint").await.unwrap().unwrap().0, "1");
        assert_eq!(client.value("after").await.unwrap().unwrap().0, "2");
        assert_eq!(client.value("gone").await.unwrap(), None);
    }
    if level >= LONG_LEVEL {
        assert_eq!(client.value("long").await.unwrap().unwrap().0.len(), LONG);
    }
    if Feature::Leases.is_at(level) {
        for key in LEASED {
            assert_eq!(client.value(key).await.unwrap().unwrap().0, "5", "{key}");
        }
        client.delete(LEASE, KeyIs::Anything).await.unwrap();
        for key in LEASED {
            assert_eq!(client.value(key).await.unwrap(), None, "{key}");
        }
    }
    if Feature::ReplicatedTables.is_at(level) {
        assert_eq!(rows(&client, "SELECT a FROM everywhere").await.unwrap(), json!([[5]]));
    }
    if Feature::Catalog.is_at(level) {
        check_objects(&client).await;
    } else {
        assert_eq!(client.ddl("CREATE SCHEMA app").await.unwrap_err().code(), Some("not_supported"));
    }
    if level > 8 || RELEASES.contains(&(name, level)) {
        assert_eq!(rows(&client, "FROM app.pages, app.earlier").await.unwrap(), json!([["a", 3, 2]]));
        let jobs =
            "SELECT jobs.queue, state, schedule FROM raftduck.jobs, raftduck.schedules WHERE jobs.queue = 'mail'";
        assert_eq!(rows(&client, jobs).await.unwrap(), json!([["mail", "ready", "digest"]]));
    }
    if Feature::Transactions.is_at(level) {
        check_transactions(&client).await;
    }
    if Feature::Declarations.is_at(level) {
        for (values, is_valid) in [("'a', 40", false), ("'b', 40", false), ("'c', 17", false), ("'c', 40", true)] {
            let insert = SqlRequest::new(format!("INSERT INTO app.members (mail, age) VALUES ({values})"));
            assert_eq!(client.insert_sql(&insert, None).await.is_ok(), is_valid, "{values}");
        }
    }
    assert_eq!(answers(&client).await, expected);
    // Idempotency keys from before and after the last checkpoint are known.
    for (key, from) in [("first", 0), ("second", ROWS)] {
        assert!(insert(&client, key, from).await.duplicate, "{key}");
    }
    assert!(!insert(&client, "third", 2 * ROWS).await.duplicate);
    client.ddl("ALTER TABLE many ADD COLUMN later BIGINT DEFAULT 4").await.unwrap();
    let update = SqlRequest::new("UPDATE many SET word = 'since' WHERE n = 8");
    assert_eq!(client.insert_sql(&update, None).await.is_ok(), Feature::Rewrite.is_at(level));
    cluster.finalise().await.unwrap();
    assert_eq!(client.insert_sql(&update, None).await.unwrap().rows, 1);
    if Feature::Catalog.is_at(level) {
        // Below level 10, the column has not recorded the name of its type.
        let script = "ALTER TYPE app.mood ADD VALUE 'new'; INSERT INTO app.typed (e) VALUES ('new'); SELECT max(e) FROM app.typed";
        assert_eq!(rows(&client, script).await.unwrap(), json!([["new"]]));
    }
    client.ddl("CREATE TABLE new (a BIGINT) WITH (replicated)").await.unwrap();
    client.put("since", "3", KeyIs::Absent).await.unwrap();
    cluster.kill_all().unwrap();
    cluster.restart().await.unwrap();
    let counted = rows(&client, "SELECT count(*), sum(later) FROM many").await.unwrap();
    assert_eq!(counted, json!([[3 * ROWS, (12 * ROWS).to_string()]]));
    assert_eq!(client.value("since").await.unwrap().unwrap().0, "3");
    client.ddl("DROP TABLE new").await.unwrap();
    client.ddl("UNDROP TABLE new").await.unwrap();
}

#[tokio::test]
async fn views_that_level_9_cannot_read_wait_for_level_10() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("volume");
    volume::unpack(&fixture("level-9").join("volume"), &data).unwrap();
    let cluster = Cluster::reopen(&data, PARTITIONS).await.unwrap();
    let client = cluster.retrying_client().unwrap();
    client.ddl("CREATE TABLE calls (t INTEGER, ms DOUBLE)").await.unwrap();
    let views = [
        "VIEW up AS FROM promql('up')",
        "VIEW filled AS SELECT time_bucket_gapfill(10, t, 0, 30), locf(max(ms)) FROM calls GROUP BY 1",
        "VIEW spread AS SELECT percentile_agg(ms) FROM calls",
        "MATERIALIZED VIEW p95 WITH (refresh = 'incremental') AS SELECT approx_quantile(ms, 0.95) FROM calls",
        "MATERIALIZED VIEW pairs WITH (refresh = 'incremental') AS SELECT count(*) FROM calls JOIN many ON t = n",
    ];
    let create = async |view| client.statement::<Value>(&SqlRequest::new(format!("CREATE {view}")), None).await;
    for view in views {
        assert!(create(view).await.is_err(), "{view}");
    }
    cluster.finalise().await.unwrap();
    for view in views {
        create(view).await.expect(view);
    }
}

/// For an earlier release, set `RAFTDUCK_BIN` to its program and `FIXTURE` to its commit.
#[tokio::test]
#[ignore = "writes the fixture: run it by name when a release raises the level, and commit the directory for ever"]
async fn a_volume_of_this_level_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("volume");
    let config = ClusterConfig { workers: 1, partitions: PARTITIONS, ..ClusterConfig::default() };
    let mut cluster = Cluster::start_with_data(config, |_| Some(data.clone())).await.unwrap();
    let client = cluster.retrying_client().unwrap();
    for statement in TABLES.into_iter().chain(OBJECTS).chain([MAINTAINED, DECLARED[0], USER_TYPES[0]]) {
        let _: Value = client.statement(&SqlRequest::new(statement), None).await.unwrap();
    }
    insert(&client, "first", 0).await;
    client.ddl("ALTER TABLE many ADD COLUMN late VARCHAR DEFAULT 'as ever'").await.unwrap();
    let long = format!("UPDATE many SET word = repeat('long', {}) WHERE n = 8", LONG / 4);
    client.insert_sql(&SqlRequest::new(long), None).await.unwrap();
    client.put("long", "x".repeat(LONG), KeyIs::Absent).await.unwrap();
    for key in ["before/checkpoint", "gone"] {
        client.put(key, "1", KeyIs::Absent).await.unwrap();
    }
    client.put(LEASE, "4", KeyIs::Absent).await.unwrap();
    client.put_with_lease(LEASED[0], "5", LEASE, KeyIs::Absent).await.unwrap();
    client.add_jobs("mail", &from_str::<Vec<NewJob>>(r#"[{"payload": 1}]"#).unwrap(), None).await.unwrap();
    client
        .schedule("yearly", "digest", &from_str(r#"{"cron": "0 0 1 1 *", "job": {"payload": 2}}"#).unwrap())
        .await
        .unwrap();
    let sessions = begin_transactions(&cluster, &client).await;
    // What was written so far goes into DuckDB's file. What follows is only in the log.
    cluster.process(Role::Worker(0)).unwrap().terminate().unwrap();
    cluster.restart().await.unwrap();
    for (session, sql) in sessions.iter().zip(LATE_STEPS) {
        session.batch_execute(sql).await.unwrap();
    }
    // A release of a table and the record of a killed transaction, both only in the log.
    let released = "BEGIN; SAVEPOINT s; DELETE FROM app.users; ROLLBACK TO s; LOCK TABLE app.typed";
    sessions[0].batch_execute(released).await.unwrap();
    let id: String = sessions[0].query_one("SHOW TRANSACTION", &[]).await.unwrap().get(0);
    sessions[1].batch_execute(&format!("KILL TRANSACTION '{id}'")).await.unwrap();
    insert(&client, "second", ROWS).await;
    for change in
        CHANGES.into_iter().chain(OBJECT_CHANGES).chain([LATE_VISIT, DECLARED[1], USER_TYPES[1]]).chain(SWAP.split(';'))
    {
        let _: Value = client.statement(&SqlRequest::new(change), None).await.unwrap();
    }
    client.put("after", "2", KeyIs::Absent).await.unwrap();
    client.put_with_lease(LEASED[1], "5", LEASE, KeyIs::Absent).await.unwrap();
    client.delete("gone", KeyIs::Anything).await.unwrap();
    client.put_with_ttl("ends", "3", Duration::from_millis(1), KeyIs::Anything).await.unwrap();
    wait::until("the value ended", TIMEOUT, async || client.value("ends").await.unwrap().is_none().then_some(()))
        .await
        .unwrap();
    let answers = answers(&client).await;
    cluster.kill_all().unwrap();
    let to = fixture(&std::env::var("FIXTURE").unwrap_or_else(|_| format!("level-{LEVEL}")));
    volume::pack(&data, &to.join("volume")).unwrap();
    std::fs::write(to.join("answers.json"), serde_json::to_vec_pretty(&answers).unwrap()).unwrap();
}
