//! Walks through a syntax tree.

use std::collections::BTreeSet;

use raftduck_model::ids::TableId;
use raftduck_model::meta::Meta;
use serde_json::{Map, Value};

use super::rows::{Position, RowReferences};
use crate::check::{CheckError, Columns, StatementInfo};
use crate::clock::is_clock;
use crate::functions::{self, Rule};
use crate::tree::{
    defines_alias, is_select_star, is_unmodified_star, list, names_arguments, offset, text, texts, with_clauses,
};

mod from;
mod growth;
mod path;
mod quote;

use growth::Siblings;

/// The maximum factor by which a store may lengthen a value. Repeated doubling (`x || x` of a subquery's `x || x`, …)
/// multiplies, and DuckDB does not limit the length of such texts.
const GROWTH: u64 = 1_024;
/// The maximum length of a separator on a store. string_agg writes it between any two rows, and concat_ws between any
/// two values.
const SEPARATOR_BYTES: usize = 64;

pub(super) struct Walk<'a> {
    catalog: &'a Meta,
    /// Whether the statement itself defines a column named `rowid`.
    defines_rowid: bool,
    tables: BTreeSet<TableId>,
    facts: StatementInfo,
    /// Every name in the statement that may refer to a column, in lower case.
    mentioned: BTreeSet<String>,
    /// Which of these names may refer to a table's whole row.
    rows: RowReferences,
    /// The number of the current query. None within a FROM clause, where not all of its tables can be named yet.
    current_query: Option<usize>,
    /// Whether the statement reads columns without naming them, of any table.
    star: bool,
    /// Whether the current query reads columns without naming them, of the tables in its FROM clause.
    star_here: bool,
    /// Tables of which all columns are read.
    whole: BTreeSet<TableId>,
    /// Whether only the existence of rows matters for the next query.
    only_existence: bool,
    /// The names of the WITH clauses in scope, in lower case.
    ctes: Vec<String>,
    /// The number of expressions around the current node, up to the nearest query.
    depth: usize,
    /// How many values the current outermost expression joins into one: three in `a || b || c`.
    joined: u64,
    /// The factor by which all outermost expressions so far can lengthen a value.
    growth: u64,
    /// The outermost expressions of the current query. None in its FROM clause, and if the query is `nested`.
    siblings: Option<Siblings>,
    /// Whether the current query is within an expression. Growth always multiplies there, so that no part has to be
    /// searched again for each query around it.
    nested: bool,
    /// Whether an expression so far, and thus a column, may be a list or another nested value that contains texts.
    holds_texts: bool,
    /// The length in bytes of the statement's text constants, without those that are only compared with values.
    texts: u64,
    /// Whether the current node is only compared with something, so that it becomes part of no value.
    compared: bool,
}

impl<'a> Walk<'a> {
    pub(super) fn new(catalog: &'a Meta, tree: &Value) -> Self {
        Self {
            catalog,
            defines_rowid: defines_alias(tree, "rowid"),
            tables: BTreeSet::new(),
            facts: StatementInfo::default(),
            mentioned: BTreeSet::new(),
            rows: RowReferences::default(),
            current_query: None,
            star: false,
            star_here: false,
            whole: BTreeSet::new(),
            only_existence: false,
            ctes: Vec::new(),
            depth: 0,
            joined: 1,
            growth: 1,
            siblings: None,
            nested: false,
            holds_texts: false,
            texts: 0,
            compared: false,
        }
    }

    pub(super) fn facts(mut self) -> StatementInfo {
        if self.growth > GROWTH {
            self.needs_process("it joins values to much longer ones".to_owned());
        }
        self.facts.row_text = self.texts.saturating_mul(self.growth);
        let rows = self.rows.read(self.catalog);
        let all = self.star || rows.contains(&None);
        self.whole.extend(rows.into_iter().flatten());
        for table in self.tables.iter().filter_map(|id| self.catalog.tables.get(id)) {
            let types = table.columns.iter().map(|column| (column.name.clone(), column.kind.clone()));
            self.facts.columns.insert(table.name.to_ascii_lowercase(), types.collect());
            let names = || table.columns.iter().map(|column| column.name.to_ascii_lowercase());
            let columns = if all || self.whole.contains(&table.id) {
                Columns::All
            } else {
                Columns::Named(names().filter(|name| self.mentioned.contains(name)).collect())
            };
            self.facts.defined.extend(names());
            self.facts.tables.insert(table.id, columns);
        }
        self.facts
    }

