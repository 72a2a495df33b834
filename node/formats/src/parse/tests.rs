mod arrow_types;
mod bounds;

use proptest::prelude::*;

use super::*;
use crate::ReserveError;
use crate::tests::{infer, table, texts};

fn try_read(format: Format, columns: &[(&str, &str)], body: impl AsRef<[u8]>) -> Result<Vec<String>, IngestError> {
    read(format, &Bytes::copy_from_slice(body.as_ref()), &table(columns)).map(|rows| texts(&rows))
}

/// The row that an error names, and all rows if there are several.
fn named_rows(error: IngestError) -> (Option<u64>, Vec<u64>) {
    match error {
        IngestError::Several { first, rows } => (named_rows(*first).0, rows),
        IngestError::Value { row, .. }
        | IngestError::Null { row, .. }
        | IngestError::UnknownColumn { row, .. }
        | IngestError::Syntax { row, .. } => ((row > 0).then_some(row), Vec::new()),
        _ => (None, Vec::new()),
    }
}

#[test]
fn the_extremes_of_every_integer_type_arrive_exactly_and_one_beyond_is_refused() {
    for (kind, least, most, below, above) in [
        ("TINYINT", "-128", "127", "-129", "128"),
        ("SMALLINT", "-32768", "32767", "-32769", "32768"),
        ("INTEGER", "-2147483648", "2147483647", "-2147483649", "2147483648"),
        ("BIGINT", "-9223372036854775808", "9223372036854775807", "-9223372036854775809", "9223372036854775808"),
        ("UTINYINT", "0", "255", "-1", "256"),
        ("USMALLINT", "0", "65535", "-1", "65536"),
        ("UINTEGER", "0", "4294967295", "-1", "4294967296"),
        ("UBIGINT", "0", "18446744073709551615", "-1", "18446744073709551616"),
    ] {
        for format in ["[{\"a\":X}]", "[{\"a\":\"X\"}]"] {
            for value in [least, most] {
                assert_eq!(
                    try_read(Format::Json, &[("a", kind)], format.replace('X', value)).unwrap(),
                    [value],
                    "{kind}"
                );
            }
            for value in [below, above, "1.5"] {
                let error = try_read(Format::Json, &[("a", kind)], format.replace('X', value)).unwrap_err();
                assert!(matches!(error, IngestError::Value { row: 1, .. }), "{kind} {value}: {error}");
            }
        }
    }
}

#[test]
fn numbers_never_pass_through_a_double() {
    let columns = [("a", "BIGINT"), ("b", "HUGEINT"), ("c", "DECIMAL(38,10)")];
    let body =
        r#"{"a":9007199254740993,"b":12345678901234567890123456789012345678,"c":1234567890123456789.0123456789}"#;
    let rows = try_read(Format::Ndjson, &columns, body).unwrap();
    assert_eq!(rows, ["9007199254740993|12345678901234567890123456789012345678|1234567890123456789.0123456789"]);
}

