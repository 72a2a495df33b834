//! Tests the memory that a body takes, however short it is.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::*;

/// This many columns, with their types.
pub(super) fn wide(columns: usize) -> Vec<(&'static str, &'static str)> {
    (0..columns).map(|column| (&*format!("c{column}").leak(), "BIGINT")).collect()
}

/// Parses a body whose rows may take up to `most` bytes.
fn read_up_to(
    most: usize,
    format: Format,
    columns: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> Result<RecordBatch, IngestError> {
    let room: MemoryReserver = Arc::new(move |bytes| if bytes <= most { Ok(()) } else { Err(ReserveError::Busy) });
    read_within(format, &body.into(), &ReadOptions::default(), &table(columns), MESSAGE_BYTES, &room)
}

/// The most memory that is reserved while the body is parsed.
pub(super) fn set_aside(format: Format, columns: &[(&str, &str)], body: &Bytes) -> usize {
    let most = Arc::new(AtomicUsize::new(0));
    let told = most.clone();
    let room: MemoryReserver = Arc::new(move |bytes| {
        told.fetch_max(bytes, Relaxed);
        Ok(())
    });
    read_within(format, body, &ReadOptions::default(), &table(columns), MESSAGE_BYTES, &room).unwrap();
    most.load(Relaxed)
}

/// Refused rows still get the defaults of columns that they leave out.
#[test]
fn refused_rows_take_no_memory_beyond_the_bound() {
    let long = format!("VARCHAR DEFAULT '{}'", "x".repeat(16 << 10));
    let columns = [("a", &*long), ("b", "INTEGER NOT NULL")];
    let error = read_up_to(4 << 20, Format::Ndjson, &columns, "{}\n".repeat(REFUSED_ROWS)).unwrap_err();
    assert!(matches!(&error, IngestError::Several { rows, .. } if rows.len() < 256), "{error}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn a_body_of_commas_is_left_at_the_first_cell_too_many() {
    for (head, said) in [("", "1600 columns"), ("a,b\n", "more cells")] {
        let body = head.to_owned() + &",".repeat(50 << 20);
        let error = try_read(Format::Csv, &[("a", "VARCHAR"), ("b", "VARCHAR")], body).unwrap_err();
        assert!(error.to_string().contains(said), "{error}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn empty_rows_cannot_take_memory_beyond_the_bound() {
    let error = try_read(Format::Ndjson, &wide(limits::COLUMNS), "{}\n".repeat(40_000)).unwrap_err();
    assert!(matches!(error, IngestError::TooLarge { .. }), "{error}");
}

#[test]
fn rows_take_no_more_than_is_set_aside_for_them_and_nulls_count() {
    let (columns, body) = (wide(limits::COLUMNS), Bytes::from("{}\n".repeat(3_000)));
    let error = read_up_to(32 << 20, Format::Ndjson, &columns, body.clone()).unwrap_err();
    assert!(matches!(error, IngestError::Busy { .. }), "{error}");
    let taken = read(Format::Ndjson, &body, &table(&columns)).unwrap().get_array_memory_size();
    let set_aside = set_aside(Format::Ndjson, &columns, &body);
    assert!(taken <= set_aside && set_aside < 2 * taken, "{set_aside} bytes");
}

#[test]
fn one_cell_of_many_empty_structs_cannot_take_memory_beyond_the_bound() {
    let fields: Vec<String> = (0..1_000).map(|field| format!("f{field} BIGINT")).collect();
    let kind = format!("STRUCT({})[]", fields.join(", "));
    let body = format!("{{\"a\":[{}{{}}]}}", "{},".repeat(100_000));
    let error = try_read(Format::Ndjson, &[("a", &kind)], body).unwrap_err();
    assert_eq!(error, IngestError::TooLarge { row: 1 });
}

/// A list's default counts by its text, and not only by its items.
#[test]
fn a_long_default_of_a_list_is_counted_for_each_row() {
    let long = format!("VARCHAR[] DEFAULT '[\"{}\"]'", "x".repeat(16 << 10));
    let error = read_up_to(4 << 20, Format::Ndjson, &[("a", &long)], "{}\n".repeat(1_000)).unwrap_err();
    assert!(matches!(error, IngestError::Busy { row } if row < 256), "{error}");
}

#[test]
fn an_answer_of_too_many_columns_is_refused_as_such() {
    let columns = vec![r#"{"name":"","type":""}"#; 1 << 20].join(",");
    let body = format!(r#"{{"columns":[{columns}],"rows":[],"row_count":0}}"#);
    let error = try_read(Format::Json, &[("a", "VARCHAR")], body).unwrap_err();
    assert!(error.to_string().contains("more than 1600 columns"), "{error}");
}

#[test]
fn a_number_takes_its_columns_width_and_as_text_its_length() {
    let number = format!("{:.1000}", 0.5);
    for (format, body) in [
        (Format::Csv, "a\n".to_owned() + &format!("{number}\n").repeat(4_000)),
        (Format::Ndjson, format!("{{\"a\":{number}}}\n").repeat(4_000)),
    ] {
        let is_taken = |kind| read_up_to(1 << 20, format, &[("a", kind)], body.clone()).is_ok();
        assert!(is_taken("DOUBLE") && !is_taken("VARCHAR"), "{format:?}");
    }
}

#[test]
fn a_null_takes_no_more_than_its_columns_width() {
    for kind in ["BOOLEAN", "TINYINT", "HUGEINT", "INTERVAL", "UUID", "VARCHAR", "UUID[]", "STRUCT(a UUID, b BLOB)"] {
        let kind = raftduck_rows::arrow_schema::data_type(&kind.parse().unwrap());
        let nulls = arrow::array::new_null_array(&kind, 1 << 10);
        assert!(nulls.get_buffer_memory_size() <= rows::width(&kind) << 10, "{kind}");
    }
}
