//! Tests rows as the data frames of other programs send them.

use arrow::array::*;
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field, Fields, Int8Type, Int32Type, Schema, TimeUnit, TimestampMicrosecondType};
use arrow::ipc::MetadataVersion;
use arrow::ipc::writer::{FileWriter, IpcWriteOptions, StreamWriter};

use super::bounds::{set_aside, wide};
use super::*;

fn stream(columns: Vec<(&str, ArrayRef)>) -> Bytes {
    let rows =
        RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|(name, array)| (name, array, true))).unwrap();
    let compressed = IpcWriteOptions::default().try_with_compression(Some(arrow::ipc::CompressionType::LZ4_FRAME));
    let mut writer = StreamWriter::try_new_with_options(Vec::new(), &rows.schema(), compressed.unwrap()).unwrap();
    writer.write(&rows).unwrap();
    writer.finish().unwrap();
    writer.into_inner().unwrap().into()
}

/// The values of a column of this type that is created from the array.
fn values(kind: &str, array: impl Array + 'static) -> Vec<String> {
    try_read(Format::Arrow, &[("a", kind)], stream(vec![("a", Arc::new(array))])).unwrap()
}

/// The error of an array that does not become a column of this type.
fn refused(kind: &str, array: impl Array + 'static) -> IngestError {
    try_read(Format::Arrow, &[("a", kind)], stream(vec![("a", Arc::new(array))])).unwrap_err()
}

#[test]
fn a_text_that_is_no_map_is_refused_with_the_format() {
    let error = refused("MAP(VARCHAR, INTEGER)", StringArray::from(vec!["{a=1}"])).to_string();
    assert!(error.contains("write a JSON object"), "{error}");
}

#[test]
fn every_encoding_of_a_value_is_that_value() {
    let categories: DictionaryArray<Int8Type> = ["on", "off", "on"].into_iter().map(Some).chain([None]).collect();
    assert_eq!(values("VARCHAR", categories), ["on", "off", "on", "NULL"]);
    assert_eq!(values("VARCHAR", StringViewArray::from(vec!["short", "longer than twelve bytes"])).len(), 2);
    assert_eq!(values("INTEGER", Float64Array::from(vec![Some(3.0), None])), ["3", "NULL"]);
    assert_eq!(values("BIGINT", StringArray::from(vec!["12"])), ["12"]);
    assert_eq!(values("TIMESTAMP", StringArray::from(vec!["2026-04-29T14:38:00+02:00"])), ["2026-04-29T12:38:00"]);
    let small = Decimal32Array::from(vec![12_345]).with_precision_and_scale(9, 2).unwrap();
    assert_eq!(values("DECIMAL(9,2)", small), ["123.45"]);
    let zoned = TimestampMillisecondArray::from(vec![0]).with_timezone("+05:00");
    assert_eq!(values("TIMESTAMP", zoned), ["1970-01-01T00:00:00"]);
    assert_eq!(values("TIMESTAMP", TimestampNanosecondArray::from(vec![-1])), ["1969-12-31T23:59:59.999999"]);
    assert_eq!(values("INTERVAL", DurationSecondArray::from(vec![90, 2_562_047 * 3_600 - 1])).len(), 2);
    assert_eq!(values("DATE", Date64Array::from(vec![-1, 86_400_001])), ["1969-12-31", "1970-01-02"]);

    // Arrow prescribes no names for a map's entries.
    let plural = MapFieldNames { entry: "entries".into(), key: "keys".into(), value: "values".into() };
    for names in [None, Some(plural)] {
        let mut map = MapBuilder::new(names, StringBuilder::new(), Int32Builder::new());
        map.keys().append_value("k");
        map.values().append_value(7);
        map.append(true).unwrap();
        assert_eq!(values("STRUCT(\"key\" VARCHAR, \"value\" BIGINT)[]", map.finish()), ["[{key: k, value: 7}]"]);
    }
}

