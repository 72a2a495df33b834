use std::io::{Cursor, Write};

use arrow::array::{
    BinaryArray, Date32Array, Float64Array, Int32Array, ListArray, NullArray, StringArray, StructArray,
    new_empty_array, new_null_array,
};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field};
use arrow::ipc::writer::StreamWriter;
use flate2::write::GzEncoder;

use super::*;

fn zip(files: &[(&str, impl AsRef<[u8]>)]) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files {
        archive.start_file(*name, zip::write::SimpleFileOptions::default()).unwrap();
        archive.write_all(content.as_ref()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

fn tar_gz(files: &[(&str, &str)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, content.as_bytes()).unwrap();
    }
    archive.into_inner().unwrap().finish().unwrap()
}

/// Sheets whose cells are separated by bars: `'text`, `@days` for a date, `#number` with five digits, or a number.
fn workbook(sheets: &[&str]) -> Vec<u8> {
    const OFFICE: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
    let cell = |cell: &str| match cell.split_at_checked(1) {
        None => "<c/>".to_owned(),
        Some(("'", text)) => format!("<c t='inlineStr'><is><t>{text}</t></is></c>"),
        Some(("@", days)) => format!("<c s='1'><v>{days}</v></c>"),
        Some(("#", number)) => format!("<c s='2'><v>{number}</v></c>"),
        _ => format!("<c><v>{cell}</v></c>"),
    };
    let row = |line: &str| format!("<row>{}</row>", line.split('|').map(cell).collect::<String>());
    let (mut listed, mut links, mut parts) = (String::new(), String::new(), Vec::new());
    for (number, sheet) in (1..).zip(sheets) {
        listed += &format!("<sheet name='S{number}' sheetId='{number}' r:id='r{number}'/>");
        links += &format!("<Relationship Id='r{number}' Type='{OFFICE}/worksheet' Target='worksheets/{number}.xml'/>");
        let rows: String = sheet.lines().map(row).collect();
        parts.push((
            &*format!("xl/worksheets/{number}.xml").leak(),
            format!("<worksheet><sheetData>{rows}</sheetData></worksheet>"),
        ));
    }
    let styles = "<numFmts><numFmt numFmtId='164' formatCode='00000'/></numFmts>\
        <cellXfs><xf numFmtId='0'/><xf numFmtId='14'/><xf numFmtId='164'/></cellXfs>";
    let root = format!("<Relationship Id='r' Type='{OFFICE}/officeDocument' Target='xl/workbook.xml'/>");
    parts.extend([
        ("_rels/.rels", format!("<Relationships>{root}</Relationships>")),
        ("xl/workbook.xml", format!("<workbook xmlns:r='{OFFICE}'><sheets>{listed}</sheets></workbook>")),
        ("xl/_rels/workbook.xml.rels", format!("<Relationships>{links}</Relationships>")),
        ("xl/styles.xml", format!("<styleSheet>{styles}</styleSheet>")),
    ]);
    zip(&parts)
}

#[test]
fn all_files_of_a_load_decide_its_types() {
    for pack in [|files: &[(&str, &str)]| zip(files), tar_gz] {
        check(&[
            (pack(&[("a", "{\"c\":21}"), ("b", "{\"c\":21.5}")]), "", "", "c DOUBLE: 21.0 / 21.5"),
            (pack(&[("a", "zip\n80331"), ("b", "zip\n01067")]), "", "", "zip VARCHAR: 80331 / 01067"),
            (pack(&[("a", "k,v\nx,"), ("b", "v;k\n9;y")]), "", "", "k VARCHAR, v BIGINT: x|NULL / y|9"),
            (pack(&[("README", "Hello"), ("__MACOSX/._a", "\0"), ("a", "v\n1")]), "", "", "v BIGINT: 1 !README"),
            (pack(&[("a.txt", "Hello"), ("in/a.csv", "v\n1")]), "", "member=*.csv", "v BIGINT: 1"),
            (pack(&[("a", "v\n1"), ("b", "v\nx")]), "v INT", "", "!b: row 1"),
            (pack(&[("a", &"1\n".repeat(9 << 20))]), "", "", "!unpacks to more than"),
        ]);
    }
}

/// An Arrow stream with the column `v`.
fn stream(values: ArrayRef) -> Vec<u8> {
    let rows = RecordBatch::try_from_iter_with_nullable([("v", values, true)]).unwrap();
    let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema()).unwrap();
    writer.write(&rows).unwrap();
    writer.into_inner().unwrap()
}

