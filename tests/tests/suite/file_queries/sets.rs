//! Files of one call that differ from each other.

use std::fs::File;
use std::sync::Arc;

use anyhow::Result;
use arrow::array::{ArrayRef, Int64Array, ListArray, NullArray, RecordBatch, Time64MicrosecondArray};
use arrow::datatypes::{DataType, Field};
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use raftduck_tests::content::rows;
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};

use super::{Lake, fails};

impl Lake {
    fn write_each(&self, folder: &str, texts: &[&str]) -> Result<()> {
        texts.iter().enumerate().try_for_each(|(place, text)| self.write(&format!("{folder}/{place:02}.csv"), text))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn texts_have_one_notation_in_whatever_order_they_come() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    for (folder, clear, unclear, value) in [
        ("decimal", "k;v\nx;1.234,5\n", "k;v\nz;2.000\n", "2000.0"),
        ("point", "k;v\nx;1.5\n", "k;v\nz;1.234\n", "1.234"),
        ("words", "k,v\nx,unknown\n", "k,v\nz,01/02/2026\n", "01/02/2026"),
        ("tabs", "k\tv\nx\t1.234,5\n", "k\tv\nz\t2.000\n", "2000.0"),
        ("dates", "k,v\nx,02/13/2026\n", "k,v\nz,02/01/2026\n", "2026-02-01"),
        ("bare", "x,1\ny,2\n", "z,3\n", "3"),
        ("nulls", "k,v,n\nx,a,1\nx,a,NULL\n", "k,v,n\nz,NULL,2\n", "none"),
        ("padded", "k, v\nx, a\n", "k,v\nz, a\n", "a"),
        ("escaped", "k,v\nx,\"a \\\"b\\\" c\"\n", "k,v\nz,\"C:\\\\x\"\n", "C:\\x"),
    ] {
        // The first, a sampled one, and one beyond the sample.
        for place in [0, 1, 11] {
            let mut texts = vec![clear; 11];
            texts.insert(place, unclear);
            lake.write_each(folder, &texts)?;
            let sql =
                format!("SELECT coalesce(v::VARCHAR, 'none') FROM 'lake/{folder}/*.csv' AS f(k, v) WHERE k = 'z'");
            assert_eq!(rows(&lake.admin, &sql).await?, json!([[value]]), "{folder} {place}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn what_the_sample_leaves_open_is_an_error_that_names_the_option() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    let plain = "k;v\nx;1\ny;2\n";
    for (folder, sampled, last, cause) in [
        ("decimal", 0, "k;v\nz;2.000\n", "decimal="),
        ("one_row", 0, "z;3\n", "header_rows="),
        ("bare", 1, "z;3\ny;4\n", "no header"),
        ("other_names", 1, "x;a\ny;b\n", "union_by_name"),
        ("fewer", 1, "v\n3\n", "lacks the column"),
        ("late_fewer", 10, "v\n3\n", "lacks the column"),
        ("late_code", 10, "k;v\nz;007\n", "would become a plain number"),
        ("late_telephone", 10, "k;v\nz;+4930\n", "would become a plain number"),
        ("late_missing", 10, "k;v\nz;NA\n", "missing = 'NA'"),
        ("dates", 0, "k;v\nz;01/02/2026\n", "date_format="),
        ("late_null", 10, "k;v\nNULL;NULL\n", "null = 'NULL'"),
        ("late_title", 10, "Report\n\nk;v\nz;1\n", "skip = '2'"),
        ("late_decimal", 10, "k;v\nz;1.234,0\n", "decimal = ','"),
        ("late_header", 10, "k;v\nx;1\nk;v\ny;2\n", "skip_headers = 'true'"),
    ] {
        lake.write_each(folder, &[vec![plain; sampled], vec![last]].concat())?;
        fails(&lake.admin, &format!("FROM 'lake/{folder}/*.csv'"), cause).await?;
    }
    lake.write_each("locales", &["k;v\nx;1,5\n", "k,v\ny,1.234\n"])?;
    fails(&lake.admin, "FROM 'lake/locales/*.csv'", "another separator").await?;
    lake.write_each(
        "zones",
        &[vec!["k,v\nx,2026-01-01 10:00:00\n"; 10], vec!["k,v\nx,2026-01-01 10:00:00+02\n"]].concat(),
    )?;
    fails(&lake.admin, "FROM 'lake/zones/*.csv'", "lose its offset").await?;
    lake.write_each("large", &[&format!("k,v\n{}", "x,1234567\ny,NA\n".repeat(150_000))])?;
    lake.write("large.json", json!({"v": vec!["x".repeat(200); 11_000]}).to_string())?;
    lake.write_each("no_rows", &["k;v", plain])?;
    for (from, count) in [
        ("read_csv('lake/late_decimal', sample_size = -1)", 21),
        ("read_csv('lake/late_header', skip_headers = 'true')", 22),
        ("read_csv('lake/decimal', decimal_separator = ',')", 1),
        ("read_csv('lake/decimal', all_varchar = true)", 1),
        ("read_csv('lake/late_code', types = {v: 'INTEGER'})", 21),
        ("read_csv('lake/zones', sample_size = -1)", 11),
        ("'lake/large/*.csv'", 150_000),
        ("'lake/large.json'", 1),
        ("'lake/no_rows/*.csv'", 2),
    ] {
        assert_eq!(rows(&lake.admin, &format!("SELECT count(v) FROM {from}")).await?, json!([[count]]), "{from}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn no_value_beyond_the_sample_is_changed_to_fit_its_column() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    let (plain, zoned) = (r#""2026-01-01T10:00:00""#, r#""2026-01-01T10:00:00+02:00""#);
    for (usual, late) in [
        ("1", r#""007""#),
        ("1.5", "9007199254740993"),
        ("true", "1"),
        ("[1]", r#""[1] ""#),
        (r#""2026-01-01""#, r#""2026-01-01T00:00:00+09:00""#),
        (r#""1970-01-01""#, r#""epoch""#),
        (plain, zoned),
    ] {
        for shape in ["$", "[$]", r#"{"a": [{"b": $}]}"#] {
            let row = |value: &str| format!("{{\"v\": {}}}\n", shape.replace('$', value));
            lake.write_each("rows", &[vec![&*row(usual); 10], vec![&*(row(usual) + &row(late))]].concat())?;
            fails(&lake.admin, "FROM read_json('lake/rows')", "sample_size = -1").await?;
            let count = "SELECT count(DISTINCT v) FROM read_json('lake/rows', sample_size = -1)";
            assert_eq!(rows(&lake.admin, count).await?, json!([[2]]), "{shape} {late}");
        }
    }
    lake.write_each("fractions", &[vec!["k,v\nx,12345678901234567.1\n"; 10], vec!["k,v\nx,0.25\n"]].concat())?;
    fails(&lake.admin, "FROM 'lake/fractions/*.csv'", "rounded").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn no_value_of_parquet_is_changed_to_fit_the_first_file() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    let nanos = "TIMESTAMP_NS '2026-01-01 00:00:00.000000001'";
    for (first, fitting, changed) in [
        ("1.5::DECIMAL(4, 1)", "2.5::DECIMAL(5, 2)", "1.55::DECIMAL(5, 2)"),
        ("1.5::DECIMAL(2, 1)", "0.1::DOUBLE", "1.55::DOUBLE"),
        ("1.5::DOUBLE", "0.1::DECIMAL(9, 2)", "0.123456789012345678901::DECIMAL(38, 21)"),
        ("0.5::FLOAT", "'nan'::DOUBLE", "16777217::DOUBLE"),
        ("1.5::DOUBLE", "7::BIGINT", "9007199254740993"),
        ("1", "'7'", "'007'"),
        ("DATE '2026-01-02'", "TIMESTAMP_NS '2026-01-01'", nanos),
        ("TIMESTAMP '2026-01-02'", "TIMESTAMP_NS '2026-01-01 00:00:00.000001'", nanos),
        ("TIMESTAMPTZ '2026-01-02'", "TIMESTAMP_NS '2026-01-01 00:00:00.000001'", nanos),
    ] {
        for shape in ["$", "[$, NULL]", "{a: [{b: $}]}", "MAP {1: $}"] {
            for (name, value) in [("a", first), ("b", fitting), ("c", changed)] {
                let query = format!("SELECT {} AS v UNION ALL SELECT NULL", shape.replace('$', value));
                lake.export(&query, &format!("typed/{name}.parquet"), "")?;
            }
            lake.judge("FROM 'lake/typed/[ab].parquet'").await?;
            fails(&lake.admin, "FROM 'lake/typed/*.parquet'", "would change; union_by_name").await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_are_not_in_unicode_have_one_encoding() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    // Both are windows-1250, but the second could also be Spanish.
    let clear: &[u8] = b"k,v\n1,Za\xbf\xf3\xb3\xe6 g\xea\x9cl\xb9 ja\x9f\xf1 \xa3\xf3d\x9f\n";
    let unclear: &[u8] = b"k,v\n2,Gda\xf1sk\n";
    for (folder, usual, count) in [("sampled", clear, 1), ("late", clear, 10), ("ascii", b"k,v\n1,a\n", 10)] {
        (0..count).try_for_each(|place| lake.write(&format!("{folder}/{place}.csv"), usual))?;
        lake.write(&format!("{folder}/last.csv"), unclear)?;
        fails(&lake.admin, &format!("FROM 'lake/{folder}/*.csv'"), "encoding").await?;
        let given = format!("SELECT v FROM read_csv('lake/{folder}', encoding = 'windows-1250') WHERE k = 2");
        assert_eq!(rows(&lake.admin, &given).await?, json!([["Gdańsk"]]));
    }
    lake.write("late/last.csv", "k,v\n2,Gdańsk\n")?;
    assert_eq!(rows(&lake.admin, "SELECT v FROM 'lake/late/*.csv' WHERE k = 2").await?, json!([["Gdańsk"]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_fastparquet_writes_wrongly_changes_no_result() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    let batch = RecordBatch::try_from_iter([
        ("n", Arc::new(Int64Array::from(vec![111_111, 222_222, 333_333])) as ArrayRef),
        ("duration", Arc::new(Time64MicrosecondArray::from(vec![0, -300_000_000, 1]))),
    ])?;
    let properties = WriterProperties::builder().set_created_by("fastparquet-python version 2024.11.0".to_owned());
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties.build()))?;
    writer.write(&batch)?;
    let mut bytes = writer.into_inner()?;
    // The maximum of a category is its last value. The dictionary comes first in the file, and the statistics later.
    let places = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(&333_333_i64.to_le_bytes())));
    places[1..].iter().for_each(|at| bytes[*at..*at + 8].copy_from_slice(&222_222_i64.to_le_bytes()));
    lake.write("pandas.parquet", bytes)?;
    let found = rows(&lake.admin, "SELECT n FROM 'lake/pandas.parquet' WHERE n > 300000");
    assert_eq!(found.await?, json!([[333_333]]));
    fails(&lake.admin, "SELECT duration FROM 'lake/pandas.parquet'", "not a time between").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_warns_of_skipped_lines_and_unknown_types() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    lake.write("sums.csv", "k,v\n1,2\n2,3\nTotal,5\n")?;
    let request = SqlRequest::new("FROM 'lake/sums.csv'");
    let (answer, warnings) = lake.admin.statement_with_warnings::<Value>(&request, None).await?;
    assert_eq!(answer["rows"], json!([[1, 2], [2, 3]]));
    assert!(warnings.iter().any(|warning| warning.contains("Total")), "{warnings:?}");
    let noted = ["NA", "n/a", "nil", "None", "?"].map(|word| format!("k,v\n1,{word}\n2,3\n"));
    lake.write_each("noted", &Vec::from_iter(noted.iter().map(String::as_str).chain(["k,v\n1,2\n2,3\nTotal,5\n"])))?;
    let (_, warnings) =
        lake.admin.statement_with_warnings::<Value>(&SqlRequest::new("FROM 'lake/noted/*.csv'"), None).await?;
    assert!(warnings[0].contains("Total") && warnings[4].ends_with("left out: 2"), "{warnings:?}");
    lake.write("lists.json", r#"{"v": []}"#)?;
    let (_, warnings) =
        lake.admin.statement_with_warnings::<Value>(&SqlRequest::new("FROM 'lake/lists.json'"), None).await?;
    assert!(warnings.iter().any(|warning| warning.contains("become text")), "{warnings:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn zones_nulls_and_changed_types_are_read_as_by_duckdb() -> Result<()> {
    let lake = Lake::start(&[]).await?;
    lake.write("zones.csv", "zoned,plain\n2026-01-01 10:00:00+02,2026-01-01 10:00:00.5\n")?;
    lake.write("pages/a.json", r#"{"data": [{"a": 1}, {"a": 2}]}"#)?;
    lake.write("pages/b.json", r#"{"data": []}"#)?;
    lake.write("nulls.csv", "a;b\nx;1\n;\ny;2\n\n")?;
    lake.write("words.csv", "k,v\nNULL,NULL\nx,1\n,NA\n")?;
    let labelled = "FROM (VALUES (1, 'NULL'), (2, NULL), (3, 'a')) v(id, x)";
    lake.export(labelled, "labels", "FORMAT parquet, PARTITION_BY (x)")?;
    lake.export("SELECT 1 AS id", "numbers/x=null/a.parquet", "")?;
    lake.export("SELECT 2 AS id", "numbers/x=7/a.parquet", "")?;
    for (name, query) in [
        ("b", "SELECT TIMESTAMP '2026-01-01' AS t, [DATE '2026-01-01'] AS l, {a: 1} AS r"),
        ("c", "SELECT TIMESTAMP_NS '2026-01-01 00:00:00.000000001' AS t, [DATE '2026-01-02'] AS l, {a: 3, c: 4} AS r"),
    ] {
        lake.export(query, &format!("grown/{name}.parquet"), "")?;
    }
    // Arrow's programs give no type to a column without values.
    let lists = ListArray::new_null(Arc::new(Field::new_list_field(DataType::Null, true)), 1);
    let untyped = RecordBatch::try_from_iter_with_nullable([
        ("t", Arc::new(NullArray::new(1)) as ArrayRef, true),
        ("l", Arc::new(lists), true),
    ])?;
    let mut writer = ArrowWriter::try_new(File::create(lake.folder.join("grown/a.parquet"))?, untyped.schema(), None)?;
    writer.write(&untyped)?;
    writer.close()?;
    for sql in [
        "SELECT typeof(zoned), epoch(zoned), plain FROM 'lake/zones.csv'",
        "FROM 'lake/pages/*.json'",
        "FROM 'lake/nulls.csv'",
        "FROM read_csv('lake/words.csv', all_varchar = true)",
        "FROM 'lake/labels/*/*.parquet'",
        "SELECT id FROM 'lake/labels/*/*.parquet' WHERE x IS NULL",
        "FROM 'lake/numbers/*/*.parquet'",
        "FROM read_parquet('lake/grown/*.parquet', union_by_name = true)",
        "SELECT t FROM read_parquet('lake/grown/*.parquet', union_by_name = true) WHERE t > '2026-01-01' OR t IS NULL",
        "SELECT r FROM 'lake/grown/[bc].parquet'",
    ] {
        lake.judge(sql).await?;
    }
    lake.write("zones.json", r#"{"at": {"t": "2026-01-01T10:00:00Z"}}"#)?;
    let instant = r#"SET TimeZone = 'America/New_York'; SELECT "at".t = TIMESTAMPTZ '2026-01-01 10:00:00+00' FROM 'lake/zones.json'"#;
    assert_eq!(rows(&lake.admin, instant).await?, json!([[true]]));
    Ok(())
}
