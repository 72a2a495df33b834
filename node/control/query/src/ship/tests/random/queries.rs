//! SELECTs of random statements, with all of their clauses.

use rand::seq::SliceRandom;

use super::generator::Generator;
use super::sources::{GROUPABLE, Sources, all, unambiguous, unique};

const SET_OPERATIONS: &[&str] =
    &["UNION ALL", "UNION ALL", "UNION ALL", "UNION", "INTERSECT", "INTERSECT ALL", "EXCEPT", "EXCEPT ALL"];

/// What is defined about the order of a query's rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// The query has no ORDER BY.
    None,
    Partial,
    Total,
}

pub(crate) struct Query {
    pub sql: String,
    /// The names and kinds of the columns. In the outermost query, a name may be empty.
    pub columns: Vec<(String, char)>,
    /// See [`super::sources::Relation::unique`].
    pub unique: Vec<String>,
    pub order: Order,
}

/// An item of a select list.
struct Item {
    sql: String,
    /// Its alias, or an empty text.
    name: String,
    kind: char,
}

fn select_list(items: &[Item]) -> String {
    items.iter().map(|item| item.sql.as_str()).collect::<Vec<_>>().join(", ")
}

fn columns(items: Vec<Item>) -> Vec<(String, char)> {
    items.into_iter().map(|item| (item.name, item.kind)).collect()
}

impl Generator {
    /// If the query is nested, all of its columns get names. `kinds` are the kinds of its columns, if they are given.
    pub(crate) fn query(&mut self, is_nested: bool, kinds: Option<&[char]>) -> Query {
        if kinds.is_none() && self.left > 0 && self.chance(15) {
            return self.set_operation(is_nested);
        }
        let joins = self.one(if is_nested { &[0, 0, 0, 0, 0, 1] } else { &[0, 0, 1, 1, 1, 2] });
        let mut from = self.sources(joins);
        self.scopes.push(from.relations.clone());
        for _ in 0..self.one(&[0, 0, 1, 1, 2]) {
            let depth = self.one(&[0, 0, 1]);
            from.conditions.push(self.condition(depth));
        }
        let is_whole = from.relations.iter().all(|relation| relation.is_whole);
        let query = match self.below(100) {
            0..45 => self.grouped(&from, kinds, is_nested),
            45..58 if kinds.is_none() && is_whole => self.starred(from, is_nested),
            _ => self.plain(from, kinds, is_nested),
        };
        self.scopes.pop();
        query
    }

    fn some_kinds(&mut self) -> Vec<char> {
        let mut kinds: Vec<char> = "iiiinnfttddsrl".chars().filter(|kind| self.has(*kind)).collect();
        if kinds.is_empty() {
            kinds.push('i');
        }
        (0..self.one(&[1, 1, 2, 2, 3])).map(|_| self.one(&kinds)).collect()
    }

    /// Adds an item to a select list. Its alias may be the name of a column.
    fn add_item(&mut self, items: &mut Vec<Item>, expression: String, kind: char, is_nested: bool) {
        if !is_nested && self.chance(35) {
            return items.push(Item { sql: expression, name: String::new(), kind });
        }
        let columns = self.scopes.last().into_iter().flat_map(|scope| all(scope)).map(|(_, name, _)| name);
        let mut free: Vec<String> =
            ["n", "m", "total", "x", "y", "z", "\"Net Price\""].into_iter().chain(columns).map(str::to_owned).collect();
        free.retain(|name| items.iter().all(|item| item.name != *name));
        let name = self.one(&free);
        items.push(Item { sql: format!("{expression} AS {name}"), name, kind });
    }

