//! Writes `read.sql`, with which plain DuckDB reads a point.

use std::collections::BTreeMap;

use raftduck_model::Table;
use raftduck_model::ident::quote;

use crate::manifest::{DATA_FOLDER, File, Manifest, Segment};

const USAGE: &str = "\
-- Creates a view for each table, and raftduck.kv for the keys. In this directory, run: duckdb -init read.sql
-- From elsewhere, first name this directory: SET VARIABLE backup = 's3://bucket/path';
CREATE OR REPLACE MACRO backup_files(names) AS TABLE FROM read_parquet(
    [coalesce(getvariable('backup'), '.') || '/' || name FOR name IN names], hive_partitioning = false);
";
const IS_LIVE: &str = "l._part = r._part AND l._idx = r._idx AND l._word = r._ord // 64 \
                       AND (l._bits >> (r._ord % 64)) & 1 = 1";

impl Manifest {
    /// Where the point's script is kept if `read.sql` cannot be replaced. `writer/loader.sql` makes the same name.
    pub(crate) fn script_folder(&self) -> String {
        format!("{DATA_FOLDER}/{:010}-{}-script/", self.point.number, self.point.id)
    }

    /// A script for DuckDB that creates a view over the files of each table.
    pub fn read_sql(&self) -> String {
        let mut script = format!("-- Raftduck cluster {} at {}.\n{USAGE}", self.point.cluster, self.point.ended);
        let storage = self.catalog.tables.values().map(|table| &table.schema).find(|schema| schema.is_storage());
        for schema in self.catalog.schemas.iter().map(|schema| &schema.name).chain(storage) {
            script += &format!("CREATE SCHEMA IF NOT EXISTS {};\n", quote(schema));
        }
        for table in self.catalog.tables.values() {
            let (name, rows) = (table.qualified_name().sql(), rows(table, self.segments(table.id)));
            script += &format!("\nCREATE OR REPLACE VIEW {name} AS\n{rows};\n");
        }
        let keys = if self.contents.keys.is_empty() {
            "(SELECT ''::BLOB AS key, NULL::BLOB AS value, 0 AS revision)".to_owned()
        } else {
            read(self.contents.key_files())
        };
        format!(
            "{script}\nCREATE SCHEMA IF NOT EXISTS raftduck;\nCREATE OR REPLACE VIEW raftduck.kv AS\n\
             SELECT try(decode(k.key)) AS key, value FROM {keys} AS k WHERE k.key < '\\xFF'::BLOB\n\
             QUALIFY revision = max(revision) OVER (PARTITION BY k.key) AND value IS NOT NULL;\n"
        )
    }
}

fn rows(table: &Table, segments: &[Segment]) -> String {
    if segments.is_empty() {
        return format!("SELECT {} WHERE false", columns(table, &Table::default()));
    }
    let mut groups: BTreeMap<_, Vec<&Segment>> = BTreeMap::new();
    for segment in segments {
        groups.entry((segment.version, segment.live.is_empty())).or_default().push(segment);
    }
    let selects = groups.into_iter().map(|((version, is_whole), group)| {
        let files = read(group.iter().flat_map(|segment| &segment.files));
        let select = format!("SELECT {}\nFROM {files} AS r", columns(table, &table.at(version)));
        if is_whole {
            return select;
        }
        format!("{select}\nSEMI JOIN {} AS l ON {IS_LIVE}", read(group.iter().flat_map(|segment| &segment.live)))
    });
    selects.collect::<Vec<_>>().join("\nUNION ALL\n")
}

/// The SELECT list for `table` over files that have the columns of `written`.
fn columns(table: &Table, written: &Table) -> String {
    let columns = table.columns.iter().enumerate().map(|(position, column)| {
        let stored = written.position_of(table.column_id(position)).map(|position| &written.columns[position]);
        let value = stored.map_or_else(|| "NULL".to_owned(), |stored| format!("r.{}", quote(&stored.name)));
        format!("CAST({value} AS {}) AS {}", column.kind, quote(&column.name))
    });
    columns.collect::<Vec<_>>().join(", ")
}

fn read<'a>(files: impl Iterator<Item = &'a File>) -> String {
    let names: Vec<String> = files.map(|file| format!("\n    '{}'", file.name.replace('\'', "''"))).collect();
    format!("main.backup_files([{}])", names.join(","))
}
