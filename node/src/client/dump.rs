//! `raftduck dump`: writes all tables to a folder, with a script that restores them.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use raftduck_control::caller::SOURCES_SCHEMA;
use raftduck_model::ident;
use raftduck_sql::dump::NO_HISTORY;
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{SchemaAnswer, SqlRequest, TableInfo};

use crate::cli::data::{DumpOptions, Format};
use crate::client::export;
use crate::client::shell::{self, Compression};

const SCHEMA: &str = "schema.sql";
/// Restored after the rows: a view of a table that is gone cannot be created.
const VIEWS: &str = "views.sql";
/// Written last, so that a folder without it is known to be incomplete.
const SCRIPT: &str = "restore.sh";
/// It ends at the first table that exists already, whose rows would otherwise be doubled.
const SCRIPT_BEGIN: &str = r#"#!/bin/sh
# Creates these tables and loads their rows, in the cluster of RAFTDUCK_URL and RAFTDUCK_TOKEN. If that is interrupted
# while rows are loaded, remove the line with schema.sql and run the rest again within 24 hours: no row is doubled.
set -e
cd "$(dirname "$0")"
raftduck sql --file schema.sql
"#;

pub(crate) async fn run(DumpOptions { folder, timeout, .. }: DumpOptions, client: Client) -> anyhow::Result<()> {
    let place = || format!("cannot write to {}", folder.display());
    fs::create_dir_all(&folder).with_context(place)?;
    let is_empty = fs::read_dir(&folder).with_context(place)?.next().is_none();
    ensure!(is_empty, "{} is not empty: name a new directory", folder.display());
    // A token that may not read the definitions fails before any rows are written.
    definitions(&client, &[]).await?;
    let tables = client.tables().await?.tables;
    let mut script = SCRIPT_BEGIN.to_owned();
    // Sources would run while the dump is loaded, from positions that are not those of its rows.
    for table in
        tables.iter().filter(|table| table.name.split_once('.').is_none_or(|(schema, _)| schema != SOURCES_SCHEMA))
    {
        let generated: Vec<_> = table
            .columns
            .iter()
            .filter(|column| column.generated.is_some())
            .map(|column| ident::quote(&column.name))
            .collect();
        let exclude = if generated.is_empty() { String::new() } else { format!(" EXCLUDE ({})", generated.join(", ")) };
        let (file, sql) =
            (file_name(&table.name, &folder), format!("SELECT *{exclude} FROM {}", shell::sql_name(table)));
        check_policies(&client, &sql).await?;
        let written =
            export::write(client.clone(), &sql, &folder.join(&file), Format::Parquet, Compression::None, timeout).await;
        written.with_context(|| format!("table {:?}", table.name))?;
        script += &format!("raftduck ingest ./{} --table={}\n", quoted(&file), quoted(&table.name));
    }
    // Read after the rows, so that sequences go on beyond the values in them.
    let schema = definitions(&client, &tables).await?;
    let now = client.tables().await?.tables;
    for table in &tables {
        let is_kept = now.iter().any(|now| now.name == table.name && now.columns.starts_with(&table.columns));
        ensure!(is_kept, "table {:?} was altered or dropped meanwhile: dump again", table.name);
    }
    fs::write(folder.join(SCHEMA), schema.tables).with_context(place)?;
    for part in left_out(&client, &schema.views).await {
        eprint_line!("warning: the dump lacks {part}; `raftduck backup create` has them");
    }
    if !schema.views.is_empty() {
        fs::write(folder.join(VIEWS), schema.views).with_context(place)?;
        script += &format!("raftduck sql --keep-going --file {VIEWS}\n");
    }
    fs::write(folder.join(SCRIPT), script).with_context(place)?;
    eprint_line!("To restore them: sh {}", quoted(&folder.join(SCRIPT).to_string_lossy()));
    Ok(())
}

/// Fails if policies would leave rows out. An earlier release has none, and may not know the setting.
async fn check_policies(client: &Client, query: &str) -> anyhow::Result<()> {
    match client.query(&SqlRequest::new(format!("SET row_security = off; {query} LIMIT 0"))).await {
        Err(error) if error.code() == Some("forbidden") => Err(error).context("dump as an admin, or with BYPASSRLS"),
        _ => Ok(()),
    }
}

async fn definitions(client: &Client, tables: &[TableInfo]) -> Result<SchemaAnswer, ClientError> {
    match client.schema().await {
        // A gateway of an earlier release has only tables.
        Err(ClientError::Problem(problem)) if problem.status == 404 => {
            Ok(SchemaAnswer { tables: tables.iter().map(shell::definition).collect(), views: String::new() })
        }
        schema => schema,
    }
}

/// What the cluster has and no dump does, as far as the token may see it.
async fn left_out(client: &Client, views: &str) -> impl Iterator<Item = &'static str> + use<> {
    let has_keys = client.keys("", "", 1).await.is_ok_and(|page| !page.keys.is_empty());
    let has_queues = client.queues().await.is_ok_and(|queues| !queues.is_empty());
    let rights = "SELECT name FROM raftduck.roles WHERE kind IN ('role', 'user', 'oidc')
        UNION SELECT name FROM raftduck.policies";
    let has_rights = client.query(&SqlRequest::new(rights)).await.is_ok_and(|answer| !answer.rows.is_empty());
    let parts = [
        (has_rights, "users, grants and policies"),
        (views.contains(NO_HISTORY), "the histories of materialized views"),
        (has_keys, "the cluster's keys"),
        (has_queues, "the cluster's jobs and schedules"),
    ];
    parts.into_iter().filter_map(|(exists, part)| exists.then_some(part))
}

/// A new file for a table, whose name may have slashes. Some file systems take `É` and `é` for one name.
fn file_name(table: &str, folder: &Path) -> String {
    let mut stem = table.replace('%', "%25").replace('/', "%2F");
    while folder.join(format!("{stem}.parquet")).exists() {
        stem.push('%');
    }
    stem + ".parquet"
}

/// The text as one word for a shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_has_a_file_of_its_own_and_a_shell_reads_any_name() {
        let folder = tempfile::tempdir().unwrap();
        let file_name = |table| file_name(table, folder.path());
        assert_eq!(["flights", "a/b", "a%2Fb"].map(file_name), ["flights.parquet", "a%2Fb.parquet", "a%252Fb.parquet"]);
        fs::write(folder.path().join("é.parquet"), "").unwrap();
        assert_eq!(file_name("é"), "é%.parquet");
        assert_eq!(quoted("it's $x"), r"'it'\''s $x'");
    }
}
