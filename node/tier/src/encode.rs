//! Makes a file in memory.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, TimeUnit, UInt32Type, UInt64Type};
use bytes::Bytes;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, Encoding, LogicalType, Type as PhysicalType, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::schema::types::{ColumnPath, SchemaDescriptor, Type, TypePtr};
use raftduck_model::bounds::Bounds;
use raftduck_model::tier::{Chunk, File, FileName};
use raftduck_model::{RowIds, Table};
use raftduck_rows::batch::value_bytes;
use raftduck_rows::statistics;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::Error;
use crate::footer;
use crate::layout::Layout;

/// A scan holds a few row groups in memory, and fetches each column of one with a request.
const GROUP_ROWS: usize = 1 << 17;
const GROUP_BYTES: usize = 8 << 20;
/// A row group ends with its day, unless it would have fewer rows.
const MIN_GROUP_ROWS: usize = 512;
/// A column's encodings are tried on so many rows.
const SAMPLE_ROWS: usize = 1 << 13;
/// The most columns whose bounds are kept in memory. Those of the others are in the footer.
const BOUNDED_COLUMNS: usize = 6;
const ID_COLUMNS: usize = Layout::FIRST_OWN - Layout::INDEX;

pub struct Encoded {
    pub file: File,
    pub ids: RowIds,
    pub content: Bytes,
}

/// Takes rows from [`Layout::to_stored`] for this version of a table. They are sorted by the day of its column at `time`.
pub fn encode(name: FileName, table: &Table, time: usize, rows: &RecordBatch) -> Result<Encoded, Error> {
    let unpacked_bytes = value_bytes(rows);
    let mut writer = writer(rows, properties(rows)?)?;
    for group in row_groups(rows, ID_COLUMNS + time, unpacked_bytes)? {
        writer.write(&rows.slice(group.start, group.len()))?;
        writer.flush()?;
    }
    writer.sync().map_err(ParquetError::from)?;
    let (groups, offset) = (writer.flushed_row_groups().to_vec(), writer.bytes_written());
    writer.append_key_value_metadata(footer::hashes(&groups, writer.inner()));
    let content = Bytes::from(writer.into_inner()?);
    let footer =
        Chunk { offset: offset as u64, length: (content.len() - offset) as u64, hash: xxh3_64(&content[offset..]) };

    let (indexes, places) = (rows.column(0).as_primitive::<UInt64Type>(), rows.column(1).as_primitive::<UInt32Type>());
    let ids = RowIds::new(indexes.values().iter().copied().zip(places.values().iter().copied()).collect());
    let ends = ids.runs().first().zip(ids.runs().last());
    let file = File {
        name,
        table: table.id,
        version: table.version,
        rows: rows.num_rows() as u32,
        bytes: content.len() as u64,
        unpacked_bytes: unpacked_bytes as u64,
        footer,
        indexes: ends.map_or((0, 0), |(first, last)| (first.index, last.index)),
        bounds: bounds(rows, time, &groups),
    };
    Ok(Encoded { file, ids, content })
}

fn writer(rows: &RecordBatch, properties: WriterPropertiesBuilder) -> Result<ArrowWriter<Vec<u8>>, ParquetError> {
    let schema = with_uuids(&ArrowSchemaConverter::new().convert(rows.schema_ref())?.root_schema_ptr())?;
    let options = ArrowWriterOptions::new().with_properties(properties.build()).with_skip_arrow_metadata(true);
    ArrowWriter::try_new_with_options(
        Vec::new(),
        rows.schema(),
        options.with_parquet_schema(SchemaDescriptor::new(schema)),
    )
}

/// Other readers would take a UUID for any sixteen bytes.
fn with_uuids(kind: &TypePtr) -> Result<TypePtr, ParquetError> {
    let info = kind.get_basic_info();
    Ok(Arc::new(match &**kind {
        Type::GroupType { basic_info, fields } => Type::GroupType {
            basic_info: basic_info.clone(),
            fields: fields.iter().map(with_uuids).collect::<Result<_, _>>()?,
        },
        Type::PrimitiveType { type_length: 16, .. } if info.logical_type_ref().is_none() => {
            let uuid = Type::primitive_type_builder(info.name(), PhysicalType::FIXED_LEN_BYTE_ARRAY).with_length(16);
            let uuid = uuid.with_repetition(info.repetition()).with_id(info.has_id().then(|| info.id()));
            uuid.with_logical_type(Some(LogicalType::Uuid)).build()?
        }
        other => other.clone(),
    }))
}

