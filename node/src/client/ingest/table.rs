//! The table of a load, at the gateway.

use anyhow::ensure;
use raftduck_model::{Column, SchemaVersion, Table, TableId, ident};
use raftduck_wire::client::Client;
use raftduck_wire::http::TableColumn;

/// The table's columns, if it exists.
pub(super) async fn find(client: &Client, name: &str) -> anyhow::Result<Option<Table>> {
    let Some(table) = client.definition(name).await? else { return Ok(None) };
    let column = |TableColumn { name, kind, nullable, default, generated }| {
        Ok(Column { nullable, default, generated, ..Column::new(name, kind.parse()?) })
    };
    let columns = table.columns.into_iter().map(column).collect::<anyhow::Result<_>>()?;
    Ok(Some(Table {
        id: TableId(table.id),
        name: table.name,
        version: SchemaVersion(table.version),
        columns,
        ..Table::default()
    }))
}

/// The statement that creates the table. With IF NOT EXISTS, its answer would not tell which load has done that.
pub(super) async fn creation(client: &Client, table: &Table, key: Option<&str>) -> anyhow::Result<String> {
    ensure!(!table.columns.is_empty(), "no table was made: no row has a column");
    if let Some(key) = key {
        ensure!(table.column(key).is_some(), "--partition-key names {key:?}, which no row has");
    }
    let columns: Vec<_> =
        table.columns.iter().map(|column| format!("{} {}", ident::quote(&column.name), column.kind)).collect();
    let by = key.map(|key| format!(" PARTITIONED BY ({})", ident::quote(key))).unwrap_or_default();
    Ok(format!("CREATE TABLE {} ({}){by}", sql_name(client, &table.name).await?, columns.join(", ")))
}

pub(super) async fn sql_name(client: &Client, name: &str) -> anyhow::Result<String> {
    if let Some(table) = client.definition(name).await? {
        return Ok(table.sql_name.unwrap_or_else(|| ident::quote(name).into_owned()));
    }
    Ok(match name.split_once('.') {
        Some((schema, name))
            if client.tables().await?.schemas.iter().any(|known| known.eq_ignore_ascii_case(schema)) =>
        {
            format!("{}.{}", ident::quote(schema), ident::quote(name))
        }
        _ => ident::quote(name).into_owned(),
    })
}