    fn plain(&mut self, mut from: Sources, kinds: Option<&[char]>, is_nested: bool) -> Query {
        let mut items = Vec::new();
        for kind in kinds.map_or_else(|| self.some_kinds(), <[char]>::to_vec) {
            let value = self.value(kind, 2);
            self.add_item(&mut items, value, kind, is_nested);
        }
        if kinds.is_none() && self.chance(15) {
            let window = self.window();
            self.add_item(&mut items, window, 'i', is_nested);
        }
        if !items[0].name.is_empty() && GROUPABLE.contains(items[0].kind) && self.chance(5) {
            // If no column has this name, it means the item.
            from.conditions.push(format!("{} IS NOT NULL", items[0].name));
        }
        let (shown, unique) = (select_list(&items), unique(&from.relations));
        let is_exact = items.iter().all(|item| item.kind != 'r');
        match self.below(100) {
            0..12 if is_exact => self.ordered(format!("SELECT DISTINCT {shown} {from}"), columns(items), "", is_nested),
            12..20 if !unique.is_empty() => {
                let (key, by) = (self.key().0, self.key().0);
                let order = format!("{key}, {by}{}, {unique}", self.direction());
                let sql = format!("SELECT DISTINCT ON ({key}) {shown} {from} ORDER BY {order}");
                Query { sql, columns: columns(items), unique: Vec::new(), order: Order::Partial }
            }
            20..35 => {
                let few = format!("{} {}", self.window(), self.one(&["= 1", "<= 2", "> 3"]));
                let sql = format!("SELECT {shown} {from} QUALIFY {few}");
                self.ordered(sql, columns(items), &unique, is_nested)
            }
            _ => self.ordered(format!("SELECT {shown} {from}"), columns(items), &unique, is_nested),
        }
    }

    /// A query that selects `*`.
    fn starred(&mut self, from: Sources, is_nested: bool) -> Query {
        let mut columns = unambiguous(&from.relations);
        if columns.len() < 2 {
            return self.plain(from, None, is_nested);
        }
        let (changed, kind) = self.one(&columns);
        let star = match self.below(100) {
            0..20 => {
                columns.retain(|(name, _)| *name != changed);
                format!("* EXCLUDE ({changed})")
            }
            20..35 if GROUPABLE.contains(kind) => format!("* REPLACE ({} AS {changed})", self.value(kind, 1)),
            35..45 if columns.iter().all(|(name, _)| name != "renamed") => {
                let renamed = columns.iter_mut().filter(|(name, _)| *name == changed);
                renamed.for_each(|(name, _)| "renamed".clone_into(name));
                format!("* RENAME ({changed} AS renamed)")
            }
            _ => "*".to_owned(),
        };
        let mut sql = format!("SELECT {star} {from}");
        if self.chance(20) {
            sql = format!("{sql} QUALIFY {} = 1", self.window());
        }
        let (by, last) = (self.key().0, unique(&from.relations));
        let order = match self.below(100) {
            0..15 => {
                sql = format!("{sql} ORDER BY {by}");
                Order::Partial
            }
            15..30 if !last.is_empty() => {
                sql = format!("{sql} ORDER BY {by}, {last} LIMIT {}", self.below(30));
                Order::Total
            }
            _ => Order::None,
        };
        let mut unique: Vec<String> = from.relations.iter().flat_map(|relation| relation.unique.clone()).collect();
        let is_there = |name: &String| columns.iter().any(|(known, _)| known == name);
        if last.is_empty() || star != "*" || !unique.iter().all(is_there) {
            unique.clear();
        }
        Query { sql, columns, unique, order }
    }