/// Each column of numbers gets the encoding in which its first rows are smallest. None stands for a dictionary.
fn properties(rows: &RecordBatch) -> Result<WriterPropertiesBuilder, Error> {
    let common = || {
        let properties = WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default()));
        properties.set_statistics_enabled(EnabledStatistics::Chunk).set_offset_index_disabled(true)
    };
    let with = |properties: WriterPropertiesBuilder, name: &str, encoding: Option<Encoding>| match encoding {
        Some(encoding) => {
            let path = ColumnPath::from(name);
            properties.set_column_dictionary_enabled(path.clone(), false).set_column_encoding(path, encoding)
        }
        None => properties,
    };
    let (sample, mut chosen) = (rows.slice(0, rows.num_rows().min(SAMPLE_ROWS)), common());
    for (place, field) in rows.schema_ref().fields().iter().enumerate() {
        let special = match field.data_type() {
            kind if kind.is_integer() || kind.is_temporal() => Encoding::DELTA_BINARY_PACKED,
            kind if kind.is_floating() => Encoding::BYTE_STREAM_SPLIT,
            _ => continue,
        };
        let (column, mut best) = (sample.project(&[place])?, (usize::MAX, None));
        for encoding in [None, Some(Encoding::PLAIN), Some(special)] {
            let mut trial = writer(&column, with(common(), field.name(), encoding))?;
            trial.write(&column)?;
            best = std::cmp::min_by_key(best, (trial.into_inner()?.len(), encoding), |(bytes, _)| *bytes);
        }
        chosen = with(chosen, field.name(), best.1);
    }
    Ok(chosen)
}

fn row_groups(rows: &RecordBatch, time: usize, bytes: usize) -> Result<Vec<Range<usize>>, Error> {
    let per_day = match rows.column(time).data_type() {
        DataType::Timestamp(TimeUnit::Nanosecond, _) => 86_400_000_000_000,
        DataType::Timestamp(..) => 86_400_000_000,
        _ => 1,
    };
    let (times, most) =
        (cast(rows.column(time), &DataType::Int64)?, rows.num_rows().div_ceil(bytes.div_ceil(GROUP_BYTES).max(1)));
    let (times, most) = (times.as_primitive::<Int64Type>().values(), most.clamp(1, GROUP_ROWS));
    let (mut groups, mut start, mut end) = (Vec::new(), 0, 0);
    for day in times.chunk_by(|one, next| one.div_euclid(per_day) == next.div_euclid(per_day)) {
        end += day.len();
        if end - start >= MIN_GROUP_ROWS || end == times.len() {
            let each = (end - start).div_ceil((end - start).div_ceil(most));
            groups.extend((start..end).step_by(each).map(|first| first..end.min(first + each)));
            start = end;
        }
    }
    Ok(groups)
}

/// Those of the times and the first integers, with `time` first.
fn bounds(rows: &RecordBatch, time: usize, groups: &[RowGroupMetaData]) -> Vec<(u32, Bounds)> {
    let own = rows.schema_ref().fields().iter().skip(ID_COLUMNS).map(|field| field.data_type()).enumerate();
    let mut wanted = Vec::from_iter(own.filter(|(_, kind)| kind.is_temporal() || kind.is_integer()));
    wanted.sort_by_key(|(place, kind)| (*place != time, kind.is_integer()));
    let of_column = |(place, kind): (usize, &DataType)| {
        let of_group = |group: &RowGroupMetaData| {
            let leaf = footer::leaves(group.schema_descr(), ID_COLUMNS + place).next()?;
            statistics::bounds(group.column(leaf), kind, group.num_rows() as u64)
        };
        let all = groups.iter().map(of_group).collect::<Option<Vec<_>>>()?;
        Some((place as u32, all.into_iter().reduce(Bounds::union)?))
    };
    wanted.into_iter().take(BOUNDED_COLUMNS).filter_map(of_column).collect()
}
