use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use ::parquet::arrow::arrow_reader as parquet_reader;
use arrow::array::*;
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, Field, Fields, IntervalMonthDayNano, Schema, UInt8Type};
use arrow::ipc::reader::StreamReader;
use futures::future::join_all;
use raftduck_control::answer::{Coverage, ResultError, ResultItem};
use raftduck_control::testkit;
use raftduck_model::PartitionId;
use raftduck_model::hash::body_digest;
use raftduck_rows::arrow_schema::{self, TYPE_KEY};
use raftduck_wire::http::{SqlAnswer, media};

use super::*;

/// Every type that a table may have, as DuckDB returns it, and some that only queries have. The first row has ordinary
/// values, those between have the types' extreme values, and the last row is NULL.
fn every_type() -> RecordBatch {
    fn nulled<T>([a, b, c]: [T; 3]) -> Vec<Option<T>> {
        vec![Some(a), Some(b), Some(c), None]
    }
    let list = |kind: &DataType| Arc::new(Field::new("l", kind.clone(), true));
    let struct_fields = Fields::from(vec![
        Field::new("x", DataType::Int64, true),
        Field::new("Y y", DataType::Timestamp(arrow::datatypes::TimeUnit::Microsecond, None), true),
    ]);
    let interval = |(months, days, nanoseconds)| IntervalMonthDayNano { months, days, nanoseconds };
    let intervals = nulled([(14, 3, 14_706_000_000_000), (0, 0, 0), (-1, 0, 0)].map(interval));
    let valid = || Some(NullBuffer::from(vec![true, true, true, false]));
    let hugeint = Decimal128Array::from_iter(nulled([1, 10_i128.pow(38) - 1, 1 - 10_i128.pow(38)]));
    let decimal = Decimal128Array::from_iter(nulled([12_345, -5, 0]));
    let lists = ListArray::new(
        list(&DataType::Utf8),
        OffsetBuffer::new(vec![0, 2, 2, 4, 4].into()),
        Arc::new(StringArray::from(vec![Some("a"), None, Some("\"b\""), Some("")])),
        valid(),
    );
    let structs = StructArray::new(
        struct_fields,
        vec![
            Arc::new(Int64Array::from(nulled([1, i64::MAX, i64::MIN]))),
            Arc::new(TimestampMicrosecondArray::from(vec![Some(0), None, Some(1), None])),
        ],
        valid(),
    );
    let mut maps = MapBuilder::new(None, StringBuilder::new(), Int32Builder::new());
    for key in [Some("k\n"), None, Some("z")] {
        if let Some(key) = key {
            maps.keys().append_value(key);
            maps.values().append_value(7);
        }
        maps.append(true).unwrap();
    }
    maps.append(false).unwrap();
    let fixed = FixedSizeListArray::new(
        list(&DataType::Float64),
        2,
        Arc::new(Float64Array::from(vec![1.5, f64::NAN, 0.0, -0.0, 1e300, 1e-300, 0.0, 0.0])),
        valid(),
    );
    let uuid = "c9a646d3-9c61-4cb7-bfcd-ee2522c8f633";
    let columns: Vec<(&str, ArrayRef)> = vec![
        ("boolean", Arc::new(BooleanArray::from(nulled([true, false, true])))),
        ("tinyint", Arc::new(Int8Array::from(nulled([1, i8::MAX, i8::MIN])))),
        ("smallint", Arc::new(Int16Array::from(nulled([1, i16::MAX, i16::MIN])))),
        ("integer", Arc::new(Int32Array::from(nulled([1, i32::MAX, i32::MIN])))),
        ("bigint", Arc::new(Int64Array::from(nulled([1, i64::MAX, i64::MIN])))),
        ("hugeint", Arc::new(hugeint.with_precision_and_scale(38, 0).unwrap())),
        ("utinyint", Arc::new(UInt8Array::from(nulled([1, u8::MAX, 0])))),
        ("usmallint", Arc::new(UInt16Array::from(nulled([1, u16::MAX, 0])))),
        ("uinteger", Arc::new(UInt32Array::from(nulled([1, u32::MAX, 0])))),
        ("ubigint", Arc::new(UInt64Array::from(nulled([1, u64::MAX, 0])))),
        ("float", Arc::new(Float32Array::from(nulled([0.1, f32::NAN, f32::MIN_POSITIVE])))),
        ("double", Arc::new(Float64Array::from(nulled([0.1, f64::NEG_INFINITY, f64::MAX])))),
        ("decimal", Arc::new(decimal.with_precision_and_scale(9, 2).unwrap())),
        ("varchar", Arc::new(StringArray::from(nulled(["plain", "\"q\", 'a', \\ é \u{1}\r\n\t ", ""])))),
        ("blob", Arc::new(BinaryArray::from(nulled([b"foo".as_slice(), b"\0\xff", b""])))),
        ("date", Arc::new(Date32Array::from(nulled([15_736, -719_162, 11_016])))),
        ("time", Arc::new(Time64MicrosecondArray::from(nulled([18_000_000_000, 86_399_999_999, 0])))),
        ("timestamp", Arc::new(TimestampMicrosecondArray::from(nulled([1_359_608_400_000_001, -1, 0])))),
        ("interval", Arc::new(IntervalMonthDayNanoArray::from(intervals))),
        ("uuid", Arc::new(StringArray::from(nulled([uuid, uuid, "00000000-0000-0000-0000-000000000000"])))),
        ("list", Arc::new(lists)),
        ("struct", Arc::new(structs)),
        ("map", Arc::new(maps.finish())),
        ("array", Arc::new(fixed)),
        ("enum", Arc::new(DictionaryArray::<UInt8Type>::from_iter(nulled(["on", "off", "on"])))),
        ("timestamp_ns", Arc::new(TimestampNanosecondArray::from(nulled([1, -1, 0])))),
        ("timestamp_s", Arc::new(TimestampSecondArray::from(nulled([1, -1, 0])))),
        ("null", Arc::new(NullArray::new(4))),
    ];
    let field = |(name, array): &(&str, ArrayRef)| {
        let field = Field::new(*name, array.data_type().clone(), true);
        match *name {
            "uuid" => field.with_metadata(HashMap::from([(TYPE_KEY.to_owned(), "UUID".to_owned())])),
            _ => field,
        }
    };
    let schema = Schema::new(columns.iter().map(field).collect::<Vec<_>>());
    RecordBatch::try_new(Arc::new(schema), columns.into_iter().map(|(_, array)| array).collect()).unwrap()
}

