//! COPY TO. With PARTITION_BY, the rows are sorted by their folders, so that only one file is open at a time.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::SchemaRef;
use futures::TryStreamExt;
use raftduck_formats::render::{self, Numbers, Progress, RenderError, ResultFormat, Writer};
use raftduck_formats::{ReadOptions, hive_folder};
use raftduck_model::hash::body_digest;
use raftduck_model::ident::quote;
use raftduck_objects::{Location, Purpose, Upload};
use raftduck_query::error::internal;
use raftduck_query::files::{MAX_FILES, folders_above, refuse_backups};
use raftduck_query::gather::{next_rows, open_answer, reserve};
use raftduck_query::{Execution, StatementError};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::head::Files;
use raftduck_wire::http::RowsAnswer;
use tokio::task::spawn_blocking;

use super::{failed, format_named, locate};
use crate::dml::spool::PIECE_BYTES;

struct Options {
    format: ResultFormat,
    extension: String,
    partition_by: Vec<String>,
    writes_partition_columns: bool,
    appends: bool,
    overwrites: bool,
}

impl Options {
    fn of(files: &Files) -> Result<Self, StatementError> {
        let (mut format, mut partition_by) = (None, Vec::new());
        let (mut writes_partition_columns, mut appends, mut overwrites) = (false, false, false);
        for (name, value) in &files.options {
            let switch = || ReadOptions::switch(name, value).map_err(failed);
            match name.as_str() {
                "format" => format = Some(value.as_str()),
                "partition_by" => partition_by.push(value.clone()),
                "write_partition_columns" => writes_partition_columns = switch()?,
                "append" => appends = switch()?,
                "overwrite_or_ignore" => overwrites = switch()?,
                "header" if switch()? => {}
                "delimiter" if value == "," => {}
                _ => {
                    let advice =
                        "it takes FORMAT, PARTITION_BY, WRITE_PARTITION_COLUMNS, APPEND and OVERWRITE_OR_IGNORE";
                    return Err(StatementError::refused(format!("COPY TO does not support {name} {value}"), advice));
                }
            }
        }
        if appends && (overwrites || partition_by.is_empty()) {
            return Err(StatementError::Request(
                "APPEND needs PARTITION_BY, and excludes OVERWRITE_OR_IGNORE".to_owned(),
            ));
        }
        let ending = files.path.rsplit('/').next().and_then(|name| name.rsplit_once('.')).map(|(_, ending)| ending);
        if matches!(ending, Some("gz" | "zst")) {
            return Err(StatementError::refused(
                "COPY TO does not compress text",
                "write Parquet, which is compressed",
            ));
        }
        let extension = format.or(ending).unwrap_or("csv").to_ascii_lowercase();
        Ok(Self {
            format: format_named(&extension)?,
            extension,
            partition_by,
            writes_partition_columns,
            appends,
            overwrites,
        })
    }

    /// The query with the folders' values as its first columns.
    fn sorted(&self, query: &str) -> String {
        if self.partition_by.is_empty() {
            return query.to_owned();
        }
        let list = |item: &dyn Fn(usize, &str) -> String| {
            (1..)
                .zip(&self.partition_by)
                .map(|(number, name)| item(number, &quote(name)))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let values = list(&|_, name| format!("CAST({name} AS VARCHAR)"));
        let excluded = if self.writes_partition_columns {
            String::new()
        } else {
            format!("EXCLUDE ({})", list(&|_, name| name.to_owned()))
        };
        format!("SELECT {values}, * {excluded} FROM ({query}\n) ORDER BY {}", list(&|number, _| number.to_string()))
    }
}

pub(super) async fn run(work: Execution<'_>, query: &str, files: &Files) -> Result<RowsAnswer, StatementError> {
    let (location, path) = locate(work, &files.path, Purpose::Export)?;
    let mut export =
        Export { work, location, path, options: Options::of(files)?, folders: HashMap::new(), finished: 0 };
    let rows = match work.asked.in_time(export.write_all(query)).await.unwrap_or_else(Err) {
        Err(error) if export.finished > 0 => {
            let cause = if matches!(error, StatementError::Cancelled) {
                "it was cancelled".to_owned()
            } else {
                error.to_string()
            };
            let detail = format!("the export is incomplete, and {} of its files stay: {cause}", export.finished);
            return Err(failed(Problem::new(Code::PartlyWritten, detail)));
        }
        rows => rows?,
    };
    Ok(RowsAnswer {
        table: files.path.clone(),
        rows,
        change: None,
        duplicate: false,
        earlier: None,
        created: false,
        notes: Vec::new(),
        elapsed_ms: work.asked.call.meter.elapsed_ms(),
    })
}

struct Export<'a> {
    work: Execution<'a>,
    location: Location,
    path: String,
    options: Options,
    /// The number of files in each folder. A collation can sort different values as equal, so a folder may recur.
    folders: HashMap<String, usize>,
    finished: usize,
}

