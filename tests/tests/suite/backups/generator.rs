//! Random statements that build a catalog with every kind of object, and change it and its rows. Each is made for the
//! objects that the cluster has. Many fail all the same, which a copy of the cluster has to do alike.

use anyhow::Result;
use raftduck_model::ident::quote;
use raftduck_tests::content::rows;
use raftduck_tests::types::literal;
use raftduck_wire::client::Client;
use raftduck_wire::http::{TableColumn, TableInfo};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Few, so that names collide and hide each other.
const SCHEMAS: [&str; 3] = ["main", "s", "\"Sales 2\""];
const RELATIONS: [&str; 7] = ["t", "u", "v", "w", "\"Order Lines\"", "\"s.t\"", "\"it's a/*\""];
const COLUMNS: [&str; 6] = ["a", "b", "c", "\"Mixed Case\"", "größe", "\"select\""];
const OBJECTS: [&str; 3] = ["x", "y", "\"z's\""];
const COMMENTS: [&str; 3] = ["'it''s; -- all'", "'two\nlines'", "NULL"];

/// Types as the catalog writes them, with values.
const TYPES: [(&str, [&str; 3]); 13] = [
    ("INTEGER", ["1", "-7", "40"]),
    ("BIGINT", ["2", "0", "5000000000"]),
    ("VARCHAR", ["'12'", "''", "'a''b\n;'"]),
    ("DOUBLE", ["0.1", "'nan'", "-1e300"]),
    ("DECIMAL(9,2)", ["1.25", "-3", "0"]),
    ("BOOLEAN", ["true", "false", "true"]),
    ("TIMESTAMP", ["'2024-02-29 01:02:03.456'", "'2030-01-01'", "'infinity'"]),
    ("TIMESTAMP WITH TIME ZONE", ["'2024-03-31 22:30:00+00'", "'2024-07-01 12:00:00-08'", "'2100-01-01 00:00:00+00'"]),
    ("INTERVAL", ["'1 month -2 days'", "'36 hours'", "'1 microsecond'"]),
    ("JSON", ["'{\"a\": [1]}'", "'null'", "'\"x\"'"]),
    ("INTEGER[]", ["[1, NULL]", "[]", "[3]"]),
    ("STRUCT(n INTEGER, m VARCHAR)", ["{n: 1, m: 'x'}", "{n: NULL, m: NULL}", "{n: 2, m: ''}"]),
    ("ENUM('low', 'high')", ["'low'", "'high'", "'low'"]),
];

const SEQUENCE_OPTIONS: [&str; 6] =
    ["", "START 100 INCREMENT 10", "INCREMENT -3", "MAXVALUE 3", "MINVALUE 2 MAXVALUE 6 INCREMENT 2 CYCLE", "START 7"];

pub(super) struct Generator {
    random: StdRng,
    objects: Objects,
}

/// What the cluster has. Names are SQL.
#[derive(Default)]
pub(super) struct Objects {
    pub tables: Vec<(String, TableInfo)>,
    pub views: Vec<String>,
    pub sequences: Vec<String>,
    pub types: Vec<String>,
    pub macros: Vec<String>,
    pub table_macros: Vec<String>,
}

