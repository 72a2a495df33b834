//! All of DuckDB's types, with their least and greatest values and NULL, alone and nested. Rows that are inserted in
//! any way must equal what DuckDB itself makes of the values, and results in any format must be accepted as rows again.
//!
//! Types and values come from DuckDB's `test_all_types()`, so the test covers new releases automatically.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_model::ident::quote;
use raftduck_tests::cluster::{Cluster, ClusterConfig};
use raftduck_tests::rowfuzz;
use raftduck_tests::types::{self, AllTypes};
use raftduck_wire::client::{Client, ClientError, Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};
use serde_json::Value;

/// All body formats. Arrow comes first, because the table is created from the types in it.
const FORMATS: [&str; 5] = [media::ARROW, media::PARQUET, media::JSON, media::NDJSON, media::CSV];

/// Expressions that nest a value, and how a table stores them.
const WITHIN: [(&str, &str); 6] = [
    ("?", "?"),
    ("[?, NULL]", "[?, NULL]"),
    ("{'f': ?, 'G g': NULL::INTEGER}", "{'f': ?, 'G g': NULL::INTEGER}"),
    ("[[?], []]", "[[?], []]"),
    ("{'l': [{'f': ?}]}", "{'l': [{'f': ?}]}"),
    ("MAP {'k''\"': ?}", "[{'key': 'k''\"', 'value': ?}]"),
];

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn every_type_can_be_inserted_in_every_way_and_returned_in_every_format() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, partitions: 3, ..ClusterConfig::default() }).await?;
    let client = cluster.retrying_client()?;
    let source = AllTypes::read(&client).await?;
    ensure!(source.columns.len() > 60, "DuckDB has more types than {}", source.columns.len());

    let mut wrong = Vec::new();
    for (place, (within, held)) in WITHIN.iter().enumerate() {
        let table = format!("t{place}");
        let round_trip = RoundTrip { client: &client, source: &source, within, held, table: &table };
        round_trip.run(&mut wrong).await.with_context(|| format!("with values as {within}"))?;
    }
    refusals(&client, &source, &mut wrong).await?;
    let page = types::table(&client, &source, "t0").await?;
    ensure!(wrong.is_empty(), "{} are wrong:\n{}\n{page}", wrong.len(), wrong.join("\n"));
    types::compare(Path::new("../docs/reference/types.md"), &page)
}

/// The second attempt draws other numbers, and has to use the first one's: otherwise it would be refused, or would send
/// rows to partitions that do not know them.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_retry_writes_each_row_once_although_a_volatile_default_decides_its_partition() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, ..ClusterConfig::default() }).await?;
    let client = cluster.retrying_client()?;
    let keys = [
        "k UUID DEFAULT uuid()",
        "k UUID DEFAULT uuidv7()",
        "k SERIAL",
        "k TIMESTAMPTZ DEFAULT now()",
        "r DOUBLE DEFAULT random(), k VARCHAR AS ('k' || r)",
    ];
    let body: String = (1..=200).map(|number| format!("{{\"v\":{number}}}\n")).collect();
    let rows = Rows { body: body.into(), content_type: media::NDJSON };
    let options = RowsOptions { key: Some("once".to_owned()), ..RowsOptions::default() };
    for key in keys {
        client.ddl(&format!("CREATE OR REPLACE TABLE t ({key}, v INTEGER CHECK (v > 0)) PARTITIONED BY (k)")).await?;
        let refused = client.insert("t", &Rows { body: "v\n1\n0\n".into(), content_type: media::CSV }, &options).await;
        ensure!(matches!(&refused, Err(ClientError::Problem(problem)) if problem.row == Some(2)), "{key}: {refused:?}");
        client.insert("t", &rows, &options).await?;
        ensure!(client.insert("t", &rows, &options).await?.duplicate, "{key}");
        let found = client.query(&SqlRequest::new("SELECT count(*), count(k), count(DISTINCT v) FROM t")).await?.rows;
        ensure!(found == [[200, 200, 200]], "{key}: {found:?}");
    }
    Ok(())
}

/// One test table: inserts all types in one form of nesting, in every way.
struct RoundTrip<'a> {
    client: &'a Client,
    source: &'a AllTypes,
    within: &'a str,
    held: &'a str,
    table: &'a str,
}

