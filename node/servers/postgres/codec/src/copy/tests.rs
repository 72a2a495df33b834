use arrow::array::AsArray;
use bytes::BytesMut;
use jiff::tz::TimeZone;

use super::decode::Decoder;
use super::encode::Encoder;
use super::*;
use crate::value::Value;

fn columns() -> Vec<Column> {
    vec![Column::new("a", "VARCHAR"), Column::new("b", "VARCHAR")]
}

/// The values of all rows, from data that arrives byte by byte.
fn decoded(options: &str, data: &[u8]) -> Result<Vec<Option<String>>> {
    let mut decoder = Decoder::new(Options::parse(&mut Lexer::new(options))?, columns(), TimeZone::UTC)?;
    let mut values = Vec::new();
    for (index, byte) in data.iter().enumerate() {
        decoder.push(&[*byte]);
        let row = decoder.decode(index + 1 == data.len())?;
        values.extend(
            row.columns().iter().flat_map(|column| column.as_string::<i32>()).map(|text| text.map(str::to_owned)),
        );
    }
    Ok(values)
}

#[test]
fn every_format_reads_what_it_writes() {
    let values = [None, Some(""), Some("\\."), Some("\\N"), Some("a\t,;b\r\n"), Some("\"'\\"), Some("é"), Some("-")];
    for options in
        ["", "BINARY", "(FORMAT csv, HEADER match)", r"CSV DELIMITER ';' NULL AS '-' QUOTE '''' ESCAPE E'\\'"]
    {
        let mut encoder =
            Encoder::new(Options::parse(&mut Lexer::new(options)).unwrap(), columns(), TimeZone::UTC).unwrap();
        let mut data: BytesMut = encoder.header().unwrap().unwrap_or_default();
        for row in values.chunks(2) {
            encoder
                .row(row.iter().map(|text| text.map_or(Value::Null, |text| Value::Text(text.into()))), &mut data)
                .unwrap();
        }
        data.extend(encoder.trailer().unwrap_or_default());
        assert_eq!(decoded(options, &data).unwrap(), values.map(|text| text.map(str::to_owned)), "{options}");
    }
}

#[test]
fn escapes_and_forced_nulls_are_read() {
    assert_eq!(decoded("", b"\\101\\x42\\q\t\\N\r\n\\.\r\n").unwrap(), [Some("ABq".to_owned()), None]);
    let forced = decoded("(FORMAT csv, FORCE_NOT_NULL (a), FORCE_NULL (b))", b",\"\"");
    assert_eq!(forced.unwrap(), [Some(String::new()), None]);
}

#[test]
fn malformed_data_is_refused() {
    for (options, data, message) in [
        ("", &b"a\n"[..], "1 values for 2 columns"),
        ("", b"a\t\xff\n", "UTF-8"),
        ("", b"\\.\na\tb\n", "after the end marker"),
        ("CSV", b"a,\"b\n", "ends within"),
        ("(FORMAT csv, HEADER match)", b"b,a\n", "header does not match"),
        ("BINARY", b"this is not the signature", "header"),
    ] {
        assert!(decoded(options, data).unwrap_err().message.contains(message), "{message}");
    }
}