fn coverage(missing: &[u32]) -> Coverage {
    Coverage { total_nodes: 3, responding_nodes: 2, missing: missing.iter().copied().map(PartitionId).collect() }
}

fn answer(batches: Vec<RecordBatch>, end: Option<Result<ResultItem, ResultError>>, missing: &[u32]) -> Answer {
    let schema = batches[0].schema();
    let pieces: Vec<_> = batches.into_iter().map(|batch| Ok(ResultItem::Rows(batch))).chain(end).collect();
    Answer { schema, coverage: coverage(missing), pieces: stream::iter(pieces).boxed() }
}

const END: Option<Result<ResultItem, ResultError>> = Some(Ok(ResultItem::End { truncated: false }));

/// The body's bytes, its trailers, its headers, and whether it ended without an error.
async fn body(answer: Answer, format: ResultFormat, numbers: Numbers) -> (Vec<u8>, HeaderMap, bool) {
    let response = respond(answer, format, numbers, Meter::default()).await.unwrap();
    let (head, mut body) = response.into_parts();
    let (mut bytes, mut told) = (Vec::new(), head.headers);
    while let Some(frame) = body.frame().await {
        match frame.map(|frame| frame.into_data()) {
            Ok(Ok(data)) => bytes.extend(data),
            Ok(Err(frame)) => told.extend(frame.into_trailers().unwrap()),
            Err(_) => return (bytes, told, false),
        }
    }
    (bytes, told, true)
}

/// Compares with a file in the folder `golden`. With `RAFTDUCK_BLESS=1`, writes that file instead. Cargo runs tests in
/// their package's folder.
fn golden(name: &str, found: &[u8]) {
    let path = Path::new("src/render/golden").join(name);
    if std::env::var_os("RAFTDUCK_BLESS").is_some() {
        std::fs::write(&path, found).unwrap();
    }
    let wanted = std::fs::read(&path).unwrap();
    assert_eq!(String::from_utf8_lossy(found), String::from_utf8_lossy(&wanted), "{name}");
}

