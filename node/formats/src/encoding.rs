//! Guesses a text's encoding, and converts it to UTF-8. Bytes that are invalid in the encoding are never replaced.

use std::borrow::Cow;
use std::io::{self, BufRead, Cursor, Read};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use crate::error::IngestError;
use crate::options::Charset;

/// How much text beyond ASCII a guess is based on.
const SAMPLE_BYTES: usize = 64 << 10;

/// UTF-16, by its byte order mark or by the zeros in every other byte.
pub(crate) fn utf_16(head: &[u8]) -> Option<Charset> {
    let head = head.get(..256).unwrap_or(head);
    let zeros = |first: usize| head.iter().skip(first).step_by(2).filter(|byte| **byte == 0).count();
    let is_high = |first: usize| zeros(first) > (head.len() / 10).max(3).max(zeros(1 - first) * 8);
    match Encoding::for_bom(head) {
        Some((encoding, _)) => (encoding != UTF_8).then_some(Charset(encoding)),
        None if is_high(1) => Some(Charset(UTF_16LE)),
        None => is_high(0).then_some(Charset(UTF_16BE)),
    }
}

/// The lines of a text that are not ASCII.
#[derive(Default)]
pub(crate) struct Evidence {
    /// How many of them are UTF-8, and how many are not.
    valid: u64,
    invalid: u64,
    sample: Vec<u8>,
}

impl Evidence {
    pub(crate) fn of(text: &[u8]) -> Self {
        let mut found = Self::default();
        if text.is_ascii() {
            return found;
        }
        let mut start = 0;
        let is_valid = str::from_utf8(text).is_ok();
        for end in memchr::memchr2_iter(b'\n', b'\r', text).map(|end| end + 1).chain([text.len()]) {
            let line = text.get(std::mem::replace(&mut start, end)..end).unwrap_or_default();
            if is_valid || str::from_utf8(line).is_ok() {
                found.valid += u64::from(!line.is_ascii());
            } else {
                found.invalid += 1;
                found.keep(line);
            }
        }
        found
    }

    fn keep(&mut self, lines: &[u8]) {
        if self.sample.len() < SAMPLE_BYTES {
            self.sample.extend_from_slice(lines);
        }
    }

    pub(crate) fn merge(&mut self, later: &Self) {
        self.valid += later.valid;
        self.invalid += later.invalid;
        self.keep(&later.sample);
    }

    /// The encoding, and a word that shows people whether it is right. `None` for UTF-8, also if that is damaged or
    /// joined with other text: any other encoding would garble its valid lines.
    pub(crate) fn guess(&self) -> Option<(Charset, String)> {
        if self.invalid == 0 {
            return None;
        }
        let sample = self.sample.get(..2 * SAMPLE_BYTES).unwrap_or(&self.sample);
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        detector.feed(sample, false);
        let encoding = if is_western(sample) { WINDOWS_1252 } else { detector.guess(None, Utf8Detection::Deny) };
        // Two bytes of a Chinese or Korean character are often valid UTF-8 by chance.
        let chance = if encoding.is_single_byte() { 200 } else { 3 };
        let has_mark = sample.split(u8::is_ascii).any(|run| matches!(run, [0xff, 0xfe] | [0xfe, 0xff]));
        if self.valid * chance > self.invalid || has_mark {
            return None;
        }
        let (text, _) = encoding.decode_without_bom_handling(sample);
        let mut words = text.split(|next: char| next.is_ascii() && !next.is_ascii_alphanumeric());
        Some((Charset(encoding), words.find(|word| !word.is_ascii()).unwrap_or_default().chars().take(30).collect()))
    }
}

/// Whether the text has only what is common in Windows-1252, by itself among ASCII. The detector takes a few such
/// characters for those of rarer encodings, such as `£` for `Ł`.
fn is_western(sample: &[u8]) -> bool {
    let is_common = |byte: &u8| {
        b"\x80\x85\x91\x92\x93\x94\x96\x97\xa0\xa3\xb0\xb2\xb5\xc4\xc9\xd6\xdc\xdf\xe0\xe1\xe2\xe4\xe7\xe9\xeb\xed\xee\xef\xf1\xf3\xf4\xf6\xfa\xfc".contains(byte)
    };
    sample.split(u8::is_ascii).all(|run| run.len() <= 2 && run.iter().all(is_common))
}

fn invalid(charset: Charset) -> IngestError {
    IngestError::File(format!("it is not valid {charset}: set `encoding=NAME`"))
}

pub(crate) fn decode(text: &[u8], charset: Option<Charset>) -> Result<Cow<'_, [u8]>, IngestError> {
    let Some(charset) = charset.filter(|charset| charset.0 != UTF_8) else { return Ok(Cow::Borrowed(text)) };
    match charset.0.decode_without_bom_handling_and_without_replacement(text).ok_or_else(|| invalid(charset))? {
        Cow::Borrowed(text) => Ok(Cow::Borrowed(text.as_bytes())),
        Cow::Owned(text) => Ok(Cow::Owned(text.into_bytes())),
    }
}

/// The text for detection, which replaces what is invalid.
pub(crate) fn lossy(text: &[u8], charset: Option<Charset>) -> Cow<'_, str> {
    charset.map_or(UTF_8, |charset| charset.0).decode_with_bom_removal(text).0
}

/// Reads a text as UTF-8.
pub(crate) struct Decoded<R> {
    input: R,
    /// `None` at the end.
    decoder: Option<Decoder>,
    output: Cursor<Vec<u8>>,
}

impl<R: BufRead> Decoded<R> {
    pub(crate) fn new(input: R, charset: Charset) -> Self {
        Self { input, decoder: Some(charset.0.new_decoder_with_bom_removal()), output: Cursor::default() }
    }
}

impl<R: BufRead> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let (input, mut output) = (self.input.fill_buf()?, vec![0; 64 << 10]);
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(input, &mut output, input.is_empty());
            if matches!(result, DecoderResult::Malformed(..)) {
                let kind = if input.is_empty() { io::ErrorKind::UnexpectedEof } else { io::ErrorKind::InvalidData };
                return Err(io::Error::new(kind, invalid(Charset(decoder.encoding()))));
            }
            if input.is_empty() {
                self.decoder = None;
            }
            self.input.consume(read);
            output.truncate(written);
            self.output = Cursor::new(output);
        }
        self.output.read(buffer)
    }
}
