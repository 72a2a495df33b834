//! Finds semi-joins between the tables of a statement. If two tables are joined on a column, a row without a match in
//! the other table is not needed, and does not have to be sent.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::table::{Column as TableColumn, Table};
use serde_json::Value;

use super::scope::{Column, Relation, Scope, column_in};
use super::source::{conditions, is_natural, may_filter_rows};
use super::table_refs::TableRefs;
use crate::plan::SemiJoin;
use crate::tree::{Tree, alias, arguments, column_name, has, is_unnest, list, nodes, text};

/// The semi-joins that follow from the statement's conditions, each with the name of the table whose rows it filters.
/// `answers` are the tables that will contain the stores' answers.
pub(super) fn semi_joins(table_refs: &TableRefs<'_>, answers: &[Table], tree: &Tree) -> Vec<(String, SemiJoin)> {
    let mut search = SemiJoinSearch {
        table_refs,
        answers,
        columns: Vec::new(),
        scopes: Vec::new(),
        found: Vec::new(),
        seen: BTreeSet::new(),
        extremes: BTreeMap::new(),
    };
    search.any(&tree.0);
    let column = |id: usize| search.columns.get(id).and_then(Option::as_ref);
    let meeting = |(own, with): &(usize, usize)| {
        let ((table_ref, own), (table, with)) = (column(*own)?, column(*with)?);
        let are_whole = own.kind.is_integer() && with.kind.is_integer();
        let may = own.kind == with.kind && is_join_key(&own.kind) || are_whole;
        let meeting = SemiJoin { column: own.name.clone(), table: table.clone(), with: with.clone() };
        (may && table_ref != table).then(|| (table_ref.clone(), meeting))
    };
    let mut all = Vec::new();
    for met in search.found.iter().filter_map(meeting) {
        if !all.contains(&met) {
            all.push(met);
        }
    }
    all
}

/// Whether tables are filtered by columns of this type, besides integers.
fn is_join_key(kind: &ColumnType) -> bool {
    matches!(kind, ColumnType::Varchar | ColumnType::Date | ColumnType::Timestamp | ColumnType::Uuid)
}

struct SemiJoinSearch<'a> {
    table_refs: &'a TableRefs<'a>,
    answers: &'a [Table],
    /// For each column id: the table's name in the statement, and its column. None for columns that do not belong to a
    /// table.
    columns: Vec<Option<(String, TableColumn)>>,
    /// The scopes of the surrounding queries. The last one is the innermost.
    scopes: Vec<Scope>,
    /// Pairs of column ids. A row is needed only if the second column contains the first column's value.
    found: Vec<(usize, usize)>,
    /// Queries that were already visited. Visiting them again would double the work at each nesting level.
    seen: BTreeSet<*const Value>,
    /// For each id of a column that is the MAX or MIN of another column: the id of that column.
    extremes: BTreeMap<usize, usize>,
}

