//! Queries that read files in place.

mod bucket;
mod judged;
mod paths;
mod sets;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use duckdb::Connection;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::network::loopback;
use raftduck_tests::process::Process;
use raftduck_tests::{launch, port, wait};
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::SqlRequest;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

/// A cluster with the location `lake`, and a plain DuckDB that writes and reads the files there.
struct Lake {
    admin: Client,
    plain: Connection,
    folder: PathBuf,
    addresses: [String; 2],
    _gateway: Process,
    _cluster: Cluster,
}

impl Lake {
    async fn start(locations: &[&str]) -> Result<Self> {
        let config = ClusterConfig { workers: 1, partitions: 2, ..ClusterConfig::default() };
        let cluster = Cluster::start_with(config).await?;
        let [tokens, folder, vault] = ["tokens", "lake", "vault"].map(|name| cluster.folder().join(name));
        fs::write(&tokens, "admin admin\nwriter write\nreader read\nlimited admin tables=t\n")?;
        fs::create_dir(&folder)?;
        let base = port::free_block(2)?;
        let addresses = [loopback(base), loopback(base + 1)];
        let workers = cluster.worker_addresses();
        let mut line = launch::control(Role::Control(1), &addresses[0], workers, "2GiB", cluster.folder())?;
        line.environment.retain(|(name, _)| name != "RAFTDUCK_TOKEN");
        line.arguments.extend([
            format!("--token-file={}", tokens.display()),
            format!("--postgres-listen={}", addresses[1]),
            format!("--location=lake={}", folder.display()),
            format!("--location=vault=file://{}?access=backup", vault.display()),
        ]);
        line.arguments.extend(locations.iter().map(|location| format!("--location={location}")));
        let (_gateway, admin) = (Process::start(line, cluster.folder())?, client(&addresses[0], "admin")?);
        let create = "CREATE TABLE IF NOT EXISTS t (n BIGINT)";
        wait::until("the gateway answers", TIMEOUT, async || run(&admin, create).await.ok()).await?;
        let plain = Connection::open_in_memory()?;
        plain.execute_batch("SET TimeZone = 'UTC'")?;
        Ok(Self { admin, plain, folder, addresses, _gateway, _cluster: cluster })
    }

    fn client(&self, token: &str) -> Result<Client> {
        client(&self.addresses[0], token)
    }

    /// The statement with the paths that plain DuckDB needs.
    fn local(&self, sql: &str) -> String {
        sql.replace("'lake/", &format!("'{}/", self.folder.display()))
    }

    fn export(&self, query: &str, path: &str, options: &str) -> Result<()> {
        fs::create_dir_all(self.folder.join(path).parent().context("no folder")?)?;
        let options = if options.is_empty() { String::new() } else { format!("({options})") };
        let sql = self.local(&format!("COPY ({query}) TO 'lake/{path}' {options}"));
        self.plain.execute_batch(&sql).context(sql)
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) -> Result<()> {
        fs::create_dir_all(self.folder.join(path).parent().context("no folder")?)?;
        Ok(fs::write(self.folder.join(path), content)?)
    }
}

fn client(address: &str, token: &str) -> Result<Client> {
    let config =
        ClientConfig { token: Some(token.to_owned()), attempt_timeout: TIMEOUT, retries: 0, ..ClientConfig::default() };
    Ok(Client::new(&format!("http://{address}"), config)?)
}

async fn run(client: &Client, sql: &str) -> Result<()> {
    client.statement::<Value>(&SqlRequest::new(sql), None).await.map(drop).context(sql.to_owned())
}