#[test]
fn every_type_is_read_from_json() {
    for (kind, json, shown) in [
        ("BOOLEAN", "true", "true"),
        ("FLOAT", "1.5", "1.5"),
        ("DOUBLE", "-1e-3", "-0.001"),
        ("DOUBLE", "\"NaN\"", "NaN"),
        ("DOUBLE", "\"-Infinity\"", "-inf"),
        ("DECIMAL(5,2)", "\"1.005\"", "1.01"),
        ("VARCHAR", r#""a\n\"é""#, "a\n\"é"),
        ("VARCHAR", "\"\"", ""),
        ("VARCHAR", r#"{"k": [1]}"#, r#"{"k": [1]}"#),
        ("BLOB", "\"AAH/\"", "0001ff"),
        ("DATE", "\"2024-02-29\"", "2024-02-29"),
        ("TIME", "\"12:34:56.789012\"", "12:34:56.789012"),
        ("TIMESTAMP", "\"2024-01-01T01:00:00+01:00\"", "2024-01-01T00:00:00"),
        ("UUID", "\"7d444840-9dc0-11d1-b245-5ffdce74fad2\"", "7d4448409dc011d1b2455ffdce74fad2"),
        ("INTEGER[]", "[1,null,3]", "[1, , 3]"),
        ("STRUCT(x INTEGER, y VARCHAR[])", r#"{"y":["a"],"X":1}"#, "{x: 1, y: [a]}"),
        ("INTEGER", "null", "NULL"),
    ] {
        let rows = try_read(Format::Json, &[("a", kind)], format!("[{{\"a\":{json}}}]"));
        assert_eq!(rows.as_deref(), Ok(&[shown.to_owned()][..]), "{kind} {json}");
    }
}

#[test]
fn blobs_are_base64_with_padding_and_nothing_else() {
    let read = |text: &str| try_read(Format::Json, &[("a", "BLOB")], serde_json::json!([{"a": text}]).to_string());
    assert_eq!(read("Zg==").unwrap(), ["66"]);
    // The unused bits at the end of the third text are not zero.
    for text in ["Z", "Zg", "Zh==", "Zg=", "====", "Z===", "Zg==Zg==", "Zm9v\n", "Zm-_"] {
        assert!(matches!(read(text), Err(IngestError::Value { row: 1, .. })), "{text}");
    }
}

#[test]
fn an_error_names_row_column_and_what_was_found() {
    let columns = [("id", "INTEGER"), ("delay", "INTEGER")];
    let body = r#"[{"id":1,"delay":1},{"id":2},{"id":3,"delay":"abc"}]"#;
    let error = try_read(Format::Json, &columns, body).unwrap_err();
    assert_eq!(error.to_string(), r#"row 3, column "delay": "abc" is not INTEGER"#);
    let error = try_read(Format::Csv, &columns, "id,delay\n1,1\n2,abc\n").unwrap_err();
    assert_eq!(error.to_string(), r#"row 2, column "delay": "abc" is not INTEGER"#);
    let error = try_read(Format::Ndjson, &[("t", "TIMESTAMP")], r#"{"t":1704110400}"#).unwrap_err();
    assert!(error.to_string().contains("2026-01-31T12:00:00Z"), "{error}");
}

#[test]
fn an_error_names_all_rows_that_are_refused() {
    let columns = [("a", "INTEGER NOT NULL"), ("b", "VARCHAR")];
    let csv = "a,b\n1,x\nno,x\n3\n\n4,x,y,\"\n,\"\n\"5\"5,\"x\ny\"\n6,x\n,x\n8,\"";
    let ndjson = "{\"a\":1}\n{\"c\":2}\n\n{\"a\":3} x\n{\"a\":4}\n[]\n{\"b\":\"x\"}\n{\"a\":7}";
    let refused = |format, body: &str| named_rows(try_read(format, &columns, body).unwrap_err());
    assert_eq!(refused(Format::Csv, csv), (Some(2), vec![2, 3, 4, 5, 7, 8]));
    assert_eq!(refused(Format::Ndjson, ndjson), (Some(2), vec![2, 3, 5, 6]));
    assert_eq!(refused(Format::Csv, "a\n1\nno\n3"), (Some(2), vec![]));
    // This is not the fault of a single row.
    assert_eq!(refused(Format::Csv, "a,A\n1,2\n3,4"), (None, vec![]));
    // The table may have a new column `c` that this gateway does not know yet.
    assert_eq!(refused(Format::Ndjson, "[]\n[]\n{\"a\":3,\"c\":3}\n[]"), (Some(1), vec![1, 2]));
    assert_eq!(refused(Format::Csv, &("a\n".to_owned() + &"no\n".repeat(3_000))).1.len(), REFUSED_ROWS);
    // The same for a table that does not exist yet.
    let error = infer(Format::Csv, &"a,b\n1\n2,x\n3,x,y\n".into()).unwrap_err();
    assert!(matches!(&error, IngestError::Several { rows, .. } if *rows == [1_u64, 3]), "{error:?}");
}

#[test]
fn bad_values_are_refused() {
    for (kind, json) in [
        ("BOOLEAN", "2"),
        ("BOOLEAN", "\"perhaps\""),
        ("INTEGER", "true"),
        ("INTEGER", "\"\""),
        ("INTEGER", "[1]"),
        ("HUGEINT", "1.5"),
        ("HUGEINT", "1e38"),
        ("DOUBLE", "1e999"),
        ("FLOAT", "1e39"),
        ("DECIMAL(3,1)", "100"),
        ("BLOB", "\"no base64!\""),
        ("DATE", "20240101"),
        ("UUID", "\"7d44\""),
        // This could be stored, but no result could contain it.
        ("INTERVAL", "\"2562047 hours\""),
        ("INTEGER[]", "1"),
        ("INTEGER[]", "[\"x\"]"),
        ("INTEGER[]", "{}"),
        ("STRUCT(x INTEGER)", r#"{"z":1}"#),
        ("STRUCT(x INTEGER)", r#"{"x":1,"X":2}"#),
        ("STRUCT(x INTEGER)", "[]"),
    ] {
        let error = try_read(Format::Json, &[("a", kind)], format!("[{{\"a\":{json}}}]")).unwrap_err();
        assert!(matches!(error, IngestError::Value { row: 1, .. }), "{kind} {json}: {error}");
    }
}

#[test]
fn rows_that_do_not_fit_the_table_are_refused() {
    let columns = [("a", "INTEGER NOT NULL"), ("b", "INTEGER")];
    for (body, said) in [
        (r#"[{"a":1,"c":2}]"#, "it has a, b"),
        (r#"[{"a":null}]"#, "NOT NULL"),
        (r#"[{"b":1}]"#, "leaves it out"),
        (r#"[{"a":1,"A":2}]"#, "twice"),
        (r#"[{"a":1}"#, "JSON array of objects"),
        (r#"[{"a":1}] x"#, "JSON array of objects"),
        (r#"[{"a":1},{"a":NaN}]"#, "in quotes"),
        ("[\n{\"a\":-Infinity}]", "in quotes"),
        ("{\"a\":1}\n{\"a\":2}", "application/x-ndjson"),
        (r#"[1]"#, "JSON array of objects"),
        ("", "JSON array of objects"),
        ("\"a\"", "JSON array of objects"),
    ] {
        let error = try_read(Format::Json, &columns, body).unwrap_err();
        assert!(error.to_string().contains(said), "{body}: {error}");
    }
}

/// Otherwise, a client that leaves out refused rows would leave out all of them.
#[test]
fn a_header_without_a_column_that_all_rows_need_is_the_fault_of_no_row() {
    let columns = [("a", "INTEGER"), ("b", "INTEGER NOT NULL"), ("c", "INTEGER DEFAULT 1 NOT NULL")];
    let error = try_read(Format::Csv, &columns, "a\n1\n2").unwrap_err();
    assert!(matches!(&error, IngestError::Omitted { column } if column == "b"), "{error}");
    assert_eq!(try_read(Format::Csv, &columns, "b\n2").unwrap(), ["NULL|2|1"]);
}

#[test]
fn names_are_known_in_any_case_and_order() {
    let columns = [("Id", "BIGINT"), ("name", "VARCHAR"), ("ID2", "BIGINT")];
    for row in [r#"{"Id":1,"name":"a","ID2":2}"#, r#"{"id2":2,"NAME":"a","iD":1}"#, r#"{"name":"a","ID":1,"Id2":2}"#] {
        assert_eq!(try_read(Format::Ndjson, &columns, format!("{row}\n{row}")).unwrap(), ["1|a|2"; 2], "{row}");
    }
    assert!(try_read(Format::Ndjson, &columns, r#"{"Id":1,"ID":1}"#).is_err(), "it is given twice");
}

#[test]
fn columns_left_out_get_their_defaults() {
    let columns = [("a", "INTEGER"), ("b", "VARCHAR DEFAULT 'it''s'"), ("c", "INTEGER DEFAULT CAST('7' AS INTEGER)")];
    assert_eq!(try_read(Format::Json, &columns, r#"[{"a":1},{"b":null,"c":2}]"#).unwrap(), ["1|it's|7", "NULL|NULL|2"]);
}

#[test]
fn csv_tells_null_from_empty_text() {
    let columns = [("a", "VARCHAR"), ("b", "VARCHAR")];
    let body = "\u{feff}b,a\r\n\"x,\n\"\"y\"\"\",1\r\n,\"\"\r\n\r\n2,z";
    assert_eq!(try_read(Format::Csv, &columns, body).unwrap(), ["1|x,\n\"y\"", "|NULL", "z|2"]);
    for (body, said) in
        [("", "header"), ("a\n1,2", "more cells"), ("a\n\"1", "closing"), ("a\n\"1\"2", "after"), ("x\n1", "no column")]
    {
        let error = try_read(Format::Csv, &columns, body).unwrap_err();
        assert!(error.to_string().contains(said), "{body}: {error}");
    }
}

/// Python's `csv.QUOTE_ALL` writes a missing value like an empty text.
#[test]
fn an_empty_csv_cell_in_quotes_is_null_unless_it_can_be_empty_text() {
    let columns = [("a", "INTEGER"), ("b", "DATE"), ("c", "INTEGER[]"), ("d", "VARCHAR"), ("e", "BLOB")];
    let body = "\"a\",\"b\",\"c\",\"d\",\"e\"\n\"\",\"\",\"\",\"\",\"\"\n";
    assert_eq!(try_read(Format::Csv, &columns, body).unwrap(), ["NULL|NULL|NULL||"]);
    assert!(try_read(Format::Csv, &[("a", "INTEGER NOT NULL")], "a\n\"\"\n").is_err());
}

#[test]
fn a_csv_column_without_a_name_is_called_by_its_place() {
    for body in [",a\n0,1\n", "\"\",\"a\"\n\"0\",1\n", "\ta\n0\t1\n"] {
        assert_eq!(try_read(Format::Csv, &[("column0", "BIGINT"), ("a", "INTEGER")], body).unwrap(), ["0|1"], "{body}");
    }
    for blank in [" ", "\"\"\n1"] {
        let error = try_read(Format::Csv, &[("column0", "BIGINT")], blank).unwrap_err();
        assert!(error.to_string().contains("no header"), "{error}");
    }
}

#[test]
fn spaces_around_a_csv_cell_without_quotes_count_only_in_text() {
    let columns = [("a", "VARCHAR"), ("b", "DOUBLE"), ("c", "DATE")];
    let body = "a, b, c\n x , 20.5 , 2024-02-29\n , , \n";
    assert_eq!(try_read(Format::Csv, &columns, body).unwrap(), [" x |20.5|2024-02-29", " |NULL|NULL"]);
    for (format, body) in [(Format::Csv, "b\n\" 1\""), (Format::Ndjson, "{\"b\":\" 1\"}")] {
        assert!(try_read(format, &columns, body).is_err(), "{body}");
    }
}

#[test]
fn a_csv_header_without_a_comma_determines_the_separator() {
    let columns = [("a", "VARCHAR"), ("b", "INTEGER")];
    for body in
        ["a;b\n\"x;y\";2\n1,5;3", "a\tb\nx;y\t2\n1,5\t3", "a|b\r\nx;y|2\r\n1,5|3\r\n", "\"a\";\"b\"\n\"x;y\";2\n1,5;3"]
    {
        assert_eq!(try_read(Format::Csv, &columns, body).unwrap(), ["x;y|2", "1,5|3"], "{body}");
    }
    assert_eq!(try_read(Format::Csv, &[("a;b", "VARCHAR")], "\"a;b\"\n1;2").unwrap(), ["1;2"]);
}

#[test]
fn a_line_before_the_csv_header_may_state_the_separator() {
    let columns = [("a,b", "VARCHAR"), ("c", "INTEGER")];
    for body in ["sep=;\r\na,b;c\r\nx;2\r\n", "\u{feff}sep=\t\na,b\tc\nx\t2", "sep=:\n\na,b:c\nx:2"] {
        assert_eq!(try_read(Format::Csv, &columns, body).unwrap(), ["x|2"], "{body}");
    }
    assert_eq!(try_read(Format::Csv, &[("sep=x", "INTEGER")], "sep=x\n1").unwrap(), ["1"]);
}

#[test]
fn json_may_begin_with_the_mark_of_its_encoding() {
    let rows = ["1".to_owned(), "2".to_owned()];
    for (format, body) in [
        (Format::Json, "\u{feff}[{\"a\":1},{\"a\":2}]"),
        (Format::Ndjson, "\u{feff}{\"a\":1}\r\n{\"a\":2}\r\n"),
        (
            Format::Json,
            "\u{feff}{\"columns\":[{\"name\":\"a\",\"type\":\"BIGINT\"}],\"rows\":[[1],[2]],\"row_count\":2}",
        ),
    ] {
        assert_eq!(try_read(format, &[("a", "BIGINT")], body).unwrap(), rows, "{body}");
    }
}

#[test]
fn an_answers_rows_have_a_value_for_each_column() {
    for (rows, said) in [("[[1]]", "fewer"), ("[[1,2,3]]", "more"), ("[[1,2],7]", "row 2"), ("[[1,\"x\"]]", "\"b\"")] {
        let columns = r#"[{"name":"a","type":"BIGINT"},{"name":"b","type":"BIGINT"}]"#;
        let body = format!(r#"{{"columns":{columns},"rows":{rows},"row_count":1}}"#);
        let error = try_read(Format::Json, &[("a", "BIGINT"), ("b", "BIGINT")], body).unwrap_err();
        assert!(error.to_string().contains(said), "{error}");
    }
}

#[test]
fn invalid_utf8_is_refused_in_every_text_format() {
    for format in [Format::Json, Format::Ndjson, Format::Csv] {
        let error = try_read(format, &[("a", "VARCHAR")], b"a\n\xff").unwrap_err();
        assert!(error.to_string().contains("not UTF-8 at byte 2"), "{error}");
    }
}

#[test]
fn json_that_is_sent_as_csv_makes_no_table() {
    for body in ["{\"a\":1}\n{\"a\":2}\n", "[\n  {\"a\":1},\n  {\"a\":2}\n]\n"] {
        assert!(infer(Format::Csv, &body.into()).unwrap_err().to_string().contains("the body is JSON"));
    }
    assert!(infer(Format::Csv, &"[a],[b]\n1,2\n".into()).is_ok(), "some databases write names like that");
}

#[test]
fn the_row_that_is_not_text_is_named() {
    for (format, body, row) in [
        (Format::Csv, &b"a,b\n1,x\n\n2,\"y\n\xff\"\n3,z\n"[..], 2),
        (Format::Csv, &b"a,b\n1\n2\n3,\"y\n\xff\"\n4,z\n"[..], 3),
        // The row before is refused as well.
        (Format::Csv, &b"a,b\n1,x\n2\n\xff,y\n"[..], 3),
        (Format::Ndjson, &b"[]\n{\"b\":\"\xff\"}\n"[..], 2),
        (Format::Csv, &b"a,b\xff\n1,x\n"[..], 0),
        (Format::Csv, &b"a,b\xff"[..], 0),
        (Format::Ndjson, &b"{\"a\":1}\n\n{\"a\":2,\"b\":\"\xff\"}\n"[..], 2),
        (Format::Json, &b"[{\"a\":1},{\"a\":2,\"b\":\"\xff\"}]"[..], 2),
    ] {
        let error = try_read(format, &[("a", "INTEGER"), ("b", "VARCHAR")], body).unwrap_err();
        assert!(matches!(error, IngestError::Syntax { row: found, .. } if found == row), "{error}");
    }
}

#[test]
fn deep_json_is_refused_and_ends_nothing() {
    for depth in [limits::JSON_DEPTH + 1, 100_000] {
        let body = format!("[{{\"a\":{}{}}}]", "[".repeat(depth), "]".repeat(depth));
        let error = try_read(Format::Json, &[("a", "VARCHAR")], body).unwrap_err();
        assert!(error.to_string().contains("deep"), "{error}");
    }
    assert!(try_read(Format::Json, &[("a", "VARCHAR")], "[".repeat(1_000_000)).is_err());
}

#[test]
fn ten_thousand_unknown_columns_give_a_short_error() {
    let body = format!("{{{}}}", (0..10_000).map(|c| format!("\"c{c}\":1")).collect::<Vec<_>>().join(","));
    let error = try_read(Format::Ndjson, &[("a", "INTEGER")], body).unwrap_err();
    assert!(error.to_string().len() < 200, "{error}");
}

proptest! {
    #[test]
    fn no_body_makes_reading_panic(body in any::<Vec<u8>>(), text in ".{0,200}") {
        for format in [Format::Json, Format::Ndjson, Format::Csv] {
            let _ = try_read(format, &[("a", "INTEGER"), ("b", "VARCHAR[]")], &body);
            let _ = try_read(format, &[("a", "INTEGER"), ("b", "VARCHAR[]")], &text);
            let _ = try_read(format, &[("a", "INTEGER"), ("b", "VARCHAR[]")], format!("[{{\"a\":{text}}}]"));
        }
    }

    #[test]
    fn text_comes_back_from_csv_and_json_as_it_was(value in "\\PC{1,40}") {
        let csv = format!("a\n\"{}\"\n", value.replace('"', "\"\""));
        prop_assert_eq!(try_read(Format::Csv, &[("a", "VARCHAR")], csv).unwrap(), [value.clone()]);
        let json = serde_json::json!([{ "a": value }]).to_string();
        prop_assert_eq!(try_read(Format::Json, &[("a", "VARCHAR")], json).unwrap(), [value]);
    }
}
