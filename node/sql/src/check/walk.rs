//! Walks through a syntax tree.

use std::collections::BTreeSet;

use raftduck_model::ids::TableId;
use raftduck_model::meta::Meta;

use super::rows::{Position, RowReferences};
use crate::ast::{
    BaseTable, Call, Expr, ExprKind, Location, Node, Op, ShowKind, SubqueryKind, TableFunction, TableKind, TableRef,
    TypeName, Visit,
};
use crate::check::{CheckError, Columns, StatementInfo};
use crate::clock::is_clock;
use crate::functions::{self, Rule};
use crate::sketches;
use crate::tree::{Tree, defines_alias};

mod from;
mod growth;
mod path;
mod query;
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
    pub(super) fn new(catalog: &'a Meta, tree: &Tree) -> Self {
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
            self.facts.has_moving_table |= table.tiering().is_some();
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
    pub(super) fn part(&mut self, part: &impl Visit) -> Result<(), CheckError> {
        for node in part.roots() {
            match node {
                Node::Query(query) => self.query(query),
                Node::Table(table) => self.relation(table),
                Node::Expr(expr) if self.depth == 0 => self.outermost(expr),
                Node::Expr(expr) => self.expression(expr),
            }?;
        }
        Ok(())
    }

    /// Checks a relation in a FROM clause.
    fn relation(&mut self, node: &TableRef) -> Result<(), CheckError> {
        self.rows.relation(node);
        self.facts.defined.extend(node.column_aliases().iter().map(|name| name.to_ascii_lowercase()));
        self.part(&node.sample)?;
        match &node.kind {
            TableKind::Base(table) => self.table(node, table)?,
            TableKind::Function(table) => return self.table_function(table),
            TableKind::Join(join) => self.mentioned.extend(join.using.iter().map(|name| name.to_ascii_lowercase())),
            TableKind::Pivot(_) => self.star = true,
            TableKind::Show(show) => {
                if !matches!(show.kind, ShowKind::Describe | ShowKind::Summarize) || show.query.is_none() {
                    return Err(unsupported("this SHOW", ": SHOW TABLES and DESCRIBE are", node.location));
                }
                self.star = true;
            }
            TableKind::Values(values) => return self.rows_of_values(values),
            TableKind::Subquery(_) | TableKind::Empty(_) => {}
            TableKind::Other(other) => return Err(unknown_in_query(&other.kind, node.location)),
        }
        self.part(&node.kind)
    }

    fn table_function(&mut self, table: &TableFunction) -> Result<(), CheckError> {
        let TableFunction { function, unknown, column_aliases: _ } = table;
        let call = function.as_call().ok_or_else(|| unknown_in_query(function.kind.word(), function.location))?;
        self.call(function, call, functions::table_rule(&call.lower_name()))?;
        // The function itself was checked above. Its arguments are normal expressions.
        self.part(&function.kind)?;
        self.part(unknown)
    }

    fn table(&mut self, node: &TableRef, base: &BaseTable) -> Result<(), CheckError> {
        let (catalog, schema, name) = (base.catalog.as_str(), base.schema.as_str(), base.name.as_str());
        if base.at.has(|part| part.is_subquery()) {
            return Err(unsupported("a subquery as a time or position", ": use a parameter", node.location));
        }
        self.facts.has_time_travel |= base.at.is_some();
        if self.is_clause(base) {
            return Ok(());
        }
        if !catalog.is_empty() || !(schema.is_empty() || schema.eq_ignore_ascii_case("main")) {
            let parts = [catalog, schema, name].into_iter().filter(|part| !part.is_empty());
            let name = parts.collect::<Vec<_>>().join(".");
            let why = format!("{name:?} is not here: information_schema.tables lists all tables");
            return Err(CheckError::Refused(why, node.location.offset()));
        }
        let table = self.catalog.table(name);
        let table = table.ok_or_else(|| CheckError::NoSuchTable(name.to_owned(), node.location.offset()))?;
        self.tables.insert(table.id);
        self.rows.table(node, table.id);
        Ok(())
    }

    fn expression(&mut self, node: &Expr) -> Result<(), CheckError> {
        let compares = matches!(node.kind, ExprKind::Comparison(_)) || node.op() == Some(&Op::In);
        self.without_operands(node)?;
        self.depth += 1;
        let compared = std::mem::replace(&mut self.compared, compares);
        self.part(&node.kind)?;
        self.texts = self.texts.saturating_sub(functions::listed::path_bytes(node));
        self.compared = compared;
        self.depth -= 1;
        Ok(())
    }

    /// Checks an expression, but not the nodes within it.
    fn without_operands(&mut self, node: &Expr) -> Result<(), CheckError> {
        if !node.alias.is_empty() {
            self.facts.defined.insert(node.alias.to_ascii_lowercase());
        }
        match &node.kind {
            ExprKind::Column(_) => self.column(node)?,
            ExprKind::Constant(constant) if !self.compared => {
                self.texts = self.texts.saturating_add(constant.literal.text.len() as u64);
            }
            ExprKind::Type(name) => self.type_name(name),
            ExprKind::Function(function) => self.function(node, &function.call)?,
            ExprKind::Window(window) => self.function(node, &window.call)?,
            // `b -> 'x'` is parsed as a lambda.
            ExprKind::Lambda(_) => self.paths(node),
            // `t.*`, where t is a relation of this query or of an outer one, or a STRUCT.
            ExprKind::Star(star) if !star.relation.is_empty() => self.named(&star.relation, Position::Other),
            ExprKind::Star(_) | ExprKind::Positional(_) => self.star_here = true,
            ExprKind::Subquery(subquery) => self.only_existence = subquery.kind == SubqueryKind::Exists,
            ExprKind::Parameter(parameter) => drop(self.facts.parameters.insert(parameter.name.to_ascii_lowercase())),
            ExprKind::Between(_) | ExprKind::Case(_) | ExprKind::Cast(_) | ExprKind::Collate(_) => {}
            ExprKind::Comparison(_) | ExprKind::Conjunction(_) | ExprKind::Constant(_) | ExprKind::Operator(_) => {}
            ExprKind::Default(_) => {
                let advice = ": name the other columns and leave this one out";
                return Err(unsupported("DEFAULT as a value", advice, node.location));
            }
            ExprKind::Other(other) => {
                return Err(unsupported(&format!("{} in an expression", other.kind), "", node.location));
            }
        }
        Ok(())
    }

    fn type_name(&mut self, node: &TypeName) {
        let reason = match node.name.to_ascii_lowercase().as_str() {
            "variant" => "making a VARIANT takes stack for each level of a value",
            // An array that is too large causes an internal error, after which DuckDB on that store answers no more
            // queries.
            "array" => "a value of a fixed-size array type takes its whole size in memory",
            "bit" | "bitstring" => "a BIT value has a digit for each bit as a text",
            _ => return,
        };
        self.needs_process(reason.to_owned());
    }

    fn column(&mut self, node: &Expr) -> Result<(), CheckError> {
        for part in node.column_names().iter().map(|name| name.to_ascii_lowercase()) {
            // DuckDB has this column in a query process, where its values mean nothing.
            let is_own = || self.catalog.tables.values().any(|table| table.column(&part).is_some());
            if part == "rowid" && !self.defines_rowid && !is_own() {
                return Err(unsupported("a column named rowid", ": there is none", node.location));
            }
            self.mentioned.insert(part);
        }
        match node.column_names() {
            [.., of, last] => self.named(last, Position::Qualified(of.to_ascii_lowercase())),
            [name] => self.named(name, self.current_query.map_or(Position::Other, Position::Query)),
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

    fn function(&mut self, node: &Expr, call: &Call) -> Result<(), CheckError> {
        self.call(node, call, functions::rule_of_call(call))?;
        let name = call.lower_name();
        self.facts.has_sketches |= sketches::is_function(&name);
        // With OVER, DuckDB would apply it to the buckets of the values.
        if call.distinct && sketches::is_aggregate(call) {
            let advice = ": select the distinct values in a subquery";
            return Err(unsupported(&format!("DISTINCT in {name}"), advice, node.location));
        }
        if sketches::is_window(node) {
            self.needs_process(format!("{name} with OVER copies its frame for each row"));
        }
        // The first argument may be before the function's name. Named arguments may be in any order.
        let before = usize::from(functions::is_called_on_column(call));
        let argument = |place: usize| {
            let place = place.checked_sub(before)?;
            call.values().nth(place).filter(|_| !call.names_arguments())
        };
        self.paths(node);
        self.growth = self.growth.saturating_mul(self.growth_factor(&name, call));
        if functions::combines_arguments(&name) {
            // Each may be a copy of the same column. Constants count as text, but a separator is copied for each value.
            let is_copy = |argument: &Expr| name == "concat_ws" || !functions::is_literal(argument);
            let copies = call.values().filter(|argument| is_copy(argument)).count() as u64;
            self.joined = self.joined.saturating_add(copies.saturating_sub(1));
        }
        self.pattern(&name, argument(1));
        let separator = match name.as_str() {
            "string_agg" | "group_concat" | "listagg" if before + call.arguments.len() > 1 => Some(argument(1)),
            "concat_ws" => Some(argument(0)),
            _ => None,
        };
        if separator.is_some_and(|given| given.and_then(Expr::text).is_none_or(|text| text.len() > SEPARATOR_BYTES)) {
            self.needs_process(format!("the separator of {name} is not a short text"));
        }
        Ok(())
    }

    /// Checks whether a function may be called, according to `rule`.
    fn call(&mut self, node: &Expr, call: &Call, rule: Rule) -> Result<(), CheckError> {
        let name = call.lower_name();
        match (call.catalog.as_str(), call.schema.to_ascii_lowercase().as_str()) {
            ("", "" | "main" | "pg_catalog") => {}
            (_, "main" | "pg_catalog" | "information_schema") => {
                return Err(unsupported("a function's schema", ": name the function alone", node.location));
            }
            // There are no other schemas, so this is `column.function()`, perhaps qualified with a table or a STRUCT.
            (before, column) => {
                self.mentioned.insert(before.to_ascii_lowercase());
                self.named(column, Position::Other);
            }
        }
        if node.as_function().is_some_and(|function| function.export_state) {
            return Err(unsupported("EXPORT_STATE", "", node.location));
        }
        match rule {
            Rule::Store => Ok(()),
            Rule::Process if is_clock(node) => Ok(()),
            Rule::Process => {
                self.needs_process(format!("the output of {name} is not bounded by its input"));
                Ok(())
            }
            Rule::Refused => Err(CheckError::Refused(functions::refusal(&name), node.location.offset())),
        }
    }
}

fn unsupported(what: &str, advice: &'static str, at: Location) -> CheckError {
    CheckError::Unsupported { what: what.to_owned(), advice, offset: at.offset() }
}

fn unknown_in_query(kind: &str, at: Location) -> CheckError {
    unsupported(&format!("{kind} in a query"), "", at)
}
