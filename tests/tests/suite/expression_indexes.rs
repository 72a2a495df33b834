//! Queries that read the stored values of indexed expressions have the names and rows that plain DuckDB gives them.

use anyhow::{Context, Result, ensure};
use duckdb::Connection;
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::wait;
use raftduck_wire::client::Client;
use raftduck_wire::http::{SqlRequest, media};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const INDEXES: [&str; 6] = [
    "(doc->>'plan')",
    "((doc->'user'->>'id')::INTEGER), lower(name)",
    "(doc->'user')",
    "upper(doc->>'plan')",
    "regexp_extract(name, '(')",
    r"regexp_extract(name, '^\C')",
];
/// All are texts. The last ones are not stored.
const VALUES: [&str; 11] = [
    "(doc->>'plan')",
    "json_extract_string(doc, '$.plan')",
    "(e.doc->>'/user/id')",
    "(doc->'user'->>'id')",
    "((doc->'user')->>'Plan')",
    "(doc->'user')::VARCHAR",
    "lower(name)",
    "upper(doc::JSON->>'plan')",
    "coalesce(doc->>'plan', lower(e.name))",
    "(doc->>'Plan')",
    "lower(doc->>'plan')",
];
const SOURCES: [&str; 14] = [
    "t AS e",
    "t AS e",
    "(FROM t WHERE id % 3 > 0) AS e",
    "(SELECT id, name, doc FROM (FROM t WHERE doc->>'plan' <> 'team') AS x) AS e",
    "(SELECT id, doc->>'plan' AS name, (doc->'user') AS doc FROM t) AS e",
    "(SELECT * REPLACE (upper(name) || 'x' AS name) FROM t) AS e",
    "(SELECT DISTINCT id % 2 AS id, name, doc FROM t) AS e",
    "(SELECT id, name, doc FROM t ORDER BY id LIMIT 9) AS e",
    "even AS e",
    "range(0, 900, 7) AS r(n) LEFT JOIN t AS e ON id = n",
    "t AS e FULL JOIN (SELECT id + 5 AS id, doc->>'plan' AS other FROM t) AS o USING (id)",
    "t AS e SEMI JOIN t AS o ON e.id = o.id * 2 AND o.doc->>'plan' = 'pro'",
    "t AS e JOIN (SELECT id, name FROM t) AS o USING (id, name)",
    "(FROM t UNION ALL FROM t WHERE lower(name) = 'ann') AS e",
];
const SHAPES: [&str; 19] = [
    "SELECT $a, count(*) FROM $t GROUP BY 1",
    "SELECT $a AS a, $b AS b, max(id) FROM $t GROUP BY ALL ORDER BY ALL",
    "SELECT length($a), min($b) FROM $t GROUP BY $a HAVING $a IS NOT NULL",
    "SELECT $a AS a, count(*) FROM $t WHERE $b > '' GROUP BY doc, name",
    "SELECT upper(doc->>'plan'), count($b) FROM $t GROUP BY doc->>'plan'",
    "SELECT $a AS a, count(*) FROM $t GROUP BY ROLLUP ($a)",
    "FROM $t WHERE $a = 'pro'",
    "SELECT e.*, $b AS b FROM $t WHERE $a IN ('7', '12', 'ann', 'FREE')",
    "SELECT * EXCLUDE (name) FROM $t WHERE $a IS NULL",
    "SELECT e FROM $t WHERE $a = '7'",
    "SELECT COLUMNS('d') FROM $t WHERE $a = 'ann'",
    "SELECT #2, $a FROM $t",
    "SELECT DISTINCT $a FROM $t ORDER BY $a LIMIT 3",
    "SELECT id, rank() OVER (PARTITION BY $a ORDER BY id) FROM $t QUALIFY count(*) OVER (PARTITION BY $b) > 9",
    "SELECT $a AS name, id FROM $t WHERE $b > '' ORDER BY lower(e.name), id",
    "SELECT list_transform([name || 'X'], lambda name: lower(name)), $a FROM $t",
    "FROM (SELECT $a, id FROM $t) WHERE id < 50",
    "SELECT (SELECT max($a) FROM $t), count(*) FROM t WHERE doc->>'plan' = 'pro'",
    "WITH c AS (SELECT id, name, doc FROM $t WHERE id > 9) SELECT $a, sum(id) FROM c AS e GROUP BY 1",
];
/// They have names that the stored values could hide, or be found by.
const NAMES: [&str; 3] = [
    "SELECT main.t.id FROM t WHERE lower(name) = 'ann'",
    "SELECT unnamed_subquery.* FROM (SELECT name, id FROM t) WHERE lower(name) = 'ann'",
    r#"SELECT doc->>'plan', id FROM (SELECT id, doc, -id AS "(doc ->> 'plan')" FROM t) ORDER BY "(doc ->> 'plan')" LIMIT 3"#,
];

struct Twins {
    client: Client,
    plain: Connection,
    folder: tempfile::TempDir,
    random: StdRng,
}

impl Twins {
    async fn run(&self, sql: &str) -> Result<()> {
        self.plain.execute_batch(sql)?;
        self.client.bytes(&SqlRequest::new(sql), media::JSON).await.context(sql.to_owned()).map(drop)
    }

