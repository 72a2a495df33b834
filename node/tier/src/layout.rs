//! The columns of the files of one version of a table.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, new_empty_array};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use raftduck_model::{Column, ColumnType, Table};
use raftduck_rows::{arrow_schema, intervals};

use crate::error::Error;

/// The columns of a file before the table's own, with their field ids.
const ID_COLUMNS: [(&str, ColumnType, u32); 2] =
    [("_idx", ColumnType::UBigInt, 1 << 30), ("_ord", ColumnType::UInteger, (1 << 30) + 1)];

#[derive(Debug)]
pub struct Layout {
    /// That of a scan: `_part`, `_del`, and then the columns of a file.
    pub scanned: SchemaRef,
    pub(crate) stored: SchemaRef,
    /// The same columns as they are in a log entry.
    logged: Table,
    /// The column of a file by whose hash a split divides the rows. None if it goes by `_idx` itself.
    pub(crate) key: Option<usize>,
}

impl Layout {
    /// The positions of a scan's columns.
    pub const PART: usize = 0;
    pub const DELETED_BY: usize = 1;
    pub const INDEX: usize = 2;
    pub const ORDINAL: usize = 3;
    pub const FIRST_OWN: usize = 4;

    pub fn new(table: &Table) -> Result<Self, Error> {
        let logged = Self::with_ids(table);
        let own_ids = (0..table.columns.len()).map(|place| table.column_id(place).0 + 1);
        let field = |(column, id): (&Column, u32)| {
            let field = arrow_schema::field(&column.name, &column.kind);
            let kind = intervals::to_text(&new_empty_array(field.data_type()))?.data_type().clone();
            let mut metadata = HashMap::from([(PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string())]);
            metadata.extend(field.metadata().iter().map(|(key, value)| (key.clone(), value.clone())));
            Ok(field.with_data_type(kind).with_metadata(metadata))
        };
        let ids = ID_COLUMNS.into_iter().map(|(.., id)| id).chain(own_ids);
        let stored: Vec<Field> = logged.columns.iter().zip(ids).map(field).collect::<Result<_, Error>>()?;
        let constants = [Field::new("_part", DataType::UInt32, true), Field::new("_del", DataType::UInt64, true)];
        let scanned = Arc::new(Schema::new([&constants[..], &stored].concat()));
        let key = table.key().map(|key| key + ID_COLUMNS.len());
        Ok(Self { scanned, stored: Arc::new(Schema::new(stored)), logged, key })
    }

    pub fn stored(&self) -> &SchemaRef {
        &self.stored
    }

    /// The columns of a file, and of recalled rows.
    pub fn with_ids(table: &Table) -> Table {
        let ids = ID_COLUMNS.into_iter().map(|(name, kind, _)| Column::new(name, kind));
        Table { columns: ids.chain(table.columns.iter().cloned()).collect(), ..Table::default() }
    }

    /// Converts the columns of a file from the form in which DuckDB returns them.
    pub fn to_stored(&self, columns: &[ArrayRef]) -> Result<RecordBatch, Error> {
        let stored = columns.iter().zip(&self.logged.columns);
        let stored = stored.map(|(array, column)| intervals::to_text(&arrow_schema::conform(array, &column.kind)?));
        Ok(RecordBatch::try_new(Arc::clone(&self.stored), stored.collect::<Result<_, _>>()?)?)
    }

    /// Converts them from a scan for a log entry.
    pub fn to_logged(&self, columns: &[ArrayRef]) -> Result<RecordBatch, Error> {
        let logged = columns.iter().zip(&self.logged.columns).map(|(array, Column { kind, .. })| {
            arrow_schema::conform(&intervals::from_text(array, &arrow_schema::data_type(kind))?, kind)
        });
        Ok(RecordBatch::try_new(arrow_schema::of_table(&self.logged), logged.collect::<Result<_, _>>()?)?)
    }
}

/// The schema with the types that a function gives for the positions of its columns.
pub(crate) fn with_types(schema: &Schema, kind: impl Fn(usize) -> DataType) -> SchemaRef {
    let fields = schema.fields().iter().enumerate().map(|(place, it)| Field::clone(it).with_data_type(kind(place)));
    Arc::new(Schema::new(Vec::from_iter(fields)))
}
