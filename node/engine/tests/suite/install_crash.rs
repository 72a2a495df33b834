//! A store that is killed (SIGKILL) while it installs a snapshot has either the old state or the new one.

use crate::support::snapshot::{digest, fill};
use crate::support::{close, crash, open};
use raftduck_engine::Store;
use raftduck_model::PartitionId;

/// The child: installs the snapshot in its folder.
#[tokio::test]
async fn child_that_installs() {
    let Some(folder) = crash::folder() else { return };
    let store = open(&folder);
    println!("\nopened");
    store.install(PartitionId(1), &folder.join("incoming")).await.unwrap();
    println!("installed");
    std::future::pending::<()>().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_kill_during_an_install_leaves_the_old_state_or_the_new_one() {
    let (source, base) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let from = open(source.path());
    fill(&from, 1, 16, 0).await;
    let exported = from.export(PartitionId(1)).await.unwrap();
    let new = digest(&from, 1).await;
    let store = open(base.path());
    fill(&store, 1, 3, 7_000_000).await;
    fill(&store, 2, 3, 9_000_000).await;
    let (old, neighbour) = (digest(&store, 1).await, digest(&store, 2).await);
    close(store);

    let found = async |store: &Store| {
        assert_eq!(digest(store, 2).await, neighbour);
        digest(store, 1).await
    };
    let rows = base.path().join("rows");
    let folders = [(rows.as_path(), "rows"), (exported.folder.as_path(), "incoming")];
    crash::check_kills("install_crash::child_that_installs", "installed", &folders, [&old, &new], found).await;
}