async fn fails(client: &Client, sql: &str, cause: &str) -> Result<()> {
    let error = client.query(&SqlRequest::new(sql)).await.err().with_context(|| format!("it succeeds: {sql}"))?;
    ensure!(format!("{error:?}").contains(cause), "{sql}: {error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn files_serve_wherever_a_table_does_and_may_change_between_statements() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    let admin = &lake.admin;
    lake.export("SELECT n FROM range(100) r(n)", "d/day=1/a.parquet", "")?;
    for sql in [
        "CREATE VIEW v AS FROM 'lake/d/*/*.parquet'",
        "CREATE MACRO of_day(day) AS TABLE FROM read_parquet('lake/d/day=' || day || '/*.parquet')",
        "CREATE MATERIALIZED VIEW m AS SELECT count(*) AS c FROM v",
        "CREATE TABLE copied AS FROM v",
        "INSERT INTO t SELECT n FROM read_parquet('lake/d') WHERE n < 10",
        "DELETE FROM t WHERE n + 98 IN (SELECT n FROM v)",
        "UPDATE t SET n = -t.n FROM v WHERE v.n = t.n + 97",
        "COPY (FROM v) TO 'lake/again.csv'",
    ] {
        run(admin, sql).await?;
    }
    let counts = "SELECT (SELECT count(*) FROM v), (FROM m), (SELECT count(*) FROM of_day(1)), \
        (SELECT sum(day)::INT FROM copied), (SELECT sum(n)::INT FROM t), (SELECT count(*) FROM 'lake/again.csv')";
    assert_eq!(rows(admin, counts).await?, json!([[100, 100, 100, 100, 40, 100]]));
    lake.export("SELECT n FROM range(5) r(n)", "d/day=2/a.parquet", "")?;
    assert_eq!(rows(admin, counts).await?, json!([[105, 100, 100, 100, 40, 100]]));
    run(admin, "REFRESH MATERIALIZED VIEW m").await?;
    assert_eq!(rows(admin, "FROM m").await?, json!([[105]]));

    let joined = "SELECT f.* FROM 'lake/one.parquet' f JOIN t USING (n) WHERE t.n = 3";
    for (query, expected) in
        [("SELECT 3 AS n, 1 AS a", json!([[3, 1]])), ("SELECT 'x' AS b, 3 AS n", json!([["x", 3]]))]
    {
        lake.export(query, "one.parquet", "")?;
        assert_eq!(rows(admin, joined).await?, expected);
    }
    // Such a statement is prepared a second time, from its resolved text.
    for (path, column) in [("'lake/d/day=1/a.parquet'", "day"), ("'lake/one.parquet'", "b")] {
        let past =
            format!("SELECT COLUMNS('^(day|b)$') FROM t AT (TIMESTAMP => now()) JOIN {path} f USING (n) LIMIT 1");
        assert_eq!(admin.query(&SqlRequest::new(past)).await?.columns[0].name, column);
    }
    let plan = rows(admin, &format!("EXPLAIN {joined}")).await?.to_string();
    assert!(plan.contains("1 files with") && plan.contains("FROM t WHERE"), "{plan}");
    for sql in ["DESCRIBE 'lake/one.parquet'", "DESCRIBE FROM read_parquet('lake/one.parquet')"] {
        assert_eq!(rows(admin, sql).await?[1][1], json!("INTEGER"), "{sql}");
    }
    // A stored view does not need its files.
    fs::remove_dir_all(lake.folder.join("d"))?;
    run(admin, "CREATE USER somebody").await?;
    assert_eq!(rows(&lake.client("reader")?, "FROM m").await?, json!([[105]]));

    let url = format!("postgres://anyone:admin@{}/raftduck", lake.addresses[1]);
    let (postgres, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    for from in ["'lake/one.parquet'", "read_parquet(['lake/one.parquet'], union_by_name = true, filename := true)"] {
        let row = postgres.query_one(&format!("SELECT b FROM {from} WHERE n = $1::int"), &[&3_i32]).await?;
        assert_eq!(row.get::<_, &str>(0), "x");
    }
    lake.export("SELECT 1 AS quantity, 100 AS price", "order.parquet", "")?;
    let order = postgres.prepare("FROM 'lake/order.parquet' WHERE price > $1").await?;
    assert_eq!(postgres.query_one(&order, &[&0_i32]).await?.get::<_, i32>("price"), 100);
    lake.export("SELECT 200 AS price, 2 AS quantity", "order.parquet", "")?;
    let error = postgres.query_one(&order, &[&0_i32]).await.err().context("the columns are swapped")?;
    assert_eq!(error.code().map(|code| code.code()), Some("0A000"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_writers_read_files_and_only_admins_those_of_backups() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    let (admin, [writer, reader, limited]) = (&lake.admin, ["writer", "reader", "limited"].map(|it| lake.client(it)));
    let (writer, reader, limited) = (writer?, reader?, limited?);
    let moved = "cold/raftduck-93b50a11c5a94ce386008900a0645652";
    for path in ["open/a.csv", "deep/er/backup/a.csv", &format!("{moved}/a.csv")] {
        lake.write(path, "n,secret\n1,a\n2,hidden\n")?;
    }
    lake.write("deep/er/backup/read.sql", "--")?;
    for sql in [
        "CREATE USER ann",
        "CREATE VIEW shown AS FROM read_csv('lake/open/*.csv', types = {n: 'INTEGER'}) WHERE n = 1",
        "CREATE VIEW invoked WITH (security_invoker) AS FROM 'lake/open/a.csv'",
        "CREATE VIEW of_backup AS FROM 'lake/deep/**/*.csv'",
        "CREATE VIEW of_ann AS FROM 'lake/open/a.csv'",
        "GRANT USAGE, CREATE ON SCHEMA main TO ann",
        "ALTER VIEW of_ann OWNER TO ann",
        "CREATE MACRO any_file(path) AS TABLE FROM read_csv(path)",
    ] {
        run(admin, sql).await?;
    }
    assert_eq!(rows(&writer, "SELECT count(*) FROM 'lake/open/a.csv'").await?, json!([[2]]));
    assert_eq!(rows(admin, "SELECT count(*) FROM 'lake/**/*.csv'").await?, json!([[6]]));
    assert_eq!(rows(&reader, "FROM shown").await?, json!([[1, "a"]]));
    // No condition of the reader sees the rows that the view leaves out.
    let probe = "SELECT n FROM shown WHERE CASE WHEN secret = 'hidden' THEN error(secret) ELSE true END";
    assert_eq!(rows(&reader, probe).await?, json!([[1]]));
    for (client, sql, cause) in [
        (&reader, "FROM 'lake/open/a.csv'", "needs the role write"),
        (&limited, "FROM read_csv('lake/open/a.csv')", "needs the role write"),
        (&reader, "FROM invoked", "needs the role write"),
        (&reader, "FROM any_file('lake/open/a.csv')", "needs the role write"),
        (admin, "FROM of_ann", "needs the role write"),
        (&reader, "FROM of_backup", "owner is told why"),
        (&writer, "FROM of_backup", "directory of a backup"),
        (&writer, "FROM 'lake/deep/er/backup/a.csv'", "directory of a backup"),
        (&writer, "FROM 'lake/cold/*/*.csv'", "has moved there"),
        (&writer, &format!("COPY t FROM 'lake/{moved}/a.csv'"), "has moved there"),
        (admin, &format!("COPY t TO 'lake/{moved}/t/b.csv'"), "has moved there"),
        (admin, "FROM 'vault/a.csv'", "only for backups"),
        (admin, "FROM 'lake/../tokens.csv'", ".."),
        (admin, &format!("FROM read_csv('{}')", lake.folder.with_file_name("tokens").display()), "named location"),
    ] {
        fails(client, sql, cause).await?;
    }
    lake.write("open/b.csv", "n,secret\nclassified,b\n")?;
    fails(admin, "FROM shown", "classified").await?;
    fails(&reader, "FROM shown", "owner is told why").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn wrong_options_and_damaged_files_end_only_their_query() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    let admin = &lake.admin;
    let query = "SELECT n, 'text ' || n % 50 AS s, [n, NULL] AS l, {a: n / 2} AS r FROM range(3000) r(n)";
    lake.export(query, "good.parquet", "COMPRESSION uncompressed")?;
    lake.export("SELECT 1 AS n", "mixed/a.parquet", "")?;
    lake.export("SELECT 'x' AS n", "mixed/b.parquet", "")?;
    lake.export("SELECT 1 AS other", "mixed/k=1/c.parquet", "")?;
    lake.export("SELECT 1 AS n", "tables/delta/a.parquet", "")?;
    lake.write("tables/delta/_delta_log/0.json", "{}")?;
    lake.write("late.csv", format!("n\n{}x\n", "1234567\n".repeat(300_000)))?;
    lake.export("SELECT {a: 1}::VARIANT AS v", "variant.parquet", "")?;
    lake.write("a.csv", "a,b\n1,2\n")?;
    lake.write("empty.parquet", "")?;
    for (from, cause) in [
        ("read_parquet('lake/good.parquet', file_row_number = true)", "unknown option"),
        ("read_csv('lake/a.csv', ignore_errors = true)", "unknown option"),
        ("read_json('lake/a.csv', maximum_depth = 1)", "unknown option"),
        ("read_csv('lake/a.csv', names = ['x', 'y'])", "also set header"),
        ("read_parquet('lake/good.parquet', union_by_name = 'maybe')", "neither true nor false"),
        ("read_parquet('lake/good.parquet', filename = 's')", "another name"),
        ("read_parquet(lower('lake/good.parquet'))", "constants"),
        ("read_parquet([])", "write a path"),
        ("read_parquet('lake/a.csv')", "a.csv: it is no Parquet file"),
        ("'lake/empty.parquet'", "empty.parquet: it is no Parquet file"),
        ("read_csv('lake/good.parquet')", "use read_parquet"),
        ("read_json('lake/a.csv')", "not JSON"),
        ("'lake/variant.parquet'", "VARIANT"),
        ("'lake/none/*.parquet'", "no file matches"),
        ("'lake/tables/**/*.parquet'", "Delta Lake"),
        ("'lake/mixed/*.parquet'", "b.parquet: column"),
        ("read_parquet(['lake/mixed/a.parquet', 'lake/mixed/k=1/c.parquet'])", "union_by_name"),
        ("read_parquet('lake/mixed', hive_partitioning = true)", "only some of the files"),
        ("'lake/late.csv'", "late.csv: line 300002"),
    ] {
        fails(admin, &format!("SELECT max(COLUMNS(*)) FROM {from}"), cause).await?;
    }
    assert_eq!(rows(admin, "SELECT max(n) FROM read_csv('lake/late.csv', sample_size = -1)").await?, json!([["x"]]));

    let (good, mut random, mut failures) = (fs::read(lake.folder.join("good.parquet"))?, StdRng::seed_from_u64(1), 0);
    for round in 0..60 {
        let mut bytes = good.clone();
        // The first page, the footer, or anywhere.
        let part = [4..60, good.len() - 700..good.len(), 0..good.len()][round % 3].clone();
        for _ in 0..random.random_range(1..6) {
            bytes[random.random_range(part.clone())] = random.random();
        }
        lake.write("bad.parquet", bytes)?;
        if let Err(error) = admin.query(&SqlRequest::new("SELECT max(COLUMNS(*)) FROM 'lake/bad.parquet'")).await {
            let text = error.to_string();
            ensure!(text.contains("bad.parquet") || text.contains("memory") || text.contains("column"), "{error:?}");
            failures += 1;
        }
    }
    assert!(failures > 20, "{failures}");
    assert_eq!(rows(admin, "SELECT count(s) FROM 'lake/good.parquet'").await?, json!([[3000]]));
    Ok(())
}
