//! Plain DuckDB reads the same files, and has to find the same names, types and rows.

use std::fs::File;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use arrow::array::{ArrayRef, RecordBatch, TimestampMillisecondArray, TimestampNanosecondArray};
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use raftduck_tests::content::rows;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::{Lake, run};

const EVENTS: &str = "SELECT n, (n // 7 - 900)::INTEGER AS i, (18446744073709551615 - n)::UBIGINT AS u, \
    CASE WHEN n % 11 > 0 AND n NOT BETWEEN 4000 AND 9000 THEN 'k' || lpad((n // 100)::VARCHAR, 3, '0') END AS s, \
    (n / 8 - 100)::DECIMAL(12, 3) AS price, CASE WHEN n % 997 = 0 THEN 'nan'::DOUBLE ELSE n / 4 END AS f, \
    n > 20000 AS late, TIMESTAMP '2026-01-01' + INTERVAL (n * 10) SECOND AS ts, ts::TIMESTAMPTZ AS tz, \
    ts::TIMESTAMP_NS AS ns, ts::DATE AS day, ['a/b', 'c d', NULL][n // 9000 + 1] AS region, [n, NULL] AS l, \
    {a: n, b: s} AS r, md5(n::VARCHAR)::UUID AS id FROM range(24000) r(n)";
const TYPES: &str = "SELECT n::TINYINT AS a, n::SMALLINT AS b, n::UTINYINT AS c, n::USMALLINT AS d, n::UINTEGER AS e, \
    n::FLOAT AS f, n::DECIMAL(4, 1) AS g, n::DECIMAL(38, 9) AS h, ('\\x00' || n)::BLOB AS i, TIME '01:02:03.4' AS j, \
    {k: n}::JSON AS k, MAP {1: [uuid()]} AS l, [{a: [n], b: NULL::DATE}, NULL] AS m, 'x'::ENUM('x') AS o, \
    [n, n]::BIGINT[2] AS p, '2026-01-01 01:02:03.456'::TIMESTAMP_MS AS q, 'infinity'::TIMESTAMP AS r, \
    '-infinity'::DATE AS s, n AS \"a \"\"b\"\"\" FROM (FROM range(3) UNION ALL SELECT NULL) r(n)";
