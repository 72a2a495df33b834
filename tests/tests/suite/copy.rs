//! COPY from and to a named location.

use std::fs;

use anyhow::{Context, Result};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::network::loopback;
use raftduck_tests::process::Process;
use raftduck_tests::{launch, port, wait};
use tokio_postgres::{Client, NoTls};

async fn log_in(address: &str, token: &str) -> Result<Client> {
    let (client, connection) =
        tokio_postgres::connect(&format!("postgres://anyone:{token}@{address}/raftduck"), NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn count(client: &Client, from: &str) -> Result<i64> {
    Ok(client.query_one(&format!("SELECT count(*) FROM {from}"), &[]).await?.get(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_go_through_files_only_where_a_token_may_put_them() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, partitions: 2, ..ClusterConfig::default() }).await?;
    let [tokens, lake, vault] = ["tokens", "lake", "vault"].map(|name| cluster.folder().join(name));
    fs::write(&tokens, "admin admin\nreader read\nlimited admin tables=t\n")?;
    let base = port::free_block(2)?;
    let (http, address) = (loopback(base), loopback(base + 1));
    let mut line = launch::control(Role::Control(1), &http, cluster.worker_addresses(), "1GiB", cluster.folder())?;
    line.environment.retain(|(name, _)| name != "RAFTDUCK_TOKEN");
    line.arguments.extend([
        format!("--token-file={}", tokens.display()),
        format!("--postgres-listen={address}"),
        format!("--location=lake={}", lake.display()),
        format!("--location=vault=file://{}?access=backup", vault.display()),
    ]);
    let _gateway = Process::start(line, cluster.folder())?;
    let admin = wait::until("the gateway answers", TIMEOUT, async || log_in(&address, "admin").await.ok()).await?;

    let rows = "SELECT n, ['a/b=%', 'NULL', NULL][n % 3 + 1] AS k, [n] AS l FROM range(9000) r(n)";
    admin.batch_execute(&format!("CREATE TABLE source AS {rows}")).await?;
    for (to, from) in [
        ("'lake/one.parquet'", "lake/one.parquet"),
        ("'lake/one.arrow'", "lake/o?e.arrow"),
        ("'lake/one.json'", "lake/*.json"),
        ("'lake/hive' (FORMAT parquet, PARTITION_BY (k))", "lake/hive/**/*.parquet"),
        ("'lake/text' (PARTITION_BY k)", "lake/text"),
    ] {
        admin.batch_execute("CREATE OR REPLACE TABLE t (k VARCHAR, l BIGINT[], n BIGINT)").await?;
        assert_eq!(admin.execute(&format!("COPY source TO {to}"), &[]).await?, 9000, "{to}");
        assert_eq!(admin.execute(&format!("COPY t FROM '{from}'"), &[]).await?, 9000, "{from}");
        assert_eq!(count(&admin, "(FROM source INTERSECT SELECT n, k, l FROM t)").await?, 9000, "{from}");
        admin.batch_execute("CREATE OR REPLACE TABLE narrow (n BIGINT)").await?;
        admin.batch_execute(&format!("COPY narrow FROM '{from}' (IGNORE_UNKNOWN)")).await?;
        assert_eq!(count(&admin, "(SELECT n FROM source INTERSECT FROM narrow)").await?, 9000, "{from}");
    }
    assert!(lake.join("hive/k=a%2Fb%3D%25/data_0.parquet").is_file());

    fs::create_dir(lake.join("backup"))?;
    for (name, text) in [("a.csv", "n,k\n1,a\n"), ("b.csv", "n,k\n2,b\nx,c\n3,d\n"), ("backup/read.sql", "--")] {
        fs::write(lake.join(name), text)?;
    }
    for (token, sql, cause) in [
        ("admin", "COPY t FROM 'lake/*.csv'", "b.csv: line 3"),
        ("admin", "COPY t FROM 'lake/*.tsv'", "no file matches"),
        ("admin", "COPY (SELECT k::INTEGER FROM t) TO 'lake/a.csv'", "Conversion"),
        ("admin", "COPY t TO 'lake/hive' (PARTITION_BY k)", "not empty"),
        ("admin", "COPY t TO 'lake/backup/data/1.parquet'", "directory of a backup"),
        ("admin", "COPY t TO 'vault/1.parquet'", "only for backups"),
        ("admin", "COPY t FROM 'lake/../tokens'", ".."),
        ("admin", &format!("COPY t FROM '{}'", tokens.display()), "none of the gateway's locations"),
        ("reader", "COPY t TO 'lake/a.csv'", "role"),
        ("limited", "COPY t TO 'lake/a.csv'", "may not use COPY"),
        ("limited", "COPY t FROM 'lake/a.csv'", "may not use COPY"),
    ] {
        let error = log_in(&address, token).await?.batch_execute(sql).await.err().context(sql.to_owned())?;
        assert!(error.as_db_error().is_some_and(|error| error.message().contains(cause)), "{sql}: {error:?}");
    }
    assert_eq!(count(&admin, "t").await?, 9000);
    assert_eq!(fs::read_to_string(lake.join("a.csv"))?, "n,k\n1,a\n");
    Ok(())
}