/// One list with all of the items.
fn list(items: ArrayRef) -> ArrayRef {
    let field = Arc::new(Field::new_list_field(items.data_type().clone(), true));
    Arc::new(ListArray::new(field, OffsetBuffer::from_lengths([items.len()]), items, None))
}

/// Structs with the field `f`.
fn structs(values: ArrayRef) -> ArrayRef {
    Arc::new(StructArray::from(vec![(Arc::new(Field::new("f", values.data_type().clone(), true)), values)]))
}

#[test]
fn parts_without_values_take_their_types_from_other_files() {
    let day: ArrayRef = Arc::new(Date32Array::from(vec![1]));
    for guessed in [DataType::Null, DataType::Int32, DataType::Utf8] {
        let (none, null) = (new_empty_array(&guessed), new_null_array(&guessed, 1));
        for (empty, full, kind, [empty_row, full_row]) in [
            (null.clone(), day.clone(), "DATE", ["NULL", "1970-01-02"]),
            (list(none.clone()), list(day.clone()), "DATE[]", ["[]", "[1970-01-02]"]),
            (list(null.clone()), list(day.clone()), "DATE[]", ["[]", "[1970-01-02]"]),
            (list(none.clone()), list(structs(day.clone())), "STRUCT(f DATE)[]", ["[]", "[{f: 1970-01-02}]"]),
            (structs(null.clone()), structs(day.clone()), "STRUCT(f DATE)", ["{f: }", "{f: 1970-01-02}"]),
            (structs(list(none)), structs(list(day.clone())), "STRUCT(f DATE[])", ["{f: []}", "{f: [1970-01-02]}"]),
        ] {
            let (empty, full) = (("a", stream(empty)), ("b", stream(full)));
            check(&[
                (zip(&[empty.clone(), full.clone()]), "", "", &*format!("v {kind}: {empty_row} / {full_row}")),
                (zip(&[full, empty]), "", "", &*format!("v {kind}: {full_row} / {empty_row}")),
            ]);
        }
    }
    let (no_fields, days) = (stream(Arc::new(StructArray::new_empty_fields(1, None))), stream(list(day.clone())));
    check(&[
        (
            zip(&[("a", no_fields.clone()), ("b", stream(structs(day)))]),
            "",
            "",
            "v STRUCT(f DATE): {f: } / {f: 1970-01-02}",
        ),
        (no_fields, "", "", "v VARCHAR: {}"),
        (zip(&[("a", days.clone()), ("b", b"{\"v\":[]}".to_vec())]), "", "", "v DATE[]: [1970-01-02] / []"),
        (zip(&[("a", days), ("b", stream(list(Arc::new(Int32Array::from(vec![1])))))]), "", "", "!types=v=TYPE"),
        (stream(list(Arc::new(Int32Array::from(vec![1])))), "v DATE[]", "", "!does not become DATE[]"),
    ]);
}

#[test]
fn bytes_are_text_where_text_is_wanted() {
    let bytes = |values: &[&[u8]]| Arc::new(BinaryArray::from(values.to_vec())) as ArrayRef;
    let (unmarked, marked) = (stream(bytes(&["Köln".as_bytes()])), stream(Arc::new(StringArray::from(vec!["Bonn"]))));
    check(&[
        (unmarked.clone(), "v VARCHAR", "", "Köln"),
        (unmarked.clone(), "", "types=v=VARCHAR", "v VARCHAR: Köln"),
        (zip(&[("a", unmarked), ("b", marked)]), "", "", "v VARCHAR: Köln / Bonn"),
        (stream(list(bytes(&[b"a"]))), "v VARCHAR[]", "", "[a]"),
        (stream(bytes(&[b"a", b"\xff"])), "v VARCHAR", "", "!row 2, column \"v\": ff is not VARCHAR: it is not UTF-8"),
    ]);
}

