//! Compares the queries that are made for views of joins with the views' own, in a plain DuckDB.

use std::collections::BTreeMap;

use raftduck_duckdb::Scratch;
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_model::catalog::Incremental;
use raftduck_model::meta::Meta;
use raftduck_model::{Column, ColumnType, Table, TableId};
use raftduck_sql::materialized::{Rows, partial, probe, with_row_ids};
use raftduck_sql::{ViewContext, split_incremental};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::gather::numbers;
use crate::prepare::checked;

const KEY: &str = "v0123abc";
/// The tables with their columns and numbers of rows.
const TABLES: [(&str, &[&str], u64); 3] = [("f", &["k", "v"], 40), ("a", &["k", "j", "x"], 8), ("b", &["j", "y"], 8)];

/// Each `?` is a join. `f` is the large table.
const JOINS: [(&str, &str); 8] = [
    ("f ? a USING (k) ? b USING (j)", "true"),
    ("f ? a ON f.k = a.k AND x > 1 ? b ON b.j = coalesce(a.j, 1)", "true"),
    ("b ? a USING (j) ? f ON f.k = a.k", "true"),
    ("f ? (a ? b USING (j)) ON f.k = a.k", "true"),
    ("f, a ? b USING (j)", "f.k = a.k"),
    ("a, f, b", "f.k = a.k AND b.j <= a.j"),
    ("f ? a USING (k) ? b USING (j) ? f AS g ON g.k = y", "true"),
    (
        "(SELECT v AS k, w AS v FROM (SELECT k AS w, v FROM f) AS f) AS f \
         ? (SELECT * RENAME (x AS j, j AS x) FROM a) AS a USING (k) ? b USING (j)",
        "true",
    ),
];
const FILTERS: [&str; 4] = ["true", "y IS NULL", "f.v + x > 3", "list_sum(list_transform([x], lambda e: e + y)) > 2"];
const OUTPUTS: [(&str, &str); 4] = [
    ("y, count(*) AS n, sum(f.v * x) AS s, count(DISTINCT x) AS d, max(f.v) AS m", "GROUP BY ALL"),
    ("f.v % 2 AS odd, x, count(y) AS n", "GROUP BY ROLLUP (odd, x) HAVING count(*) > 1"),
    ("count(*) AS n, sum(y) FILTER (f.v > 2) AS s", ""),
    ("f.v, x, y", ""),
];

struct Database {
    plain: PlainDuckDb,
    scratch: Scratch,
    catalog: Meta,
}

impl Database {
    fn new() -> Self {
        let tables = TABLES.iter().zip(1..).map(|((name, columns, _), id)| Table {
            id: TableId(id),
            name: (*name).to_owned(),
            columns: columns.iter().map(|name| Column::new(*name, ColumnType::Integer)).collect(),
            ..Table::default()
        });
        let plain = PlainDuckDb::open_in_memory(256 << 20, 1).unwrap();
        plain.execute("CREATE SCHEMA raftduck_storage").unwrap();
        Self { plain, scratch: Scratch::open().unwrap(), catalog: Meta::from_iter(tables) }
    }

    /// In each table, the row with the `_idx` 0 serves as the new one.
    fn fill(&self, salt: u32) {
        for (name, columns, rows) in TABLES {
            let stored = with_row_ids(self.catalog.table(name).unwrap());
            let value = |column| format!("nullif(hash(i, {salt}, '{name}{column}') % 7, 0)::INTEGER AS {column}");
            let values = Vec::from_iter(columns.iter().map(value)).join(", ");
            let sql = format!(
                "CREATE OR REPLACE TABLE {stored} AS SELECT {values}, 1 AS _part, i AS _idx FROM range({rows}) AS r(i); \
                 CREATE OR REPLACE VIEW {name} AS SELECT * EXCLUDE (_part, _idx) FROM {stored}"
            );
            self.plain.execute(&sql).unwrap();
        }
    }

    fn split(&self, sql: &str, large_table: Option<&str>, rows: [u64; 3]) -> Result<Incremental, String> {
        let (tree, facts) = checked(&self.scratch.parse(sql).unwrap(), &self.catalog).unwrap();
        let all = Vec::from_iter(self.catalog.tables.values().cloned());
        let columns = self.scratch.result_columns(sql, &all).unwrap().unwrap_or_else(|| panic!("refused: {sql}"));
        let names = Vec::from_iter(columns.into_iter().map(|(name, _)| name));
        let tables: BTreeMap<_, _> =
            all.iter().zip(rows).map(|(it, rows)| (it.id, (it.qualified_name(), rows))).collect();
        let context = ViewContext { key: KEY, names: &names, tables: &tables, large_table };
        let split = split_incremental(tree, &facts, &self.catalog, &context)?;
        Ok(split.into_definition(|tree| self.scratch.unparse(&tree.to_json())).unwrap())
    }

