//! The bytes of a file, which can be read several times. What they are is told by their beginning, never by a name.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Cursor, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use tempfile::{NamedTempFile, TempPath};

use crate::encoding;
use crate::error::{IngestError, MemoryReserver};

/// How many bytes show what a file is.
const MAGIC_BYTES: usize = 1 << 10;
/// The largest window of zstd where memory is counted, as for bodies with `Content-Encoding`.
const COUNTED_WINDOW_LOG: u32 = 23;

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

    pub(crate) fn is_compressed(&self) -> Result<bool, IngestError> {
        Ok(is_compressed(self.raw()?.fill_buf()?))
    }

    /// Whether there is nothing to unpack.
    pub fn is_plain_text(&self) -> bool {
        self.is_compressed() == Ok(false) && self.content() == Ok(Content::Text)
    }

    /// Reads the bytes, decompressed.
    pub fn reader(&self) -> Result<Box<dyn BufRead>, IngestError> {
        Ok(decompress(self.raw()?, matches!(self, Self::Memory(_)))?)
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

fn is_compressed(head: &[u8]) -> bool {
    matches!(head, [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..])
}

/// Reads input that may be compressed by gzip or zstd.
pub fn decompressed(input: impl BufRead + 'static) -> io::Result<Box<dyn BufRead>> {
    decompress(input, false)
}

fn decompress(mut input: impl BufRead + 'static, is_counted: bool) -> io::Result<Box<dyn BufRead>> {
    Ok(match input.fill_buf()? {
        head if !is_compressed(head) => Box::new(input),
        [0x1f, ..] => Box::new(BufReader::new(MultiGzDecoder::new(input))),
        _ => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
            if is_counted {
                decoder.window_log_max(COUNTED_WINDOW_LOG)?;
            }
            Box::new(BufReader::new(decoder))
        }
    })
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
            _ if is_compressed(head) => Err("compressed twice: decompress it once"),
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
}

impl Storage {
    pub fn on_disk(limit: u64) -> Self {
        Self { memory: None, limit, used: 0 }
    }

    pub fn in_memory(limit: u64, room: MemoryReserver) -> Self {
        Self { memory: Some(room), limit, used: 0 }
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
        room(usize::try_from(self.used).unwrap_or(usize::MAX)).map_err(|none| none.at(1))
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