    /// Records why the statement needs a query process. Only the first reason is kept.
    fn needs_process(&mut self, reason: String) {
        self.facts.process.get_or_insert(reason);
    }

    /// Checks any part of the tree.
    pub(super) fn value(&mut self, value: &Value) -> Result<(), CheckError> {
        match value {
            Value::Array(items) => items.iter().try_for_each(|item| self.value(item)),
            Value::Object(fields) => match (fields.contains_key("class"), text(value, "type")) {
                (true, _) if self.depth == 0 => self.outermost(value, fields),
                (true, _) => self.expression(value, fields),
                (false, "SELECT_NODE" | "SET_OPERATION_NODE" | "RECURSIVE_CTE_NODE") => self.query(value, fields),
                (false, "") => self.fields(fields),
                (false, _) => self.relation(value, fields),
            },
            _ => Ok(()),
        }
    }

    fn fields(&mut self, fields: &Map<String, Value>) -> Result<(), CheckError> {
        fields.values().try_for_each(|value| self.value(value))
    }

    /// Checks a query and its WITH clauses.
    fn query(&mut self, node: &Value, fields: &Map<String, Value>) -> Result<(), CheckError> {
        let outer = self.ctes.len();
        // If only the existence of rows matters, the selected columns do not.
        let only_existence = std::mem::take(&mut self.only_existence) && is_select_star(node);
        let star = std::mem::take(&mut self.star_here);
        let (depth, joined) = (std::mem::take(&mut self.depth), std::mem::replace(&mut self.joined, 1));
        let (siblings, nested) = (self.siblings.take(), self.nested);
        self.nested |= depth > 0;
        for entry in with_clauses(node) {
            // A WITH clause can use those before it, but not itself. A recursive one has a node that adds its own name.
            self.value(&entry["value"])?;
            self.ctes.push(text(entry, "key").to_ascii_lowercase());
        }
        let recursive = text(node, "type") == "RECURSIVE_CTE_NODE";
        if recursive {
            self.needs_process("it is recursive".to_owned());
        }
        if text(node, "setop_type").contains("BY_NAME") {
            self.star = true;
        }
        self.facts.defined.extend(texts(node, "aliases").map(str::to_ascii_lowercase));
        let number = self.rows.query(self.tables_in(&node["from_table"], true));
        self.whole.extend(self.unnamed_in(&node["from_table"]));
        let around = self.current_query;
        self.current_query = None;
        self.value(&node["from_table"])?;
        self.current_query = Some(number);
        self.independent(list(node, "children"))?;
        let adds_up = text(node, "type") == "SELECT_NODE" && !self.nested;
        self.siblings = adds_up.then(|| Siblings::new(self.growth));
        // All other parts may use the selected expressions.
        if !only_existence {
            self.value(&node["select_list"])?;
        }
        let is_left = |field: &str| !matches!(field, "cte_map" | "from_table" | "children" | "select_list" | "right");
        for (_, value) in fields.iter().filter(|(field, _)| is_left(field)) {
            self.value(value)?;
        }
        self.current_query = around;
        if recursive {
            self.ctes.push(text(node, "cte_name").to_ascii_lowercase());
        }
        self.value(&node["right"])?;
        if std::mem::replace(&mut self.star_here, star) {
            // Columns that a subquery there returns are named in the subquery.
            self.whole.extend(self.tables_in(&node["from_table"], false));
        }
        self.ctes.truncate(outer);
        (self.depth, self.joined) = (depth, joined);
        (self.siblings, self.nested) = (siblings, nested);
        Ok(())
    }

