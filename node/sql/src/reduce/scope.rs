//! Resolves the names in a query to columns.

use std::collections::BTreeSet;

use raftduck_model::table::Table;
use serde_json::{Value, json};

use super::merge::is_plain;
use super::source::can_evaluate;
use super::table_refs::TableRefs;
use crate::tree::{alias, column_name, index_of_alias, list, nodes, set, text, texts, try_map, visit_mut, with};

pub(super) struct Column {
    /// In lower case. Empty if the column has no name that could be used without its relation.
    pub name: String,
    /// Columns with the same id always have the same value in a row, for example a table's column and the same column
    /// selected by a subquery.
    pub id: usize,
    /// Whether the unqualified name refers to this column. If USING joins two columns, this is true for only one of
    /// them.
    pub unqualified: bool,
}

/// A relation in a FROM clause.
pub(super) struct Relation {
    /// In lower case.
    pub alias: String,
    pub columns: Vec<Column>,
    /// Whether there may be further columns, whose names are unknown.
    pub open: bool,
}

impl Relation {
    /// A table in a FROM clause. `first` is the id of its first column.
    pub(crate) fn of(table: &Table, node: &Value, first: usize) -> Self {
        let columns = table.columns.iter().zip(first..);
        let columns =
            columns.map(|(column, id)| Column { name: column.name.to_ascii_lowercase(), id, unqualified: true });
        let mut relation = Self { alias: alias(node, &table.name), columns: columns.collect(), open: false };
        relation.renamed(list(node, "column_name_alias"));
        relation
    }

    /// Renames the columns as in `AS x(a, b)`.
    pub(crate) fn renamed(&mut self, names: &[Value]) {
        for (column, name) in self.columns.iter_mut().zip(names) {
            column.name = name.as_str().unwrap_or_default().to_ascii_lowercase();
        }
    }

    fn column(&self, name: &str) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(move |column| !name.is_empty() && column.name == name)
    }
}

/// What a name refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Resolved {
    /// A column from the FROM clause, with this id.
    Column(usize),
    /// A field of a column, or a whole row as one value.
    Part,
    /// A selected expression with this alias.
    Alias,
    /// Nothing in this query.
    NotFound,
    /// Ambiguous or unknown.
    Ambiguous,
}

/// The maximum total length of the texts in an expression that replaces its alias, since the alias may be used many
/// times.
const COPIED_BYTES: usize = 1 << 10;

/// Keywords that are functions unless the nearest query has a column with this name.
#[rustfmt::skip]
const KEYWORDS: [&str; 11] = [
    "current_catalog", "current_date", "current_role", "current_schema", "current_time", "current_timestamp",
    "current_user", "localtime", "localtimestamp", "session_user", "user",
];

/// Whether a column reference is such a keyword.
pub(super) fn is_keyword(reference: &Value) -> bool {
    let is_it = |name: &str| KEYWORDS.iter().any(|word| name.eq_ignore_ascii_case(word));
    matches!(list(reference, "column_names"), [Value::String(name)] if is_it(name))
}

/// The column to which a reference refers, in the innermost scope that knows its name. The last scope is the innermost.
/// None if that is not certain.
pub(super) fn column_in(scopes: &[Scope], reference: &Value) -> Option<usize> {
    let seen = if is_keyword(reference) { 1 } else { scopes.len() };
    let scope = scopes.iter().rev().take(seen).find(|scope| scope.find(reference) != Resolved::NotFound)?;
    scope.column(reference)
}

/// The names that can be used in one query.
#[derive(Default)]
pub(super) struct Scope {
    pub relations: Vec<Relation>,
    /// The aliases of the selected expressions, in lower case.
    pub aliases: BTreeSet<String>,
}

impl Scope {
    /// The names in a query, given the relations of its FROM clause.
    pub(crate) fn of(query: &Value, relations: Vec<Relation>) -> Self {
        let items = list(query, "select_list").iter().map(|item| text(item, "alias"));
        let aliases = items.filter(|alias| !alias.is_empty()).map(str::to_ascii_lowercase).collect();
        Self { relations, aliases }
    }