/// The answer without the elapsed time, which differs between runs.
fn timeless(json: Vec<u8>) -> Vec<u8> {
    let text = String::from_utf8(json).unwrap();
    let (before, after) = text.split_once("\"elapsed_ms\":").unwrap();
    let rest = after.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    format!("{before}\"elapsed_ms\":0.0{rest}").into_bytes()
}

#[tokio::test]
async fn every_type_has_its_golden_text() {
    for (name, format, numbers) in [
        ("answer.json", ResultFormat::Json, Numbers::Number),
        ("answer-strings.json", ResultFormat::Json, Numbers::String),
        ("answer.ndjson", ResultFormat::Ndjson, Numbers::Number),
        ("answer.csv", ResultFormat::Csv, Numbers::Number),
    ] {
        let (bytes, _, whole) = body(answer(vec![every_type()], END, &[]), format, numbers).await;
        assert!(whole);
        let bytes = if format == ResultFormat::Json { timeless(bytes) } else { bytes };
        golden(name, &bytes);
    }
}

#[tokio::test]
async fn only_csv_for_spreadsheets_marks_formulas_as_text() {
    let texts: ArrayRef = Arc::new(StringArray::from(vec!["=1+1", "-2", " @A1,", "a+b"]));
    let numbers: ArrayRef = Arc::new(Float64Array::from(vec![Some(-1.5), Some(f64::NEG_INFINITY), None, Some(2.0)]));
    let rows = RecordBatch::try_from_iter([("+t", texts), ("n", numbers)]).unwrap();
    for (format, expected) in [
        (ResultFormat::Csv, "+t,n\r\n=1+1,-1.5\r\n-2,-Infinity\r\n\" @A1,\",\r\na+b,2.0\r\n"),
        (ResultFormat::SpreadsheetCsv, "\u{feff}'+t,n\r\n'=1+1,-1.5\r\n'-2,'-Infinity\r\n\"' @A1,\",\r\na+b,2.0\r\n"),
    ] {
        let (bytes, _, _) = body(answer(vec![rows.clone()], END, &[]), format, Numbers::Number).await;
        assert_eq!(String::from_utf8(bytes).unwrap(), expected);
    }
}

#[tokio::test]
async fn the_json_is_the_api_s_answer_whatever_the_batches() {
    let rows = every_type();
    let (head, tail) = (rows.slice(0, 1), rows.slice(1, 3));
    let empty = rows.slice(0, 0);
    let (bytes, _, _) = body(answer(vec![empty, head, tail], END, &[4, 7]), ResultFormat::Json, Numbers::Number).await;
    let read: SqlAnswer = serde_json::from_slice(&bytes).unwrap();
    assert_eq!((read.row_count, read.rows.len(), read.columns.len()), (4, 4, rows.num_columns()));
    assert_eq!((read.is_partial, read.total_nodes, read.responding_nodes), (true, 3, 2));
    assert_eq!((read.missing_partitions, read.truncated), (vec![4, 7], false));
    assert_eq!(read.rows[1][4], serde_json::json!(i64::MAX));
    assert_eq!(read.columns[19].kind, "UUID");
}

#[tokio::test]
async fn an_answer_without_rows_is_whole_and_says_when_it_was_cut_short() {
    let none = every_type().slice(0, 0);
    let end = Some(Ok(ResultItem::End { truncated: true }));
    let (bytes, _, whole) = body(answer(vec![none], end, &[]), ResultFormat::Json, Numbers::Number).await;
    let read: SqlAnswer = serde_json::from_slice(&bytes).unwrap();
    assert!(whole && read.truncated && read.rows.is_empty());
}

#[tokio::test]
async fn the_arrow_stream_holds_the_very_rows_and_a_header_their_number() {
    let rows = every_type();
    let (bytes, told, whole) = body(answer(vec![rows.clone()], END, &[]), ResultFormat::Arrow, Numbers::Number).await;
    assert!(whole);
    let mut reader = StreamReader::try_new(bytes.as_slice(), None).unwrap();
    let read = reader.next().unwrap().unwrap();
    assert_eq!(format!("{read:?}"), format!("{rows:?}"));
    assert!(reader.next().is_none());
    assert_eq!(told[http::header::ROW_COUNT], "4");
    assert!(!told.contains_key(http::header::TRUNCATED));
    let cut = answer(vec![rows], Some(Ok(ResultItem::End { truncated: true })), &[]);
    assert_eq!(body(cut, ResultFormat::Csv, Numbers::Number).await.1[http::header::TRUNCATED], "true");
}

