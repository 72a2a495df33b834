//! Writes the data of COPY TO.

use bytes::{BufMut, BytesMut};
use jiff::tz::TimeZone;

use super::{END_MARKER, Format, Header, Options, SIGNATURE};
use crate::error::Result;
use crate::types::Column;
use crate::value::{self, Value, check_size, text};

pub struct Encoder {
    options: Options,
    columns: Vec<Column>,
    force_quote: Vec<bool>,
    zone: TimeZone,
    /// The binary header shares a message with the first row or the trailer, where drivers expect it.
    owes_signature: bool,
}

impl Encoder {
    pub fn new(options: Options, columns: Vec<Column>, zone: TimeZone) -> Result<Self> {
        let (force_quote, owes_signature) = (options.force_quote.resolve(&columns)?, options.format == Format::Binary);
        Ok(Self { options, columns, force_quote, zone, owes_signature })
    }

    /// The line with the columns' names, if the options ask for it.
    pub fn header(&self) -> Result<Option<BytesMut>> {
        if self.options.header == Header::Absent {
            return Ok(None);
        }
        let mut out = BytesMut::new();
        self.line(self.columns.iter().map(|column| Value::Text(column.name.as_str().into())), &[], &mut out)?;
        Ok(Some(out))
    }

    pub fn row<'a>(&mut self, values: impl Iterator<Item = Value<'a>>, out: &mut BytesMut) -> Result<()> {
        if self.options.format != Format::Binary {
            return self.line(values, &self.force_quote, out);
        }
        self.signature(out);
        out.put_i16(self.columns.len() as i16);
        values
            .zip(&self.columns)
            .try_for_each(|(value, column)| value::Format::Binary.encode(&value, &column.ty, &self.zone, out))
    }

    /// What follows the last row.
    pub fn trailer(mut self) -> Option<BytesMut> {
        (self.options.format == Format::Binary).then(|| {
            let mut out = BytesMut::new();
            self.signature(&mut out);
            out.put_i16(-1);
            out
        })
    }

    fn signature(&mut self, out: &mut BytesMut) {
        if std::mem::take(&mut self.owes_signature) {
            out.put_slice(SIGNATURE);
            // No flags, and no extension.
            out.put_u64(0);
        }
    }

    fn line<'a>(
        &self,
        values: impl Iterator<Item = Value<'a>>,
        force_quote: &[bool],
        out: &mut BytesMut,
    ) -> Result<()> {
        for (index, (value, column)) in values.zip(&self.columns).enumerate() {
            if index > 0 {
                out.put_u8(self.options.delimiter);
            }
            let start = out.len();
            if matches!(value, Value::Null) {
                out.put_slice(&self.options.null);
            } else {
                text::encode(&value, &column.ty, &self.zone, out);
                match self.options.format {
                    Format::Csv => self.quote_from(start, force_quote.get(index) == Some(&true), out),
                    _ => self.escape_from(start, out),
                }
            }
            check_size(out)?;
        }
        out.put_u8(b'\n');
        Ok(())
    }

    fn quote_from(&self, start: usize, is_forced: bool, out: &mut BytesMut) {
        let Options { delimiter, quote, escape, ref null, .. } = self.options;
        let field = &out[start..];
        let is_special = |&byte: &u8| byte == delimiter || byte == quote || byte == b'\n' || byte == b'\r';
        if is_forced || field == null || field == END_MARKER || field.iter().any(is_special) {
            let field = field.to_vec();
            out.truncate(start);
            out.put_u8(quote);
            for byte in field {
                if byte == quote || byte == escape {
                    out.put_u8(escape);
                }
                out.put_u8(byte);
            }
            out.put_u8(quote);
        }
    }

    fn escape_from(&self, start: usize, out: &mut BytesMut) {
        let escaped = |byte: u8| match byte {
            0x08..=0x0d => Some(b"btnvfr"[usize::from(byte - 0x08)]),
            _ => (byte == b'\\' || byte == self.options.delimiter).then_some(byte),
        };
        if out[start..].iter().any(|byte| escaped(*byte).is_some()) {
            let field = out[start..].to_vec();
            out.truncate(start);
            for byte in field {
                match escaped(byte) {
                    Some(letter) => out.put_slice(&[b'\\', letter]),
                    None => out.put_u8(byte),
                }
            }
        }
    }
}
