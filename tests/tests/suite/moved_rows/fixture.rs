//! A volume and the files that level 10 has written stay readable.

use std::path::{Path, PathBuf};

use anyhow::Result;
use raftduck_tests::cluster::{Cluster, Role};
use raftduck_tests::content::rows;
use raftduck_tests::moved::{execute, settle};
use raftduck_tests::volume;

use super::{MOVE, in_directory};

/// Before the last checkpoint, and after it.
const STATEMENTS: [&str; 2] = [
    "INSERT INTO $t SELECT range, DATE '2020-01-01' + (range // 500)::INTEGER, {'a': [range], 'b': INTERVAL 1 DAY} FROM range(1000)",
    "DELETE FROM $t WHERE n % 100 = 7; ALTER TABLE $t ADD word VARCHAR DEFAULT 'old';
     INSERT INTO $t (n, day, word) SELECT range, '2021-01-01', 'new' FROM range(2000, 2100)",
];

fn fixture() -> Result<PathBuf> {
    Ok(Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("fixtures/moved-rows-level-10"))
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_rows_of_level_10_are_read_and_return() -> Result<()> {
    let folder = tempfile::tempdir()?;
    volume::unpack(&fixture()?, folder.path())?;
    let config = in_directory(folder.path(), 1);
    let (_cluster, client) = Cluster::reopen_with(&folder.path().join("volume"), config).await?.with_client()?;
    let expected = rows(&client, "FROM kept ORDER BY n").await?;
    for (change, moved) in [("SELECT 1", 1_090), ("ALTER TABLE moved RESET (move_after)", 0)] {
        execute(&client, change).await?;
        assert_eq!(settle(&client, "moved").await?.rows, moved);
        assert_eq!(rows(&client, "FROM moved ORDER BY n").await?, expected);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes the fixture: run it by name while level 10 is not released"]
async fn moved_rows_of_this_level_are_written() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (config, data) = (in_directory(folder.path(), 1), folder.path().join("volume"));
    let (mut cluster, client) = Cluster::start_with_data(config, |_| Some(data.clone())).await?.with_client()?;
    let columns = "(n BIGINT, day DATE, nested STRUCT(a BIGINT[], b INTERVAL)) PARTITIONED BY (n)";
    execute(&client, &format!("CREATE TABLE kept {columns}; CREATE TABLE moved {columns} WITH ({MOVE})")).await?;
    for sql in STATEMENTS {
        cluster.process(Role::Worker(0))?.terminate()?;
        cluster.restart().await?;
        for table in ["kept", "moved"] {
            execute(&client, &sql.replace("$t", table)).await?;
        }
        settle(&client, "moved").await?;
    }
    cluster.kill_all()?;
    volume::pack(folder.path(), &fixture()?)
}
