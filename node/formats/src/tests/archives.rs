use std::io::{Cursor, Write};

use arrow::array::{Float64Array, Int32Array, NullArray};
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

#[test]
fn folders_name_columns_and_stated_types_are_widened() {
    let stream = |values: ArrayRef| {
        let rows = RecordBatch::try_from_iter_with_nullable([("v", values, true)]).unwrap();
        let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema()).unwrap();
        writer.write(&rows).unwrap();
        writer.into_inner().unwrap()
    };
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
