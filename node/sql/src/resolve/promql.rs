//! Resolves the table function `promql`. Each call becomes a system table, which the gateway fills when the statement runs.

use std::sync::Arc;

use raftduck_model::access::{AccessError, Privileges, Rights, Securable};
use raftduck_model::catalog::{Catalog, ObjectKind, QualifiedName, SchemaName, SearchPath};
use raftduck_model::promql::{FUNCTION, HISTOGRAMS, SAMPLES};
use raftduck_model::{Column, ColumnType, SchemaVersion, Table, TableId};

use super::guard::POLICY;
use super::{Environment, Resolution, Resolver, Scope, resolve_in, view_path};
use crate::ast::{BaseTable, Call, Expr, Raw, TableKind, TableRef, Visit};
use crate::check::CheckError;
use crate::clock::is_clock;
use crate::node::{cast, function, select, statement};
use crate::time_travel::SCHEMA;
use crate::tree::Tree;

/// The id of the first call's table. Those of the other system tables are lower.
const FIRST_TABLE: u32 = TableId::FIRST_RESERVED.0 + 64;
const MAX_CALLS: usize = 16;

#[derive(Clone, Debug)]
pub struct PromqlCall {
    /// The table that stands for its result.
    pub table: TableId,
    /// A query for one row of texts: the expression, and then its times and its step in microseconds.
    pub arguments: String,
    pub authority: Authority,
    /// The tables that it reads, also through policies.
    pub reads: Vec<TableId>,
}

/// The rights and policies that hold at some place in a statement. Within a view, they are not only the session's.
#[derive(Clone, Debug)]
pub struct Authority {
    session: SearchPath,
    path: SearchPath,
    /// See [`Resolver::readers`].
    readers: Vec<Arc<Rights>>,
}

/// The tables that exist for an [`Authority`].
#[derive(Clone, Copy)]
pub struct MetricTables {
    pub has_samples: bool,
    pub has_histograms: bool,
}

impl Authority {
    /// Outside of any view.
    pub fn of(session: &SearchPath) -> Self {
        Self::new(session, session, Vec::new())
    }

    /// Leaves out what the queries for samples do not depend on, so that sessions share their entries in caches.
    fn new(session: &SearchPath, path: &SearchPath, readers: Vec<Arc<Rights>>) -> Self {
        let session = SearchPath { temporary: None, target: None, for_update: Vec::new(), ..session.clone() };
        Self { session, path: view_path(&SchemaName::MAIN, &[], path), readers }
    }

    /// Hidden samples are an error, whether they exist or not: an alert would take an empty result for good news. Hidden
    /// histograms are like rows that a policy hides, so that the first of them breaks nobody's dashboards.
    pub fn metric_tables(&self, catalog: &Catalog) -> Result<MetricTables, AccessError> {
        let (path, [samples, histograms]) = (&self.path, [SAMPLES, HISTOGRAMS].map(QualifiedName::main));
        AccessError::unless(path.shows_name(&samples), || format!("for table {SAMPLES}"))?;
        let exists = |name: &QualifiedName| catalog.occupant(ObjectKind::Table, name).is_some();
        let on = Securable::relation(&histograms);
        let is_granted = catalog.access.check_columns(&path.rights, &on, Privileges::SELECT, []).is_ok();
        Ok(MetricTables {
            has_samples: exists(&samples),
            has_histograms: exists(&histograms) && path.shows_name(&histograms) && is_granted,
        })
    }

    /// Like [`super::resolve`], for a query that the gateway has written. No macro hides the functions that it calls.
    pub fn resolve<E: Environment>(
        &self,
        tree: &mut Tree,
        catalog: &Catalog,
        environment: &E,
    ) -> Result<Resolution, E::Error> {
        let scope = Scope { path: self.path.clone(), within: Some(&*POLICY), ..Scope::default() };
        resolve_in(tree, catalog, &self.session, scope, self.readers.clone(), environment)
    }
}

impl MetricTables {
    /// A query that names all columns that PromQL reads. It is only resolved, never run.
    pub fn probe(self) -> Option<String> {
        let samples = self.has_samples.then(|| format!("SELECT name, labels, ts, value FROM main.{SAMPLES}"));
        let histograms = self.has_histograms.then(|| format!("SELECT name, labels, ts, NULL FROM main.{HISTOGRAMS}"));
        samples.into_iter().chain(histograms).reduce(|first, second| format!("{first} UNION ALL {second}"))
    }
}

