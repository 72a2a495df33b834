//! Recognises and reads gzip and zstd.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::MultiGzDecoder;

/// The largest window of zstd that is read, as a power of two. It is that of `zstd --long`, and zstd's own default limit.
pub const MAX_WINDOW_LOG: u32 = 27;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    Gzip,
    Zstd,
}

impl Compression {
    pub(crate) fn of(head: &[u8]) -> Option<Self> {
        match head {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            // The second is a skippable frame, with which `pzstd` begins (RFC 8878, section 3.1.2).
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            _ => None,
        }
    }
}

/// Reads input that may be compressed by gzip or zstd.
pub fn decompressed(mut input: impl BufRead + 'static) -> io::Result<Box<dyn BufRead>> {
    Ok(match Compression::of(input.fill_buf()?) {
        None => Box::new(input),
        Some(Compression::Gzip) => Box::new(BufReader::new(MultiGzDecoder::new(input))),
        Some(Compression::Zstd) => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
            decoder.window_log_max(MAX_WINDOW_LOG)?;
            Box::new(BufReader::new(Explained(decoder)))
        }
    })
}

/// The most memory that a zstd decoder uses for its window after this much output. A frame may declare a far larger
/// window than it fills, and each frame declares its own, so the output is the better measure.
pub fn window_bytes(output: usize) -> usize {
    output.min(1 << MAX_WINDOW_LOG)
}

/// Replaces zstd's error for too large a window by one that names the limit.
pub fn explain_window(error: io::Error) -> io::Error {
    // The library passes on only the error's name.
    if !error.to_string().contains("too much memory for decoding") {
        return error;
    }
    let limit = 1 << (MAX_WINDOW_LOG - 20);
    io::Error::other(format!(
        "its zstd window is larger than {limit} MiB: decompress it with `zstd -d --long=31`, or compress it with at most \
         `--long={MAX_WINDOW_LOG}`"
    ))
}

struct Explained<R>(R);

impl<R: Read> Read for Explained<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(explain_window)
    }
}
