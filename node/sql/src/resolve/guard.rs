//! Enforces grants and policies. A relation of which a role may see only a part becomes a subquery that has only this
//! part, so no later step has to know of rights.

use std::sync::LazyLock;

use raftduck_model::access::{AUDITOR, AccessError, Privileges, RowTest, Securable, is_audit_table};
use raftduck_model::catalog::{Definition, Object, QualifiedName, SchemaName, SearchPath, Target, View};
use raftduck_model::{Column, ColumnType, ObjectId, Table, TableId};

use super::{Environment, Resolver, changes, storage_path, view_path};
use crate::ast::{
    BaseTable, CompareOp, Expr, ExprKind, LiteralKind, Op, Query, Select, Star, TableKind, TableRef, Visit,
};
use crate::check::CheckError;
use crate::node::{cast, conjunction, limit, reference, select, subquery};
use crate::reduce::conditions;

/// What the text of a policy is within. It is older than every macro, so none can hide a built-in function from it.
pub(super) static POLICY: LazyLock<Object> = LazyLock::new(|| Object {
    id: ObjectId(0),
    name: QualifiedName::main(""),
    comment: None,
    definition: Definition::View(View::default()),
});

/// A relation that has become such a subquery.
pub(super) struct Guarded {
    alias: String,
    name: QualifiedName,
    denied: Vec<String>,
    /// The columns that predicates may be copied for.
    columns: Vec<Column>,
    /// For changes, whether they begin with all rows.
    is_start: Option<bool>,
}