impl Objects {
    pub(super) async fn read(client: &Client) -> Result<Self> {
        let listed = client.tables().await?;
        let name = |table: &TableInfo| table.sql_name.clone().unwrap_or_else(|| format!("main.{}", quote(&table.name)));
        let mut objects = Self {
            tables: listed.tables.into_iter().map(|table| (name(&table), table)).collect(),
            views: listed.views.into_iter().map(|view| view.sql_name).collect(),
            ..Self::default()
        };
        let sql = "SELECT 'sequence', schema_name, sequence_name FROM duckdb_sequences() \
                   UNION ALL SELECT 'type', schema_name, type_name FROM raftduck.types \
                   UNION SELECT function_type, schema_name, function_name FROM raftduck.macros ORDER BY ALL";
        for [kind, schema, name] in serde_json::from_value::<Vec<[String; 3]>>(rows(client, sql).await?)? {
            let names = match kind.as_str() {
                "sequence" => &mut objects.sequences,
                "type" => &mut objects.types,
                "macro" => &mut objects.macros,
                _ => &mut objects.table_macros,
            };
            names.push(format!("{}.{}", quote(&schema), quote(&name)));
        }
        Ok(objects)
    }
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), objects: Objects::default() }
    }

    /// The statements that come before all others.
    pub(super) fn schemas() -> impl Iterator<Item = String> {
        SCHEMAS.into_iter().map(|schema| format!("CREATE SCHEMA IF NOT EXISTS {schema}"))
    }

    pub(super) fn statement(&mut self, objects: Objects) -> String {
        self.objects = objects;
        loop {
            let statement = match self.random.random_range(0..100) {
                0..12 => Some(self.create_table()),
                12..42 => self.insert(),
                42..50 => self.change_rows(),
                50..66 => self.alter_table(),
                66..71 => Some(format!("CREATE SEQUENCE {} {}", self.name(&OBJECTS), self.pick(&SEQUENCE_OPTIONS))),
                71..74 => self.next_value().map(|call| format!("SELECT {call}")),
                74..76 => Some(format!("CREATE TYPE {} AS {}", self.name(&OBJECTS), self.pick(&TYPES).0)),
                76..86 => self.create_view(),
                86..92 => self.create_macro(),
                92..96 => self.comment(),
                _ => self.drop_or_rename(),
            };
            if let Some(statement) = statement {
                return statement;
            }
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    fn name(&mut self, names: &[&str]) -> String {
        format!("{}.{}", self.pick(&SCHEMAS), self.pick(names))
    }

    fn existing(&mut self, names: impl Fn(&Objects) -> &Vec<String>) -> Option<String> {
        names(&self.objects).choose(&mut self.random).cloned()
    }

    fn table(&mut self) -> Option<(String, TableInfo)> {
        self.objects.tables.choose(&mut self.random).cloned()
    }

    fn column(&mut self) -> Option<(String, TableColumn)> {
        let (name, table) = self.table()?;
        Some((name, table.columns.choose(&mut self.random)?.clone()))
    }

    fn next_value(&mut self) -> Option<String> {
        Some(format!("nextval({})", literal(&self.existing(|all| &all.sequences)?)))
    }

    fn value(&mut self, column: &TableColumn) -> &'static str {
        match TYPES.iter().find(|(kind, _)| *kind == column.kind) {
            Some((_, values)) if !(column.nullable && self.one_in(6)) => self.pick(values),
            _ => "NULL",
        }
    }

    fn column_definition(&mut self) -> String {
        let (kind, values) = self.pick(&TYPES);
        let definition = match self.random.random_range(0..12) {
            0 => Some("SERIAL".to_owned()),
            1 => {
                let when = self.pick(&["ALWAYS", "BY DEFAULT"]);
                Some(format!("BIGINT GENERATED {when} AS IDENTITY ({})", self.pick(&SEQUENCE_OPTIONS)))
            }
            2 => self.next_value().map(|call| format!("BIGINT DEFAULT {call}")),
            3 => self.next_value().map(|call| format!("VARCHAR DEFAULT ('n' || {call})")),
            4 => self.existing(|all| &all.types),
            5 => Some("INTEGER DEFAULT length(uuid()::VARCHAR)".to_owned()),
            6 => Some(format!("{kind} NOT NULL DEFAULT {}", self.pick(&values))),
            7 => Some("BIGINT GENERATED ALWAYS AS (id * 2)".to_owned()),
            _ => None,
        };
        definition.unwrap_or_else(|| kind.to_owned())
    }

    fn create_table(&mut self) -> String {
        let id = self.pick(&["SERIAL PRIMARY KEY", "SERIAL", "INTEGER PRIMARY KEY", "INTEGER CHECK (id <> 40)"]);
        let (first, count) = (self.random.random_range(0..3), self.random.random_range(1..5));
        let columns = COLUMNS[first..].iter().take(count).map(|name| format!("{name} {}", self.column_definition()));
        let columns = columns.collect::<Vec<_>>().join(", ");
        let layout = self.pick(&["", "", "PARTITIONED BY (id)", "WITH (replicated)", "WITH (sort_key = 'id')"]);
        let replace = self.pick(&["", "", "OR REPLACE"]);
        format!("CREATE {replace} TABLE {} (id {id}, {columns}) {layout}", self.name(&RELATIONS))
    }

    fn insert(&mut self) -> Option<String> {
        let (name, table) = self.table()?;
        let is_given =
            |column: &&TableColumn| column.generated.is_none() && (column.default.is_none() || self.one_in(6));
        let columns: Vec<_> = table.columns.iter().filter(is_given).collect();
        if columns.is_empty() {
            return Some(format!("INSERT INTO {name} DEFAULT VALUES RETURNING *"));
        }
        // Which rows of a statement stay after a duplicate key depends on the partitions.
        let has_key = table.definition.as_ref().is_some_and(|sql| sql.contains("PRIMARY KEY"));
        let conflict = if has_key { self.pick(&["", "OR REPLACE", "OR IGNORE"]) } else { "" };
        let count = if has_key && conflict.is_empty() { 1 } else { self.random.random_range(1..5) };
        let row = |_| format!("({})", columns.iter().map(|column| self.value(column)).collect::<Vec<_>>().join(", "));
        let values = (0..count).map(row).collect::<Vec<_>>().join(", ");
        let columns = columns.iter().map(|column| quote(&column.name)).collect::<Vec<_>>().join(", ");
        Some(format!("INSERT {conflict} INTO {name} ({columns}) VALUES {values}"))
    }

    fn change_rows(&mut self) -> Option<String> {
        let (table, column) = self.column()?;
        let (name, value) = (quote(&column.name), self.value(&column));
        let some = format!("hash({name}::VARCHAR) % 2 = {}", self.pick(&[0, 1]));
        Some(match self.random.random_range(0..8) {
            0 => format!("TRUNCATE {table}"),
            1 => format!("CREATE TABLE {} AS FROM {table}", self.name(&RELATIONS)),
            2..5 => format!("DELETE FROM {table} WHERE {some}"),
            _ => format!("UPDATE {table} SET {name} = {value} WHERE {some}"),
        })
    }

    fn alter_table(&mut self) -> Option<String> {
        let (table, column) = self.column()?;
        let (name, other, (kind, values)) = (quote(&column.name), self.pick(&COLUMNS), self.pick(&TYPES));
        let change = match self.random.random_range(0..14) {
            0 => format!("ADD COLUMN {other} {kind}"),
            1 => format!("ADD COLUMN {other} {kind} DEFAULT {}", self.pick(&values)),
            2 => format!("DROP COLUMN {name}"),
            3 | 4 => format!("RENAME COLUMN {name} TO {other}"),
            5 => format!("ALTER {name} TYPE VARCHAR"),
            6 => format!("ALTER {name} SET DEFAULT {}", self.value(&column)),
            7 => format!("ALTER {name} SET DEFAULT {}", self.next_value()?),
            8 => format!("ALTER {name} {}", self.pick(&["DROP DEFAULT", "SET NOT NULL", "DROP NOT NULL"])),
            9 | 10 => format!("RENAME TO {}", self.pick(&RELATIONS)),
            11 => format!("SET SCHEMA {}", self.pick(&SCHEMAS)),
            12 => format!("SET (sort_key = {})", literal(&name)),
            _ => format!("SET (retention = '90 years', retention_column = {})", literal(&column.name)),
        };
        Some(format!("ALTER TABLE {table} {change}"))
    }

    /// The settings of a script, and how its statement writes the name of an object: often without the schema.
    fn in_scope(&mut self, name: &str) -> (String, String) {
        let zone = self.pick(&["", "", "SET TimeZone = 'Europe/Berlin';"]);
        match name.split_once('.').filter(|_| self.one_in(2)) {
            Some((schema, bare)) => (format!("{zone} SET search_path = {};", literal(schema)), bare.to_owned()),
            None => (zone.to_owned(), name.to_owned()),
        }
    }

    /// The settings of a script, and a query with the one column `n`.
    fn query(&mut self) -> Option<(String, String)> {
        let (source, call) = match self.random.random_range(0..6) {
            0 | 1 => (self.existing(|all| &all.views)?, ""),
            2 => (self.existing(|all| &all.table_macros)?, "(1)"),
            _ => (self.table()?.0, ""),
        };
        let (settings, source) = self.in_scope(&source);
        let function = self.existing(|all| &all.macros).filter(|_| self.one_in(2)).unwrap_or_default();
        let offset = self.random.random_range(0..1000);
        Some((settings, format!("SELECT {function}(count(*)) + {offset} AS n FROM {source}{call}")))
    }

    fn create_view(&mut self) -> Option<String> {
        let (name, replace) = (self.name(&RELATIONS), self.pick(&["", "OR REPLACE"]));
        if self.one_in(4) {
            let (table, column) = self.column()?;
            let ((settings, table), column) = (self.in_scope(&table), quote(&column.name));
            let options = self.pick(&["", "WITH (keep_history)"]);
            let query = format!("SELECT count(*) AS n, {column} IS NULL AS missing FROM {table} GROUP BY ALL");
            return Some(format!("{settings} CREATE {replace} MATERIALIZED VIEW {name} {options} AS {query}"));
        }
        let (settings, query) = self.query()?;
        Some(if self.one_in(4) {
            format!("{settings} CREATE {replace} MATERIALIZED VIEW {name} WITH (refresh = 'manual') AS {query}")
        } else {
            format!("{settings} CREATE {replace} VIEW {name} {} AS {query} -- why", self.pick(&["", "(n)"]))
        })
    }

    fn create_macro(&mut self) -> Option<String> {
        let create = format!("CREATE OR REPLACE MACRO {}", self.name(&OBJECTS));
        Some(match self.random.random_range(0..4) {
            0 => format!("{create}(k, step := {}) AS k + step", self.random.random_range(1..9)),
            1 => format!("{create}(k BIGINT) AS k * 3, (k, l) AS k * l"),
            _ => {
                let ((settings, query), is_table) = (self.query()?, self.one_in(2));
                let body = if is_table { format!("TABLE {query}") } else { format!("k + ({query})") };
                format!("{settings} {create}(k) AS {body}")
            }
        })
    }

    fn object(&mut self) -> Option<(&'static str, String)> {
        Some(match self.random.random_range(0..6) {
            0 => ("TABLE", self.table()?.0),
            1 => ("VIEW", self.existing(|all| &all.views)?),
            2 => ("SEQUENCE", self.existing(|all| &all.sequences)?),
            3 => ("TYPE", self.existing(|all| &all.types)?),
            4 => ("MACRO", self.existing(|all| &all.macros)?),
            _ => ("MACRO TABLE", self.existing(|all| &all.table_macros)?),
        })
    }

    fn comment(&mut self) -> Option<String> {
        let (kind, name) = match self.random.random_range(0..8) {
            0 => ("SCHEMA", self.pick(&SCHEMAS).to_owned()),
            1 => ("COLUMN", format!("{}.n", self.existing(|all| &all.views)?)),
            2 => self.column().map(|(table, column)| ("COLUMN", format!("{table}.{}", quote(&column.name))))?,
            _ => self.object()?,
        };
        Some(format!("COMMENT ON {kind} {name} IS {}", self.pick(&COMMENTS)))
    }

    fn drop_or_rename(&mut self) -> Option<String> {
        Some(match self.object()? {
            ("VIEW", name) if self.one_in(2) => format!("ALTER VIEW {name} RENAME TO {}", self.pick(&RELATIONS)),
            (kind, name) => format!("DROP {kind} {name}"),
        })
    }
}