/// Its rows come in a separate stream, so that the first are sent before the last have arrived.
#[tokio::test]
async fn an_answer_that_takes_longer_is_sent_as_it_comes() {
    let rows = every_type();
    let (end, ends) = tokio::sync::oneshot::channel::<()>();
    let late =
        stream::once(async { ends.await.map(|()| ResultItem::End { truncated: false }).map_err(|_| unreachable!()) });
    let pieces = stream::iter([Ok(ResultItem::Rows(rows.clone()))]).chain(late).boxed();
    let answer = Answer { schema: rows.schema(), coverage: coverage(&[]), pieces };
    let response = respond(answer, ResultFormat::Csv, Numbers::Number, Meter::default()).await.unwrap();
    assert!(!response.headers().contains_key(http::header::ROW_COUNT));
    assert_eq!(response.headers()["x-accel-buffering"], "no");
    let mut body = response.into_body();
    assert!(!body.frame().await.unwrap().unwrap().into_data().unwrap().is_empty());
    end.send(()).unwrap();
    let rest = body.collect().await.unwrap();
    assert_eq!(rest.trailers().unwrap()[http::header::ROW_COUNT], "4");
}

/// Types that Parquet does not have are written as text, and the metadata contain their names.
#[tokio::test]
async fn a_parquet_file_holds_every_type() {
    let rows = every_type();
    let (bytes, told, whole) = body(answer(vec![rows.clone()], END, &[]), ResultFormat::Parquet, Numbers::Number).await;
    assert!(whole && told[http::header::ROW_COUNT] == "4");
    let reader = parquet_reader::ParquetRecordBatchReaderBuilder::try_new(Bytes::from(bytes)).unwrap();
    let read = reader.build().unwrap().next().unwrap().unwrap();
    for (field, sent) in rows.schema().fields().iter().zip(rows.columns()) {
        let got = read.column_by_name(field.name()).unwrap();
        match field.data_type() {
            DataType::Interval(_) => assert_eq!(got.data_type(), &DataType::Utf8),
            _ => assert_eq!(format!("{got:?}"), format!("{sent:?}"), "{}", field.name()),
        }
    }
}

/// Each has a row group in memory until its client has read it.
#[tokio::test]
async fn the_more_parquet_files_are_under_way_the_smaller_are_their_row_groups() {
    let random = |batch: u64| {
        let rows = batch * 100_000..(batch + 1) * 100_000;
        let values = UInt64Array::from_iter_values(rows.map(|row| body_digest(&row.to_le_bytes()).0));
        RecordBatch::try_from_iter([("n", Arc::new(values) as ArrayRef)]).unwrap()
    };
    let batches: Vec<_> = (0..4).map(random).collect();
    let groups = async || {
        let (bytes, _, _) = body(answer(batches.clone(), END, &[]), ResultFormat::Parquet, Numbers::Number).await;
        let reader = parquet_reader::ParquetRecordBatchReaderBuilder::try_new(Bytes::from(bytes)).unwrap();
        reader.metadata().num_row_groups()
    };
    let endless = || Answer { schema: batches[0].schema(), coverage: coverage(&[]), pieces: stream::pending().boxed() };
    let begin = |_| respond(endless(), ResultFormat::Parquet, Numbers::Number, Meter::default());
    let under_way = join_all((0..256).map(begin)).await;
    assert!(groups().await > 1);
    drop(under_way);
    assert_eq!(groups().await, 1);
}

#[tokio::test]
async fn an_answer_that_breaks_off_never_ends_as_if_it_were_whole() {
    for end in [Some(Err(ResultError::Lost("the store was lost".to_owned()))), None] {
        for format in ResultFormat::ALL {
            let (_, told, whole) = body(answer(vec![every_type()], end.clone(), &[]), format, Numbers::Number).await;
            assert!(!whole && !told.contains_key(http::header::ROW_COUNT), "{format:?}");
        }
    }
}