    async fn insert(&self, first: u32) -> Result<()> {
        let plan = r#"['"free"', '"pro"', '"team"', 'null', '1.50', '{"a": [1]}', '""'][1 + i % 7]"#;
        let doc = format!(r#"'{{"plan":' || {plan} || ',"Plan":"x","user":{{"id":' || i % 40 || '}}}}'"#);
        let doc = format!(r#"CASE i % 13 WHEN 0 THEN NULL WHEN 1 THEN '[]' WHEN 2 THEN '{{"user":3}}' ELSE {doc} END"#);
        let rows = format!("i, ['Ann', 'ANN', 'Émile', NULL, ''][1 + i % 5], {doc}");
        self.run(&format!("INSERT INTO t (id, name, doc) SELECT {rows} FROM range({first}, {first} + 150) AS r(i)"))
            .await
    }

    /// The names of a relation's columns, and its sorted rows.
    fn read(&self, relation: &str) -> duckdb::Result<(Vec<String>, Vec<String>)> {
        let texts =
            |sql: String| self.plain.prepare(&sql)?.query_map([], |row| row.get(0))?.collect::<Result<Vec<_>, _>>();
        let rows =
            format!("SELECT texts::VARCHAR FROM (SELECT COLUMNS(*)::VARCHAR FROM {relation}) AS texts ORDER BY 1");
        Ok((texts(format!("SELECT column_name FROM (DESCRIBE FROM {relation})"))?, texts(rows)?))
    }

    async fn compare(&mut self, queries: usize) -> Result<()> {
        for _ in 0..queries {
            let mut sql = SHAPES[self.random.random_range(0..SHAPES.len())].to_owned();
            for (name, choices) in [("$a", &VALUES[..]), ("$b", &VALUES), ("$t", &SOURCES)] {
                sql = sql.replace(name, choices.choose(&mut self.random).context("no choice")?);
            }
            self.check(&sql).await?;
        }
        Ok(())
    }

    async fn check(&self, sql: &str) -> Result<()> {
        let file = self.folder.path().join("result.parquet");
        let expected = self.read(&format!("({sql})")).context(sql.to_owned())?;
        let found = self.client.bytes(&SqlRequest::new(sql), media::PARQUET).await.context(sql.to_owned())?;
        std::fs::write(&file, found)?;
        let found = self.read(&format!("read_parquet('{}')", file.display()))?;
        ensure!(found == expected, "{sql}\n{found:?}\n{expected:?}");
        Ok(())
    }

    /// Waits until a worker has the values of all rows, and a filter for them.
    async fn await_index(&self, source: &str, stored: &str) -> Result<()> {
        let explain = format!("EXPLAIN ANALYZE SELECT lower(name) FROM {source} WHERE doc->>'plan' = 'pro'");
        let is_used = |plan: &String| plan.contains("index on t (json_extract_string(doc") && plan.contains(stored);
        let plan = async || rows(&self.client, &explain).await.ok().map(|plan| plan.to_string()).filter(is_used);
        wait::until("the index", TIMEOUT, plan).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn stored_expressions_change_no_result() -> Result<()> {
    let (worker_flags, control_flags) = (&["--compaction=eager"], &["--spans-from=2"]);
    let config = ClusterConfig { partitions: 3, worker_flags, control_flags, ..ClusterConfig::default() };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    let (plain, folder, random) = (Connection::open_in_memory()?, tempfile::tempdir()?, StdRng::seed_from_u64(1));
    let mut twins = Twins { client, plain, folder, random };
    twins.run("CREATE TABLE t (id INTEGER, spare INTEGER, name VARCHAR, doc JSON)").await?;
    twins.run("CREATE VIEW even AS SELECT id, name, doc FROM t WHERE id % 2 = 0").await?;
    twins.insert(0).await?;
    for index in INDEXES {
        twins.client.ddl(&format!("CREATE INDEX ON t ({index})")).await?;
        twins.compare(5).await?;
    }
    twins.await_index("even", ", stored lower(name)").await?;
    twins.compare(300).await?;
    for sql in NAMES {
        twins.check(sql).await?;
    }
    for value in ["lower(DISTINCT name)", "lower(name) FILTER (false)", r"regexp_extract(name, '^\C')"] {
        let sql = format!("SELECT count({value}) FROM t");
        ensure!(twins.plain.execute_batch(&sql).is_err() && rows(&twins.client, &sql).await.is_err(), "{sql}");
    }
    let error = rows(&twins.client, "SELECT max((doc->>'plan')::INTEGER) FROM t").await.err().context("no error")?;
    ensure!(format!("{error:#}").contains("convert") && !format!("{error:#}").contains("source column"), "{error:#}");

    let changes = [
        "ALTER TABLE t ADD COLUMN added INTEGER DEFAULT 7",
        r#"UPDATE t SET doc = '{"plan":"pro"}', name = 'Bo' WHERE id % 11 = 0"#,
        "BEGIN; DELETE FROM t WHERE id % 2 = 0; ROLLBACK",
        "DELETE FROM t WHERE id < 200",
        "BEGIN; ALTER TABLE t RENAME doc TO other; ROLLBACK",
        "ALTER TABLE t DROP COLUMN spare",
        "ALTER TABLE t ALTER name TYPE VARCHAR USING name || id % 2",
        "ALTER TABLE t RENAME name TO old; ALTER TABLE t ADD COLUMN name VARCHAR DEFAULT 'ANN'",
        "ALTER TABLE t DROP COLUMN old",
    ];
    for (change, first) in changes.into_iter().zip((150..).step_by(150)) {
        twins.run(change).await?;
        // Only converted values have to wait for the next write.
        if !change.contains("USING") {
            twins.await_index("t", "stored ").await?;
        }
        twins.compare(10).await?;
        twins.insert(first).await?;
        if first % 600 == 0 {
            cluster.kill_all()?;
            cluster.restart().await?;
        }
        twins.await_index("t", "stored ").await?;
        twins.compare(20).await?;
    }
    Ok(())
}