#[test]
fn infinity_is_infinity_in_every_unit() {
    let ends = [i64::MAX, -i64::MAX];
    let arrays: [ArrayRef; 4] = [
        Arc::new(Date32Array::from(vec![i32::MAX, -i32::MAX])),
        Arc::new(TimestampSecondArray::from(ends.to_vec())),
        Arc::new(TimestampMillisecondArray::from(ends.to_vec()).with_timezone("UTC")),
        Arc::new(TimestampNanosecondArray::from(ends.to_vec())),
    ];
    for array in arrays {
        let rows = read(Format::Arrow, &stream(vec![("a", array)]), &table(&[("a", "TIMESTAMP")])).unwrap();
        assert_eq!(rows.column(0).as_primitive::<TimestampMicrosecondType>().values(), &ends);
    }
}

#[test]
fn what_no_column_can_hold_is_refused_by_name() {
    let halves = Float64Array::from(vec![1.0, 1.5]);
    assert_eq!(refused("INTEGER", halves).to_string(), "row 2, column \"a\": 1.5 is not INTEGER");
    let cents = || Decimal128Array::from(vec![300, 199]).with_precision_and_scale(10, 2).unwrap();
    for kind in ["BIGINT", "HUGEINT"] {
        assert_eq!(values(kind, cents().slice(0, 1)), ["3"]);
        assert_eq!(refused(kind, cents()).to_string(), format!("row 2, column \"a\": 1.99 is not {kind}"));
    }
    for error in [
        refused("FLOAT", Float64Array::from(vec![f64::INFINITY, 1e300])),
        refused("INTERVAL", DurationSecondArray::from(vec![0, -2_562_047 * 3_600])),
        refused("TIMESTAMP", TimestampSecondArray::from(vec![0, 9_999_999_999_999])),
    ] {
        assert!(matches!(error, IngestError::Value { row: 2, .. }), "{error}");
    }
    let error = refused("INTEGER", Time64MicrosecondArray::from(vec![1]));
    assert!(matches!(error, IngestError::Unsupported { .. }), "{error}");
    let twice = Fields::from(vec![Field::new("f", DataType::Int32, true), Field::new("F", DataType::Int32, true)]);
    let one = || Arc::new(Int32Array::from(vec![1])) as ArrayRef;
    let twice = stream(vec![("a", Arc::new(StructArray::new(twice, vec![one(), one()], None)))]);
    assert!(try_read(Format::Arrow, &[("a", "STRUCT(f INTEGER)")], &twice).is_err());
    assert!(infer(Format::Arrow, &twice).unwrap_err().to_string().contains("two fields"));
}

#[test]
fn all_refused_rows_of_a_column_are_named() {
    let numbers: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), Some(i64::MAX), None, Some(i64::MIN), None]));
    let body = stream(vec![("a", numbers)]);
    for (kind, rows) in [("INTEGER", vec![2_u64, 4]), ("BIGINT NOT NULL", vec![3, 5])] {
        let error = try_read(Format::Arrow, &[("a", kind)], &body).unwrap_err();
        assert!(matches!(&error, IngestError::Several { rows: found, .. } if *found == rows), "{error:?}");
    }
    // All rows leave it out, so this is not the fault of a single row.
    let error = try_read(Format::Arrow, &[("a", "BIGINT"), ("b", "BIGINT NOT NULL")], &body).unwrap_err();
    assert!(matches!(&error, IngestError::Omitted { column } if column == "b"), "{error:?}");
}

/// Arrow's own types do not limit their values.
#[test]
fn decimals_of_more_digits_than_their_type_are_refused_with_their_rows() {
    let numbers = Decimal128Array::from(vec![9_999, 10_000, 1, -10_000]).with_precision_and_scale(4, 2).unwrap();
    let error = refused("DECIMAL(4,2)", numbers);
    assert_eq!(error.to_string(), "row 2, column \"a\": it has more than 4 digits, and the column is DECIMAL(4,2)");
    assert!(matches!(&error, IngestError::Several { rows, .. } if rows[..] == [2, 4]), "{error:?}");
}

#[test]
fn another_stream_behind_the_first_is_refused_and_not_lost() {
    let one = stream(vec![("a", Arc::new(Int64Array::from(vec![1])))]);
    let error = try_read(Format::Arrow, &[("a", "BIGINT")], [&one[..], &one[..]].concat()).unwrap_err();
    assert!(error.to_string().contains("more follows"), "{error}");
}

