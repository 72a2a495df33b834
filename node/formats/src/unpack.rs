//! Opens archives and workbooks. Names within an archive are only labels: nothing is written under them.

use std::io::{self, Read};

use zip::ZipArchive;
use zip::result::ZipError;

use crate::error::IngestError;
use crate::input::{Content, Input, Storage};
use crate::options::ReadOptions;
use crate::workbook;

/// The most files and folders in an archive.
const MEMBERS: usize = 10_000;
/// What each of them counts against the limit besides its content, for its name and what is detected in it.
const MEMBER_BYTES: u64 = 4 << 10;

/// A file with rows: text, Arrow or Parquet. A workbook's sheet has become CSV.
#[derive(Clone, Debug)]
pub struct DataFile {
    /// Its path within an archive. Otherwise empty.
    pub member: String,
    pub input: Input,
    pub content: Content,
    /// The sheet that it is, and all sheets of that workbook.
    pub sheet: Option<String>,
    pub sheets: Vec<String>,
    /// What was left out to get it.
    pub notes: Vec<String>,
}

impl DataFile {
    pub fn new(input: Input, content: Content) -> Self {
        Self { member: String::new(), input, content, sheet: None, sheets: Vec::new(), notes: Vec::new() }
    }
}

/// Whether a file of a folder or an archive only accompanies the data, such as `_SUCCESS`, `.DS_Store` or `README`.
pub fn is_auxiliary(path: &str) -> bool {
    let is_hidden = |part: &str| !matches!(part, "." | "..") && part.starts_with(['.', '_', '~']);
    // As in Spark, the name of a partition column may begin with an underscore.
    let is_partition = |folder: &str| folder.starts_with('_') && folder.contains('=');
    let (folders, name) = path.rsplit_once('/').unwrap_or(("", path));
    let name = name.to_ascii_lowercase();
    let (stem, extension) = name.rsplit_once('.').unwrap_or((&name, ""));
    folders.split('/').any(|folder| is_hidden(folder) && !is_partition(folder))
        || is_hidden(&name)
        || matches!(stem, "readme" | "license" | "licence" | "copying") && matches!(extension, "" | "txt")
        || matches!(extension, "md" | "pdf" | "png" | "jpg" | "docx" | "crc" | "md5" | "sha256" | "ini" | "db")
}

/// The files with rows that `input` is or contains.
///
/// # Errors
/// If it cannot be read, or unpacks to more than `storage` allows.
pub fn unpack(input: Input, options: &ReadOptions, storage: &mut Storage) -> Result<Vec<DataFile>, IngestError> {
    let archive = open(input, options, storage)?;
    let mut members = Members { options, storage, files: Vec::new(), skipped: Vec::new() };
    match archive.content {
        Content::Zip => members.add_zip(&archive.input)?,
        Content::Tar => members.add_tar(&archive.input)?,
        _ => return Ok(vec![archive]),
    }
    let Members { mut files, skipped, .. } = members;
    let more = if skipped.len() > 10 { " and more" } else { "" };
    let names = format!("{:?}{more}", skipped.get(..10).unwrap_or(&skipped));
    let first = files.first_mut();
    let first = first.ok_or_else(|| IngestError::File(format!("the archive has no file to load among {names}")))?;
    if !skipped.is_empty() && options.member.is_none() {
        first.notes.push(format!("not loaded from the archive: {names} (`member=PATTERN` chooses files)"));
    }
    Ok(files)
}

/// Makes one file readable. Archives stay as they are.
fn open(mut input: Input, options: &ReadOptions, storage: &mut Storage) -> Result<DataFile, IngestError> {
    let content = input.content()?;
    // The others have their index at the end.
    let is_streamed =
        content == Content::Tar || matches!(content, Content::Text | Content::ArrowStream) && !storage.is_memory();
    if !is_streamed && input.is_compressed()? {
        let decompressed = storage.reader(&input)?;
        input = storage.copy(decompressed)?;
    }
    if content == Content::Zip {
        // The index takes several times its size in memory, so its entries are counted before it is read.
        if let Input::Memory(bytes) = &input {
            check_count(memchr::memmem::find_iter(bytes, b"PK\x01\x02").count())?;
        }
        let archive = ZipArchive::new(input.raw()?)?;
        check_count(archive.len())?;
        let has = |name: &str| archive.index_for_name(name).is_some();
        if has("xl/workbook.xml") {
            let workbook::Sheet { csv, name, all, notes } = workbook::sheet(&input, options, storage)?;
            return Ok(DataFile { sheet: Some(name), sheets: all, notes, ..DataFile::new(csv, Content::Text) });
        }
        if has("[Content_Types].xml") || has("META-INF/manifest.xml") || has("Index/Document.iwa") {
            return Err(IngestError::File(
                "it is an office document other than .xlsx: save it as .xlsx or CSV".to_owned(),
            ));
        }
    }
    Ok(DataFile::new(input, content))
}