impl RoundTrip<'_> {
    async fn run(&self, wrong: &mut Vec<String>) -> Result<()> {
        let options = RowsOptions { create: true, ..RowsOptions::default() };
        for format in FORMATS {
            let sql = self.source.select(&format!("'{format}' AS sent_as, line"), self.within);
            self.copy(sql, format, &options).await.with_context(|| format!("DuckDB's values as {format}"))?;
        }
        for format in FORMATS {
            // The same rows as a store returns them.
            let sql = format!(
                "SELECT '{format} again' AS sent_as, * EXCLUDE (sent_as) FROM {} WHERE sent_as = '{format}'",
                self.table
            );
            self.copy(sql, format, &RowsOptions::default())
                .await
                .with_context(|| format!("a table's rows as {format}"))?;
        }

        let kinds: Vec<String> = self.client.table(self.table).await?.columns.into_iter().map(|c| c.kind).collect();
        let wanted = self.client.query(&SqlRequest::new(self.source.texts(self.held, &kinds))).await?.rows;
        for line in &wanted {
            self.insert_texts(line).await.context("DuckDB's texts in an INSERT")?;
        }

        let names = self.source.columns.iter().map(|column| format!("CAST({} AS VARCHAR)", quote(&column.name)));
        let names: Vec<String> = names.collect();
        let sql = format!("SELECT line, sent_as, {} FROM {} ORDER BY sent_as, line", names.join(", "), self.table);
        let mut rows_sent: BTreeMap<String, usize> = BTreeMap::new();
        for row in self.client.query(&SqlRequest::new(sql)).await?.rows {
            let [line, Value::String(sent_as), found @ ..] = row.as_slice() else {
                unreachable!("a line and how it was sent")
            };
            *rows_sent.entry(sent_as.clone()).or_default() += 1;
            let wanted = wanted.iter().find(|wanted| wanted.first() == Some(line)).context("a line from nowhere")?;
            for (column, (found, wanted)) in self.source.columns.iter().zip(found.iter().zip(wanted.iter().skip(1))) {
                if found != wanted {
                    let kind = &column.kind;
                    wrong.push(format!("{kind} in {} by {sent_as}: {found} for {wanted}", self.within));
                }
            }
        }
        ensure!(
            rows_sent.len() == 2 * FORMATS.len() + 2 && rows_sent.values().all(|rows| *rows == 3),
            "rows are missing: {rows_sent:?}"
        );
        Ok(())
    }

    /// Inserts a query's result as it was returned.
    async fn copy(&self, sql: String, format: &'static str, options: &RowsOptions) -> Result<()> {
        let body = self.client.bytes(&SqlRequest::new(sql), format).await.context("asking")?;
        let rows = Rows { body, content_type: format };
        self.client.insert(self.table, &rows, options).await.context("sending it back")?;
        Ok(())
    }

    /// Inserts one row of texts, as literals and as parameters.
    async fn insert_texts(&self, line: &[Value]) -> Result<()> {
        let literal = |value: &Value| value.as_str().map_or_else(|| value.to_string(), types::literal);
        let literals: Vec<String> = line.iter().map(literal).collect();
        let sql = format!("INSERT INTO {} VALUES ('literals', {})", self.table, literals.join(", "));
        self.client.insert_sql(&SqlRequest::new(sql), None).await.context("as literals")?;
        let marks = vec!["?"; line.len()];
        let sql = format!("INSERT INTO {} VALUES ('parameters', {})", self.table, marks.join(", "));
        let request = SqlRequest { params: line.to_vec(), ..SqlRequest::new(sql) };
        self.client.insert_sql(&request, None).await.context("as parameters")?;
        Ok(())
    }
}

/// `cargo xtask rows` runs for longer.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_random_rows_are_the_same_in_every_format_and_damaged_ones_are_refused_at_once() -> Result<()> {
    let report = rowfuzz::run(1, 12, Duration::ZERO).await?;
    println!("{report:?}");
    ensure!(report.refused > 100 && report.taken > 0, "hardly anything was damaged: {report:?}");
    Ok(())
}

/// Types and values that a table cannot have are refused, and the error names the type.
async fn refusals(client: &Client, source: &AllTypes, wrong: &mut Vec<String>) -> Result<()> {
    let problem = |what: &str, result: Result<(), ClientError>, said: &str| match result {
        Err(ClientError::Problem(problem)) if problem.status < 500 && problem.detail.contains(said) => None,
        other => Some(format!("{what} should be refused with {said:?}: {other:?}")),
    };
    for column in source.columns.iter().filter(|column| types::type_error(&column.kind).is_some()) {
        let made = client.ddl(&format!("CREATE TABLE refused (c {})", column.kind)).await.map(|_| ());
        wrong.extend(problem(
            &column.name,
            made,
            if column.kind.starts_with("ENUM") { "at most" } else { "not supported" },
        ));
    }
    // A HUGEINT is transferred as an Arrow decimal of 38 digits, but its extreme values have 39.
    client.ddl("CREATE TABLE huge (hugeint HUGEINT)").await?;
    for format in FORMATS {
        let body = client.bytes(&SqlRequest::new("SELECT hugeint FROM test_all_types()"), format).await?;
        let rows = Rows { body, content_type: format };
        let sent = client.insert("huge", &rows, &RowsOptions::default()).await.map(|_| ());
        wrong.extend(problem(&format!("HUGEINT's end as {format}"), sent, "HUGEINT"));
    }
    let sql = "INSERT INTO huge VALUES (-170141183460469231731687303715884105728)";
    let sent = client.insert_sql(&SqlRequest::new(sql), None).await.map(|_| ());
    wrong.extend(problem("HUGEINT's least in an INSERT", sent, "HUGEINT"));
    Ok(())
}
