//! Opens a Parquet file, and corrects types that the `parquet` crate reads wrongly.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::basic::{ConvertedType, LogicalType, Type};
use parquet::errors::ParquetError;
use parquet::file::metadata::{FileMetaData, ParquetMetaData};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::{SchemaDescriptor, Type as SchemaType, TypePtr};

/// Opens a reader for the file, with its [`parquet_metadata`].
pub(super) fn parquet_reader<R: ChunkReader + 'static>(
    file: R,
    options: ArrowReaderOptions,
) -> Result<ParquetRecordBatchReaderBuilder<R>, ParquetError> {
    let footer = Arc::clone(ArrowReaderMetadata::load(&file, options.clone())?.metadata());
    Ok(ParquetRecordBatchReaderBuilder::new_with_metadata(file, parquet_metadata(footer, options)?))
}

/// How the file with this footer is read. Timestamps of 96 bits, as Spark writes them, are read in microseconds. The
/// crate would read them as nanoseconds of 64 bits, which cannot represent 9999-12-31.
///
/// # Errors
/// If the file cannot be read, or has an INTERVAL: the crate reads it without its months.
pub fn parquet_metadata(
    footer: Arc<ParquetMetaData>,
    options: ArrowReaderOptions,
) -> Result<ArrowReaderMetadata, ParquetError> {
    let mut found = ArrowReaderMetadata::try_new(footer, options.clone())?;
    let is_miscounted = found.metadata().file_metadata().num_rows() != row_count(found.metadata());
    if is_miscounted || found.parquet_schema().columns().iter().any(|leaf| is_text(leaf.converted_type())) {
        found = ArrowReaderMetadata::try_new(Arc::new(corrected(found.metadata())?), options)?;
    }
    let leaves = found.parquet_schema().columns();
    if let Some(leaf) = leaves.iter().find(|leaf| leaf.converted_type() == ConvertedType::INTERVAL) {
        let text = format!("column {:?}: an INTERVAL of Parquet is not read: write it as text", leaf.path().string());
        return Err(ParquetError::General(text));
    }
    if leaves.iter().all(|leaf| leaf.physical_type() != Type::INT96) {
        return Ok(found);
    }
    let mut kinds = leaves.iter().map(|leaf| leaf.physical_type());
    let fields: Vec<FieldRef> = found.schema().fields().iter().map(|field| in_micros(field, &mut kinds)).collect();
    let schema = Schema::new_with_metadata(fields, found.schema().metadata().clone());
    let options = ArrowReaderOptions::new().with_schema(Arc::new(schema));
    ArrowReaderMetadata::try_new(Arc::clone(found.metadata()), options)
}

/// Whether these are texts that the crate does not treat as such: it reads an ENUM as bytes, and does not check that
/// JSON is UTF-8.
fn is_text(kind: ConvertedType) -> bool {
    matches!(kind, ConvertedType::ENUM | ConvertedType::JSON)
}

/// The rows of all row groups. Some writers leave the footer's own count at 0, and the crate then reads no rows.
fn row_count(found: &ParquetMetaData) -> i64 {
    found.row_groups().iter().map(|group| group.num_rows()).fold(0, i64::saturating_add)
}

/// The file's metadata, with strings in place of such texts, and with the right number of rows.
fn corrected(found: &ParquetMetaData) -> Result<ParquetMetaData, ParquetError> {
    let file = found.file_metadata();
    let schema = SchemaDescriptor::new(as_string(&file.schema_descr().root_schema_ptr())?);
    let told = FileMetaData::new(
        file.version(),
        row_count(found),
        file.created_by().map(str::to_owned),
        file.key_value_metadata().cloned(),
        Arc::new(schema),
        file.column_orders().cloned(),
    );
    Ok(ParquetMetaData::new(told, found.row_groups().to_vec()))
}

fn as_string(kind: &TypePtr) -> Result<TypePtr, ParquetError> {
    match kind.as_ref() {
        SchemaType::GroupType { basic_info, fields } => {
            let fields = fields.iter().map(as_string).collect::<Result<Vec<_>, _>>()?;
            Ok(Arc::new(SchemaType::GroupType { basic_info: basic_info.clone(), fields }))
        }
        SchemaType::PrimitiveType { basic_info, physical_type, .. } if is_text(basic_info.converted_type()) => {
            let string = SchemaType::primitive_type_builder(basic_info.name(), *physical_type)
                .with_repetition(basic_info.repetition())
                .with_logical_type(Some(LogicalType::String))
                .with_id(basic_info.has_id().then(|| basic_info.id()));
            string.build().map(Arc::new)
        }
        SchemaType::PrimitiveType { .. } => Ok(Arc::clone(kind)),
    }
}