fn check_count(members: usize) -> Result<(), IngestError> {
    if members > MEMBERS {
        return Err(IngestError::File(format!(
            "the archive has more than {MEMBERS} files: unpack it, and load the directory"
        )));
    }
    Ok(())
}

impl From<ZipError> for IngestError {
    fn from(error: ZipError) -> Self {
        Self::File(format!("the archive or workbook cannot be read: {error}"))
    }
}

struct Members<'a> {
    options: &'a ReadOptions,
    storage: &'a mut Storage,
    files: Vec<DataFile>,
    skipped: Vec<String>,
}

impl Members<'_> {
    fn add_zip(&mut self, input: &Input) -> Result<(), IngestError> {
        let mut archive = ZipArchive::new(input.raw()?)?;
        let (mut wanted, mut stated) = (Vec::new(), 0_u64);
        for index in 0..archive.len() {
            let member = archive.by_index_raw(index)?;
            let name = member.name()?.replace('\\', "/");
            if !member.is_dir() && self.choose(&name, member.is_file()) {
                stated = stated.saturating_add(member.size());
                wanted.push((index, name));
            }
        }
        self.storage.expect(stated)?;
        wanted.into_iter().try_for_each(|(index, name)| self.add(name, archive.by_index(index)?))
    }

    fn add_tar(&mut self, input: &Input) -> Result<(), IngestError> {
        // The library holds long names in memory, whatever their length. So all sizes are checked first.
        let mut stated = 0_u64;
        for (count, entry) in tar::Archive::new(self.storage.reader(input)?).entries()?.raw(true).enumerate() {
            let entry = entry?;
            // A file may have an entry for its name before its own.
            check_count(count / 2)?;
            stated = stated.saturating_add(entry.size());
            self.storage.expect(stated)?;
            if !entry.header().entry_type().is_file() && entry.size() > 16 * MEMBER_BYTES {
                return Err(IngestError::File(
                    "the archive has a sparse file, or a header that is too long".to_owned(),
                ));
            }
        }
        let mut archive = tar::Archive::new(self.storage.reader(input)?);
        for entry in archive.entries()? {
            let entry = entry?;
            let (name, kind) = (String::from_utf8_lossy(&entry.path_bytes()).into_owned(), entry.header().entry_type());
            if !kind.is_dir() && self.choose(&name, kind.is_file()) {
                self.add(name, entry)?;
            }
        }
        // The checksum of gzip follows the archive's padding.
        io::copy(&mut archive.into_inner().take(1 << 20), &mut io::sink())?;
        Ok(())
    }

    /// Whether a member is loaded. Others are remembered.
    fn choose(&mut self, name: &str, is_file: bool) -> bool {
        let last = name.rsplit('/').next().unwrap_or(name);
        let is_wanted = is_file
            && match &self.options.member {
                Some(pattern) => (pattern.matches(name) || pattern.matches(last)) && !last.starts_with("._"),
                None => !is_auxiliary(name),
            };
        if !is_wanted {
            self.skipped.push(name.chars().take(200).collect());
        }
        is_wanted
    }

    fn add(&mut self, member: String, content: impl Read) -> Result<(), IngestError> {
        let unread =
            |reason: &str| IngestError::File(format!("{member:?}: {reason}; `member=PATTERN` chooses other files"));
        self.storage.take(MEMBER_BYTES + member.len() as u64)?;
        match self.storage.copy(content).and_then(|input| open(input, self.options, self.storage)) {
            Ok(DataFile { content: Content::Zip | Content::Tar, .. }) => return Err(unread("it is another archive")),
            Err(IngestError::File(reason)) => return Err(unread(&reason)),
            file => self.files.push(DataFile { member, ..file? }),
        }
        Ok(())
    }
}