#[tokio::test]
async fn missing_partitions_stand_in_a_header_where_the_body_cannot_say_them() {
    let (_, told, _) = body(answer(vec![every_type()], END, &[2, 3]), ResultFormat::Csv, Numbers::Number).await;
    assert_eq!(told[http::header::MISSING_PARTITIONS], "2,3");
    assert!(told[header::CONTENT_TYPE].to_str().unwrap().starts_with(media::CSV));
}

/// All values that a table may contain are the same after they were written and read again.
#[tokio::test]
async fn rows_sent_back_are_the_same_rows() {
    // Most columns have the name of their type.
    let kind = |name: &str| match name {
        "decimal" => "DECIMAL(9,2)".to_owned(),
        "list" => "VARCHAR[]".to_owned(),
        "struct" => "STRUCT(x BIGINT, \"Y y\" TIMESTAMP)".to_owned(),
        name => name.to_uppercase(),
    };
    let rows = every_type().project(&(0..22).collect::<Vec<_>>()).unwrap();
    let schema = rows.schema();
    let columns =
        schema.fields().iter().map(|field| testkit::column(field.name(), kind(field.name()).parse().unwrap()));
    let table = testkit::table(columns.collect());
    let conformed = table.columns.iter().zip(rows.columns());
    let conformed = conformed.map(|(c, array)| arrow_schema::conform(array, &c.kind).unwrap());
    let conformed = RecordBatch::try_new(arrow_schema::of_table(&table), conformed.collect()).unwrap();
    for (format, input) in
        [(ResultFormat::Ndjson, raftduck_formats::Format::Ndjson), (ResultFormat::Csv, raftduck_formats::Format::Csv)]
    {
        for sent in [&rows, &conformed] {
            let (bytes, _, _) = body(answer(vec![sent.clone()], END, &[]), format, Numbers::Number).await;
            let read = raftduck_formats::read(input, &bytes.into(), &table).unwrap();
            assert_eq!(format!("{read:?}"), format!("{conformed:?}"), "{format:?}");
        }
    }
}

/// SQL allows such names, and NDJSON repeats them in each row: 2,048 rows once took 2 GiB.
#[tokio::test]
async fn rows_with_long_names_are_written_a_few_at_a_time() {
    let (name, values) = ("n".repeat(1 << 20), Int8Array::from(vec![7; 20]));
    let rows = RecordBatch::try_from_iter([(name.as_str(), Arc::new(values) as ArrayRef)]).unwrap();
    let answer = answer(vec![rows], END, &[]);
    let response = respond(answer, ResultFormat::Ndjson, Numbers::Number, Meter::default()).await.unwrap();
    let mut chunks = response.into_body().into_data_stream();
    let mut lines = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.unwrap();
        assert!(chunk.len() < 3 << 20, "{}", chunk.len());
        lines += chunk.iter().filter(|byte| **byte == b'\n').count();
    }
    assert_eq!(lines, 20);
}

#[tokio::test]
async fn a_row_with_too_long_a_text_is_an_error_before_anything_is_sent() {
    let field = Field::new("n".repeat(1 << 20), DataType::Int8, true);
    let items = StructArray::new(vec![field].into(), vec![Arc::new(Int8Array::from(vec![7; 200]))], None);
    let item = Arc::new(Field::new("l", items.data_type().clone(), true));
    let lists = ListArray::new(item, OffsetBuffer::from_lengths([200]), Arc::new(items), None);
    let rows = RecordBatch::try_from_iter([("l", Arc::new(lists) as ArrayRef)]).unwrap();
    for format in [ResultFormat::Json, ResultFormat::Csv] {
        let answer = answer(vec![rows.clone()], END, &[]);
        let error = respond(answer, format, Numbers::Number, Meter::default()).await.unwrap_err();
        assert!(matches!(error, RenderError::LongRow), "{error}");
    }
}

#[tokio::test]
async fn a_type_without_a_text_is_an_error_before_anything_is_sent() {
    let kind = DataType::RunEndEncoded(
        Arc::new(Field::new("run_ends", DataType::Int32, false)),
        Arc::new(Field::new("values", DataType::Int32, true)),
    );
    let schema = Arc::new(Schema::new(vec![Field::new("odd", kind, true)]));
    let answer = Answer { schema, coverage: coverage(&[]), pieces: stream::empty().boxed() };
    let error = respond(answer, ResultFormat::Json, Numbers::Number, Meter::default()).await.unwrap_err();
    assert!(error.to_string().contains("odd"), "{error}");
}