impl SemiJoinSearch<'_> {
    /// Visits any part of the statement except a query's FROM clause.
    fn any(&mut self, value: &Value) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.any(item)),
            // This query was already visited together with the condition that contains it.
            Value::Object(_) if self.seen.remove(&std::ptr::from_ref(value)) => {}
            Value::Object(_) if text(value, "type") == "SELECT_NODE" => drop(self.query(value)),
            Value::Object(fields) => fields.values().for_each(|field| self.any(field)),
            _ => {}
        }
    }

    /// Visits a query, and returns its result columns.
    fn query(&mut self, query: &Value) -> Vec<Column> {
        let around = std::mem::take(&mut self.scopes);
        // WITH clauses cannot use names of outer queries.
        self.any(&query["cte_map"]);
        let mut relations = Vec::new();
        self.from(query, &query["from_table"], &mut relations);
        self.scopes = around;
        self.scopes.push(Scope::of(query, relations));

        self.visit_conditions(query, &query["where_clause"]);
        let fields = query.as_object().into_iter().flatten();
        for (_, field) in fields.filter(|(name, _)| !matches!(name.as_str(), "cte_map" | "from_table")) {
            self.any(field);
        }
        let columns = list(query, "select_list").iter().map(|item| self.shown(item)).collect();
        self.scopes.pop();
        columns
    }

    /// Finds semi-joins in the conditions of a clause, in the current scope.
    fn visit_conditions(&mut self, query: &Value, clause: &Value) {
        for condition in conditions(clause) {
            match text(condition, "type") {
                "COMPARE_EQUAL" => {
                    let sides = ["left", "right"].map(|side| self.column_of(&condition[side]));
                    if let [Some(left), Some(right)] = sides {
                        self.record(query, left, right, Some(condition));
                        self.record(query, right, left, Some(condition));
                    }
                }
                "SUBQUERY" if text(condition, "subquery_type") == "ANY" => self.is_in(query, condition),
                _ => {}
            }
        }
    }

    /// A column that contains the expression's value in one of its rows. The expression may be the column itself, its
    /// MAX or MIN, or a subquery that returns one of these.
    fn column_of(&mut self, value: &Value) -> Option<usize> {
        let inner = &value["subquery"]["node"];
        let id = if text(value, "subquery_type") == "SCALAR" && text(inner, "type") == "SELECT_NODE" {
            let shown = self.query(inner);
            self.seen.insert(inner);
            let [Column { id, .. }] = shown.as_slice() else { return None };
            *id
        } else {
            column_in(&self.scopes, value)?
        };
        Some(self.extremes.get(&id).copied().unwrap_or(id))
    }

    /// Finds the semi-joins of a condition `column IN (SELECT …)`.
    fn is_in(&mut self, query: &Value, condition: &Value) {
        let inner = &condition["subquery"]["node"];
        let child = column_in(&self.scopes, &condition["child"]);
        let (Some(child), "COMPARE_EQUAL", "SELECT_NODE") =
            (child, text(condition, "comparison_type"), text(inner, "type"))
        else {
            return;
        };
        let shown = self.query(inner);
        self.seen.insert(inner);
        let [Column { id, .. }] = shown.as_slice() else { return };
        self.record(query, child, *id, Some(condition));
        // The subquery returns each of its rows independently of the others.
        if list(inner, "modifiers").is_empty() && inner["qualify"].is_null() {
            self.record(inner, *id, child, None);
        }
    }

    /// Records that a query needs only rows whose value in `column` also occurs in the column `with`, because of
    /// `condition`. Nothing is recorded if the query does not read the column's table itself, or needs all of its rows.
    fn record(&mut self, query: &Value, column: usize, with: usize, condition: Option<&Value>) {
        let table_ref = self.columns.get(column).and_then(Option::as_ref).map(|(table_ref, _)| table_ref.as_str());
        let pair = (column, with);
        if table_ref.is_some_and(|table_ref| may_filter_rows(query, table_ref, condition))
            && !self.found.contains(&pair)
        {
            self.found.push(pair);
        }
    }

    fn from(&mut self, query: &Value, node: &Value, relations: &mut Vec<Relation>) {
        match text(node, "type") {
            "BASE_TABLE" => {
                let name = text(node, "table_name");
                let answers = || self.answers.iter().find(|table| table.name.eq_ignore_ascii_case(name));
                relations.push(match self.table_refs.table(name).or_else(answers) {
                    Some(table) => {
                        let first = self.columns.len();
                        let own = table.columns.iter().map(|column| Some((table.name.clone(), column.clone())));
                        self.columns.extend(own);
                        Relation::of(table, node, first)
                    }
                    None => Relation { alias: alias(node, name), columns: Vec::new(), open: true },
                });
            }
            "SUBQUERY" => relations.push(self.visit_subquery(node)),
            "JOIN" => self.join(query, node, relations),
            _ => {
                self.any(node);
                relations.push(Relation { alias: alias(node, ""), columns: Vec::new(), open: true });
            }
        }
    }

    /// Visits a subquery in a FROM clause.
    fn visit_subquery(&mut self, node: &Value) -> Relation {
        let query = &node["subquery"]["node"];
        let mut columns = Vec::new();
        if text(query, "type") == "SELECT_NODE" {
            columns = self.query(query);
        } else {
            self.any(query);
        }
        // If two columns have the same name, DuckDB renames the second one. Some items are several columns, and some
        // have names that only DuckDB knows.
        let items = &query["select_list"];
        let mut names = BTreeSet::new();
        let are_told_apart = columns.iter().all(|column| column.name.is_empty() || names.insert(&column.name));
        let are_known = are_told_apart
            && !["STAR", "POSITIONAL_REFERENCE"].iter().any(|class| has(items, class))
            && !nodes(items).any(is_unnest);
        if !are_known {
            columns.clear();
        }
        let open = columns.is_empty() || columns.iter().any(|column| column.name.is_empty());
        let mut relation = Relation { alias: alias(node, ""), columns, open };
        relation.renamed(list(node, "column_name_alias"));
        relation
    }

    /// Visits a join, and adds its relations.
    fn join(&mut self, query: &Value, node: &Value, relations: &mut Vec<Relation>) {
        let (left, right) = (&node["left"], &node["right"]);
        let first = relations.len();
        self.from(query, left, relations);
        let middle = relations.len();
        self.from(query, right, relations);

        let mut both = Scope { relations: relations.split_off(first), ..Scope::default() };
        if is_natural(left) || is_natural(right) {
            require_qualified_names(&mut both.relations);
        }
        let mut merged = Vec::new();
        for (name, joined) in both.join_using(node, middle - first) {
            if let Some([left, right]) = joined {
                self.record(query, left, right, Some(node));
                self.record(query, right, left, Some(node));
            }
            if !both.has(&name) {
                merged.push(Column { name, id: self.unknown(), unqualified: true });
            }
        }
        self.scopes.push(both);
        self.visit_conditions(query, &node["condition"]);
        relations.extend(self.scopes.pop().into_iter().flat_map(|scope| scope.relations));
        if matches!(text(node, "join_type"), "SEMI" | "ANTI") {
            relations.truncate(middle);
        }
        if is_natural(node) {
            require_qualified_names(relations.get_mut(first..).unwrap_or_default());
        }
        if !merged.is_empty() || is_natural(node) {
            relations.push(Relation { alias: String::new(), columns: merged, open: is_natural(node) });
        }
    }

    /// Creates an id for a column that does not belong to a table.
    fn unknown(&mut self) -> usize {
        self.columns.push(None);
        self.columns.len() - 1
    }

    /// The result column for a selected item.
    fn shown(&mut self, item: &Value) -> Column {
        let scope = self.scopes.last();
        let id = match scope.and_then(|scope| scope.column(item)) {
            Some(id) => id,
            None => {
                let name = text(item, "function_name").to_ascii_lowercase();
                let of = match arguments(item).collect::<Vec<_>>().as_slice() {
                    [only] if matches!(name.as_str(), "max" | "min") => scope.and_then(|scope| scope.column(only)),
                    _ => None,
                };
                let id = self.unknown();
                self.extremes.extend(of.map(|of| (id, of)));
                id
            }
        };
        Column { name: alias(item, column_name(item)), id, unqualified: true }
    }
}

/// Makes the columns available only with their qualified names.
fn require_qualified_names(relations: &mut [Relation]) {
    relations.iter_mut().flat_map(|relation| &mut relation.columns).for_each(|column| column.unqualified = false);
}
