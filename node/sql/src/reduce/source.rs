//! Finds the query that reads a table, and those of its conditions that depend only on this table. Stores can check
//! these conditions before they send the table's rows.

use serde_json::Value;

use raftduck_model::ColumnType;
use raftduck_model::table::Table;

use crate::functions::{self, Rule};
use crate::tree::{Tree, alias, is_json_path, list, nodes, text, texts};

/// Functions that a store may run, but that return a different value for each call, or fail.
const NOT_REPEATABLE: &[&str] = &["error", "gen_random_uuid", "random", "uuid", "uuidv4", "uuidv7"];

/// The only query that reads a table, if it does not need all of the table's rows.
pub(super) struct TableQuery<'a> {
    pub table: &'a Table,
    pub query: &'a Value,
    /// The table in the FROM clause of that query.
    pub relation: &'a Value,
    /// Conditions from the query's WHERE and joins. Rows of the table that fail one of them are not needed.
    pub conditions: Vec<&'a Value>,
    /// Unqualified names that refer to columns of other tables.
    others: Vec<&'a str>,
    /// Whether the query belongs to an EXISTS, IN or ANY, which ignore duplicate rows.
    pub is_set: bool,
}

impl<'a> TableQuery<'a> {
    /// None if all rows of the table are needed, or if the statement reads the table several times, because each time
    /// it may need different rows.
    pub(crate) fn find(tree: &'a Tree, table: &'a Table) -> Option<Self> {
        let is_it = |name: &str| name.eq_ignore_ascii_case(&table.name);
        let names = |node: &Value| text(node, "type") == "BASE_TABLE" && is_it(text(node, "table_name"));
        // The query with the table in its FROM clause, and the query of an EXISTS or IN that reads it.
        let (mut times, mut found, mut set) = (0, None, None);
        for node in nodes(&tree.0) {
            if is_it(text(node, "key")) || is_it(text(node, "cte_name")) {
                return None; // a WITH clause has the same name
            }
            times += usize::from(names(node));
            if text(node, "type") == "SELECT_NODE"
                && node["sample"].is_null()
                && let Some(kept) = find_filterable(&node["from_table"], &names)
            {
                found = Some((node, kept));
            }
            let query = &node["subquery"]["node"];
            if matches!(text(node, "subquery_type"), "EXISTS" | "NOT_EXISTS" | "ANY") && names(&query["from_table"]) {
                set = Some(query);
            }
        }
        let (query, mut kept) = found.filter(|_| times == 1)?;
        kept.take_where(query);
        let is_set = set.is_some_and(|set| std::ptr::eq(set, query));
        let FilterableTable { relation, conditions, others, .. } = kept;
        Some(Self { table, query, relation, conditions, others, is_set })
    }

    /// Whether the query reads only this table, has no GROUP BY, and selects rows only by its WHERE.
    pub(crate) fn selects_by_where_only(&self) -> bool {
        self.query["from_table"] == *self.relation
            && ["having", "qualify", "sample"].into_iter().all(|field| self.query[field].is_null())
            && ["group_expressions", "group_sets"].into_iter().all(|field| list(self.query, field).is_empty())
    }

    /// Whether an expression reads only the table's columns, and has the same value on a store as in the statement.
    pub(crate) fn can_evaluate(&self, value: &Value) -> bool {
        can_evaluate(value, &|reference| self.column(reference).is_some())
    }

    /// The column to which a name refers, if that is certain. An unqualified name refers to this table's column first.
    pub(crate) fn column(&self, reference: &Value) -> Option<&'a str> {
        let names: Vec<&str> = texts(reference, "column_names").collect();
        let name = |column: &str| self.table.column(column).map(|(_, column)| column.name.as_str());
        let alias = alias(self.relation, &self.table.name);
        match names.as_slice() {
            [column] => name(column).filter(|name| !self.others.iter().any(|other| other.eq_ignore_ascii_case(name))),
            // This has precedence over a field of a column with the table's name.
            [of, column] if of.eq_ignore_ascii_case(&alias) => name(column),
            _ => None,
        }
    }

    /// The type of the column to which a name refers, if that is certain.
    pub(crate) fn kind(&self, reference: &Value) -> Option<&'a ColumnType> {
        self.table.column(self.column(reference)?).map(|(_, column)| &column.kind)
    }
}

/// Whether an expression reads only columns that `is_known` accepts, and has the same value on a store as in the
/// statement.
pub(super) fn can_evaluate(value: &Value, is_known: &dyn Fn(&Value) -> bool) -> bool {
    nodes(value).all(|node| match text(node, "class") {
        "COLUMN_REF" => is_known(node),
        "FUNCTION" => is_deterministic(node),
        "LAMBDA" => is_json_path(node),
        "" | "BETWEEN" | "CASE" | "CAST" | "COMPARISON" | "CONJUNCTION" | "CONSTANT" | "OPERATOR" | "TYPE" => true,
        _ => false,
    })
}

/// Whether a store may run a function, and the function always returns the same value for the same arguments.
pub(super) fn is_deterministic(call: &Value) -> bool {
    let name = text(call, "function_name").to_ascii_lowercase();
    // In `column.function()`, the tree has the column as the function's schema.
    let is_plain = matches!(text(call, "schema"), "" | "main" | "pg_catalog");
    is_plain && functions::rule_of_call(call) == Rule::Store && !NOT_REPEATABLE.contains(&name.as_str())
}

/// The conditions in a WHERE or ON that are combined with AND.
pub(super) fn conditions(clause: &Value) -> Vec<&Value> {
    match text(clause, "type") {
        "CONJUNCTION_AND" => list(clause, "children").iter().flat_map(conditions).collect(),
        _ if clause.is_object() => vec![clause],
        _ => Vec::new(),
    }
}