    /// Checks a relation in a FROM clause, or a modifier of a query such as ORDER BY.
    fn relation(&mut self, node: &Value, fields: &Map<String, Value>) -> Result<(), CheckError> {
        self.rows.relation(node);
        self.facts.defined.extend(texts(node, "column_name_alias").map(str::to_ascii_lowercase));
        match text(node, "type") {
            "BASE_TABLE" => self.table(node)?,
            "TABLE_FUNCTION" => {
                let function = &node["function"];
                self.call(function, functions::table_rule)?;
                // The function itself was checked above. Its arguments are normal expressions.
                self.value(&function["arguments"])?;
                return self.value(&node["sample"]);
            }
            "JOIN" => self.mentioned.extend(texts(node, "using_columns").map(str::to_ascii_lowercase)),
            "PIVOT" => self.star = true,
            "SHOW_REF" => {
                if !matches!(text(node, "show_type"), "DESCRIBE" | "SUMMARY") || node["query"].is_null() {
                    return Err(unsupported("this SHOW", ": SHOW TABLES and DESCRIBE are", node));
                }
                self.star = true;
            }
            "EXPRESSION_LIST" => return self.rows_of_values(node),
            "SUBQUERY" | "EMPTY" => {}
            // The star of `ORDER BY ALL` stands for the result's columns. Within an aggregate, it is the tables'.
            "ORDER_MODIFIER"
                if self.depth == 0 && matches!(list(node, "orders"), [by] if is_unmodified_star(&by["expression"])) =>
            {
                return Ok(());
            }
            "ORDER_MODIFIER" | "LIMIT_MODIFIER" | "LIMIT_PERCENT_MODIFIER" | "DISTINCT_MODIFIER" => {}
            "ORDER_DEFAULT" | "ASCENDING" | "DESCENDING" => {}
            "DELETE_QUERY_NODE" | "INSERT_QUERY_NODE" | "UPDATE_QUERY_NODE" | "MERGE_QUERY_NODE"
            | "COPY_QUERY_NODE" => {
                return Err(unsupported("a change of data inside a query", ": a query only reads", node));
            }
            other => return Err(unsupported(&format!("{other} in a query"), "", node)),
        }
        self.fields(fields)
    }

    fn table(&mut self, node: &Value) -> Result<(), CheckError> {
        let (catalog, schema, name) = (text(node, "catalog_name"), text(node, "schema_name"), text(node, "table_name"));
        if !node["at_clause"].is_null() {
            return Err(unsupported("AT (…) of a table", ": tables have one version", node));
        }
        if self.is_clause(node) {
            return Ok(());
        }
        if !catalog.is_empty() || !(schema.is_empty() || schema.eq_ignore_ascii_case("main")) {
            let parts = [catalog, schema, name].into_iter().filter(|part| !part.is_empty());
            let name = parts.collect::<Vec<_>>().join(".");
            let why = format!("{name:?} is not here: information_schema.tables lists all tables");
            return Err(CheckError::Refused(why, offset(node)));
        }
        let table = self.catalog.table(name);
        let table = table.ok_or_else(|| CheckError::NoSuchTable(name.to_owned(), offset(node)))?;
        self.tables.insert(table.id);
        self.rows.table(node, table.id);
        Ok(())
    }

    fn expression(&mut self, node: &Value, fields: &Map<String, Value>) -> Result<(), CheckError> {
        let alias = text(node, "alias");
        if !alias.is_empty() {
            self.facts.defined.insert(alias.to_ascii_lowercase());
        }
        self.depth += 1;
        let compares = matches!(text(node, "type"), "COMPARE_IN" | "COMPARE_NOT_IN");
        let compared = std::mem::replace(&mut self.compared, compares || text(node, "class") == "COMPARISON");
        match text(node, "class") {
            "COLUMN_REF" => self.column(node)?,
            "CONSTANT" if !compared => {
                self.texts = self.texts.saturating_add(text(&node["literal"], "text").len() as u64);
            }
            "TYPE" if text(node, "type_name").eq_ignore_ascii_case("VARIANT") => {
                self.needs_process("making a VARIANT takes stack for each level of a value".to_owned());
            }
            // An array that is too large causes an internal error, after which DuckDB on that store answers no more
            // queries.
            "TYPE" if text(node, "type_name").eq_ignore_ascii_case("ARRAY") => {
                self.needs_process("a value of a fixed-size array type takes its whole size in memory".to_owned());
            }
            "TYPE" if matches!(text(node, "type_name").to_ascii_lowercase().as_str(), "bit" | "bitstring") => {
                self.needs_process("a BIT value has a digit for each bit as a text".to_owned());
            }
            "FUNCTION" | "WINDOW" => self.function(node)?,
            // `b -> 'x'` is parsed as a lambda.
            "LAMBDA" => self.paths(node),
            // `t.*`, where t is a relation of this query or of an outer one, or a STRUCT.
            "STAR" if !text(node, "relation_name").is_empty() => {
                self.named(text(node, "relation_name"), Position::Other)
            }
            "STAR" | "POSITIONAL_REFERENCE" => self.star_here = true,
            "SUBQUERY" => self.only_existence = matches!(text(node, "subquery_type"), "EXISTS" | "NOT_EXISTS"),
            "PARAMETER" => drop(self.facts.parameters.insert(text(node, "identifier").to_ascii_lowercase())),
            "BETWEEN" | "CASE" | "CAST" | "COLLATE" | "COMPARISON" | "CONJUNCTION" | "CONSTANT" | "OPERATOR"
            | "TYPE" => {}
            "DEFAULT" => {
                return Err(unsupported("DEFAULT as a value", ": name the other columns and leave this one out", node));
            }
            other => return Err(unsupported(&format!("{other} in an expression"), "", node)),
        }
        self.fields(fields)?;
        self.texts = self.texts.saturating_sub(functions::listed::path_bytes(node));
        self.compared = compared;
        self.depth -= 1;
        Ok(())
    }

