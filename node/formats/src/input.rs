//! The bytes of a file, which can be read several times. What they are is told by their beginning, never by a name.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Cursor, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tempfile::{NamedTempFile, TempPath};

use crate::compression::{Compression, decompressed, window_bytes};
use crate::encoding;
use crate::error::{IngestError, MemoryReserver};

/// How many bytes show what a file is.
const MAGIC_BYTES: usize = 1 << 10;

#[derive(Clone, Debug)]
pub enum Input {
    Memory(Bytes),
    File(PathBuf),
    /// A file that is removed when it is dropped.
    Temporary(Arc<TempPath>),
}

pub(crate) trait Seekable: BufRead + Seek {}

impl<T: BufRead + Seek> Seekable for T {}

impl Input {
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Memory(_) => None,
            Self::File(path) => Some(path),
            Self::Temporary(path) => Some(path),
        }
    }

    pub fn size(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            _ => self.path().and_then(|path| path.metadata().ok()).map_or(0, |file| file.len()),
        }
    }

    /// All of the bytes, as they are stored.
    pub fn bytes(&self) -> Result<Bytes, IngestError> {
        if let Self::Memory(bytes) = self {
            return Ok(bytes.clone());
        }
        let mut bytes = Vec::new();
        self.raw()?.read_to_end(&mut bytes)?;
        Ok(bytes.into())
    }

    pub(crate) fn raw(&self) -> Result<Box<dyn Seekable>, IngestError> {
        let file = match self {
            Self::Memory(bytes) => return Ok(Box::new(Cursor::new(bytes.clone()))),
            Self::File(path) => File::open(path),
            Self::Temporary(path) => File::open(&**path),
        };
        let file = file.map_err(|error| IngestError::File(format!("cannot open it: {error}")))?;
        Ok(Box::new(BufReader::with_capacity(128 << 10, file)))
    }

    fn compression(&self) -> Result<Option<Compression>, IngestError> {
        Ok(Compression::of(self.raw()?.fill_buf()?))
    }

    pub fn is_compressed(&self) -> Result<bool, IngestError> {
        Ok(self.compression()?.is_some())
    }

    /// Whether there is nothing to unpack.
    pub fn is_plain_text(&self) -> bool {
        self.is_compressed() == Ok(false) && self.content() == Ok(Content::Text)
    }

    /// Whether it has only line ends, once it is decompressed.
    pub fn is_blank(&self) -> Result<bool, IngestError> {
        let first = self.reader()?.bytes().find(|byte| !matches!(byte, Ok(b'\r' | b'\n')));
        Ok(first.transpose()?.is_none())
    }

    /// Reads the bytes, decompressed.
    pub fn reader(&self) -> Result<Box<dyn BufRead>, IngestError> {
        Ok(decompressed(self.raw()?)?)
    }

    /// The first bytes, decompressed.
    pub(crate) fn head(&self, length: usize) -> Result<Vec<u8>, IngestError> {
        let mut head = Vec::new();
        self.reader()?.take(length as u64).read_to_end(&mut head)?;
        Ok(head)
    }

    /// # Errors
    /// If it is something that has no rows, or that cannot be read.
    pub fn content(&self) -> Result<Content, IngestError> {
        Content::of(&self.head(MAGIC_BYTES)?).map_err(|what| IngestError::File(format!("it is {what}")))
    }
}

/// What a file is, once it is decompressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Content {
    Text,
    ArrowStream,
    ArrowFile,
    Parquet,
    /// An archive or a workbook.
    Zip,
    Tar,
}

impl Content {
    /// The error says what else the file is, and what to do with it.
    fn of(head: &[u8]) -> Result<Self, &'static str> {
        match head {
            // A header may begin with the same letters.
            [b'P', b'A', b'R', b'1', ..] if head.contains(&0) || head.contains(&0x15) => Ok(Self::Parquet),
            [b'A', b'R', b'R', b'O', b'W', b'1', 0, ..] => Ok(Self::ArrowFile),
            [0xff, 0xff, 0xff, 0xff, ..] => Ok(Self::ArrowStream),
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Ok(Self::Zip),
            _ if matches!(head.get(257..265), Some(b"ustar\x0000" | b"ustar  \0")) => Ok(Self::Tar),
            _ if Compression::of(head).is_some() => Err("compressed twice: decompress it once"),
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => {
                Err("compressed with bzip2, which is not supported: decompress it with `bunzip2`")
            }
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => {
                Err("compressed with xz, which is not supported: decompress it with `unxz`")
            }
            [b'7', b'z', 0xbc, 0xaf, ..] | [b'R', b'a', b'r', b'!', 0x1a, ..] => Err("a 7z or RAR archive: unpack it"),
            [0xd0, 0xcf, 0x11, 0xe0, ..] => {
                Err("an old or encrypted Excel workbook: save it as .xlsx without a password, or as CSV")
            }
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
                Err("UTF-32: convert it with `iconv -f UTF-32 -t UTF-8`")
            }
            [b'%', b'P', b'D', b'F', b'-', ..] => Err("a PDF document, not a table"),
            _ => Self::of_text(&encoding::lossy(head, encoding::utf_16(head))),
        }
    }

    fn of_text(text: &str) -> Result<Self, &'static str> {
        let text = text.trim_start().to_ascii_lowercase();
        let tags = ["<!doctype html", "<html", "<head>", "<body", "<table", "<script", "<meta ", "<div"];
        let is_control = |byte: &u8| matches!(byte, 0 | 2..=8 | 0x0e..=0x1a);
        let first_line = text.split(['\n', '\r']).next().unwrap_or_default();
        if text.starts_with('<') && tags.iter().any(|tag| text.contains(tag)) {
            Err("a web page, not a table: perhaps the download needed a sign-in")
        } else if text.starts_with("<?xml") {
            Err("XML, which is not supported: save it as CSV, JSON or .xlsx")
        } else if text.starts_with("version https://git-lfs") {
            Err("a pointer of Git LFS: fetch the file with `git lfs pull`")
        } else if text.bytes().filter(is_control).count() * 20 > text.len()
            && (text.contains('\u{fffd}') || first_line.as_bytes().iter().any(is_control))
        {
            Err("binary, and none of Parquet, Arrow, xlsx, zip and tar")
        } else {
            Ok(Self::Text)
        }
    }
}