    /// Applies the USING of a join between the relations before `middle` and the others. Afterwards, each of its names
    /// refers to the left side's column if it is unqualified, or to the right side's column in a RIGHT JOIN.
    ///
    /// Returns each name with its two columns, or with `None` if a side has no such column or several. In that case,
    /// and in a FULL JOIN, the unqualified name refers to neither side's column.
    pub(crate) fn join_using(&mut self, join: &Value, middle: usize) -> Vec<(String, Option<[usize; 2]>)> {
        let stays = match text(join, "join_type") {
            "INNER" | "LEFT" | "SEMI" | "ANTI" => Some(0),
            "RIGHT" => Some(1),
            _ => None,
        };
        let names = texts(join, "using_columns").map(str::to_ascii_lowercase);
        let joined = names.map(|name| {
            let mut sides = [Vec::new(), Vec::new()];
            for (place, relation) in self.relations.iter_mut().enumerate() {
                let found = relation.columns.iter_mut().filter(|column| column.unqualified && column.name == name);
                sides[usize::from(place >= middle)].extend(found);
            }
            let both = match sides.each_ref().map(Vec::as_slice) {
                [[left], [right]] => Some([left.id, right.id]),
                _ => None,
            };
            for (side, columns) in sides.into_iter().enumerate() {
                columns.into_iter().for_each(|column| column.unqualified = both.is_some() && stays == Some(side));
            }
            (name, both)
        });
        joined.collect()
    }

    /// What a column reference refers to. Columns have precedence over aliases.
    pub(crate) fn find(&self, reference: &Value) -> Resolved {
        let names: Vec<String> = texts(reference, "column_names").map(str::to_ascii_lowercase).collect();
        let is_open = self.relations.iter().any(|relation| relation.open);
        let nowhere = if is_open { Resolved::Ambiguous } else { Resolved::NotFound };
        match names.as_slice() {
            [name] => match self.unqualified(name).as_slice() {
                [column] => Resolved::Column(*column),
                [] if self.relations.iter().any(|relation| relation.alias == *name) => Resolved::Part,
                [] if self.aliases.contains(name) => Resolved::Alias,
                [] => nowhere,
                _ => Resolved::Ambiguous,
            },
            [of, name, rest @ ..] => {
                let named: Vec<&Relation> = self.relations.iter().filter(|relation| relation.alias == *of).collect();
                // The first name could be a column, and the second one its field.
                match (named.as_slice(), self.unqualified(of).len()) {
                    ([relation], columns) => {
                        match relation.column(name).map(|column| column.id).collect::<Vec<_>>().as_slice() {
                            // A relation's column has precedence over such a field.
                            [column] if rest.is_empty() => Resolved::Column(*column),
                            [_] if columns == 0 => Resolved::Part,
                            _ => Resolved::Ambiguous,
                        }
                    }
                    ([], 1) => Resolved::Part,
                    ([], 0) if self.aliases.contains(of) => Resolved::Alias,
                    ([], 0) => nowhere,
                    _ => Resolved::Ambiguous,
                }
            }
            [] => Resolved::Ambiguous,
        }
    }

    /// The column to which a reference refers, if that is certain.
    pub(crate) fn column(&self, reference: &Value) -> Option<usize> {
        match self.find(reference) {
            Resolved::Column(id) if text(reference, "class") == "COLUMN_REF" => Some(id),
            _ => None,
        }
    }

    /// The column to which an unqualified name refers in ORDER BY, if it refers to another one in the rest of the
    /// query, or is ambiguous there. If the query selects exactly one column with this name, ORDER BY uses that one.
    pub(crate) fn ordered_by(&self, items: &[Value], reference: &Value) -> Option<usize> {
        let [Value::String(name)] = list(reference, "column_names") else { return None };
        let lower = name.to_ascii_lowercase();
        let name = lower.as_str();
        let shown = |item: &Value| -> Vec<usize> {
            if text(item, "class") == "STAR" {
                let columns = self.columns_of_star(item).into_iter();
                return columns.filter(|column| column.name == name).map(|column| column.id).collect();
            }
            let is_it = text(item, "alias").is_empty() && column_name(item).eq_ignore_ascii_case(name);
            self.column(item).filter(|_| is_it).into_iter().collect()
        };
        match items.iter().flat_map(shown).collect::<Vec<_>>().as_slice() {
            [only] if self.column(reference) != Some(*only) => Some(*only),
            _ => None,
        }
    }

    /// The columns that a star selects: all, or those of one relation.
    pub(crate) fn columns_of_star(&self, star: &Value) -> Vec<&Column> {
        let of = text(star, "relation_name").to_ascii_lowercase();
        let relations = self.relations.iter().filter(|relation| of.is_empty() || relation.alias == of);
        let columns = relations.flat_map(|relation| &relation.columns);
        columns.filter(|column| column.unqualified || !of.is_empty()).collect()
    }

