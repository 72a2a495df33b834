//! Generates SELECTs with a defined result: one that does not depend on the order in which the tables have their rows.
//!
//! So there is no LIMIT without a total order, and no aggregate that depends on the order. A statement consists of
//! queries (`queries.rs`), which read relations (`sources.rs`) and evaluate expressions (`expressions.rs`).

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::queries::Order;
use super::sources::Relation;

/// The tables: their columns with types, the columns' kinds (see `expressions.rs`), and a column without duplicates if
/// there is one. The first column is the partition key.
#[rustfmt::skip]
pub(crate) const TABLES: [(&str, &str, &str, &str); 5] = [
    (
        "orders",
        "id BIGINT, customer BIGINT, day DATE, placed TIMESTAMP, weight DOUBLE, note VARCHAR, number INTEGER",
        "iidszui", "number",
    ),
    (
        "item",
        "id INTEGER, part BIGINT, price DECIMAL(9,2), kind VARCHAR, tags VARCHAR[], line BIGINT",
        "iintli", "line",
    ),
    ("customer", "customer BIGINT, name VARCHAR, country INTEGER, since DATE", "itid", ""),
    ("part", "part BIGINT, kind VARCHAR, size INTEGER", "iti", ""),
    (
        "event",
        "kind VARCHAR, customer BIGINT, happened TIMESTAMP, value DOUBLE, data VARCHAR, \
         place STRUCT(x INTEGER,city VARCHAR), seq BIGINT",
        "tisfjoi", "seq",
    ),
];

/// A random statement.
pub(crate) struct Statement {
    pub sql: String,
    /// Whether the order of its rows is defined.
    pub is_ordered: bool,
}

/// A random condition, and the rows that it is for.
pub(crate) struct Filter {
    /// A FROM clause and the beginning of its WHERE.
    pub rows: String,
    pub condition: String,
    /// A select list for these rows.
    pub items: String,
}

/// Makes the same statements from the same seed.
pub(crate) struct Generator {
    pub random: StdRng,
    /// The tables and WITH clauses that a FROM clause can read.
    pub tables: Vec<Relation>,
    /// The relations of the current query and of those around it. The last ones are the innermost.
    pub scopes: Vec<Vec<Relation>>,
    /// The expressions by which the current query groups, with their kinds, while only these and aggregates are valid.
    pub groups: Option<Vec<(String, char)>>,
    /// How many more queries may be nested in the statement.
    pub left: i32,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        let tables = TABLES.map(|(name, columns, kinds, unique)| {
            let names = columns.split(", ").filter_map(|column| column.split(' ').next());
            Relation::new(name, names.zip(kinds.chars()), unique)
        });
        let mut random = StdRng::seed_from_u64(seed);
        let left = *[0, 0, 0, 1, 1, 2, 3].choose(&mut random).unwrap();
        Self { random, tables: tables.into(), scopes: Vec::new(), groups: None, left }
    }

    pub(crate) fn below(&mut self, end: u32) -> u32 {
        self.random.random_range(0..end)
    }

    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn one<T: Clone>(&mut self, of: &[T]) -> T {
        of.choose(&mut self.random).unwrap().clone()
    }

    pub(crate) fn statement(&mut self) -> Statement {
        let mut clauses = Vec::new();
        if self.left > 0 && self.chance(25) {
            // A clause may have the name of a table, and its query then still reads the table.
            for name in self.one(&["recent", "orders", "recent item"]).split(' ') {
                self.left -= 1;
                let query = self.query(true, None);
                clauses.push(format!("{name} AS {}({})", self.one(&["", "", "", "MATERIALIZED "]), query.sql));
                self.tables.retain(|table| table.alias != name);
                let clause = Relation { alias: name.to_owned(), ..query.into() };
                // It is to be read more often than the tables.
                self.tables.extend(vec![clause; 4]);
            }
        }
        let with = if clauses.is_empty() { String::new() } else { format!("WITH {} ", clauses.join(", ")) };
        let is_counted = self.chance(8);
        let query = self.query(is_counted, None);
        if is_counted && query.order == Order::None {
            // Without an order, it is not defined which rows a LIMIT returns, but how many.
            let sql = format!("{with}SELECT count(*) FROM ({} LIMIT {})", query.sql, self.one(&[0, 7, 50]));
            return Statement { sql, is_ordered: true };
        }
        Statement { sql: with + &query.sql, is_ordered: query.order == Order::Total }
    }

    pub(crate) fn filter(&mut self) -> Filter {
        let joins = self.one(&[0, 0, 1, 1, 2]);
        let from = self.sources(joins);
        let and = if from.conditions.is_empty() { "WHERE" } else { "AND" };
        let rows = format!("{from} {and}");
        self.scopes.push(from.relations);
        let items = format!("{} AS a, {} AS b", self.key().0, self.key().0);
        Filter { rows, condition: self.condition(2), items }
    }
}
