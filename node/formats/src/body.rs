//! Files in memory whose rows are stored together, as the body of one request.

use std::sync::{Arc, OnceLock};

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::ipc::writer::StreamWriter;
use bytes::Bytes;
use raftduck_model::Table;
use raftduck_rows::{batch, draft};

use crate::detect::{Detected, Request, detect};
use crate::error::{IngestError, MemoryReserver};
use crate::format::Format;
use crate::input::{Content, Input};
use crate::new_table::NewTable;
use crate::options::ReadOptions;
use crate::parse::{ROWS_BYTES, read_within};
use crate::unpack::DataFile;

/// The most notes about one body.
const NOTES: usize = 100;

pub struct Body {
    /// Parquet has become an Arrow stream.
    pub files: Vec<DataFile>,
    options: ReadOptions,
    /// The format that the client has stated.
    format: Option<Format>,
    detects: bool,
    /// How the files were read for a new table. They are read in the same way once it exists.
    planned: OnceLock<Plan>,
}

/// How each file of a body is read, and into which table.
#[derive(Clone)]
pub struct Plan {
    pub table: Table,
    pub files: Vec<Detected>,
    pub notes: Vec<String>,
}

impl Body {
    pub fn new(files: Vec<DataFile>, format: Option<Format>, options: ReadOptions) -> Self {
        // What a client says about an archive or a workbook is not about its content.
        let format = format.filter(|_| {
            files.iter().all(|file| file.member.is_empty() && file.sheet.is_none() && file.content == Content::Text)
        });
        Self { files, options, format, detects: true, planned: OnceLock::new() }
    }

    /// A body that is read by its options alone.
    pub fn exact(format: Format, bytes: Bytes, options: ReadOptions) -> Self {
        let content = if format == Format::Arrow { Content::ArrowStream } else { Content::Text };
        let files = vec![DataFile::new(Input::Memory(bytes), content)];
        Self { files, options, format: Some(format), detects: false, planned: OnceLock::new() }
    }

    /// Rows whose columns are matched by name, and converted.
    pub fn of_rows(rows: &RecordBatch) -> Result<Self, IngestError> {
        let stream = StreamWriter::try_new(Vec::new(), &rows.schema()).and_then(|mut stream| {
            stream.write(rows)?;
            stream.into_inner()
        });
        let stream = stream.map_err(|error| IngestError::File(error.to_string()))?;
        Ok(Self::exact(Format::Arrow, stream.into(), ReadOptions::default()))
    }

    pub fn ignores_unknown(&self) -> bool {
        self.options.ignores_unknown()
    }

    pub fn size(&self) -> usize {
        self.files.iter().map(|file| file.input.size() as usize).sum()
    }

    /// Detects how the files are read into `table`, or into a new one.
    pub fn plan(&self, table: Option<&Table>, is_partial: bool) -> Result<Plan, IngestError> {
        let request = Request { format: self.format, is_partial, ..Request::new(&self.options, table) };
        let (mut new, mut files, mut notes) = (NewTable::default(), Vec::new(), Vec::new());
        for file in &self.files {
            let mut found = detect(file, request).map_err(|error| within(file, error))?;
            new.add(&mut found)?;
            let named = |note| if file.member.is_empty() { note } else { format!("{}: {note}", file.member) };
            notes.extend(std::mem::take(&mut found.notes).into_iter().map(named));
            if notes.len() > NOTES {
                notes.splice(NOTES.., ["there are more notes: `raftduck ingest --dry-run` shows all".to_owned()]);
            }
            files.push(found);
        }
        let table = table.cloned().map_or_else(|| new.finish("", &self.options, &mut notes), Ok)?;
        Ok(Plan { table, files, notes })
    }

    /// A table that accepts all rows.
    pub fn new_table(&self) -> Result<Table, IngestError> {
        let plan = self.plan(None, false)?;
        Ok(self.planned.get_or_init(|| plan).table.clone())
    }

    /// The rows of all files, and notes about them. See [`read_within`].
    pub fn read(
        &self,
        table: &Table,
        message_bytes: usize,
        room: &MemoryReserver,
    ) -> Result<(RecordBatch, Vec<String>), IngestError> {
        let by = |plan: &Plan| Ok((self.read_by(plan, table, message_bytes, room)?, plan.notes.clone()));
        let (file, format) = match (self.planned.get(), self.files.as_slice(), self.format) {
            (Some(plan), ..) => return by(plan),
            // An object around the rows would be accepted as one row without values.
            (None, [file], Some(Format::Json))
                if self.detects && self.options.ignores_unknown() && !is_array(&file.input.bytes()?) =>
            {
                return by(&self.plan(Some(table), false)?);
            }
            // JSON that the table accepts as it is has no other meaning.
            (None, [file], Some(format)) if !self.detects || format != Format::Csv => (file, format),
            _ => return by(&self.plan(Some(table), false)?),
        };
        match read_within(format, &file.input.bytes()?, &self.options, table, message_bytes, room) {
            Err(error) if self.detects && !matches!(error, IngestError::Busy { .. } | IngestError::TooLarge { .. }) => {
                match self.plan(Some(table), false) {
                    Ok(plan)
                        if plan.files.iter().any(|found| found.options != self.options || found.format != format) =>
                    {
                        by(&plan)
                    }
                    Err(question @ IngestError::Ambiguous { .. }) => Err(question),
                    _ => Err(error),
                }
            }
            rows => Ok((rows?, Vec::new())),
        }
    }

    fn read_by(
        &self,
        plan: &Plan,
        table: &Table,
        message_bytes: usize,
        room: &MemoryReserver,
    ) -> Result<RecordBatch, IngestError> {
        let read = |(file, found): (&DataFile, &Detected), room: &MemoryReserver| {
            read_within(found.format, &file.input.bytes()?, &found.options, table, message_bytes, room)
                .map_err(|error| within(file, error))
        };
        if let ([file], [found]) = (self.files.as_slice(), plan.files.as_slice()) {
            return read((file, found), room);
        }
        let (mut batches, mut held) = (Vec::new(), 0);
        for file in self.files.iter().zip(&plan.files).filter(|(_, found)| found.rows != Some(0)) {
            // At the end, all rows are there twice.
            let outer = room.clone();
            let rows =
                read(file, &(Arc::new(move |bytes: usize| outer(bytes.saturating_add(held).saturating_mul(2))) as _))?;
            held += batch::held_bytes(&rows);
            if held > ROWS_BYTES {
                return Err(IngestError::TooLarge { row: 1 });
            }
            batches.push(rows);
        }
        concat_batches(&draft::schema(table), &batches).map_err(|error| IngestError::File(error.to_string()))
    }
}

fn is_array(json: &[u8]) -> bool {
    json.trim_ascii_start().starts_with(b"[")
}

/// Adds which file of an archive is at fault.
fn within(file: &DataFile, error: IngestError) -> IngestError {
    if file.member.is_empty() || matches!(error, IngestError::Busy { .. } | IngestError::TooLarge { .. }) {
        return error;
    }
    IngestError::Member { name: file.member.clone(), error: Box::new(error) }
}