impl<E: Environment> Resolver<'_, E> {
    /// Those columns of a relation that the current role may not read. Fails if it may read none.
    pub(super) fn denied_columns(
        &mut self,
        name: &QualifiedName,
        columns: &[&String],
    ) -> Result<Vec<String>, CheckError> {
        let (access, on) = (&self.catalog.access, Securable::relation(name));
        let lacks = |rights, column| !access.privileges(rights, &on, column).contains(Privileges::SELECT);
        access.check_columns(&self.scope.path.rights, &on, Privileges::SELECT, [])?;
        let session = &self.session.rights;
        let is_partial = lacks(session, None) || access.condition(session, &on, &[RowTest::SELECT]).is_some();
        if !name.schema.is_storage() {
            self.hidden_names += usize::from(is_partial);
            self.names.insert(name.to_string());
        }
        let rights = &self.scope.path.rights;
        let columns = if lacks(rights, None) { columns } else { &[] };
        Ok(columns.iter().filter(|column| lacks(rights, Some(column))).map(|column| (*column).clone()).collect())
    }

    /// Makes a node read `shape`, which is the table or its changes.
    pub(super) fn guarded_table(&mut self, node: &mut TableRef, table: &Table, shape: &Table) -> Result<(), E::Error> {
        let (own, is_stand_in) = (table.qualified_name(), table.id >= TableId::FIRST_STAND_IN);
        if is_stand_in && self.scope.within.is_some() {
            return Err(CheckError::NoSuchTable(table.name.clone(), None).into());
        }
        let plain = |tests| Target { table: own.clone(), stand_in: own.clone(), tests, flags: Vec::new() };
        let (target, denied) = match self.scope.path.target.as_deref().filter(|target| target.stand_in == own) {
            Some(target) => (target.clone(), Vec::new()),
            None if is_stand_in => (plain(Vec::new()), Vec::new()),
            None => {
                let mut tests = vec![RowTest::SELECT];
                tests.extend(
                    self.scope.path.for_update.contains(&table.id).then_some(RowTest::Using(Privileges::UPDATE)),
                );
                (plain(tests), self.denied_columns(&own, &names(table))?)
            }
        };
        let (access, on) = (&self.catalog.access, Securable::relation(&target.table));
        let subjects = self.readers.iter().chain([&self.scope.path.rights]);
        let conditions =
            Vec::from_iter(subjects.filter_map(|it| Some((it.clone(), access.condition(it, &on, &target.tests)?))));
        if conditions.is_empty() && denied.is_empty() && target.flags.is_empty() {
            self.table(node, shape);
            return Ok(());
        }
        if !conditions.is_empty() && self.session.settings.get("row_security").is_some_and(|value| value == "off") {
            let reason = format!("for {on}: row_security is off, and policies would leave rows out");
            return Err(CheckError::from(AccessError::Denied(reason)).into());
        }
        let Some(base) = node.as_base() else { return Ok(()) };
        let inner = TableRef::new(BaseTable { column_aliases: Vec::new(), ..base.clone() });
        let mut query =
            select(items_without(&names(shape), &denied), TableRef { alias: target.table.name.clone(), ..inner });
        let path = SearchPath { visible: None, ..view_path(&SchemaName::MAIN, &[], &self.scope.path) };
        self.within(&POLICY, &own, path, |it| {
            it.table(&mut query.from, shape);
            for (flag, test) in &target.flags {
                let sql = it.catalog.access.condition(&it.scope.path.rights, &on, &[*test]);
                query.items.push(Expr { alias: (*flag).to_owned(), ..it.condition(sql.as_deref().unwrap_or("true"))? });
            }
            for (rights, sql) in conditions {
                it.scope.path.rights = rights;
                add_condition(&mut query, it.condition(&sql)?);
            }
            Ok(())
        })?;
        if query.where_clause.is_some() {
            // No predicate moves below an OFFSET. There it could fail on a hidden row, and quote it.
            query.modifiers.push(limit(None, Some(0)));
            self.filtered_tables += 1;
        }
        (self.changes, self.hidden_names) = (self.changes + 1, self.hidden_names + 1);
        if is_stand_in && target.table.name.eq_ignore_ascii_case(&node.alias) {
            self.bind_in_schema(node, &target.table.schema, true);
        } else {
            self.bind(node, &own, true);
        }
        let (is_start, query) = (shape.is_of_changes().then(|| changes::is_start(node)), Query::from(query));
        self.scope.guarded.push(Guarded {
            columns: shape.columns.clone(),
            is_start,
            ..Guarded::new(node, &own, denied)?
        });
        self.note_if_lateral(&query)?;
        node.kind = subquery(query, "", node.column_aliases().to_vec()).kind;
        Ok(())
    }

    fn condition(&mut self, sql: &str) -> Result<Expr, E::Error> {
        let mut condition = self.defined_expression(sql)?;
        self.part(&mut condition).map(|()| condition)
    }

    /// Makes a node read all tables of the audit log.
    pub(super) fn audit_log(&mut self, node: &mut TableRef, name: &QualifiedName) -> Result<(), E::Error> {
        let is_auditor = self.scope.path.rights.has_role(AUDITOR);
        AccessError::unless(is_auditor, || format!("for {name}: that needs the role {AUDITOR}"))
            .map_err(CheckError::from)?;
        let tables = self.catalog.tables.values().filter(|table| is_audit_table(table));
        let parts = Vec::from_iter(tables.map(|table| format!("FROM {}", table.qualified_name().sql())));
        if parts.is_empty() {
            let reason =
                "there is no audit log yet: it begins with the first role, or with ALTER SYSTEM SET audit = on";
            return Err(CheckError::Invalid(reason.to_owned(), None).into());
        }
        let query = self
            .within(&POLICY, name, storage_path(self.session.database), |it| it.resolved(&parts.join(" UNION ALL ")))?;
        self.hidden_names += usize::from(!self.session.rights.has_role(AUDITOR));
        self.names.insert(name.to_string());
        self.bind(node, name, true);
        node.kind = subquery(query, "", node.column_aliases().to_vec()).kind;
        Ok(())
    }
}

impl Guarded {
    pub(super) fn new(node: &TableRef, name: &QualifiedName, denied: Vec<String>) -> Result<Self, CheckError> {
        let guarded =
            Self { alias: node.alias.clone(), name: name.clone(), denied, columns: Vec::new(), is_start: None };
        // They go by positions, which have changed.
        guarded.refuse(|_| !node.column_aliases().is_empty()).map(|()| guarded)
    }

    /// Checks and completes the SELECT that has the relation in its FROM.
    pub(super) fn complete(&self, query: &mut Select) -> Result<(), CheckError> {
        self.refuse(|column| self.is_read(query, column))?;
        for item in &mut query.items {
            if let ExprKind::Star(star) = &mut item.kind
                && self.is_source_of(star, &query.from)
            {
                star.exclude.retain(|name| !self.denied.iter().any(|denied| denied.eq_ignore_ascii_case(name)));
            }
        }
        if query.from.alias != self.alias || !query.from.column_aliases().is_empty() || query.from.sample.is_some() {
            return Ok(());
        }
        if let Some(is_start) = self.is_start {
            changes::in_commit_order(query, is_start);
        }
        let copies = Vec::from_iter(conditions(&query.where_clause).into_iter().filter_map(|it| self.leakproof(it)));
        if let TableKind::Subquery(derived) = &mut query.from.kind
            && let Query::Select(inner) = &mut derived.statement.query
            && query.sample.is_none()
        {
            copies.into_iter().for_each(|copy| add_condition(inner, copy));
        }
        Ok(())
    }