    fn grouped(&mut self, from: &Sources, kinds: Option<&[char]>, is_nested: bool) -> Query {
        let mut keys: Vec<(String, char)> = Vec::new();
        for _ in 0..self.one(&[0, 1, 1, 1, 2, 2]) {
            let (mut key, mut kind) = self.key();
            let constant = self.constant(kind);
            match self.below(12) {
                0 => key = format!("coalesce({key}, {constant})"),
                1 => key = format!("nullif({key}, {constant})"),
                2 => (key, kind) = (format!("({key} IS NULL)"), 'b'),
                _ => {}
            }
            if keys.iter().all(|(known, _)| *known != key) {
                keys.push((key, kind));
            }
        }
        let (way, mut items) = (self.below(100), Vec::new());
        for (key, kind) in &keys {
            if kinds.is_none() && (way < 20 || self.chance(85)) {
                self.add_item(&mut items, key.clone(), *kind, is_nested);
            }
        }
        let texts: Vec<&str> = keys.iter().map(|(key, _)| key.as_str()).collect();
        let list = texts.join(", ");
        let by = match way {
            _ if texts.is_empty() => self.one(&["", "", "", " GROUP BY ()"]).to_owned(),
            0..10 if !items.is_empty() => " GROUP BY ALL".to_owned(),
            10..20 if !items.is_empty() => {
                let place = |(place, item): (i32, &Item)| {
                    if item.name.is_empty() { place.to_string() } else { item.name.clone() }
                };
                format!(" GROUP BY {}", (1..).zip(&items).map(place).collect::<Vec<_>>().join(", "))
            }
            20..30 => format!(" GROUP BY {} ({list})", self.one(&["ROLLUP", "CUBE"])),
            30..35 => format!(" GROUP BY GROUPING SETS (({list}), ({}), ())", texts[0]),
            _ => format!(" GROUP BY {list}"),
        };
        self.groups = Some(keys.clone());
        for kind in kinds.map_or_else(|| self.some_kinds(), <[char]>::to_vec) {
            let value = self.value(kind, 1);
            self.add_item(&mut items, value, kind, is_nested);
        }
        if kinds.is_none() && self.chance(8) {
            let window = self.window();
            self.add_item(&mut items, window, 'i', is_nested);
        }
        let having = if self.chance(20) { format!(" HAVING {}", self.condition(0)) } else { String::new() };
        // Several grouping sets may have equal keys. And in ORDER BY, a name means a result column first.
        let is_clear = !(20..35).contains(&way) && items.iter().all(|item| !texts.contains(&item.name.as_str()));
        let sql = format!("SELECT {} {from}{by}{having}", select_list(&items));
        let query = self.ordered(sql, columns(items), if is_clear { &list } else { "" }, is_nested);
        self.groups = None;
        query
    }

    fn set_operation(&mut self, is_nested: bool) -> Query {
        self.left -= 1;
        let kinds: Vec<char> =
            (0..self.one(&[1, 1, 2, 3])).map(|_| self.one(&['i', 'i', 'n', 't', 't', 'd', 's'])).collect();
        let Query { mut sql, columns, order, .. } = self.query(true, Some(&kinds));
        if order != Order::None {
            sql = format!("({sql})");
        }
        for _ in 0..self.one(&[1, 1, 1, 2]) {
            let part = self.query(true, Some(&kinds));
            let how = self.one(SET_OPERATIONS);
            sql = match part.order {
                Order::None => format!("{sql} {how} {}", part.sql),
                _ => format!("{sql} {how} ({})", part.sql),
            };
        }
        self.ordered(sql, columns, "", is_nested)
    }

    fn direction(&mut self) -> &'static str {
        self.one(&["", "", " DESC", " NULLS FIRST", " DESC NULLS LAST"])
    }

    /// May add an ORDER BY, and a LIMIT if the order is total. `unique` are expressions that together are different in
    /// each row, or an empty text.
    fn ordered(&mut self, mut sql: String, columns: Vec<(String, char)>, unique: &str, is_nested: bool) -> Query {
        let may_sort = columns.iter().all(|(_, kind)| *kind != 'r');
        // Nested queries have an order less often.
        let order = match self.below(if is_nested { 200 } else { 100 }) {
            0..25 if !unique.is_empty() => format!("{}{}, {unique}", self.key().0, self.direction()),
            0..40 if may_sort => format!("ALL{}", self.direction()),
            40..60 if may_sort => {
                let mut all = Vec::new();
                for (place, (name, _)) in (1..).zip(&columns) {
                    let by = if name.is_empty() || self.chance(50) { place.to_string() } else { name.clone() };
                    all.push(by + self.direction());
                }
                all.shuffle(&mut self.random);
                all.join(", ")
            }
            _ => return Query { sql, columns, unique: Vec::new(), order: Order::None },
        };
        sql = format!("{sql} ORDER BY {order}");
        if self.chance(60) {
            sql = format!("{sql} LIMIT {}{}", self.one(&[1, 3, 5, 10, 20]), self.one(&["", "", " OFFSET 2"]));
        }
        Query { sql, columns, unique: Vec::new(), order: Order::Total }
    }
}