    /// The rows of each input that meet the condition for its place.
    fn rows(&self, view: &Incremental, condition: impl Fn(usize) -> String) -> Vec<Rows<'_>> {
        let tables = view.inputs().map(|(name, _)| self.catalog.table_named(name).unwrap());
        tables.enumerate().map(|(place, table)| Rows { table, condition: condition(place) }).collect()
    }

    fn count(&self, query: &str) -> u64 {
        let batches = self.plain.query(&format!("SELECT count(*) FROM ({query})"));
        numbers::<1>(&batches.unwrap_or_else(|error| panic!("{error}: {query}"))[0]).unwrap()[0][0]
    }

    fn are_equal(&self, one: &str, other: &str) -> bool {
        self.count(&format!("(({one}) EXCEPT ALL ({other})) UNION ALL (({other}) EXCEPT ALL ({one}))")) == 0
    }
}

fn generated(random: &mut StdRng) -> String {
    let ((from, condition), (items, groups)) = (JOINS.choose(random).unwrap(), OUTPUTS.choose(random).unwrap());
    let mut from = (*from).to_owned();
    while from.contains('?') {
        from = from.replacen('?', ["JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN"].choose(random).unwrap(), 1);
    }
    format!("SELECT {items} FROM {from} WHERE {condition} AND {} {groups}", FILTERS.choose(random).unwrap())
}

/// Stores the rows that no probe finds, as they were before each joined table got a new row, and computes the others.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn stored_and_computed_rows_of_generated_joins_equal_their_query() {
    const OLD: &str = "_idx > 0";
    let (database, mut random) = (Database::new(), StdRng::seed_from_u64(1));
    let (mut views, mut spared) = (0, 0);
    for _ in 0..150 {
        let sql = generated(&mut random);
        database.fill(random.random_range(0..1_000_000));
        let view = match database.split(&sql, Some("f"), [0; 3]) {
            Ok(view) => view,
            Err(reason) => {
                assert!(reason.contains("optional side"), "{sql}: {reason}");
                continue;
            }
        };
        let outdated = (0..view.joined.len()).map(|grown| {
            let rows = database.rows(&view, |place| match place {
                _ if place <= grown => "true".to_owned(),
                _ if place == grown + 1 => format!("NOT {OLD}"),
                _ => OLD.to_owned(),
            });
            probe(KEY, &view, grown, &rows).map_or("true".to_owned(), |it| format!("_idx IN (SELECT _idx FROM ({it}))"))
        });
        let outdated = Vec::from_iter(outdated).join(" OR ");
        let part = |source: &str, joined: &str| {
            partial(KEY, &view, &database.rows(&view, |place| if place == 0 { source } else { joined }.to_owned()))
        };
        let merged = |parts: &[String]| view.merge.replace(KEY, &format!("({})", parts.join(" UNION ALL ")));
        let read = merged(&[part(&format!("NOT ({outdated})"), OLD), part(&outdated, "true")]);
        assert!(database.are_equal(&read, &sql), "{sql}\n{view:#?}");

        let is_changed = !database.are_equal(&merged(&[part("true", OLD)]), &sql);
        let kept = format!("FROM {} WHERE NOT ({outdated})", with_row_ids(database.catalog.table("f").unwrap()));
        views += 1;
        spared += usize::from(is_changed && database.count(&kept) > 0);
    }
    assert!(views > 80 && spared > 10, "{views} views, of which probes spared rows in {spared}");
}

#[test]
fn the_large_table_is_chosen_by_keys_and_rows_unless_it_is_named() {
    const MANY: u64 = 1_000_000;
    let mut database = Database::new();
    let large = |database: &Database, from: &str, named: Option<&str>, rows: [u64; 3]| {
        let view = database.split(&format!("SELECT count(*) AS n FROM {from}"), named, rows);
        view.map_or_else(|reason| reason, |view| view.source.name)
    };
    for (from, named, rows, expected) in [
        ("a JOIN f USING (k)", None, [9, 3, 0], "f"),
        ("a JOIN f USING (k)", None, [0, 0, 0], "a"),
        ("f LEFT JOIN a USING (k)", None, [0, 50, 0], "f"),
        ("a LEFT JOIN f USING (k)", None, [MANY, 50, 0], "its large table, \"f\", is on the optional side"),
        ("a AS x JOIN f USING (k)", Some("X"), [MANY, 3, 0], "a"),
        ("a JOIN f USING (k)", Some("b"), [0; 3], "large_table names none"),
        ("a FULL JOIN f USING (k)", None, [0; 3], "it has a join other than"),
    ] {
        let found = large(&database, from, named, rows);
        assert!(found.starts_with(expected), "{from}: {found}");
    }
    let dimension = database.catalog.tables.get_mut(&TableId(2)).unwrap();
    dimension.primary_key = vec![dimension.column_id(0)];
    for from in ["a JOIN f USING (k)", "a, f WHERE a.k = v"] {
        assert_eq!(large(&database, from, None, [0, MANY, 0]), "f", "{from}");
    }
}
