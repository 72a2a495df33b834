use std::io::{Cursor, read_to_string};

use arrow::array::{ArrayRef, BooleanArray, Date32Array, Int64Array, NullArray, StringArray};
use arrow::datatypes::DataType;
use zip::ZipArchive;

use super::*;

fn batch(name: &str, values: impl arrow::array::Array + 'static) -> RecordBatch {
    RecordBatch::try_from_iter([(name, Arc::new(values) as ArrayRef)]).unwrap()
}

fn write(rows: &RecordBatch) -> Result<Vec<u8>, RenderError> {
    let (mut writer, mut out, mut done) = (Xlsx::new(&rows.schema())?, Vec::new(), 0);
    writer.begin(&mut out)?;
    while done < rows.num_rows() {
        done += writer.rows(&rows.slice(done, rows.num_rows() - done), &mut out)?;
    }
    writer.end(Progress::default(), &mut out)?;
    Ok(out)
}

/// The XML of each row's cells, beginning with the header.
fn read_back(rows: &RecordBatch) -> Vec<String> {
    let mut archive = ZipArchive::new(Cursor::new(write(rows).unwrap())).unwrap();
    let sheet = read_to_string(archive.by_name(package::SHEET_PATH).unwrap()).unwrap();
    let rows = sheet.strip_suffix(package::SHEET_END).unwrap().split("<row ").skip(1);
    rows.map(|row| row.split_once('>').unwrap().1.strip_suffix("</row>").unwrap().to_owned()).collect()
}

fn exceeded(rows: &RecordBatch) -> ExcelLimit {
    match write(rows) {
        Err(RenderError::Excel(limit)) => limit,
        other => panic!("{:?}", other.map(|file| file.len())),
    }
}

#[test]
fn names_and_text_are_strings_and_never_formulas() {
    for (text, xml) in [
        ("=1+1", "=1+1"),
        ("01067", "01067"),
        (" a\r\n\t🦆 ", " a&#13;\n\t🦆 "),
        ("</t>&amp;", "&lt;/t&gt;&amp;amp;"),
        ("\u{1}\u{ffff}", "_x0001__xFFFF_"),
        ("_x0041_ a_x", "_x005F_x0041_ a_x"),
    ] {
        let string = format!(r#"t="inlineStr"><is><t xml:space="preserve">{xml}</t></is></c>"#);
        let expected = [format!(r#"<c r="A1" s="1" {string}"#), format!(r#"<c r="A2" s="2" {string}"#)];
        assert_eq!(read_back(&batch(text, StringArray::from(vec![text]))), expected);
    }
}

#[test]
fn numbers_booleans_and_dates_keep_their_types() {
    let numbers = read_back(&batch("n", Int64Array::from(vec![Some(-7), None])));
    assert_eq!(numbers[1..], [r#"<c r="A2" s="8"><v>-7</v></c>"#, r#"<c r="A3"/>"#]);
    assert_eq!(read_back(&batch("b", BooleanArray::from(vec![true])))[1], r#"<c r="A2" t="b"><v>1</v></c>"#);
    assert_eq!(read_back(&batch("d", Date32Array::from(vec![0])))[1], r#"<c r="A2" s="3"><v>25569</v></c>"#);
}

#[test]
fn styles_refer_to_their_number_formats() {
    let xml = styles::definitions();
    let listed: Vec<_> = xml.split_once("<cellXfs").unwrap().1.split("<xf ").skip(1).collect();
    for (style, code) in [(Style::Date, "yyyy-mm-dd"), (Style::TimeMillis, "hh:mm:ss.000"), (Style::Fixed(2), "0.00")] {
        let (id, _) = listed[usize::from(style.index())].split_once(' ').unwrap();
        assert!(xml.contains(&format!(r#"<numFmt {id} formatCode="{code}"/>"#)), "{style:?}");
    }
    assert!((0..=38).all(|scale| usize::from(Style::Fixed(scale).index()) < listed.len()));
}

#[test]
fn any_number_of_chunks_makes_one_sheet() {
    for count in [0, 30_000] {
        let cells = read_back(&batch("n", Int64Array::from_iter_values(2..2 + count)));
        let expected = (2..2 + count).map(|n| format!(r#"<c r="A{n}" s="8"><v>{n}</v></c>"#));
        assert!(cells.into_iter().skip(1).eq(expected));
    }
}

#[test]
fn values_that_excel_would_change_become_text() {
    let cases: [(ColumnKind, &[&str], &[&str]); 6] = [
        (ColumnKind::Exact { scale: 0 }, &["0", "-999999999999999"], &["1000000000000000"]),
        (ColumnKind::Exact { scale: 16 }, &["1.5000000000000000", "0.0000000000000001"], &["1.0000000000000001"]),
        (ColumnKind::Float, &["0.30000000000000004", "0.0", "1e300"], &["NaN", "-Infinity", "5e-324"]),
        (
            ColumnKind::Date,
            &["1900-03-01", "9999-12-31"],
            &["1900-02-28", "12013-01-31", "2000-01-01 (BC)", "infinity"],
        ),
        (ColumnKind::Time, &["00:00:00.000000", "23:59:59.999000"], &["24:00:00.000000", "00:00:00.000001"]),
        (ColumnKind::Timestamp, &["9999-12-31T23:59:59.999000Z"], &["2026-01-31T00:00:00.000001Z", "-infinity"]),
    ];
    for (kind, typed, texts) in cases {
        typed.iter().for_each(|value| assert!(!matches!(kind.cell(value), Cell::Text(..)), "{value}"));
        texts.iter().for_each(|value| assert_eq!(kind.cell(value), Cell::Text(value, Style::Text)));
    }
    assert_eq!(ColumnKind::Timestamp.cell("1970-01-01T18:00:00.000000Z"), Cell::Days(25_569.75, Style::Timestamp));
}

#[test]
fn the_last_row_of_a_sheet_is_used_and_one_more_is_an_error() {
    assert!(write(&batch("n", NullArray::new(1_048_575))).is_ok());
    assert_eq!(exceeded(&batch("n", NullArray::new(1_048_576))), ExcelLimit::Rows);
}

#[test]
fn a_long_value_is_an_error_that_names_its_cell() {
    let texts = StringArray::from(vec!["ü".repeat(32_767), "🦆".repeat(16_384)]);
    assert_eq!(exceeded(&batch("note", texts)), ExcelLimit::Cell { row: 2, column: "note".to_owned() });
    assert_eq!(exceeded(&batch(&"n".repeat(32_768), NullArray::new(0))), ExcelLimit::Name(1));
}

#[test]
fn columns_end_at_xfd() {
    assert_eq!([0, 25, 26, 701, 702, MAX_COLUMNS - 1].map(letters), ["A", "Z", "AA", "ZZ", "AAA", "XFD"]);
    let schema = Schema::new(vec![Field::new("a", DataType::Null, true); 16_385]);
    assert_eq!(exceeded(&RecordBatch::new_empty(Arc::new(schema))), ExcelLimit::Columns(16_385));
}
