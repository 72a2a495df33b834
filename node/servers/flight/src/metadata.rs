//! Catalog calls, from the part of the catalog that the token may see.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use arrow_flight::error::Result;
use arrow_flight::sql::metadata::SqlInfoDataBuilder;
use arrow_flight::sql::{
    Command, CommandGetPrimaryKeys, CommandGetSqlInfo, CommandGetTables, SqlInfo, SqlSupportedTransaction,
};
use raftduck_model::ColumnType;
use raftduck_model::catalog::{Catalog, DATABASE, SchemaName};
use raftduck_rows::arrow_schema;
use tonic::Status;

const TABLE: &str = "TABLE";
const VIEW: &str = "VIEW";

pub(crate) fn rows(command: Command, catalog: &Catalog) -> Result<RecordBatch> {
    match command {
        Command::CommandGetCatalogs(command) => {
            let mut rows = command.into_builder();
            rows.append(DATABASE);
            rows.build()
        }
        Command::CommandGetDbSchemas(command) => {
            let mut rows = command.into_builder();
            rows.append(DATABASE, &*SchemaName::default());
            catalog.schemas.iter().for_each(|schema| rows.append(DATABASE, &*schema.name));
            rows.build()
        }
        Command::CommandGetTableTypes(command) => {
            let mut rows = command.into_builder();
            rows.append(TABLE);
            rows.append(VIEW);
            rows.build()
        }
        Command::CommandGetTables(command) => tables(command, catalog),
        Command::CommandGetPrimaryKeys(command) => primary_keys(&command, catalog),
        Command::CommandGetImportedKeys(_)
        | Command::CommandGetExportedKeys(_)
        | Command::CommandGetCrossReference(_) => Ok(no_foreign_keys()),
        Command::CommandGetSqlInfo(command) => sql_info(command),
        other => Err(Status::unimplemented(format!("{} is not supported", other.type_url())).into()),
    }
}

/// The field for a type as DuckDB writes it. A type that no table can have is described as text.
pub(crate) fn field(name: &str, kind: &str) -> Field {
    arrow_schema::field(name, &kind.parse().unwrap_or(ColumnType::Varchar))
}

fn tables(command: CommandGetTables, catalog: &Catalog) -> Result<RecordBatch> {
    let mut rows = command.into_builder();
    for table in catalog.tables.values() {
        let fields = table
            .columns
            .iter()
            .map(|column| arrow_schema::field(&column.name, &column.kind).with_nullable(column.nullable));
        rows.append(DATABASE, &*table.schema, &table.name, TABLE, &Schema::new(fields.collect::<Vec<_>>()))?;
    }
    for (object, view) in catalog.views() {
        let fields: Vec<_> = view.columns.iter().map(|column| field(&column.name, &column.kind)).collect();
        rows.append(DATABASE, &*object.name.schema, &object.name.name, VIEW, &Schema::new(fields))?;
    }
    rows.build()
}

fn primary_keys(command: &CommandGetPrimaryKeys, catalog: &Catalog) -> Result<RecordBatch> {
    let (mut schemas, mut columns, mut numbers) = (Vec::new(), Vec::new(), Vec::new());
    for table in catalog.tables.values().filter(|table| {
        table.name == command.table
            && command.db_schema.as_deref().is_none_or(|schema| schema == &*table.schema)
            && command.catalog.as_deref().is_none_or(|database| database == DATABASE)
    }) {
        let key = table.primary_key_positions().into_iter().filter_map(|position| table.columns.get(position));
        for (number, column) in (1..).zip(key) {
            schemas.push(&*table.schema);
            columns.push(column.name.as_str());
            numbers.push(number);
        }
    }
    let (texts, count) = (|values: Vec<&str>| Arc::new(StringArray::from(values)) as ArrayRef, numbers.len());
    Ok(RecordBatch::try_from_iter_with_nullable([
        ("catalog_name", texts(vec![DATABASE; count]), true),
        ("db_schema_name", texts(schemas), true),
        ("table_name", texts(vec![&command.table; count]), false),
        ("column_name", texts(columns), false),
        ("key_sequence", Arc::new(Int32Array::from_iter_values(numbers)), false),
        ("key_name", Arc::new(StringArray::new_null(count)), true),
    ])?)
}

fn no_foreign_keys() -> RecordBatch {
    let name = |side, what, nullable| Field::new(format!("{side}_{what}_name"), DataType::Utf8, nullable);
    let parts = [("catalog", true), ("db_schema", true), ("table", false), ("column", false)];
    let mut fields = ["pk", "fk"].map(|side| parts.map(|(what, nullable)| name(side, what, nullable))).concat();
    fields.extend([
        Field::new("key_sequence", DataType::Int32, false),
        name("fk", "key", true),
        name("pk", "key", true),
    ]);
    fields.extend(["update_rule", "delete_rule"].map(|rule| Field::new(rule, DataType::UInt8, false)));
    RecordBatch::new_empty(Arc::new(Schema::new(fields)))
}

fn sql_info(command: CommandGetSqlInfo) -> Result<RecordBatch> {
    let mut info = SqlInfoDataBuilder::new();
    info.append(SqlInfo::FlightSqlServerName, "Raftduck");
    info.append(SqlInfo::FlightSqlServerVersion, env!("CARGO_PKG_VERSION"));
    info.append(SqlInfo::FlightSqlServerArrowVersion, arrow::ARROW_VERSION);
    info.append(SqlInfo::FlightSqlServerReadOnly, false);
    info.append(SqlInfo::FlightSqlServerSql, true);
    info.append(SqlInfo::FlightSqlServerSubstrait, false);
    info.append(SqlInfo::FlightSqlServerTransaction, SqlSupportedTransaction::None as i32);
    info.append(SqlInfo::FlightSqlServerBulkIngestion, true);
    info.append(SqlInfo::SqlIdentifierQuoteChar, "\"");
    command.into_builder(&info.build()?).build()
}
