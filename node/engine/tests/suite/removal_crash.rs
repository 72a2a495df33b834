//! A store that is killed (SIGKILL) while it removes a partition has all of it or nothing.

use crate::support::snapshot::{ONE, digest, fill};
use crate::support::*;
use raftduck_engine::Store;
use raftduck_model::{CommandBody, TableId};

#[tokio::test]
async fn child_that_removes() {
    let Some(folder) = crash::folder() else { return };
    let store = open(&folder);
    println!("\nopened");
    store.remove(ONE).await.unwrap();
    println!("removed");
    std::future::pending::<()>().await;
}

/// The partition's state, and whether the table exists that only this partition knows.
async fn found(store: &Store) -> String {
    let alone = number(store, "SELECT count(*) FROM duckdb_tables() WHERE table_name = 't7'", &[]).await;
    format!("{} and {alone} table of its own, of {:?}", digest(store, 1).await, store.tables(ONE))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_kill_during_a_removal_leaves_all_of_the_partition_or_nothing() {
    let base = tempfile::tempdir().unwrap();
    let store = open(base.path());
    fill(&store, 2, 8, 9_000_000).await;
    let neighbour = digest(&store, 2).await;
    // After the removal, the store must look as if it had never had the partition.
    let none = found(&store).await;
    fill(&store, 1, 16, 0).await;
    let mut alone = events();
    (alone.id, alone.name) = (TableId(7), "alone".into());
    apply(&store, 1, 18, command(18, CommandBody::SetSchema(alone.clone()))).await;
    apply(&store, 1, 19, command(19, append(&alone, vec![part(1, &rows(0, 50_000))]))).await;
    let all = found(&store).await;
    close(store);

    let found = async |store: &Store| {
        assert_eq!(digest(store, 2).await, neighbour);
        let found = found(store).await;
        assert_eq!(store.partitions().contains_key(&ONE), found == all, "the list of partitions contradicts the rows");
        found
    };
    let rows = base.path().join("rows");
    let body = "removal_crash::child_that_removes";
    crash::check_kills(body, "removed", &[(rows.as_path(), "rows")], [&all, &none], found).await;
}
