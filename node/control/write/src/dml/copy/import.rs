//! COPY FROM. One file after the other is downloaded and parsed.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::TryStreamExt;
use raftduck_cluster::route::split::slices;
use raftduck_formats::ReadOptions;
use raftduck_formats::render::ResultFormat;
use raftduck_model::{OnConflict, Table};
use raftduck_objects::{Location, Purpose};
use raftduck_query::error::internal;
use raftduck_query::files::{Listing, may_read_backups};
use raftduck_query::{Execution, StatementError};
use raftduck_request::problem::Problem;
use raftduck_rows::batch::held_bytes;
use raftduck_sql::head::Files;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use xxhash_rust::xxh3::Xxh3;

use super::reader::{Reader, within};
use super::{failed, format_named, locate};
use crate::computed::Evaluator;
use crate::dml::load::Sink;
use crate::dml::spool::PIECE_BYTES;

/// How the notice of the option CHECKSUM begins. The XXH128 of the file follows in hexadecimal, and then its path.
pub const CHECKSUM_NOTICE: &str = "XXH128 ";
const MAX_NOTES: usize = 100;
/// Batches without many rows still take memory.
const PIECE_BATCHES: usize = 256;

#[derive(Default)]
struct Options {
    read: ReadOptions,
    format: Option<ResultFormat>,
    on_conflict: OnConflict,
    reports_checksums: bool,
}

impl Options {
    /// Takes the options of `raftduck ingest`, and DuckDB's names for them.
    fn of(given: &[(String, String)]) -> Result<Self, StatementError> {
        let mut options = Self::default();
        for (name, value) in given {
            match (name.as_str(), value.to_ascii_lowercase().as_str()) {
                ("format", _) => options.format = Some(format_named(value)?),
                ("on_conflict", "error") => options.on_conflict = OnConflict::Fail,
                ("on_conflict", "ignore") => options.on_conflict = OnConflict::Ignore,
                ("on_conflict", "replace") => options.on_conflict = OnConflict::Replace,
                ("on_conflict", _) => {
                    return Err(StatementError::Request("ON_CONFLICT is error, ignore or replace".into()));
                }
                ("checksum", "true" | "1" | "on") => options.reports_checksums = true,
                ("checksum", "false" | "0" | "off") => options.reports_checksums = false,
                ("hive_partitioning", "true" | "1") => {}
                _ => options.read.set_as_in_duckdb(name, value).map_err(failed)?,
            }
        }
        Ok(options)
    }
}

/// Fails unless COPY FROM takes this option.
pub fn check_import_option(name: &str, value: &str) -> Result<(), Problem> {
    Ok(Options::of(&[(name.to_owned(), value.to_owned())]).map(drop)?)
}

pub struct Import<'a> {
    work: Execution<'a>,
    table: &'a Arc<Table>,
    location: Location,
    pattern: String,
    options: Options,
    notes: Vec<String>,
    /// Rows that are not passed on yet. Small files share their log entries.
    piece: Vec<RecordBatch>,
}

impl<'a> Import<'a> {
    pub fn prepare(work: Execution<'a>, table: &'a Arc<Table>, files: &Files) -> Result<Self, StatementError> {
        let ((location, pattern), options) =
            (locate(work, &files.path, Purpose::Import)?, Options::of(&files.options)?);
        if options.on_conflict != OnConflict::Fail && table.primary_key.is_empty() {
            return Err(StatementError::Request("ON_CONFLICT needs a table with a PRIMARY KEY".to_owned()));
        }
        Ok(Self { work, table, location, pattern, options, notes: Vec::new(), piece: Vec::new() })
    }

    pub fn on_conflict(&self) -> OnConflict {
        self.options.on_conflict
    }

    pub async fn read_into(mut self, sink: &mut impl Sink) -> Result<(), StatementError> {
        let asked = self.work.asked;
        asked.in_time(self.read_all(sink)).await??;
        self.notes.into_iter().for_each(|note| asked.call.notices.add(note));
        Ok(())
    }

    async fn read_all(&mut self, sink: &mut impl Sink) -> Result<(), StatementError> {
        let listing = Listing::of(&self.location, &self.pattern).await?;
        if !may_read_backups(self.work) {
            listing.refuse_backups(&self.location).await?;
        }
        for (path, _) in listing.files {
            self.read(&path, sink).await.map_err(|error| match error {
                StatementError::Write(_) => error,
                error => failed(within(&path, error.into())),
            })?;
        }
        self.flush(sink).await
    }

    async fn read(&mut self, path: &str, sink: &mut impl Sink) -> Result<(), StatementError> {
        let Execution { control, statements, asked } = self.work;
        let turn = statements.imports.clone().acquire_owned().await.map_err(internal)?;
        let spill = control.spill.as_ref().ok_or_else(|| no_room("it has none on a disk; set --spill-folder"))?;
        let folder = spill.for_process().map_err(no_room)?;
        let copy = folder.path.join("file");
        let checksum = self.download(path, &copy, folder.bytes).await?;
        if self.options.reports_checksums && self.notes.len() < MAX_NOTES {
            self.notes.push(format!("{CHECKSUM_NOTICE}{checksum:032x} {path}"));
        }

        let (rows, mut received) = mpsc::channel(1);
        let extension =
            || ResultFormat::of_extension(path.trim_end_matches(".gz").trim_end_matches(".zst").rsplit('.').next()?);
        let reader = Reader {
            path: path.to_owned(),
            is_csv: self.options.format.or_else(extension) == Some(ResultFormat::Csv),
            options: self.options.read.clone(),
            table: statements.with_defaults(control, asked.deadline, self.table).await.map_err(failed)?,
            room: asked.call.room.clone(),
            deadline: asked.deadline,
            rows,
        };
        let reading = spawn_blocking(move || {
            let _held = (turn, folder);
            reader.read(copy)
        });
        while let Some(rows) = received.recv().await {
            self.piece.push(Evaluator::new(self.work, self.table).complete(rows).await?);
            if self.piece.len() >= PIECE_BATCHES || self.piece.iter().map(held_bytes).sum::<usize>() >= PIECE_BYTES / 2
            {
                self.flush(sink).await?;
            }
        }
        for note in reading.await.map_err(internal)?.map_err(failed)? {
            if self.notes.len() < MAX_NOTES && !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
        Ok(())
    }

    /// Detection reads a text twice, and Parquet is read out of order. Returns the checksum.
    async fn download(&self, path: &str, copy: &Path, most_bytes: u64) -> Result<u128, StatementError> {
        let mut download = self.location.get(path).await?;
        if download.size > most_bytes {
            return Err(no_room(format!("the limit is {most_bytes} bytes")));
        }
        let mut file = tokio::fs::File::create_new(copy).await.map_err(no_room)?;
        let mut checksum = Box::new(Xxh3::new());
        while let Some(bytes) = download.body.try_next().await? {
            checksum.update(&bytes);
            file.write_all(&bytes).await.map_err(no_room)?;
        }
        file.flush().await.map_err(no_room)?;
        Ok(checksum.digest128())
    }

    async fn flush(&mut self, sink: &mut impl Sink) -> Result<(), StatementError> {
        let Some(schema) = self.piece.first().map(RecordBatch::schema) else { return Ok(()) };
        let rows = concat_batches(&schema, &std::mem::take(&mut self.piece)).map_err(internal)?;
        for piece in slices(&rows, PIECE_BYTES) {
            sink.push(piece).await?;
        }
        Ok(())
    }
}

fn no_room(reason: impl Display) -> StatementError {
    StatementError::Resources(format!("this gateway cannot keep the file in its spill directory: {reason}"))
}