    /// Whether an unqualified name refers to a column.
    pub(crate) fn has(&self, name: &str) -> bool {
        !self.unqualified(&name.to_ascii_lowercase()).is_empty()
    }

    /// Whether an expression reads only these columns, and has the same value on a store as in the statement.
    pub(crate) fn can_evaluate(&self, value: &Value) -> bool {
        can_evaluate(value, &|reference| self.column(reference).is_some())
    }

    /// Whether two expressions have the same value. Their positions and the way in which they name a column do not
    /// matter.
    pub(crate) fn are_equivalent(&self, one: &Value, other: &Value) -> bool {
        match (one, other) {
            (Value::Array(one), Value::Array(other)) => {
                one.len() == other.len() && one.iter().zip(other).all(|(one, other)| self.are_equivalent(one, other))
            }
            (Value::Object(fields), Value::Object(others)) => {
                // Most pairs differ here already, and all pairs are compared.
                let kinds = [one, other].map(|value| (text(value, "class"), text(value, "function_name")));
                if kinds[0] != kinds[1] {
                    return false;
                }
                let columns = [one, other].map(|value| self.column(value).filter(|_| kinds[0].0 == "COLUMN_REF"));
                if let [Some(one), Some(other)] = columns {
                    return one == other;
                }
                let matters =
                    |name: &String| !matches!(name.as_str(), "alias" | "query_location" | "query_location_length");
                fields.keys().filter(|name| matters(name)).count() == others.keys().filter(|name| matters(name)).count()
                    && fields
                        .iter()
                        .filter(|(name, _)| matters(name))
                        .all(|(name, value)| others.get(name).is_some_and(|other| self.are_equivalent(value, other)))
            }
            (one, other) => one == other,
        }
    }

    /// Replaces aliases in a part of a query's WHERE with the selected expressions. If the query selects `a + 1 AS b`,
    /// then `b > 5` becomes `a + 1 > 5`. Only the query itself can use such aliases. None if an expression cannot be
    /// inserted.
    pub(crate) fn expand_aliases(&self, items: &[Value], value: &Value) -> Option<Value> {
        let is_item = |node: &Value| self.find(node) == Resolved::Alias;
        if text(value, "class") == "COLUMN_REF" && is_item(value) {
            let [Value::String(name)] = list(value, "column_names") else { return None };
            let item = items.get(index_of_alias(items, name)?)?;
            let texts: usize = nodes(item).map(|node| text(node, "text").len()).sum();
            let may_stand = texts <= COPIED_BYTES && is_plain(item) && self.can_evaluate(item);
            return may_stand.then(|| with(item.clone(), [("alias", json!(""))]));
        }
        try_map(value, |field, part| match field {
            // In a subquery, its own columns have precedence. If an alias remains without a meaning, DuckDB refuses the
            // statement, unless it is a keyword.
            "subquery" if nodes(part).any(|node| is_keyword(node) && is_item(node)) => None,
            "subquery" => Some(part.clone()),
            _ => self.expand_aliases(items, part),
        })
    }

    fn unqualified(&self, name: &str) -> Vec<usize> {
        let columns = self.relations.iter().flat_map(|relation| relation.column(name));
        columns.filter(|column| column.unqualified).map(|column| column.id).collect()
    }
}

/// Replaces aliases in the WHERE of every query whose tables' columns are known. Stores can then use these conditions
/// to filter rows.
pub(super) fn expand_where_aliases(table_refs: &TableRefs<'_>, tree: &mut Value) {
    visit_mut(tree, &mut |query| {
        let mut relations = Vec::new();
        if text(query, "type") == "SELECT_NODE" && gather(table_refs, &query["from_table"], &mut relations) {
            let scope = Scope::of(query, relations);
            if !scope.aliases.is_empty()
                && let Some(condition) = scope.expand_aliases(list(query, "select_list"), &query["where_clause"])
            {
                set(query, "where_clause", condition);
            }
        }
    });
}

/// Adds the tables of a FROM clause. Returns false if it contains anything else.
fn gather(table_refs: &TableRefs<'_>, node: &Value, relations: &mut Vec<Relation>) -> bool {
    if text(node, "type") == "JOIN" {
        return ["left", "right"].into_iter().all(|side| gather(table_refs, &node[side], relations));
    }
    let first = relations.iter().map(|relation| relation.columns.len()).sum();
    let table = table_refs.table(text(node, "table_name"));
    relations.extend(table.map(|table| Relation::of(table, node, first)));
    table.is_some()
}