const FIXED: [&str; 24] = [
    "FROM 'lake/types.parquet'",
    "SELECT types.a FROM 'lake/types.parquet' WHERE r > '2026-01-01' AND q = '2026-01-01 01:02:03.456'",
    "FROM 'lake/events/**/*.parquet' WHERE n % 1000 = 0",
    "SELECT read_parquet.n FROM read_parquet('lake/flat.parquet') WHERE false",
    "SELECT x FROM parquet_scan('lake/flat.parquet') AS f(x) WHERE x < 3",
    "FROM read_parquet('lake/events/*/*/*.parquet', filename = true) WHERE n % 5000 = 0",
    "FROM read_parquet('lake/events/*/*/*.parquet', hive_partitioning = false, filename = 'file') WHERE n = 1",
    "SELECT DISTINCT day FROM read_parquet('lake/events/*/*/*.parquet', hive_types_autocast = false)",
    "SELECT DISTINCT day FROM read_parquet('lake/events/*/*/*.parquet', hive_types = {day: TIMESTAMP})",
    "FROM 'lake/kinds/**/*.parquet'",
    "FROM read_parquet('lake/union/*.parquet', union_by_name = true)",
    "FROM read_parquet('lake/union/*.parquet', union_by_name = true) WHERE b IS NULL",
    "FROM read_parquet(['lake/union/b.parquet', 'lake/union/b.parquet'])",
    "SELECT a FROM read_parquet(['lake/union/b.parquet', 'lake/union/a.parquet'])",
    "SELECT count(*), min(ms), max(ns)::TIMESTAMPTZ AS ns FROM 'lake/arrow.parquet' WHERE ms >= '1970-01-01 00:00:05' AND ns < '1970-01-01 00:00:07Z'",
    "FROM 'lake/text/*/*.csv'",
    "FROM read_csv('lake/text/*/*.csv', all_varchar = true, filename = true) WHERE late = 'true'",
    "FROM read_csv_auto('lake/text.csv.gz', types = {'n': 'SMALLINT'})",
    "FROM read_csv('lake/bare.csv', delim = '|', header = false, nullstr = ['-'])",
    "FROM read_csv('lake/bare.csv', sep = '|', header = true, columns = {'x': 'SMALLINT', 'y': 'VARCHAR'})",
    "FROM read_csv('lake/union/*.csv', union_by_name = true)",
    "FROM 'lake/lines.json'",
    "FROM read_json('lake/array.json', format = 'array')",
    "FROM read_ndjson('lake/lines.json', columns = {n: 'INTEGER', absent: 'DATE'})",
];
const SOURCES: [&str; 3] = [
    "'lake/flat.parquet'",
    "read_parquet('lake/events/**/*.parquet')",
    "read_parquet('lake/events/*/*/*.parquet', union_by_name = true, hive_partitioning = true)",
];
const SHAPES: [&str; 9] = [
    "SELECT count(*) FROM $t WHERE $p",
    "SELECT region, day, count(*), sum(n), max(s), min(r), max(id) FROM $t WHERE $p GROUP BY ALL",
    "SELECT n, l, tz, price FROM $t WHERE $p ORDER BY n DESC LIMIT 5",
    "SELECT count(*), count(name), sum(n) FROM $t AS e LEFT JOIN names ON key = i AND name > 'n1' WHERE $p",
    "SELECT name, count(n) FROM names LEFT JOIN $t AS e ON key = i AND $p WHERE key < 0 GROUP BY ALL",
    "SELECT count(*) FROM names WHERE key % 3 = 0 AND key NOT IN (SELECT i FROM $t WHERE $p)",
    "SELECT count(*) FROM (SELECT n FROM $t WHERE $p) JOIN (SELECT n FROM $t WHERE $q) USING (n)",
    "SELECT count(*), sum(n) FROM (SELECT n FROM $t WHERE $p UNION ALL SELECT n FROM $t WHERE $q)",
    "WITH e AS (FROM $t WHERE $p) SELECT count(*) FROM e, names a, names b WHERE a.key = i AND b.key = i + 50 AND a.name < 'n5'",
];
/// Columns, and values at and near the ends of row groups and files.
const OPERANDS: [(&str, &[&str]); 13] = [
    ("n", &["0", "2047", "2048", "8640", "23999", "2047.5"]),
    ("i", &["-900", "-608", "0", "2528"]),
    ("u", &["18446744073709551615", "18446744073709549567", "1"]),
    ("s", &["'k020'", "'k0'", "'k239'", "'z'"]),
    ("price", &["-100", "155.875", "156", "1e3"]),
    ("f", &["0", "512", "'nan'::DOUBLE"]),
    ("late", &["true", "false"]),
    ("ts", &["'2026-01-01 05:41:20'", "DATE '2026-01-02'", "TIMESTAMPTZ '2026-01-03 01:00:00+01'"]),
    ("tz", &["'2026-01-01 05:41:10Z'", "DATE '2026-01-03'"]),
    ("ns", &["'2026-01-01 05:41:20'", "TIMESTAMP '2026-01-02'"]),
    ("day", &["'2026-01-01'", "DATE '2026-01-02'", "TIMESTAMP '2026-01-02 12:00:00'"]),
    ("region", &["'a/b'", "'c d'", "'b'"]),
    ("r.a", &["2048"]),
];

fn predicate(random: &mut StdRng, depth: u32) -> String {
    let (column, values) = OPERANDS[random.random_range(0..OPERANDS.len())];
    let [one, other] = [(); 2].map(|()| values[random.random_range(0..values.len())]);
    match random.random_range(0..if depth == 0 { 8 } else { 13 }) {
        0 => format!("{column} IS {}NULL", if random.random() { "NOT " } else { "" }),
        1 => format!("{column} BETWEEN {one} AND {other}"),
        2 => format!("{column} IN ({one}, {other})"),
        3..8 => format!("{column} {} {one}", ["<", "<=", "=", ">=", ">", "<>"][random.random_range(0..6)]),
        8 => format!("NOT ({})", predicate(random, depth - 1)),
        choice => {
            let word = if choice % 2 == 0 { "AND" } else { "OR" };
            format!("({} {word} {})", predicate(random, depth - 1), predicate(random, depth - 1))
        }
    }
}

