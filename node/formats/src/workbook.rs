//! Writes a sheet of an Excel workbook as CSV, so that titles, headers and values typed as text are detected as in any
//! other file. Each row becomes a line. Only text has quotes.

use std::io::{self, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

use calamine::{DataRef, ExcelDateTime, Reader, SheetType, SheetVisible, Xlsx, XlsxError};
use raftduck_model::limits;
use zip::ZipArchive;

use crate::error::IngestError;
use crate::input::{Input, Seekable, Storage};
use crate::options::{Decimal, ReadOptions};

pub(crate) const SEPARATOR: u8 = b';';
/// The limit for the shared texts and for the styles, which stay in memory while sheets are streamed.
const RESIDENT_BYTES: u64 = 256 << 20;

type Workbook = Xlsx<Box<dyn Seekable>>;

pub(crate) struct Sheet {
    pub csv: Input,
    pub name: String,
    /// The names of all sheets.
    pub all: Vec<String>,
    pub notes: Vec<String>,
}

impl From<XlsxError> for IngestError {
    fn from(error: XlsxError) -> Self {
        Self::File(format!("the workbook cannot be read: {error}"))
    }
}

/// The sheet that the options name, or else the only one with a table.
pub(crate) fn sheet(input: &Input, options: &ReadOptions, storage: &mut Storage) -> Result<Sheet, IngestError> {
    check_sizes(input, storage)?;
    let read = AssertUnwindSafe(|| {
        let mut workbook = Xlsx::new(input.raw()?)?;
        let (name, extent) = choose(&mut workbook, options.sheet.as_deref(), storage)?;
        let (all, mut notes) = (workbook.sheet_names(), Vec::new());
        if all.len() > 1 && options.sheet.is_none() {
            notes.push(format!("of the sheets {all:?}, only {name:?} is loaded (`sheet=NAME` chooses another)"));
        }
        if extent.has_bare_formulas {
            notes.push(
                "formulas without a saved result are NULL: open and save the workbook to compute them".to_owned(),
            );
        }
        if workbook.merge_cells_by_sheet_name(&name)?.iter().any(|merged| merged.start.0 != merged.end.0) {
            notes.push("a cell that is merged over several rows has its value in the first, and NULL below".to_owned());
        }
        let mark = if options.decimal == Some(Decimal::Comma) { "," } else { "." };
        let csv = storage.store(|output| write(&mut workbook, &name, &extent, mark, output))?;
        Ok(Sheet { csv, name, all, notes })
    });
    // The library trusts some indexes of the file.
    catch_unwind(read).unwrap_or_else(|_| Err(IngestError::File("the workbook is damaged".to_owned())))
}

/// Counts the parts against the limit, and makes sure that none is longer than it states.
fn check_sizes(input: &Input, storage: &mut Storage) -> Result<(), IngestError> {
    let mut archive = ZipArchive::new(input.raw()?)?;
    let mut total = 0_u64;
    for index in 0..archive.len() {
        let part = archive.by_index_raw(index)?;
        // How much more than their XML the shortest texts and styles take in memory.
        let factor = match part.name()?.to_ascii_lowercase() {
            name if name.contains("styles") => 32,
            name if name.contains("sharedstrings") => 4,
            _ => 1,
        };
        if factor > 1 && part.size() > RESIDENT_BYTES {
            let reason =
                format!("the workbook's texts or styles take more than {RESIDENT_BYTES} bytes: save it as CSV");
            return Err(IngestError::File(reason));
        }
        total = total.saturating_add(part.size() * if storage.is_memory() { factor } else { 1 });
    }
    storage.take(total)?;
    for index in 0..archive.len() {
        let part = archive.by_index(index)?;
        let stated = part.size();
        if io::copy(&mut part.take(stated.saturating_add(1)), &mut io::sink())? > stated {
            return Err(IngestError::File("the workbook is damaged: a part is longer than it states".to_owned()));
        }
    }
    Ok(())
}

/// Where a sheet has values. What it states about that is often wrong.
#[derive(Default)]
struct Extent {
    /// The columns with values, in order.
    columns: Vec<u32>,
    rows: u64,
    cells: u64,
    has_bare_formulas: bool,
}

fn extent(workbook: &mut Workbook, name: &str) -> Result<Extent, IngestError> {
    let (mut extent, mut last_row) = (Extent::default(), None);
    let mut cells = workbook.worksheet_cells_reader(name)?;
    while let Some(cell) = cells.next_cell_with_formula_metadata()? {
        let (row, column) = cell.pos;
        extent.cells += 1;
        if is_empty(&cell.value) {
            extent.has_bare_formulas |= cell.formula.is_some() && cell.value == DataRef::Empty;
            continue;
        }
        extent.rows += u64::from(last_row.replace(row) != Some(row));
        if let Err(place) = extent.columns.binary_search(&column) {
            extent.columns.insert(place, column);
        }
        if extent.columns.len() > limits::COLUMNS {
            return Err(IngestError::File(format!("the sheet {name:?} has more than {} columns", limits::COLUMNS)));
        }
    }
    Ok(extent)
}

fn is_empty(value: &DataRef<'_>) -> bool {
    matches!(value, DataRef::Empty | DataRef::SharedString(""))
        || matches!(value, DataRef::String(text) if text.is_empty())
}

fn choose(
    workbook: &mut Workbook,
    wanted: Option<&str>,
    storage: &mut Storage,
) -> Result<(String, Extent), IngestError> {
    let all = workbook.sheet_names();
    if let Some(wanted) = wanted {
        let numbered = || all.get(wanted.parse::<usize>().ok()?.checked_sub(1)?);
        let name = all.iter().find(|name| name.to_lowercase() == wanted.to_lowercase()).or_else(numbered);
        let name = name.ok_or_else(|| IngestError::Option(format!("it has no sheet {wanted:?}, but {all:?}")))?;
        return Ok((name.clone(), extent(workbook, name)?));
    }
    let mut filled = Vec::new();
    for sheet in workbook.sheets_metadata().to_vec() {
        if sheet.typ == SheetType::WorkSheet && sheet.visible == SheetVisible::Visible {
            let extent = extent(workbook, &sheet.name)?;
            // Any number of sheets can name the same part.
            storage.take(extent.cells)?;
            filled.extend((extent.rows > 0).then_some((sheet.name, extent)));
        }
    }
    let is_table = |(_, extent): &(String, Extent)| extent.rows > 1 && extent.columns.len() > 1 || extent.rows > 20;
    if filled.iter().any(is_table) {
        filled.retain(is_table);
    }
    if filled.len() > 1 {
        let names = filled.iter().map(|(name, _)| name);
        return Err(IngestError::ambiguous("several sheets have rows".to_owned(), "sheet", names));
    }
    filled.pop().ok_or_else(|| IngestError::File(format!("no visible sheet among {all:?} has any value")))
}

fn write(
    workbook: &mut Workbook,
    name: &str,
    extent: &Extent,
    mark: &str,
    output: &mut dyn Write,
) -> Result<(), IngestError> {
    let repeat =
        |byte: u8, count: usize, output: &mut dyn Write| (0..count).try_for_each(|_| output.write_all(&[byte]));
    let last = extent.columns.len().saturating_sub(1);
    let mut cells = workbook.worksheet_cells_reader(name)?;
    let mut before: Option<(u32, usize)> = None;
    while let Some((cell, style)) = cells.next_cell_with_style_id()? {
        let (row, column) = cell.get_position();
        let Some(place) = extent.columns.binary_search(&column).ok().filter(|_| !is_empty(cell.get_value())) else {
            continue;
        };
        let (to_end, lines, to_cell) = match before.replace((row, place)) {
            None => (0, row, place),
            Some((same, left)) if same == row && left < place => (0, 0, place - left),
            Some((above, left)) if above < row => (last - left, row - above, place),
            Some(_) => return Err(IngestError::File("the workbook is damaged: its cells are out of order".to_owned())),
        };
        repeat(SEPARATOR, to_end, output)?;
        repeat(b'\n', lines as usize, output)?;
        repeat(SEPARATOR, to_cell, output)?;
        let format = cells.styles().get(style).and_then(|style| style.number_format.as_ref());
        output.write_all(text(cell.get_value(), format.map_or("", |format| &format.format_code), mark).as_bytes())?;
    }
    repeat(SEPARATOR, before.map_or(0, |(_, left)| last - left), output)?;
    Ok(output.write_all(b"\n")?)
}

fn text(value: &DataRef<'_>, format: &str, mark: &str) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\"\""));
    // A format such as 00000 is how a postcode keeps its zero.
    let width = if format.len() < 40 && format.bytes().all(|digit| digit == b'0') { format.len() } else { 0 };
    match value {
        DataRef::Empty => String::new(),
        DataRef::Int(number) => format!("{number:0width$}"),
        DataRef::Float(number) if number.fract() == 0.0 && number.abs() < 1e18 => format!("{number:0width$}"),
        DataRef::Float(number) => format!("{number:?}").replace('.', mark),
        DataRef::Bool(value) => value.to_string(),
        DataRef::SharedString(text) => quoted(text),
        DataRef::String(text) | DataRef::DurationIso(text) => quoted(text),
        DataRef::DateTimeIso(text) => quoted(text.trim_end_matches("T00:00:00")),
        DataRef::DateTime(time) => time_text(time),
        DataRef::Error(error) => error.to_string(),
    }
}

fn time_text(time: &ExcelDateTime) -> String {
    let clock = |millis: u64| {
        let fraction = if millis.is_multiple_of(1_000) { String::new() } else { format!(".{:03}", millis % 1_000) };
        format!("{:02}:{:02}:{:02}{fraction}", millis / 3_600_000, millis / 60_000 % 60, millis / 1_000 % 60)
    };
    let days = time.as_f64();
    let millis = (days.abs() * 86_400_000.0).round() as u64;
    if time.is_duration() || days < 1.0 {
        return format!("{}{}", if days < 0.0 { "-" } else { "" }, clock(millis));
    }
    // Beyond the year 9999.
    if days >= 2_958_466.0 {
        return days.to_string();
    }
    let (year, month, day, hour, minute, second, milli) = time.to_ymd_hms_milli();
    match ((u64::from(hour) * 60 + u64::from(minute)) * 60 + u64::from(second)) * 1_000 + u64::from(milli) {
        0 => format!("{year:04}-{month:02}-{day:02}"),
        millis => format!("{year:04}-{month:02}-{day:02} {}", clock(millis)),
    }
}