/// Polars' `write_ipc` and Feather write such files.
#[test]
fn an_arrow_file_is_read_as_the_stream_that_it_holds() {
    let words: DictionaryArray<Int8Type> = ["on", "off", "on"].into_iter().collect();
    let rows = RecordBatch::try_from_iter([("a", Arc::new(words) as ArrayRef)]).unwrap();
    for alignment in [8, 64] {
        let options = IpcWriteOptions::try_new(alignment, false, MetadataVersion::V5).unwrap();
        let mut writer = FileWriter::try_new_with_options(Vec::new(), &rows.schema(), options).unwrap();
        writer.write(&rows).unwrap();
        let file = Bytes::from(writer.into_inner().unwrap());
        assert_eq!(infer(Format::Arrow, &file).unwrap()[0].kind.to_string(), "VARCHAR");
        assert_eq!(try_read(Format::Arrow, &[("a", "VARCHAR")], &file).unwrap(), ["on", "off", "on"]);
        assert!(try_read(Format::Arrow, &[("a", "VARCHAR")], &file[..file.len() - 1]).is_err());
    }
}

/// The columns share the memory of the message that contained them.
#[test]
fn a_wide_batch_takes_what_its_values_take() {
    let columns = wide(300);
    let arrays = columns.iter().map(|(name, _)| (*name, Arc::new(Int64Array::from(vec![7; 1_000])) as ArrayRef));
    let rows = RecordBatch::try_from_iter(arrays).unwrap();
    let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema()).unwrap();
    writer.write(&rows).unwrap();
    assert_eq!(try_read(Format::Arrow, &columns, writer.into_inner().unwrap()).unwrap().len(), 1_000);
}

/// A body of 100 MiB that is a few kilobytes when compressed is accepted, but not one that takes far more than it
/// states.
#[test]
fn large_batches_are_taken_and_bombs_are_not() {
    let zeros = Int64Array::from(vec![0; 13 << 20]);
    assert_eq!(try_count("BIGINT", Arc::new(zeros)).unwrap(), 13 << 20);

    let long = StringArray::from(vec!["x".repeat(1 << 20)]);
    let named = DictionaryArray::<Int32Type>::new(Int32Array::from(vec![0; 1 << 20]), Arc::new(long));
    assert_eq!(try_count("VARCHAR", Arc::new(named)).unwrap_err(), IngestError::TooLarge { row: 1 });

    let fields: Vec<String> = (0..1_000).map(|field| format!("f{field} BIGINT")).collect();
    let bits = BooleanArray::from(vec![false; 1 << 20]);
    let inner =
        StructArray::from(vec![(Arc::new(Field::new("b", DataType::Boolean, true)), Arc::new(bits) as ArrayRef)]);
    let item = Arc::new(Field::new("item", inner.data_type().clone(), true));
    let list = ListArray::new(item, OffsetBuffer::from_lengths([1 << 20]), Arc::new(inner), None);
    let kind = format!("STRUCT(b BOOLEAN, {})[]", fields.join(", "));
    assert_eq!(try_count(&kind, Arc::new(list)).unwrap_err(), IngestError::TooLarge { row: 1 });

    // The error names no row, and no invalid row is searched for: each part would take as much memory as is allowed for
    // all.
    let text = format!("{{\"t\":\"{}\"}}", ",".repeat(30_000));
    let texts = StringArray::from(vec![text.as_str(), text.as_str(), "no"]);
    let kind = format!("STRUCT(t VARCHAR, {})", fields.join(", "));
    assert_eq!(try_count(&kind, Arc::new(texts)).unwrap_err(), IngestError::TooLarge { row: 1 });
}

