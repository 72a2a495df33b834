//! Parses a downloaded file piece by piece, on a thread that may block.

use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use raftduck_duckdb::resources::Machine;
use raftduck_duckdb::{ParquetFile, ProcessError, ProcessLimits, program};
use raftduck_formats::{
    ArrowChunks, Content, DataFile, Format, IngestError, Input, MESSAGE_BYTES, MemoryReserver, ReadOptions, Request,
    Storage, detect, read_within, unpack,
};
use raftduck_model::{Table, limits};
use raftduck_request::problem::{Code, Problem};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::dml::spool::PIECE_BYTES;

pub(super) struct Reader {
    /// The file's path in its location. Its folders may name columns.
    pub path: String,
    /// No row that fits the table is taken for a title or a footer then.
    pub is_csv: bool,
    pub options: ReadOptions,
    pub table: Arc<Table>,
    pub room: MemoryReserver,
    pub deadline: Instant,
    pub rows: mpsc::Sender<RecordBatch>,
}

impl Reader {
    /// Sends the rows, and returns notes about them.
    pub(super) fn read(mut self, copy: PathBuf) -> Result<Vec<String>, Problem> {
        // For the text that is read ahead, and the rows that wait for the spool.
        self.set_aside(2 * PIECE_BYTES);
        let mut notes = Vec::new();
        for file in self.open(Input::File(copy))? {
            let read = match file.content {
                Content::Text => self.read_text(&file),
                Content::Parquet => {
                    self.read_arrow(&file, &mut BufReader::new(ParquetRows::open(&file.input, self.deadline)?))
                }
                _ => self.read_arrow(&file, &mut file.input.reader()?),
            };
            notes.extend(
                read.map_err(|problem| if file.member.is_empty() { problem } else { within(&file.member, problem) })?,
            );
        }
        Ok(notes)
    }

    fn set_aside(&mut self, bytes: usize) {
        let room = self.room.clone();
        self.room = Arc::new(move |more| room(more.saturating_add(bytes)));
    }

    /// Archives, workbooks and Parquet within gzip or zstd are unpacked in memory, within the limits of a request's body.
    fn open(&mut self, input: Input) -> Result<Vec<DataFile>, IngestError> {
        let content = input.content()?;
        let is_packed =
            matches!(content, Content::Zip | Content::Tar) || content == Content::Parquet && input.is_compressed()?;
        if !is_packed {
            return Ok(vec![DataFile::new(input, content)]);
        }
        let mut storage = Storage::in_memory(limits::INFLATED_BODY_BYTES as u64, self.room.clone());
        let files = unpack(storage.copy(input.reader()?)?, &self.options, &mut storage)?;
        self.set_aside(files.iter().map(|file| file.input.size() as usize).sum());
        Ok(files)
    }

    fn request(&self) -> Request<'_> {
        Request { path: &self.path, ..Request::new(&self.options, Some(&self.table)) }
    }

    fn read_text(&self, file: &DataFile) -> Result<Vec<String>, Problem> {
        // Exports without rows are often so, and compressed they are not empty.
        if file.input.is_blank()? {
            return Ok(vec![format!("{} is empty", self.path)]);
        }
        let found = detect(file, Request { format: self.is_csv.then_some(Format::Csv), ..self.request() })?;
        let mut chunks = found.chunks(file.input.reader()?);
        while let Some(records) = chunks.next_chunk()? {
            let (format, body) = records.body();
            self.send(format, &body, &chunks.body_options(), &|row| records.place(row))?;
        }
        Ok(found.notes)
    }

    fn read_arrow(&self, file: &DataFile, input: &mut dyn BufRead) -> Result<Vec<String>, Problem> {
        let mut chunks = ArrowChunks::open(input, self.room.clone())?;
        let Some(first) = chunks.next_chunk()? else { return Ok(Vec::new()) };
        let found = detect(&DataFile { input: Input::Memory(first.clone()), ..file.clone() }, self.request())?;
        let (mut next, mut sent) = (Some(first), 0);
        while let Some(chunk) = next {
            sent += self.send(Format::Arrow, &chunk, &found.options, &|row| format!("row {}", sent + row))?;
            next = chunks.next_chunk()?;
        }
        Ok(found.notes)
    }

    /// Returns the number of rows. `place` tells where a row of the chunk is in the file.
    fn send(
        &self,
        format: Format,
        chunk: &Bytes,
        options: &ReadOptions,
        place: &dyn Fn(u64) -> String,
    ) -> Result<u64, Problem> {
        let rows = read_within(format, chunk, options, &self.table, MESSAGE_BYTES, &self.room).map_err(|error| {
            let problem = Problem::from(error);
            let Some(row) = problem.body().row else { return problem };
            let detail = problem.to_string().replacen(&format!("row {row}"), &place(row), 1);
            problem.detail(detail).row(0).refused_rows(Vec::new())
        })?;
        let count = rows.num_rows() as u64;
        self.rows.blocking_send(rows).map_err(|_| Problem::new(Code::Cancelled, "the statement has ended"))?;
        Ok(count)
    }
}

/// Adds the name of the file that is at fault.
pub(super) fn within(name: &str, problem: Problem) -> Problem {
    let detail = format!("{name}: {problem}");
    problem.detail(detail)
}

/// The Arrow stream to which a separate process converts a Parquet file.
struct ParquetRows {
    /// `None` after the end.
    process: Option<ParquetFile>,
    unread: io::Cursor<Bytes>,
}

impl ParquetRows {
    fn open(input: &Input, deadline: Instant) -> Result<Self, IngestError> {
        let time = deadline.saturating_duration_since(Instant::now());
        let limits = ProcessLimits { memory_bytes: Machine::current().parser_bytes(), threads: 1, time, spill: None };
        let process = match input.path() {
            Some(path) => Handle::current().block_on(ParquetFile::open_path(&program(), limits, path)),
            None => Handle::current().block_on(ParquetFile::open(&program(), limits, &input.bytes()?)),
        };
        Ok(Self { process: Some(process.map_err(unreadable)?), unread: io::Cursor::default() })
    }
}

impl io::Read for ParquetRows {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.fill_buf()?.is_empty()
            && let Some(process) = &mut self.process
        {
            match Handle::current().block_on(process.next()).map_err(unreadable)? {
                Some(bytes) => self.unread = io::Cursor::new(bytes),
                None => self.process = None,
            }
        }
        self.unread.read(buffer)
    }
}

fn unreadable(error: ProcessError) -> io::Error {
    io::Error::other(error.to_string())
}