    fn column(&mut self, node: &Value) -> Result<(), CheckError> {
        for part in texts(node, "column_names").map(str::to_ascii_lowercase) {
            // DuckDB has this column in a query process, where its values mean nothing.
            let is_own = || self.catalog.tables.values().any(|table| table.column(&part).is_some());
            if part == "rowid" && !self.defines_rowid && !is_own() {
                return Err(unsupported("a column named rowid", ": there is none", node));
            }
            self.mentioned.insert(part);
        }
        match list(node, "column_names") {
            [.., Value::String(of), Value::String(last)] => {
                self.named(last, Position::Qualified(of.to_ascii_lowercase()))
            }
            [Value::String(name)] => self.named(name, self.current_query.map_or(Position::Other, Position::Query)),
            _ => {}
        }
        Ok(())
    }

    /// Records a name that may refer to a column or to a table's whole row.
    fn named(&mut self, name: &str, at: Position) {
        let name = name.to_ascii_lowercase();
        self.rows.name(name.clone(), at);
        self.mentioned.insert(name);
    }

    fn function(&mut self, node: &Value) -> Result<(), CheckError> {
        self.call(node, |_| functions::rule_of_call(node))?;
        let name = text(node, "function_name").to_ascii_lowercase();
        let arguments = list(node, "arguments");
        // The first argument may be before the function's name. Named arguments may be in any order.
        let before = usize::from(functions::is_called_on_column(node));
        let argument = |place: usize| {
            let place = place.checked_sub(before)?;
            arguments.get(place).filter(|_| !names_arguments(node))
        };
        self.paths(node);
        self.growth = self.growth.saturating_mul(self.growth_factor(&name, node));
        if functions::combines_arguments(&name) {
            // Each may be a copy of the same column. Constants count as text, but a separator is copied for each value.
            let is_copy = |argument: &Value| name == "concat_ws" || !functions::is_literal(argument);
            let copies = arguments.iter().filter(|argument| is_copy(argument)).count() as u64;
            self.joined = self.joined.saturating_add(copies.saturating_sub(1));
        }
        self.pattern(&name, argument(1));
        let separator = match name.as_str() {
            "string_agg" | "group_concat" | "listagg" if before + arguments.len() > 1 => Some(argument(1)),
            "concat_ws" => Some(argument(0)),
            _ => None,
        };
        if let Some(separator) = separator {
            let literal = separator.and_then(|argument| argument.pointer("/expression/literal"));
            if literal.is_none_or(|literal| text(literal, "text").len() > SEPARATOR_BYTES) {
                self.needs_process(format!("the separator of {name} is not a short text"));
            }
        }
        Ok(())
    }

    /// Checks whether a function may be called, according to `rule`.
    fn call(&mut self, node: &Value, rule: impl Fn(&str) -> Rule) -> Result<(), CheckError> {
        let name = text(node, "function_name").to_ascii_lowercase();
        match (text(node, "catalog"), text(node, "schema").to_ascii_lowercase().as_str()) {
            ("", "" | "main" | "pg_catalog") => {}
            (_, "main" | "pg_catalog" | "information_schema") => {
                return Err(unsupported("a function's schema", ": name the function alone", node));
            }
            // There are no other schemas, so this is `column.function()`, perhaps qualified with a table or a STRUCT.
            (before, column) => {
                self.mentioned.insert(before.to_ascii_lowercase());
                self.named(column, Position::Other);
            }
        }
        if node["export_state"] == true {
            return Err(unsupported("EXPORT_STATE", "", node));
        }
        match rule(&name) {
            Rule::Store => Ok(()),
            Rule::Process if is_clock(node) => Ok(()),
            Rule::Process => {
                self.needs_process(format!("the output of {name} is not bounded by its input"));
                Ok(())
            }
            Rule::Refused => Err(CheckError::Refused(functions::refusal(&name), offset(node))),
        }
    }
}

fn unsupported(what: &str, advice: &'static str, node: &Value) -> CheckError {
    CheckError::Unsupported { what: what.to_owned(), advice, offset: offset(node) }
}
