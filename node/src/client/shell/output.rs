//! Writes results in the formats that programs read. They are streamed, and never held in memory as a whole.

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;

use anyhow::{Context, bail};
use bytes::Bytes;
use flate2::write::GzEncoder;
use futures::{Stream, StreamExt};
use raftduck_wire::http::media;
use zstd::stream::write::Encoder;

use crate::cli::data::Format;

impl Format {
    /// The media type in which the result is streamed. None if the whole result is read as JSON.
    pub(super) fn media_type(self) -> Option<&'static str> {
        match self {
            Self::Table | Self::Line | Self::Markdown => None,
            Self::Json | Self::Ndjson => Some(media::NDJSON),
            Self::Csv | Self::SpreadsheetCsv => Some(media::CSV),
            Self::Arrow => Some(media::ARROW),
            Self::Parquet => Some(media::PARQUET),
            Self::Xlsx => Some(media::XLSX),
        }
    }

    fn is_text(self) -> bool {
        !matches!(self, Self::Arrow | Self::Parquet | Self::Xlsx)
    }

    /// Applies the option `--spreadsheet`.
    pub(crate) fn for_spreadsheet(self, spreadsheet: bool) -> anyhow::Result<Self> {
        match (spreadsheet, self) {
            (false, _) | (true, Self::Xlsx) => Ok(self),
            (true, Self::Csv) => Ok(Self::SpreadsheetCsv),
            (true, _) => bail!("--spreadsheet is an option of the format csv"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Zstd,
}

/// The destination of results: standard output or a file.
pub(crate) struct Output {
    writer: Writer,
    terminal: bool,
}

enum Writer {
    Stdout(io::Stdout),
    Plain(BufWriter<File>),
    Gzip(GzEncoder<BufWriter<File>>),
    Zstd(Encoder<'static, BufWriter<File>>),
}

impl Output {
    /// Standard output, or `file`, which is created or emptied.
    pub(crate) fn open(file: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = file else {
            return Ok(Self { writer: Writer::Stdout(io::stdout()), terminal: io::stdout().is_terminal() });
        };
        Self::to(File::create(path).with_context(|| format!("cannot write {}", path.display()))?, Compression::None)
    }

    /// Writes to an empty file.
    pub(crate) fn to(file: File, compression: Compression) -> anyhow::Result<Self> {
        let file = BufWriter::new(file);
        let writer = match compression {
            Compression::None => Writer::Plain(file),
            Compression::Gzip => Writer::Gzip(GzEncoder::new(file, flate2::Compression::default())),
            Compression::Zstd => Writer::Zstd(Encoder::new(file, 3)?),
        };
        Ok(Self { writer, terminal: false })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match &mut self.writer {
            Writer::Stdout(writer) => writer,
            Writer::Plain(writer) => writer,
            Writer::Gzip(writer) => writer,
            Writer::Zstd(writer) => writer,
        }
    }

    /// Finishes the compression and syncs the file. Only then do some file systems report that it does not fit.
    pub(crate) fn finish(self) -> io::Result<()> {
        let file = match self.writer {
            Writer::Stdout(_) => return Ok(()),
            Writer::Plain(file) => file,
            Writer::Gzip(writer) => writer.finish()?,
            Writer::Zstd(writer) => writer.finish()?,
        };
        let file = file.into_inner()?;
        // Pipes and devices cannot be synced.
        if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
    }

    /// Whether the output is a terminal.
    pub(super) fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Writes a complete text.
    pub(super) fn print(&mut self, text: &str) -> io::Result<()> {
        self.writer().write_all(text.as_bytes())?;
        self.writer().flush()
    }

    /// Writes a result while it arrives. `body` has the media type of [`Format::media_type`].
    pub(super) async fn stream<S>(&mut self, format: Format, mut body: S) -> anyhow::Result<()>
    where
        S: Stream<Item = reqwest::Result<Bytes>> + Unpin,
    {
        if self.terminal && !format.is_text() {
            bail!("this format is not for a terminal: write it to a file with --output FILE");
        }
        if format == Format::Json {
            return self.write_array(body).await;
        }
        while let Some(bytes) = body.next().await {
            self.writer().write_all(&bytes.context(INCOMPLETE)?)?;
        }
        Ok(self.writer().flush()?)
    }

    /// Writes lines of NDJSON as the elements of an array.
    async fn write_array<S>(&mut self, mut body: S) -> anyhow::Result<()>
    where
        S: Stream<Item = reqwest::Result<Bytes>> + Unpin,
    {
        let (mut separator, mut line_begins) = ("[", true);
        while let Some(bytes) = body.next().await {
            for line in bytes.context(INCOMPLETE)?.split_inclusive(|byte| *byte == b'\n') {
                if line_begins {
                    self.writer().write_all(separator.as_bytes())?;
                    separator = ",\n";
                }
                let text = line.strip_suffix(b"\n");
                line_begins = text.is_some();
                self.writer().write_all(text.unwrap_or(line))?;
            }
        }
        let end = if separator == "[" { "[]\n" } else { "]\n" };
        self.writer().write_all(end.as_bytes())?;
        Ok(self.writer().flush()?)
    }
}

const INCOMPLETE: &str = "the result was cut off, so the output is incomplete: run the query again, or select less \
                          if it reached its --timeout; if it is cut off each time, the gateway's log says why";

#[cfg(test)]
mod tests {
    use super::*;

    async fn written(format: Format, pieces: &[&str]) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut output = Output::open(Some(file.path())).unwrap();
        let pieces: Vec<_> = pieces.iter().map(|piece| Ok(Bytes::from((*piece).to_owned()))).collect();
        output.stream(format, futures::stream::iter(pieces)).await.unwrap();
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn what_compression_writes_last_is_not_lost_without_a_word() {
        for compression in [Compression::Gzip, Compression::Zstd] {
            let full = File::options().write(true).open("/dev/full").unwrap();
            let error = Output::to(full, compression).unwrap().finish().unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        }
    }

    #[test]
    fn what_is_no_file_needs_no_sync() {
        Output::open(Some(Path::new("/dev/null"))).unwrap().finish().unwrap();
    }

    #[tokio::test]
    async fn lines_become_an_array_wherever_they_are_cut() {
        assert_eq!(written(Format::Json, &["{\"a\":", "1}\n{\"a\"", ":2}", "\n"]).await, "[{\"a\":1},\n{\"a\":2}]\n");
        assert_eq!(written(Format::Json, &[]).await, "[]\n");
        assert_eq!(written(Format::Ndjson, &["{\"a\":", "1}\n"]).await, "{\"a\":1}\n");
    }
}