/// A zstd frame with this window, as a power of two, and one block that is not compressed.
fn zstd_frame(window_log: u8, content: &[u8]) -> Vec<u8> {
    let block = ((content.len() as u32) << 3 | 1).to_le_bytes();
    [&[0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3], &block[..3], content].concat()
}

#[test]
fn zstd_may_have_any_window_up_to_the_limit() {
    let rows = "v BIGINT: 1 / 2";
    let skippable = b"\x50\x2a\x4d\x18\0\0\0\0".to_vec();
    check(&[
        (zstd_frame(27, b"v\n1\n2\n"), "", "", rows),
        ([zstd_frame(10, b"v\n1\n"), zstd_frame(24, b"2\n")].concat(), "", "", rows),
        ([skippable, zstd_frame(24, b"v\n1\n2\n")].concat(), "", "", rows),
        (zip(&[("a.csv.zst", zstd_frame(24, b"v\n1\n2\n"))]), "", "", rows),
        (zstd_frame(28, b"v\n1\n2\n"), "", "", "!window is larger than 128 MiB"),
    ]);
}

#[test]
fn the_window_of_zstd_is_reserved_beside_the_output() {
    let unpack_within = |most: usize| {
        let room: MemoryReserver = Arc::new(move |bytes| if bytes > most { Err(ReserveError::Busy) } else { Ok(()) });
        let input = Input::Memory(zstd_frame(27, &b"1\n".repeat(5_000)).into());
        unpack(input, &options(""), &mut Storage::in_memory(1 << 20, room)).map(drop)
    };
    assert_eq!(unpack_within(20_000), Ok(()));
    for most in [5_000, 15_000] {
        assert_eq!(unpack_within(most), Err(IngestError::Busy { row: 1 }));
    }
}

#[test]
fn folders_name_columns_and_stated_types_are_widened() {
    let archive = zip(&[
        ("s/year=2025/at=A%2FB/part-0", stream(Arc::new(NullArray::new(1)))),
        ("s/year=2026/at=it's/part-0", stream(Arc::new(Int32Array::from(vec![9])))),
        ("s/year=__HIVE_DEFAULT_PARTITION__/part-0", stream(Arc::new(Float64Array::from(vec![0.5])))),
    ]);
    check(&[
        (&archive, "", "", "v DOUBLE, year BIGINT, at VARCHAR: NULL|2025|A/B / 9.0|2026|it's / 0.5|NULL|NULL"),
        (&archive, "v DOUBLE", "", "NULL / 9.0 / 0.5 !which the table lacks"),
    ]);
}

#[test]
fn a_workbook_keeps_the_types_of_its_cells() {
    let sheet = "|'Report\n\n|'zip|'day|'v|'name\n|#1067|@46053|1.234|'a;\"b\n|#80331|@46054|'12,5";
    let rows =
        "zip VARCHAR, day DATE, v DOUBLE, name VARCHAR: 01067|2026-01-31|1.234|a;\"b / 80331|2026-02-01|12.5|NULL";
    check(&[
        (workbook(&["'Read me", sheet]), "", "", &*format!("{rows} !only \"S2\"")),
        (workbook(&[sheet]), "", "decimal=,", rows),
        (workbook(&["'v\n'1.10"]), "", "", "v VARCHAR: 1.10 !types=v=DOUBLE"),
        (workbook(&[sheet, sheet]), "", "", "!`sheet=S1` or `sheet=S2`"),
        (workbook(&[sheet, "'at\n@46053.75"]), "", "sheet=2", "at TIMESTAMP: 2026-01-31T18:00:00"),
        (workbook(&[&format!("'{}", "x".repeat(17 << 20))]), "", "", "!unpacks to more than"),
    ]);
}