impl Lake {
    pub(super) async fn judge(&self, sql: &str) -> Result<()> {
        let described = format!("SELECT column_name || ' ' || column_type FROM (DESCRIBE {sql})");
        let listed = format!("SELECT texts::VARCHAR FROM (SELECT COLUMNS(*)::VARCHAR FROM ({sql})) AS texts");
        for (sql, is_sorted) in [(described, false), (listed, true)] {
            let mut statement = self.plain.prepare(&self.local(&sql)).context(sql.clone())?;
            let texts = statement.query_map([], |row| row.get::<_, String>(0))?;
            let shortened = |text: String| json!([text.replace(&self.folder.display().to_string(), "lake")]);
            let mut expected = texts.map(|text| Ok(shortened(text?))).collect::<Result<Vec<_>>>()?;
            let mut found = rows(&self.admin, &sql).await?.as_array().cloned().context("no rows")?;
            if is_sorted {
                [&mut expected, &mut found].into_iter().for_each(|rows| rows.sort_by_key(ToString::to_string));
            }
            ensure!(
                found == expected,
                "{sql}\n{:.2000}\n{:.2000}",
                json!(found).to_string(),
                json!(expected).to_string()
            );
        }
        Ok(())
    }

    fn export_events(&self) -> Result<()> {
        self.export(EVENTS, "flat.parquet", "ROW_GROUP_SIZE 2048")?;
        self.export(EVENTS, "events", "FORMAT parquet, ROW_GROUP_SIZE 2048, PARTITION_BY (region, day)")
    }

    /// A file of another writer, with units that DuckDB's lacks.
    fn write_with_arrow(&self) -> Result<()> {
        let millis: ArrayRef = Arc::new(TimestampMillisecondArray::from_iter_values(0..10_000));
        let nanos = TimestampNanosecondArray::from_iter_values((0..10_000).map(|millis| millis * 1_000_000));
        let rows = RecordBatch::try_from_iter([("ms", millis), ("ns", Arc::new(nanos.with_timezone("+01:00")))])?;
        let groups = WriterProperties::builder().set_max_row_group_row_count(Some(1_000)).build();
        let mut writer =
            ArrowWriter::try_new(File::create(self.folder.join("arrow.parquet"))?, rows.schema(), Some(groups))?;
        writer.write(&rows)?;
        Ok(writer.close().map(drop)?)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn types_and_options_are_those_of_duckdb() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    lake.export_events()?;
    lake.write_with_arrow()?;
    let text = format!("SELECT n, s, n / 4 + 0.1 AS f, late, ts, day FROM ({EVENTS}) WHERE n % 500 = 1");
    let nested = format!("SELECT n, s, l, r, late FROM ({EVENTS}) WHERE n < 30");
    for (query, path, options) in [
        (TYPES, "types.parquet", ""),
        (
            "SELECT 1 AS n, 'own' AS z",
            "kinds/z=-1/month=01/at=2026-01-01 10:00:00/x=2026-01-01 10%3A00%3A00/e=/a.parquet",
            "",
        ),
        (
            "SELECT 2 AS n, 'own' AS z",
            "kinds/z=NULL/month=12/at=2026-01-02 10:00:00/x=2026-01-02 10%3A00%3A00/e=x/a.parquet",
            "",
        ),
        ("SELECT 1 AS a, {x: 1} AS r", "union/a.parquet", ""),
        ("SELECT 'b' AS b, 2::BIGINT AS A, {y: 'y'} AS r", "union/b.parquet", ""),
        ("SELECT 1.5 AS a, 'x' AS c", "union/a.csv", ""),
        ("SELECT 'b' AS b, 2.5 AS a", "union/b.csv", ""),
        (&text, "text", "FORMAT csv, PARTITION_BY (day)"),
        (&text, "text.csv.gz", ""),
        (&nested, "lines.json", ""),
        (&nested, "array.json", "ARRAY true"),
    ] {
        lake.export(query, path, options)?;
    }
    lake.write("bare.csv", "1|a\n2|-\n3|c\n")?;
    let mut differences = Vec::new();
    for sql in FIXED {
        differences.extend(lake.judge(sql).await.err().map(|error| format!("{error:#}")));
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    // Rows come in the order of the files.
    let first = rows(&lake.admin, "SELECT n FROM 'lake/flat.parquet' LIMIT 2 OFFSET 20000").await?;
    assert_eq!(first, json!([[20000], [20001]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn no_pruning_and_no_join_changes_a_result() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    lake.export_events()?;
    let names =
        "CREATE TABLE names AS SELECT key::INTEGER AS key, 'n' || abs(key) AS name FROM range(-950, 2000, 25) r(key)";
    run(&lake.admin, names).await?;
    lake.plain.execute_batch(names)?;
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..150 {
        let shape = SHAPES.choose(&mut random).context("no shape")?;
        let sql = shape.replace("$t", SOURCES.choose(&mut random).context("no source")?);
        lake.judge(&sql.replace("$p", &predicate(&mut random, 2)).replace("$q", &predicate(&mut random, 1))).await?;
    }
    Ok(())
}