impl<E: Environment> Resolver<'_, E> {
    pub(super) fn is_promql(&self, call: &Call) -> bool {
        let path = &call.qualified_name.path;
        path.len() == 1
            && call.name.eq_ignore_ascii_case(FUNCTION)
            && self.find_macro(ObjectKind::TableMacro, path).is_none()
    }

    pub(super) fn promql(&mut self, node: &mut TableRef) -> Result<(), E::Error> {
        let offset = node.location.offset();
        let TableKind::Function(called) = &mut node.kind else { return Ok(()) };
        self.part(&mut called.function.kind)?;
        let Some(call) = called.function.as_call() else { return Ok(()) };
        let invalid = |why: &str| CheckError::Invalid(why.to_owned(), offset);
        if called.unknown.get("with_ordinality").and_then(Raw::as_str) == Some("WITH_ORDINALITY") {
            return Err(invalid("promql() cannot have WITH ORDINALITY: use row_number()").into());
        }
        let reads_rows = |part: &Expr| part.is_subquery() || part.is_column() && !is_clock(part);
        if !self.scope.lacks_arguments && call.values().any(|value| value.has(reads_rows)) {
            let why = "the arguments of promql() cannot have columns or subqueries: use constants or parameters";
            return Err(invalid(why).into());
        }
        let usage = "write promql('query'), promql('query', time) or promql('query', start, end, step)";
        let arguments = self.environment.unparse(&arguments(call).ok_or_else(|| invalid(usage))?.to_json())?;
        let column_aliases = called.column_aliases.clone();
        let authority = Authority::new(self.session, &self.scope.path, self.readers.clone());
        let reads = self.probe(&authority)?;
        if self.promql_calls.len() >= MAX_CALLS {
            return Err(CheckError::TooLarge { what: "calls of promql()", most: MAX_CALLS as u64 }.into());
        }
        let table = result_table(self.promql_calls.len() as u32);
        self.promql_calls.push(PromqlCall { table: table.id, arguments, authority, reads });
        node.kind = BaseTable { name: table.name.clone(), column_aliases, ..BaseTable::default() }.into();
        if node.alias.is_empty() {
            node.alias = FUNCTION.to_owned();
        }
        self.table(node, &table);
        Ok(())
    }

    /// Resolves what a call reads as if the statement named it. That checks rights, and tells a materialized view around
    /// the call whether policies apply.
    fn probe(&mut self, authority: &Authority) -> Result<Vec<TableId>, E::Error> {
        let tables = authority.metric_tables(self.catalog).map_err(CheckError::from)?;
        let Some(sql) = tables.probe() else { return Ok(Vec::new()) };
        let named = std::mem::take(&mut self.tables);
        self.within(&POLICY, &QualifiedName::new(SCHEMA, FUNCTION), authority.path.clone(), |it| it.resolved(&sql))?;
        Ok(std::mem::replace(&mut self.tables, named).into_keys().collect())
    }
}

/// See [`PromqlCall::arguments`]. None if the function has no such form.
fn arguments(call: &Call) -> Option<Tree> {
    let kinds: &[&str] = match call.arguments.len() {
        1 if !call.names_arguments() => &[],
        2 if !call.names_arguments() => &["TIMESTAMPTZ"],
        4 if !call.names_arguments() => &["TIMESTAMPTZ", "TIMESTAMPTZ", "INTERVAL"],
        _ => return None,
    };
    let mut values = call.values().map(Expr::unnamed);
    let text = values.next();
    let times = values.zip(kinds).map(|(value, kind)| function("epoch_us", vec![cast(value, kind)]));
    let item = |(place, value): (usize, Expr)| cast(value, "VARCHAR").named(&format!("value_{place}"));
    Some(statement(select(text.into_iter().chain(times).enumerate().map(item).collect(), TableRef::default())))
}

fn result_table(number: u32) -> Table {
    let columns = [
        ("name", ColumnType::Varchar),
        ("labels", ColumnType::Varchar),
        ("ts", ColumnType::Timestamp),
        ("value", ColumnType::Double),
    ];
    Table {
        id: TableId(FIRST_TABLE + number),
        schema: SCHEMA.into(),
        name: format!("{FUNCTION} {number}"),
        version: SchemaVersion(1),
        columns: columns.map(|(name, kind)| Column::new(name, kind)).into(),
        ..Table::default()
    }
}
