//! Looks at all files of a load before any row is written.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use raftduck_formats::{
    Content, DataFile, Detected, IngestError, Input, NewTable, ReadOptions, Request, Storage, decompressed, detect,
    detect_batches, unpack,
};
use raftduck_model::Table;

use super::source::{self, Source};

/// How much of a pipe is looked at. The rest is loaded as it comes.
const PIPE_BYTES: u64 = 4 << 20;
/// By default, an archive or a workbook may unpack to this many times its size, and always to this many bytes.
const UNPACKED_RATIO: u64 = 100;
const UNPACKED_BYTES: u64 = 256 << 20;
/// The default for one from a pipe, whose size is unknown.
const PIPED_ARCHIVE_BYTES: u64 = 1 << 30;
/// Each thread of a survey holds a few MiB.
const THREADS: usize = 8;

type Pipe = Box<dyn BufRead>;

#[derive(Default)]
pub(super) struct Planner {
    pub name: String,
    /// The table, if it exists.
    pub table: Option<Table>,
    /// Whether the table gets the columns that it lacks.
    pub evolves: bool,
    pub options: ReadOptions,
    pub max_unpacked: Option<u64>,
    pub skips_bad_rows: bool,
}

pub(super) struct Plan {
    pub parts: Vec<Part>,
    /// The table that exists, or one that holds all rows.
    pub table: Table,
    /// What people should know about the new table's types.
    pub notes: Vec<String>,
}

/// A file with rows, and how it is read.
pub(super) struct Part {
    /// What the user has named: the file itself, or its archive or workbook.
    pub path: PathBuf,
    pub file: DataFile,
    pub found: Detected,
    /// The rest of a pipe, of which `file` is only the beginning.
    pub rest: Option<Pipe>,
}

impl Planner {
    pub(super) fn plan(&self, paths: &[PathBuf]) -> anyhow::Result<Plan> {
        let (mut parts, mut new, mut notes) = (Vec::new(), NewTable::default(), Vec::new());
        for path in paths {
            let (files, mut rest) = self.open(path).with_context(|| path.display().to_string())?;
            let is_alone = paths.len() == 1 && files.len() == 1;
            for file in files {
                let name = || name(path, &file);
                let mut found = self.detect(path, &file, rest.is_some(), is_alone).with_context(name)?;
                if let Some(row) = found.malformed.as_ref().filter(|_| !self.skips_bad_rows) {
                    let is_last =
                        found.rows.is_some_and(|rows| row.row > 1 && rows < row.row + 3) && found.header_lines > 0;
                    let footer = if is_last { "; `skip_footer=LINES` leaves out lines below the table" } else { "" };
                    bail!("{}, {}: {} (bad_body){footer}", name(), row.place, row.reason);
                }
                new.add(&mut found).with_context(name)?;
                parts.push(Part { path: path.clone(), file, found, rest: rest.take() });
            }
        }
        let table = self
            .table
            .clone()
            .filter(|_| !self.evolves)
            .map_or_else(|| new.finish(&self.name, &self.options, &mut notes), Ok)?;
        Ok(Plan { parts, table, notes })
    }

    /// The files with rows in what the user has named, and the rest of a pipe.
    fn open(&self, path: &Path) -> anyhow::Result<(Vec<DataFile>, Option<Pipe>)> {
        let is_stdin = path == Path::new("-");
        let mut input = Input::File(path.to_owned());
        if is_stdin || !path.is_file() {
            let pipe: Box<dyn Read> =
                if is_stdin { Box::new(io::stdin()) } else { Box::new(File::open(path).context("cannot open it")?) };
            let mut pipe = decompressed(BufReader::with_capacity(1 << 20, pipe)).context("cannot read it")?;
            let mut head = Vec::new();
            let length = pipe.by_ref().take(PIPE_BYTES).read_to_end(&mut head).context("cannot read it")?;
            input = Input::Memory(head.into());
            if let content @ (Content::Text | Content::ArrowStream) = input.content()? {
                return Ok((vec![DataFile::new(input, content)], (length as u64 == PIPE_BYTES).then_some(pipe)));
            }
            let mut storage = self.storage(input.content()?, PIPED_ARCHIVE_BYTES);
            input = storage.copy(Cursor::new(input.bytes()?).chain(pipe)).map_err(advise)?;
        }
        let mut storage =
            self.storage(input.content()?, input.size().saturating_mul(UNPACKED_RATIO).max(UNPACKED_BYTES));
        Ok((unpack(input, &self.options, &mut storage).map_err(advise)?, None))
    }

    /// Temporary files for such content. Only archives and workbooks have a limit.
    fn storage(&self, content: Content, default_limit: u64) -> Storage {
        let is_limited = matches!(content, Content::Zip | Content::Tar);
        Storage::on_disk(if is_limited { self.max_unpacked.unwrap_or(default_limit) } else { u64::MAX })
    }

    fn detect(&self, path: &Path, file: &DataFile, is_partial: bool, is_alone: bool) -> anyhow::Result<Detected> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS);
        let path = &path.to_string_lossy();
        let table = self.table.as_ref();
        // New columns need their notations detected, as in a new table.
        let request =
            Request { path, is_partial, threads, ..Request::new(&self.options, table.filter(|_| !self.evolves)) };
        if file.content == Content::Text {
            let mut options = self.options.clone();
            // A column that the table has in another spelling is not new.
            if self.evolves
                && table.is_some()
                && let Ok(matched) = detect(file, Request { table, ..request })
            {
                let given = options.pairs();
                for (name, value) in
                    matched.options.pairs().iter().filter(|pair| pair.0 == "rename" && !given.contains(pair))
                {
                    options.set(name, value)?;
                }
            }
            return Ok(detect(file, Request { options: &options, ..request })?);
        }
        let (schema, batches) = source::batches(file, file.input.reader()?)?;
        Ok(detect_batches(file, &schema, (!is_alone && !is_partial).then_some(batches), request)?)
    }
}

fn advise(error: IngestError) -> anyhow::Error {
    match error {
        IngestError::Unpacked { .. } => anyhow!("{error}: if that is right, raise --max-unpacked"),
        error => error.into(),
    }
}

fn name(path: &Path, file: &DataFile) -> String {
    match file.member.as_str() {
        "" => path.display().to_string(),
        member => format!("{}/{}", path.display(), member.escape_debug()),
    }
}

impl Part {
    /// Its name for people.
    pub(super) fn name(&self) -> String {
        name(&self.path, &self.file)
    }

    /// Opens it for loading. `on_read` is called with the number of bytes of each read.
    pub(super) fn source(&mut self, on_read: impl Fn(u64) + 'static) -> anyhow::Result<Source> {
        Source::open(&self.file, &self.found, self.rest.take(), on_read)
    }
}
