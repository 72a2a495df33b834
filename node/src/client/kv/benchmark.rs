//! `raftduck kv benchmark`: measures how fast several clients set, read and delete keys on any running cluster.

use raftduck_bench::measurement::{LoadGenerator, table};
use raftduck_wire::client::{Client, KeyIs};

use crate::cli::keys::BenchmarkOptions;

/// Sets, reads and deletes keys with a prefix of its own, and prints how long that took.
pub(crate) async fn run(options: BenchmarkOptions, client: Client) -> anyhow::Result<()> {
    let BenchmarkOptions { operations, clients, size } = options;
    let calls = LoadGenerator::new(client, clients, operations);
    let value = "x".repeat(size as usize);
    let set = move |client: Client, key: String| {
        let value = value.clone();
        async move { client.put(&key, value, KeyIs::Anything).await.is_ok() }
    };
    let measured = [
        calls.measure("set", set).await?,
        calls
            .measure("get", |client, key| async move { client.value(&key).await.is_ok_and(|found| found.is_some()) })
            .await?,
        calls
            .measure("delete", |client, key| async move { client.delete(&key, KeyIs::Anything).await.is_ok() })
            .await?,
    ];
    print_line!("{clients} clients, values of {size} bytes\n{}", table(&measured));
    anyhow::ensure!(measured.iter().any(|measured| !measured.times.is_empty()), "no call succeeded");
    Ok(())
}