/// Whether a query reads the table `name` in its own FROM clause, and does not need those of its rows that fail
/// `condition`. That is one of the query's conditions, or one of its joins, which stands for the condition of its
/// USING.
///
/// Without a condition: whether the query does not need rows of the table that only lead to unneeded result rows.
pub(super) fn may_filter_rows(query: &Value, name: &str, condition: Option<&Value>) -> bool {
    let is_it =
        |node: &Value| text(node, "type") == "BASE_TABLE" && text(node, "table_name").eq_ignore_ascii_case(name);
    let kept = find_filterable(&query["from_table"], &is_it).filter(|_| query["sample"].is_null());
    let Some(mut kept) = kept else { return false };
    let Some(condition) = condition else { return kept.is_open };
    kept.take_where(query);
    kept.conditions.iter().chain(&kept.joins).any(|own| std::ptr::eq(*own, condition))
}

/// Finds the subquery with this query in a FROM clause, and the conditions for its rows. None if all rows are needed.
pub(super) fn filtered_subquery<'a>(tree: &'a Value, query: &Value) -> Option<FilterableTable<'a>> {
    let is_it = |node: &Value| std::ptr::eq(&node["subquery"]["node"], query);
    let mut readers = nodes(tree).filter(|node| text(node, "type") == "SELECT_NODE" && node["sample"].is_null());
    readers.find_map(|reader| {
        let mut kept = find_filterable(&reader["from_table"], &is_it)?;
        kept.take_where(reader);
        Some(kept)
    })
}

/// A table or subquery in a FROM clause whose rows can be filtered before the joins.
pub(super) struct FilterableTable<'a> {
    relation: &'a Value,
    /// The conditions for the filter that come from joins. [`FilterableTable::take_where`] adds those from the WHERE.
    pub conditions: Vec<&'a Value>,
    /// The joins that contain these conditions.
    joins: Vec<&'a Value>,
    /// Unqualified names that refer to other columns because of a join with USING.
    others: Vec<&'a str>,
    /// Whether conditions in the WHERE can be used too. They cannot if rows of other tables are kept because they have
    /// no match in this table, as in a LEFT JOIN: with fewer rows here, more of those would be kept.
    is_open: bool,
}

impl<'a> FilterableTable<'a> {
    fn take_where(&mut self, query: &'a Value) {
        if self.is_open {
            self.conditions.extend(conditions(&query["where_clause"]));
        }
    }

    /// The name of the column to which a reference refers, if it is a column of this subquery.
    pub(crate) fn column<'v>(&self, reference: &'v Value) -> Option<&'v str> {
        match texts(reference, "column_names").collect::<Vec<_>>().as_slice() {
            [column] if !self.others.iter().any(|other| other.eq_ignore_ascii_case(column)) => Some(*column),
            [of, column] if of.eq_ignore_ascii_case(text(self.relation, "alias")) => Some(*column),
            _ => None,
        }
    }
}

/// Finds a table or subquery in a FROM clause. None if it is not there, or if the result depends on the number or order
/// of its rows, as with a sample.
fn find_filterable<'a>(from: &'a Value, is_it: &dyn Fn(&Value) -> bool) -> Option<FilterableTable<'a>> {
    if !from["sample"].is_null() {
        return None;
    }
    if text(from, "type") != "JOIN" {
        return (is_it(from) && list(from, "column_name_alias").is_empty()).then(|| FilterableTable {
            relation: from,
            conditions: Vec::new(),
            joins: Vec::new(),
            others: Vec::new(),
            is_open: true,
        });
    }
    let named = if text(from, "join_type") == "RIGHT" { "right" } else { "left" };
    let side = |side: &str| {
        let mut kept = find_filterable(&from[side], is_it)?;
        if side != named {
            kept.others.extend(texts(from, "using_columns"));
        }
        let other = &from[if side == "left" { "right" } else { "left" }];
        // The columns of a NATURAL JOIN are unknown here.
        (!is_natural(other)).then(|| {
            add_using_names(other, &mut kept.others);
            kept
        })
    };
    let joined = |mut kept: FilterableTable<'a>, is_open: bool| {
        if kept.is_open {
            kept.conditions.extend(conditions(&from["condition"]));
            kept.joins.push(from);
        }
        kept.is_open &= is_open;
        kept
    };
    match (text(from, "ref_type"), text(from, "join_type")) {
        // Which row on the right side is nearest to a row on the left depends on all rows on the right.
        ("ASOF", "INNER" | "LEFT") => side("left"),
        ("REGULAR" | "CROSS", "INNER") => side("left").or_else(|| side("right")).map(|kept| joined(kept, true)),
        // Whether rows of the other side are kept depends on whether they match a row of this table.
        ("REGULAR" | "CROSS", "LEFT" | "SEMI" | "ANTI") => {
            side("left").or_else(|| side("right").map(|kept| joined(kept, false)))
        }
        ("REGULAR" | "CROSS", "RIGHT") => side("right").or_else(|| side("left").map(|kept| joined(kept, false))),
        _ => None,
    }
}

/// Adds the names in all USING clauses of a FROM clause.
fn add_using_names<'a>(from: &'a Value, names: &mut Vec<&'a str>) {
    if text(from, "type") == "JOIN" {
        names.extend(texts(from, "using_columns"));
        [&from["left"], &from["right"]].into_iter().for_each(|side| add_using_names(side, names));
    }
}

/// Whether a FROM clause contains a NATURAL JOIN.
pub(super) fn is_natural(from: &Value) -> bool {
    let is_within = || is_natural(&from["left"]) || is_natural(&from["right"]);
    text(from, "type") == "JOIN" && (text(from, "ref_type") == "NATURAL" || is_within())
}
