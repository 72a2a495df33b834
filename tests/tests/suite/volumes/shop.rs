//! The database in the volume and the backup of 343a1d38, which `fixtures/volume-343a1d38/write.sh` has written.

use anyhow::Result;
use raftduck_tests::cluster::Cluster;
use raftduck_tests::launch::TOKEN;
use raftduck_tests::volume;
use tokio_postgres::{NoTls, SimpleQueryMessage};

use super::fixture;

/// The cluster began with two, and both have split.
const PARTITIONS: u32 = 4;

/// A user and a password.
type Login = (&'static str, &'static str);
const ADMIN: Login = ("anyone", TOKEN);
const ANN: Login = ("ann", "password-of-ann");
const BOB: Login = ("bob", "password-of-bob");
const MISTYPED: Login = ("ann", "password-of-bob");

/// A statement with its [`answer`], or with the SQLSTATE of its error.
type Step = (Login, &'static str, &'static str);

const STORED: &[Step] = &[
    (ADMIN, "SELECT cents, count(*) FROM shop.orders GROUP BY 1 ORDER BY 1", "10 60, 20 10, 30 15, 40 30, 50 10"),
    (ADMIN, "SELECT count(*), sum(n), max(rate) FROM shop.visits, shop.rates", "300 44850 19"),
    (ADMIN, "FROM shop.members ORDER BY id", "1 a 100, 2 b 110, 3 c 120"),
    (ADMIN, "FROM shop.revenue, shop.earlier ORDER BY seller", "ann 1100 100, bob 1850 100"),
    (ADMIN, "SELECT priority, state FROM raftduck.jobs WHERE queue = 'mail' ORDER BY 1", "1 ready, 3 ready"),
    (ADMIN, "SELECT queue, schedule FROM raftduck.schedules", "yearly digest"),
    (MISTYPED, "SELECT 1", "error 28P01"),
    (ANN, "SELECT seller, count(*) FROM shop.orders GROUP BY 1", "ann 55"),
    (BOB, "SELECT seller, count(*) FROM shop.orders GROUP BY 1", "bob 70"),
    (ANN, "SELECT count(id) FROM shop.members", "3"),
    (ANN, "SELECT mail FROM shop.members", "error 42501"),
];

/// `$time` and `$position` are from before the first update, and so before the split. The table keeps its history for
/// 100 years.
const HISTORY: &[Step] = &[
    (ADMIN, "SELECT count(*), sum(cents) FROM shop.orders AT (TIMESTAMP => '$time')", "100 1000"),
    (ANN, "SELECT count(*), sum(cents) FROM shop.orders AT (VERSION => '$position')", "50 500"),
    (
        ADMIN,
        "SELECT _change_type, count(*), sum(cents) FROM changes('shop.orders', after => '$position')
         GROUP BY _position, _change_type ORDER BY _position, _change_type LIMIT 6",
        "delete 30 300, insert 20 400, insert 20 600, insert 30 1200, delete 25 450, insert 10 500",
    ),
];

const WRITES: &[Step] = &[
    (ANN, "DELETE FROM shop.orders", "error 42501"),
    (ANN, "INSERT INTO shop.orders VALUES (200, 'bob', 1)", "error 42501"),
    (ANN, "INSERT INTO shop.orders VALUES (200, 'ann', -1)", "error 23514"),
    (ANN, "INSERT INTO shop.orders VALUES (200, 'ann', 1)", ""),
    // Adds only the 25 deleted rows, if every key still leads to the partition that has it.
    (ADMIN, "INSERT OR IGNORE INTO shop.orders SELECT range, 'bob', 1 FROM range(150)", ""),
    (ADMIN, "INSERT INTO shop.members (mail) VALUES ('d') RETURNING id > 3, ticket > 120", "t t"),
    (ADMIN, "INSERT INTO shop.members (mail) VALUES ('a')", "error 23505"),
    (ADMIN, "INSERT INTO shop.members (mail) VALUES ('c')", "error 23505"),
];

const WRITTEN: &[Step] = &[
    (ADMIN, "FROM shop.revenue ORDER BY seller", "ann 1101, bob 1875"),
    (ADMIN, "SELECT mail FROM shop.members ORDER BY id", "a, b, c, d"),
    (BOB, "SELECT count(*) FROM shop.orders", "95"),
];

/// The rows, separated by commas.
async fn answer(cluster: &Cluster, (user, password): Login, sql: &str) -> Result<String, tokio_postgres::Error> {
    let url = format!("postgres://{user}:{password}@{}/raftduck", cluster.postgres_address(0));
    let (session, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    let mut rows = Vec::new();
    for message in session.simple_query(sql).await? {
        if let SimpleQueryMessage::Row(row) = message {
            let values: Vec<&str> = (0..row.len()).map(|column| row.get(column).unwrap_or("NULL")).collect();
            rows.push(values.join(" "));
        }
    }
    Ok(rows.join(", "))
}

async fn check(cluster: &Cluster, steps: &[Step]) -> Result<()> {
    let time = answer(cluster, ADMIN, "SELECT value FROM raftduck.kv WHERE key = 'opened/time'").await?;
    let position = answer(cluster, ADMIN, "SELECT value FROM raftduck.kv WHERE key = 'opened/position'").await?;
    for &(login, sql, expected) in steps {
        let sql = sql.replace("$time", time.trim()).replace("$position", position.trim());
        match answer(cluster, login, &sql).await {
            Ok(rows) => assert_eq!(rows, expected, "{}: {sql}", login.0),
            Err(error) => {
                let state = error.code().map_or("", |state| state.code());
                assert_eq!(format!("error {state}"), expected, "{}: {sql}: {error:?}", login.0);
            }
        }
    }
    Ok(())
}

/// Checks all but the history, which a backup does not have, and adds rows.
pub(crate) async fn check_and_write(cluster: &Cluster) -> Result<()> {
    let client = cluster.retrying_client()?;
    // One by one, so that each is looked for in the partition of its name.
    assert_eq!(client.value("app/1").await?, None);
    for n in 2..=9 {
        assert_eq!(client.value(&format!("app/{n}")).await?.unwrap().0, n.to_string());
    }
    check(cluster, &[STORED, WRITES, WRITTEN].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_of_343a1d38_is_opened_with_its_users_history_and_splits() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("volume");
    volume::unpack(&fixture("343a1d38").join("volume"), &data)?;
    let mut cluster = Cluster::reopen(&data, PARTITIONS).await?;
    let status = cluster.status().await?;
    // Replicated tables have a partition of their own.
    assert_eq!((status.level, status.partitions.len()), (9, PARTITIONS as usize + 1));
    check(&cluster, HISTORY).await?;
    check_and_write(&cluster).await?;

    cluster.finalise().await?;
    cluster.resize(&["--partitions", "5"]).await?;
    cluster.kill_all()?;
    cluster.restart().await?;
    check(&cluster, &[HISTORY, WRITTEN].concat()).await
}
