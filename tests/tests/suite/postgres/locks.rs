//! Locks and unique keys across gateways. tests/drivers compares them with PostgreSQL's.

use anyhow::Result;
use raftduck_tests::cluster::Role;

use super::ddl::start;
use super::transactions::{outcome, wait_for};

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn locks_hold_across_gateways_and_a_frozen_holder_loses_them_with_its_writes() -> Result<()> {
    let (mut cluster, own, other) = start(3).await?;
    own.batch_execute("CREATE TABLE u (k INTEGER UNIQUE, writer TEXT)").await?;
    own.batch_execute("BEGIN; INSERT INTO u VALUES (1, 'own'); SELECT pg_advisory_lock(id) FROM t FOR UPDATE").await?;
    assert_eq!(outcome(&other, "SELECT pg_try_advisory_lock(1), pg_try_advisory_lock(3)").await, "f|t");
    assert_eq!(outcome(&other, "SELECT id FROM t FOR UPDATE NOWAIT").await, "55P03");

    cluster.process(Role::Control(1))?.freeze()?;
    other.batch_execute("INSERT INTO u VALUES (1, 'other'); SELECT pg_advisory_lock(id) FROM t FOR UPDATE").await?;
    cluster.process(Role::Control(1))?.thaw()?;
    assert!(own.batch_execute("COMMIT").await.is_err());
    assert_eq!(outcome(&other, "FROM u").await, "1|other");
    own.batch_execute("ROLLBACK").await.ok();
    wait_for(&own, "SELECT pg_try_advisory_lock(1)", "f").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn one_of_two_gateways_gets_each_unique_key_on_five_workers() -> Result<()> {
    let (_cluster, own, other) = start(5).await?;
    own.batch_execute("ALTER TABLE t ADD UNIQUE (a)").await?;
    assert_eq!(outcome(&other, "INSERT INTO t (id, a) VALUES (3, 'one')").await, "23505");
    for key in 10..30 {
        let inserts = [key, -key].map(|id| format!("INSERT INTO t VALUES ({id}, '{key}', 0)"));
        let (first, second) = tokio::join!(outcome(&own, &inserts[0]), outcome(&other, &inserts[1]));
        assert_eq!(first + &second, "23505");
    }
    assert_eq!(outcome(&own, "SELECT count(*), count(DISTINCT a) FROM t").await, "22|22");
    Ok(())
}