/// Holds what one file unpacks to, up to a limit.
pub struct Storage {
    /// `None` for temporary files.
    memory: Option<MemoryReserver>,
    limit: u64,
    used: u64,
    /// The memory of the largest zstd window so far. It is reserved, but does not count against the limit.
    window: Arc<AtomicUsize>,
}

impl Storage {
    pub fn on_disk(limit: u64) -> Self {
        Self { memory: None, limit, used: 0, window: Arc::default() }
    }

    pub fn in_memory(limit: u64, room: MemoryReserver) -> Self {
        Self { memory: Some(room), limit, used: 0, window: Arc::default() }
    }

    pub(crate) fn is_memory(&self) -> bool {
        self.memory.is_some()
    }

    /// Fails if so many more bytes would be beyond the limit.
    pub(crate) fn expect(&self, bytes: u64) -> Result<(), IngestError> {
        let fits = self.used.saturating_add(bytes) <= self.limit;
        if fits { Ok(()) } else { Err(IngestError::Unpacked { limit: self.limit }) }
    }

    /// Counts bytes against the limit, and reserves memory for them.
    pub(crate) fn take(&mut self, bytes: u64) -> Result<(), IngestError> {
        self.expect(bytes)?;
        self.used += bytes;
        let Some(room) = &self.memory else { return Ok(()) };
        room(self.used_bytes().saturating_add(self.window.load(Ordering::Relaxed))).map_err(|none| none.at(1))
    }

    fn used_bytes(&self) -> usize {
        usize::try_from(self.used).unwrap_or(usize::MAX)
    }

    /// Like [`Input::reader`], but reserves the memory that decompression takes.
    pub(crate) fn reader(&self, input: &Input) -> Result<Box<dyn Read>, IngestError> {
        let decoder = input.reader()?;
        Ok(match (self.memory.clone(), input.compression()?) {
            (Some(room), Some(Compression::Zstd)) => {
                let (beside, window) = (self.used_bytes(), self.window.clone());
                Box::new(ReservingReader { decoder, output: 0, room, beside, window })
            }
            _ => Box::new(decoder),
        })
    }

    pub fn copy(&mut self, mut input: impl Read) -> Result<Input, IngestError> {
        self.store(|output| Ok(io::copy(&mut input, output).map(drop)?))
    }

    /// Keeps what `write` writes.
    pub(crate) fn store(
        &mut self,
        write: impl FnOnce(&mut dyn Write) -> Result<(), IngestError>,
    ) -> Result<Input, IngestError> {
        let mut file = (!self.is_memory()).then(NamedTempFile::new).transpose().map_err(no_copy)?;
        let mut bytes = Vec::new();
        let output: &mut dyn Write = match &mut file {
            Some(file) => file,
            None => &mut bytes,
        };
        let mut output = BufWriter::with_capacity(64 << 10, Counted { output, storage: self });
        write(&mut output)?;
        output.flush()?;
        drop(output);
        Ok(file.map_or_else(|| Input::Memory(bytes.into()), |file| Input::Temporary(Arc::new(file.into_temp_path()))))
    }
}

fn no_copy(error: io::Error) -> IngestError {
    let folder = std::env::temp_dir();
    IngestError::File(format!(
        "cannot keep a temporary copy of it in {}: {error}; set TMPDIR to another directory",
        folder.display()
    ))
}

/// Reserves memory for a zstd decoder's window as it fills.
struct ReservingReader {
    decoder: Box<dyn BufRead>,
    output: usize,
    room: MemoryReserver,
    /// What the storage held when the decoder began.
    beside: usize,
    window: Arc<AtomicUsize>,
}

impl Read for ReservingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.decoder.read(buffer)?;
        self.output = self.output.saturating_add(read);
        let window = window_bytes(self.output);
        if self.window.fetch_max(window, Ordering::Relaxed) < window {
            let reserved = (self.room)(self.beside.saturating_add(window));
            reserved.map_err(|none| io::Error::new(ErrorKind::OutOfMemory, none.at(1)))?;
        }
        Ok(read)
    }
}

struct Counted<'a> {
    output: &'a mut dyn Write,
    storage: &'a mut Storage,
}

impl Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written =
            self.storage.take(bytes.len() as u64).and_then(|()| self.output.write_all(bytes).map_err(no_copy));
        written.map(|()| bytes.len()).map_err(|error| io::Error::new(ErrorKind::StorageFull, error))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_temporary_folder_is_not_taken_for_an_unreadable_input() {
        let output = &mut File::options().write(true).open("/dev/full").unwrap();
        let error = Counted { output, storage: &mut Storage::on_disk(9) }.write(b"PAR1").unwrap_err();
        assert!(IngestError::from(error).to_string().contains("TMPDIR"));
    }
}