/// The field with the type to read it as. `leaves` are the physical types of the file's values, in its order.
fn in_micros(field: &FieldRef, leaves: &mut dyn Iterator<Item = Type>) -> FieldRef {
    let kind = match field.data_type() {
        DataType::List(item) => DataType::List(in_micros(item, leaves)),
        DataType::LargeList(item) => DataType::LargeList(in_micros(item, leaves)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(in_micros(item, leaves), *size),
        DataType::Map(item, sorted) => DataType::Map(in_micros(item, leaves), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(|field| in_micros(field, leaves)).collect()),
        kind => match (leaves.next(), kind) {
            (Some(Type::INT96), DataType::Timestamp(TimeUnit::Nanosecond, zone)) => {
                DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            _ => kind.clone(),
        },
    };
    Arc::new(Field::clone(field).with_data_type(kind))
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::TimestampMicrosecondType;
    use bytes::Bytes;
    use parquet::data_type::{ByteArray, ByteArrayType, FixedLenByteArray, FixedLenByteArrayType, Int96, Int96Type};
    use parquet::file::properties::WriterProperties;
    use parquet::file::writer::SerializedFileWriter;
    use parquet::schema::parser::parse_message_type;

    use super::*;

    fn file<T: parquet::data_type::DataType>(schema: &str, values: &[T::T]) -> Bytes {
        let schema = Arc::new(parse_message_type(schema).unwrap());
        let mut writer = SerializedFileWriter::new(Vec::new(), schema, Arc::new(WriterProperties::default())).unwrap();
        let mut group = writer.next_row_group().unwrap();
        let mut column = group.next_column().unwrap().unwrap();
        column.typed::<T>().write_batch(values, None, None).unwrap();
        column.close().unwrap();
        group.close().unwrap();
        writer.into_inner().unwrap().into()
    }

    #[test]
    fn timestamps_of_96_bits_are_what_spark_wrote() {
        // Nanoseconds of the day, and the Julian day: 9999-12-31 and 0001-01-01.
        let days = [5_373_484_u32, 1_721_426].map(|day| {
            let mut value = Int96::new();
            value.set_data(0, 0, day);
            value
        });
        let file = file::<Int96Type>("message m { required int96 at; }", &days);
        let mut reader = parquet_reader(file, ArrowReaderOptions::new()).unwrap().build().unwrap();
        let rows = reader.next().unwrap().unwrap();
        let found = rows.column(0).as_primitive::<TimestampMicrosecondType>();
        assert_eq!(found.values(), &[253_402_214_400_000_000, -62_135_596_800_000_000]);
    }

    #[test]
    fn enums_and_json_are_text_and_nothing_else() {
        for kind in ["ENUM", "JSON"] {
            let schema = format!("message m {{ required group g {{ required binary e ({kind}); }} }}");
            let read = |value: &[u8]| {
                let file = file::<ByteArrayType>(&schema, &[ByteArray::from(value)]);
                parquet_reader(file, ArrowReaderOptions::new()).unwrap().build().unwrap().next().unwrap()
            };
            let rows = read(b"true").unwrap();
            assert_eq!(rows.column(0).as_struct().column(0).as_string::<i32>().value(0), "true", "{kind}");
            assert!(read(b"\xff").is_err(), "{kind}");
        }
    }

    #[test]
    fn rows_are_read_although_the_footer_counts_none() {
        let mut file = file::<parquet::data_type::Int32Type>("message m { required int32 n; }", &[7, 8, 9]).to_vec();
        // In Thrift: the count 3, and the head of the list of one row group.
        let count = file.windows(4).position(|bytes| bytes == [0x16, 6, 0x19, 0x1c]).unwrap();
        file[count + 1] = 0;
        let file = Bytes::from(file);
        let footer = ArrowReaderMetadata::load(&file, ArrowReaderOptions::new()).unwrap();
        assert_eq!(footer.metadata().file_metadata().num_rows(), 0);
        let reader = parquet_reader(file, ArrowReaderOptions::new()).unwrap().build().unwrap();
        assert_eq!(reader.map(|rows| rows.unwrap().num_rows()).sum::<usize>(), 3);
    }

    #[test]
    fn an_interval_is_refused_and_not_cut() {
        let schema = "message m { required fixed_len_byte_array(12) i (INTERVAL); }";
        let month = FixedLenByteArray::from(vec![1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        let file = file::<FixedLenByteArrayType>(schema, &[month]);
        let error = parquet_reader(file, ArrowReaderOptions::new()).err().unwrap();
        assert!(error.to_string().contains("column \"i\": an INTERVAL"), "{error}");
    }
}