impl Export<'_> {
    async fn write_all(&mut self, query: &str) -> Result<u64, StatementError> {
        let (work, keys) = (self.work, self.options.partition_by.len());
        self.check_target().await?;
        let expanded = work.expand_pivots(query).await.map_err(|error| error.map_offset(|_| None))?;
        let sql = self.options.sorted(expanded.text().unwrap_or(query));
        let mut answer = open_answer(work, work.view_for(&sql), &sql).await?;
        // For a row group, and the parts of the upload.
        reserve(work.asked, PIECE_BYTES)?;
        let columns: Vec<_> = (keys..answer.schema.fields().len()).collect();
        if columns.is_empty() {
            return Err(StatementError::Request(
                "PARTITION_BY leaves no column: set WRITE_PARTITION_COLUMNS".to_owned(),
            ));
        }
        let schema = Arc::new(answer.schema.project(&columns).map_err(internal)?);
        // A single file is written even without rows.
        let mut open = if keys == 0 { Some(self.create(String::new(), &schema).await?) } else { None };
        let (mut written, mut has_ended) = (0, false);
        while !has_ended {
            let (batches, end) = next_rows(work.asked, &mut answer.pieces, 1).await?;
            has_ended = end.is_some();
            for rows in batches {
                let mut start = 0;
                while start < rows.num_rows() {
                    let (folder, length) = self.folder_at(&rows, start)?;
                    let file = match open.take() {
                        Some(file) if file.folder == folder => file,
                        previous => {
                            self.finish(previous).await?;
                            self.create(folder, &schema).await?
                        }
                    };
                    open = Some(file.write(rows.slice(start, length).project(&columns).map_err(internal)?).await?);
                    start += length;
                }
                written += rows.num_rows() as u64;
            }
        }
        self.finish(open).await?;
        Ok(written)
    }

    async fn check_target(&self) -> Result<(), StatementError> {
        let Self { location, path, options, .. } = self;
        let is_folder = !options.partition_by.is_empty();
        refuse_backups(location, folders_above(path).chain(is_folder.then_some(path.as_str())).collect()).await?;
        if is_folder && !options.appends && !options.overwrites && location.list(path).try_next().await?.is_some() {
            let detail = format!("the directory {path:?} is not empty: set APPEND or OVERWRITE_OR_IGNORE");
            return Err(StatementError::Request(detail));
        }
        Ok(())
    }

    /// The folder of a row, and how many rows from there on share it.
    fn folder_at(&self, rows: &RecordBatch, start: usize) -> Result<(String, usize), StatementError> {
        fn text(column: &ArrayRef, row: usize) -> Result<Option<&str>, StatementError> {
            let texts = column
                .as_string_opt::<i32>()
                .ok_or_else(|| StatementError::Internal("a directory is no text".into()))?;
            Ok(texts.is_valid(row).then(|| texts.value(row)))
        }
        let (mut folder, mut end) = (String::new(), rows.num_rows());
        for (name, column) in self.options.partition_by.iter().zip(rows.columns()) {
            let value = text(column, start)?;
            if value == Some("") && !self.options.writes_partition_columns {
                let detail = format!(
                    "{name:?} has empty text, which as a directory is read as NULL: set WRITE_PARTITION_COLUMNS"
                );
                return Err(StatementError::Request(detail));
            }
            folder += &hive_folder(name, value);
            end = (start..end).find(|row| text(column, *row).ok() != Some(value)).unwrap_or(end);
        }
        Ok((folder, end - start))
    }

    async fn create(&mut self, folder: String, schema: &SchemaRef) -> Result<File, StatementError> {
        if self.finished >= MAX_FILES {
            return Err(StatementError::Request(format!("PARTITION_BY makes more than {MAX_FILES} files")));
        }
        let Options { format, extension, appends, .. } = &self.options;
        let writer = render::writer(schema, *format, Numbers::Number, Box::new(|_| String::new()))
            .map_err(|error| failed(&error))?;
        let upload = if folder.is_empty() {
            self.location.upload(&self.path).await?
        } else {
            // A retry under the same idempotency key replaces its own files.
            let statement = body_digest(self.work.asked.name.as_bytes()).0 ^ self.work.asked.digest().0;
            let stem = if *appends { format!("{statement:016x}") } else { "data".to_owned() };
            let number = self.folders.entry(folder.clone()).and_modify(|number| *number += 1).or_default();
            self.location.child(&self.path)?.upload(&format!("{folder}{stem}_{number}.{extension}")).await?
        };
        File { folder, writer, upload, rows: 0 }.encode(Box::new(|writer, out| writer.begin(out).map(|()| 0))).await
    }

    async fn finish(&mut self, file: Option<File>) -> Result<(), StatementError> {
        let Some(file) = file else { return Ok(()) };
        let progress = Progress { rows: file.rows as u64, truncated: false };
        file.encode(Box::new(move |writer, out| writer.end(progress, out).map(|()| 0))).await?.upload.finish().await?;
        self.finished += 1;
        Ok(())
    }
}

/// A file that nobody sees before its upload is finished.
struct File {
    folder: String,
    writer: Box<dyn Writer>,
    upload: Upload,
    rows: usize,
}

/// Returns the number of rows that it has encoded.
type Step = Box<dyn FnOnce(&mut dyn Writer, &mut Vec<u8>) -> Result<usize, RenderError> + Send>;

impl File {
    async fn write(mut self, rows: RecordBatch) -> Result<Self, StatementError> {
        let (start, end) = (self.rows, self.rows + rows.num_rows());
        while self.rows < end {
            let rest = rows.slice(self.rows - start, end - self.rows);
            self = self.encode(Box::new(move |writer, out| writer.rows(&rest, out))).await?;
        }
        Ok(self)
    }

    async fn encode(self, step: Step) -> Result<Self, StatementError> {
        let (Self { folder, mut writer, mut upload, rows }, mut out) = (self, Vec::new());
        let encoded = spawn_blocking(move || step(writer.as_mut(), &mut out).map(|added| (writer, out, added)));
        let (writer, out, added) = encoded.await.map_err(internal)?.map_err(|error| failed(&error))?;
        upload.write(out.into()).await?;
        Ok(Self { folder, writer, upload, rows: rows + added })
    }
}