    /// Whether the star stands for this relation's columns alone.
    fn is_source_of(&self, star: &Star, from: &TableRef) -> bool {
        self.alias.eq_ignore_ascii_case(if star.relation.is_empty() { &from.alias } else { &star.relation })
    }

    fn refuse(&self, is_read: impl Fn(&str) -> bool) -> Result<(), CheckError> {
        let denial = |column| AccessError::Denied(format!("for table {}: column {column} is not granted", self.name));
        self.denied.iter().find(|column| is_read(column)).map_or(Ok(()), |column| Err(denial(column).into()))
    }

    /// The subquery lacks the column anyway. But a star would leave it out unnoticed, and its name or position could
    /// mean another.
    fn is_read(&self, query: &Select, column: &str) -> bool {
        let (is_it, is_own) =
            (|name: &String| name.eq_ignore_ascii_case(column), |name: &String| name.eq_ignore_ascii_case(&self.alias));
        let is_alias =
            query.items.iter().any(|item| is_it(&item.alias) && !item.has(|it| it.column_names().iter().any(is_it)));
        let is_excluded = |star: &Star| star.exclude.iter().any(is_it) && self.is_source_of(star, &query.from);
        let is_bare = |expr: &Expr| match expr.as_star() {
            Some(star) => star.relation.is_empty() && !is_excluded(star),
            None if matches!(expr.kind, ExprKind::Positional(_)) => true,
            None => matches!(expr.column_names(), [name] if is_it(name) && !is_alias),
        };
        let is_qualified = |expr: &Expr| match expr.as_star() {
            Some(star) => is_own(&star.relation) && !is_excluded(star),
            None => matches!(expr.column_names(), [table, name, ..] if is_own(table) && is_it(name)),
        };
        query.root_exprs().any(|expr| expr.has_outside_subqueries(is_bare)) || query.has(is_qualified)
    }

    /// A copy of a predicate that cannot fail on any row, so that it may skip row groups and partitions.
    fn leakproof(&self, predicate: &Expr) -> Option<Expr> {
        let is_equality = predicate.as_equality().is_some() || predicate.op() == Some(&Op::In);
        let is_range = match &predicate.kind {
            ExprKind::Comparison(comparison) => comparison.op != CompareOp::NotEqual,
            kind => matches!(kind, ExprKind::Between(_)),
        };
        let mut copy = (is_equality || is_range).then(|| predicate.clone())?;
        let mut operands = copy.operands_mut();
        let first = operands.next()?;
        let name = match first.column_names() {
            [name] => name,
            [table, name] if table.eq_ignore_ascii_case(&self.alias) => name,
            _ => return None,
        };
        let Column { name, kind, .. } = self.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name))?;
        (!self.denied.contains(name)).then(|| *first = reference(name))?;
        for operand in operands {
            match operand.as_literal().map(|literal| &literal.kind) {
                // DuckDB converts the constant, not the column.
                Some(LiteralKind::String)
                    if kind.is_timestamp()
                        || matches!(kind, ColumnType::Varchar | ColumnType::Date | ColumnType::Uuid) => {}
                Some(LiteralKind::Integer) if kind.is_integer() && operand.number().is_some() => {}
                None if operand.is_parameter() && is_equality && (kind.is_integer() || *kind == ColumnType::Uuid) => {
                    *operand = cast(operand.clone(), &kind.to_string());
                    if let ExprKind::Cast(cast) = &mut operand.kind {
                        cast.is_try = true;
                    }
                }
                _ => return None,
            }
        }
        Some(copy)
    }
}

fn names(table: &Table) -> Vec<&String> {
    table.columns.iter().map(|column| &column.name).collect()
}

pub(super) fn items_without(columns: &[&String], denied: &[String]) -> Vec<Expr> {
    columns.iter().filter(|column| !denied.contains(column)).map(|column| reference(column)).collect()
}

fn add_condition(query: &mut Select, condition: Expr) {
    query.where_clause = conjunction(query.where_clause.take().into_iter().chain([condition]).collect());
}
