//! Tables in one DuckDB, which a benchmark copies to a cluster, and the queries over them.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_model::ident::quote;
use raftduck_terminal::TextTable;
use raftduck_wire::client::{Client, Rows, RowsOptions};
use raftduck_wire::http::media;
use tokio::task::JoinSet;

/// The number of concurrent requests.
const MAX_REQUESTS: usize = 4;

pub(crate) struct Dataset {
    pub plain: PlainDuckDb,
    /// Each table's name, with its partition key if it has one.
    pub tables: Vec<(String, Option<String>)>,
}

impl Dataset {
    /// Reads the Parquet files of a folder into `plain`.
    pub(crate) fn read(plain: PlainDuckDb, folder: &Path) -> anyhow::Result<Self> {
        let mut tables = Vec::new();
        for (name, path) in files_with_extension(folder, "parquet")? {
            let (table, key) =
                name.split_once('.').map_or((name.as_str(), None), |(table, key)| (table, Some(key.to_owned())));
            let path = path.to_string_lossy().replace('\'', "''");
            plain.execute(&format!("CREATE TABLE {} AS FROM '{path}'", quote(table)))?;
            tables.push((table.to_owned(), key));
        }
        plain.execute("CHECKPOINT")?;
        Ok(Self { plain, tables })
    }

    /// Copies the rows from the single DuckDB to the cluster.
    pub(crate) async fn load(&self, client: &Client, batch_rows: i64, replicated: &[String]) -> anyhow::Result<u64> {
        let mut loaded = 0;
        for (name, key) in &self.tables {
            self.create(client, name, key.as_deref(), replicated.contains(name)).await?;
            let (mut from, mut sending) = (0, JoinSet::new());
            loop {
                let to = from + batch_rows;
                let batch =
                    self.rows(&format!("SELECT * FROM {} WHERE rowid >= {from} AND rowid < {to}", quote(name)))?;
                if batch.num_rows() == 0 {
                    break;
                }
                loaded += batch.num_rows() as u64;
                let (client, table) = (client.clone(), name.clone());
                sending.spawn(async move { insert(&client, &table, &batch).await });
                while sending.len() >= MAX_REQUESTS {
                    sending.join_next().await.transpose()?.transpose()?;
                }
                from = to;
            }
            while let Some(sent) = sending.join_next().await {
                sent??;
            }
        }
        Ok(loaded)
    }

    /// Adds a copy of the largest table's first row, in the single DuckDB and in the cluster.
    pub(crate) async fn write_row(&self, client: &Client) -> anyhow::Result<()> {
        let largest = self.text("SELECT table_name FROM duckdb_tables() ORDER BY estimated_size DESC")?;
        let name = largest.context("DuckDB has no table")?;
        let first = format!("SELECT * FROM {} WHERE rowid = 0", quote(&name));
        self.plain.execute(&format!("INSERT INTO {} {first}", quote(&name)))?;
        insert(client, &name, &self.rows(&first)?).await
    }

    fn rows(&self, sql: &str) -> anyhow::Result<RecordBatch> {
        let batches = self.plain.query(sql)?;
        Ok(concat_batches(&batches.first().context("a result without columns")?.schema(), &batches)?)
    }

    /// The first value of a result.
    fn text(&self, sql: &str) -> anyhow::Result<Option<String>> {
        Ok(TextTable::from_batches(&self.plain.query(sql)?)?.rows.into_iter().flatten().next())
    }

    /// Creates a table in the cluster with the columns that it has in the single DuckDB.
    async fn create(&self, client: &Client, name: &str, key: Option<&str>, is_replicated: bool) -> anyhow::Result<()> {
        let sql = format!("SELECT sql FROM duckdb_tables() WHERE table_name = '{}'", name.replace('\'', "''"));
        let made = self.text(&sql)?.with_context(|| format!("DuckDB has no table {name}"))?;
        let by = match key {
            _ if is_replicated => " WITH (replicated)".to_owned(),
            Some(key) => format!(" PARTITIONED BY ({})", quote(key)),
            None => String::new(),
        };
        client.ddl(&format!("{}{by}", made.trim_end_matches(';'))).await?;
        Ok(())
    }
}

async fn insert(client: &Client, table: &str, batch: &RecordBatch) -> anyhow::Result<()> {
    let rows = Rows { body: raftduck_terminal::encode_ipc(batch)?, content_type: media::ARROW };
    client.insert(table, &rows, &RowsOptions::default()).await?;
    Ok(())
}

/// The names and texts of the queries in a folder: those in `only`, or all if that is empty.
pub(crate) fn queries_in(folder: &Path, only: &[String]) -> anyhow::Result<Vec<(String, String)>> {
    let mut queries = Vec::new();
    for (name, path) in files_with_extension(folder, "sql")? {
        if only.is_empty() || only.contains(&name) {
            let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
            queries.push((name, text.trim().trim_end_matches(';').to_owned()));
        }
    }
    Ok(queries)
}

/// The folder's files with this extension: each file's name without it, and its path.
fn files_with_extension(folder: &Path, extension: &str) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))?;
    let paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let wanted = paths.into_iter().filter(|path| path.extension().is_some_and(|end| end == extension));
    let mut files: Vec<_> =
        wanted.filter_map(|path| Some((path.file_stem()?.to_str()?.to_owned(), path.clone()))).collect();
    files.sort();
    ensure!(!files.is_empty(), "{} has no file that ends with .{extension}", folder.display());
    Ok(files)
}