#[test]
fn a_long_default_of_many_rows_cannot_take_memory_beyond_the_bound() {
    let long = format!("VARCHAR DEFAULT '{}'", "x".repeat(16 << 10));
    let list = format!("VARCHAR[] DEFAULT '[\"{}\"]'", "x".repeat(16 << 10));
    for kind in [long.as_str(), list.as_str()] {
        let rows = |count| stream(vec![("a", Arc::new(BooleanArray::from(vec![false; count])))]);
        assert_eq!(try_read(Format::Arrow, &[("a", "BOOLEAN"), ("b", kind)], rows(2)).unwrap().len(), 2);
        let error = try_read(Format::Arrow, &[("a", "BOOLEAN"), ("b", kind)], rows(1 << 20)).unwrap_err();
        assert_eq!(error, IngestError::TooLarge { row: 1 });
    }
}

#[test]
fn memory_is_set_aside_for_dividing_rows_however_narrow_they_are() {
    const COUNT: usize = 1 << 16;
    let flags: ArrayRef = Arc::new(BooleanArray::from(vec![true; COUNT]));
    let item = Arc::new(Field::new("item", DataType::Boolean, true));
    let list = ListArray::new(item, OffsetBuffer::from_lengths([COUNT]), flags.clone(), None);
    for (format, kind, body) in [
        (Format::Ndjson, "BOOLEAN", Bytes::from("{}\n".repeat(COUNT))),
        (Format::Arrow, "BOOLEAN", stream(vec![("a", flags)])),
        (Format::Arrow, "BOOLEAN[]", stream(vec![("a", Arc::new(list))])),
    ] {
        // A row's size has eight bytes, and its position four.
        assert!(set_aside(format, &[("a", kind)], &body) >= 12 * COUNT, "{format:?} into {kind}");
    }
}

/// Each array takes hundreds of bytes, even without values.
#[test]
fn memory_is_set_aside_for_each_batch_with_rows_and_others_take_none() {
    const BATCHES: usize = 200;
    const ARRAYS_BYTES: usize = 300 * 400;
    let batches_of = |count: usize| {
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![7; count]));
        let rows = RecordBatch::try_from_iter([("c0", numbers)]).unwrap();
        let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema()).unwrap();
        (0..BATCHES).for_each(|_| writer.write(&rows).unwrap());
        Bytes::from(writer.into_inner().unwrap())
    };
    assert!(set_aside(Format::Arrow, &wide(300), &batches_of(0)) < ARRAYS_BYTES);
    assert!(set_aside(Format::Arrow, &wide(300), &batches_of(1)) > BATCHES * ARRAYS_BYTES);
}

#[test]
fn memory_is_set_aside_for_a_dictionary_however_little_rows_use_of_it() {
    let long = "x".repeat(1 << 20);
    let texts = StringArray::from(vec!["", long.as_str()]);
    let named = DictionaryArray::<Int32Type>::new(Int32Array::from(vec![0]), Arc::new(texts));
    let body = stream(vec![("a", Arc::new(named))]);
    assert!(set_aside(Format::Arrow, &[("a", "VARCHAR")], &body) > long.len());
}

fn try_count(kind: &str, array: ArrayRef) -> Result<usize, IngestError> {
    read(Format::Arrow, &stream(vec![("a", array)]), &table(&[("a", kind)])).map(|rows| rows.num_rows())
}

#[test]
fn a_stream_says_the_types_of_a_new_table() {
    let unit = DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()));
    let schema = Schema::new(vec![
        Field::new("category", DataType::Dictionary(Box::new(DataType::Int8), Box::new(DataType::Utf8)), true),
        Field::new("at", unit, true),
        Field::new("small", DataType::Decimal64(18, 3), true),
        Field::new("wide", DataType::Decimal256(38, 3), true),
        Field::new("uuid", DataType::Utf8, true).with_metadata(std::collections::HashMap::from([(
            raftduck_rows::arrow_schema::TYPE_KEY.to_owned(),
            "UUID".to_owned(),
        )])),
    ]);
    let mut writer = StreamWriter::try_new(Vec::new(), &schema).unwrap();
    writer.finish().unwrap();
    let columns = infer(Format::Arrow, &writer.into_inner().unwrap().into()).unwrap();
    let kinds: Vec<String> = columns.iter().map(|column| column.kind.to_string()).collect();
    assert_eq!(kinds, ["VARCHAR", "TIMESTAMP", "DECIMAL(18,3)", "DECIMAL(38,3)", "UUID"]);
}
