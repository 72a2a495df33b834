//! Options of the commands that run SQL, load files and write them.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use raftduck_formats::ReadOptions;
use raftduck_model::{ByteSize, limits};

use super::ServerOptions;

/// How results are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people: no wider than the screen.
    Table,
    /// One value a line, for rows with many columns or long values.
    Line,
    /// An array of one object a row.
    Json,
    /// One object a line.
    Ndjson,
    /// With a header.
    Csv,
    /// CSV with `--spreadsheet`.
    #[value(skip)]
    SpreadsheetCsv,
    /// An Arrow IPC stream.
    Arrow,
    /// A Parquet file.
    Parquet,
    /// A table for documents.
    Markdown,
    /// An Excel workbook.
    Xlsx,
}

#[derive(Args, Debug)]
pub(crate) struct SqlOptions {
    /// Statements, separated by semicolons; without any, a pipe is read, or a prompt opens.
    pub statement: Option<String>,
    /// Runs the statements in a file.
    #[arg(long, short, value_name = "FILE", conflicts_with = "statement")]
    pub file: Option<PathBuf>,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "table")]
    pub format: Format,
    /// Writes CSV for a spreadsheet: with a byte order mark, and an apostrophe before text that looks like a formula.
    #[arg(long)]
    pub spreadsheet: bool,
    /// Where results go, instead of standard output.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// The text for the next `?` in the statement. Without this, quotes in a value could change the statement.
    #[arg(long = "param", value_name = "VALUE", allow_hyphen_values = true)]
    pub params: Vec<String>,
    /// The idempotency key: within 24 hours, the same statements under the same key write nothing twice.
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub key: Option<String>,
    /// Goes on after a statement that the server rejects, and fails at the end.
    #[arg(long, conflicts_with = "key")]
    pub keep_going: bool,
    /// Prints the time that each statement took.
    #[arg(long)]
    pub timing: bool,
    /// Seconds that each statement may take, including sending its result; 0 for no limit. Without this,
    /// statement_timeout applies, which is 60 seconds by default.
    #[arg(long, value_name = "SECONDS", value_parser = seconds())]
    pub timeout: Option<u64>,
    #[command(flatten)]
    pub server: ServerOptions,
}

/// Checked here, since the error for an invalid HTTP header would not name the key.
pub(crate) fn idempotency_key(text: &str) -> Result<String, String> {
    let fits = (1..=limits::KEY_BYTES).contains(&text.len()) && text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    fits.then(|| text.to_owned()).ok_or_else(|| format!("1 to {} ASCII characters, such as a UUID", limits::KEY_BYTES))
}

fn seconds() -> clap::builder::RangedU64ValueParser {
    clap::value_parser!(u64).range(0..=limits::STATEMENT_TIME.as_secs())
}

#[derive(Args, Debug)]
pub(crate) struct IngestOptions {
    /// CSV, JSON, NDJSON, Parquet, Arrow or xlsx, plain or in gzip, zstd, zip or tar, or directories of them; `-` is standard input.
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// The table.
    #[arg(long, short, required_unless_present = "dry_run")]
    pub table: Option<String>,
    /// Creates the table if it does not exist, with columns that hold all rows.
    #[arg(long)]
    pub create: bool,
    /// Shows the rows of all files at once, or none of them. Such a load counts as repeated only if all files are the same.
    #[arg(long)]
    pub atomic: bool,
    /// Replaces the table's rows. Like `--atomic`: queries see the old rows until the new ones are complete. Other
    /// writers wait.
    #[arg(long)]
    pub replace: bool,
    /// Adds a column for each new field, and widens columns for larger numbers.
    #[arg(long)]
    pub evolve: bool,
    /// The new table's partition key [default: none, and the rows of a request stay together].
    #[arg(long, value_name = "COLUMN", requires = "create")]
    pub partition_key: Option<String>,
    /// What to do with rows whose primary key is taken. `replace` and `ignore` send one request at a time, so that the
    /// order of the rows decides [default: error].
    #[arg(long, value_name = "ACTION", value_parser = ["error", "replace", "ignore"], conflicts_with = "create")]
    pub on_conflict: Option<String>,
    /// Prints how the files would be read, the columns and the first rows, and writes nothing. Without a table, this
    /// needs no server.
    #[arg(long)]
    pub dry_run: bool,
    /// The most that an archive or a workbook may unpack to [default: 100 times its size, and at least 256MiB].
    #[arg(long, value_name = "BYTES")]
    pub max_unpacked: Option<ByteSize>,
    /// Writes rows that the table refuses to this file, and continues.
    #[arg(long, value_name = "FILE")]
    pub skip_bad: Option<PathBuf>,
    /// A name for this load. The same rows under the same name are written once, for 24 hours, and changed ones are
    /// refused; under another name they are written again [default: each file's full path; a new name each time for
    /// standard input].
    #[arg(long, value_name = "NAME")]
    pub load: Option<String>,
    /// Concurrent requests.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub clients: u16,
    #[command(flatten)]
    pub server: ServerOptions,
    #[command(flatten)]
    pub read: Box<ReadOptions>,
}

#[derive(Args, Debug)]
pub(crate) struct ExportOptions {
    /// A table, or a SELECT.
    #[arg(value_name = "TABLE|SELECT")]
    pub what: String,
    /// The file; its name sets the format: .csv, .json, .ndjson, .arrow, .parquet, .xlsx or .md, with .gz or .zst.
    pub file: PathBuf,
    /// Writes CSV for a spreadsheet: with a byte order mark, and an apostrophe before text that looks like a formula.
    #[arg(long)]
    pub spreadsheet: bool,
    /// Seconds that it may take; 0 for no limit.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = seconds())]
    pub timeout: u64,
    #[command(flatten)]
    pub server: ServerOptions,
}

#[derive(Args, Debug)]
pub(crate) struct ChangesOptions {
    /// The table, as `name` or `schema.name`.
    pub table: String,
    /// Begins after this position, or with `now` after the newest commit. Without it, all rows come first, as inserts.
    #[arg(long, value_name = "POSITION")]
    pub after: Option<String>,
    /// Waits for further changes, also through restarts of the cluster.
    #[arg(long)]
    pub follow: bool,
    #[command(flatten)]
    pub server: ServerOptions,
}

#[derive(Args, Debug)]
pub(crate) struct DumpOptions {
    /// A new or empty directory. It gets a Parquet file for each table, schema.sql and restore.sh.
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
    /// Seconds that each table may take; 0 for no limit.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = seconds())]
    pub timeout: u64,
    #[command(flatten)]
    pub server: ServerOptions,
}
