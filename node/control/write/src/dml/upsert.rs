//! Checks an INSERT, with its clauses OR REPLACE, OR IGNORE, ON CONFLICT and RETURNING.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_model::table::ConstraintKind;
use raftduck_model::{OnConflict, Table};
use raftduck_query::{Execution, Snapshot, StatementError, offset_of};
use raftduck_sql::head::{Conflict, ConflictAction};
use raftduck_sql::token::{Kind, Token, tokens};
use raftduck_sql::{Insert, constraints};

use super::assignments::NewValue;
use super::columns::positions;
use super::insert::with_rows;
use super::insert_select::InsertSelect;
use super::load::Conflicts;
use super::on_conflict::{EXCLUDED, Resolver};
use super::permit::Permit;
use super::returning::Returning;
use crate::unique::plain_key;

pub struct Insertion {
    /// The columns that get values.
    pub positions: Vec<usize>,
    /// The rows of VALUES. None for a query.
    pub values: Option<RecordBatch>,
    pub conflicts: Conflicts,
    pub returning: Returning,
    pub permit: Permit,
}

impl Insertion {
    pub fn prepare<'a>(
        work: Execution<'a>,
        head: &'a Insert,
        table: &'a Arc<Table>,
        has_values: bool,
    ) -> BoxFuture<'a, Result<Self, StatementError>> {
        Box::pin(async move {
            let asked = if head.is_plain() { work.asked } else { &work.asked.for_part(&head.rows) };
            let query = InsertSelect { work: Execution { asked, ..work }, query: &head.rows };
            let (positions, values) = if has_values {
                let rows = with_rows(query.work, head, table, Arc::default(), |rows| rows).await;
                let rows = rows.map_err(|error| error.shifted(offset_of(&asked.sql, &head.rows)))?;
                (positions(table, head.columns.as_deref())?, Some(rows))
            } else {
                (Box::pin(query.positions(table, head)).await?, None)
            };
            Ok(Self { values, ..Self::check(work, head, table, positions).await? })
        })
    }

    /// Checks the rights and clauses of a statement that gives values to these columns, without evaluating its rows.
    pub(crate) async fn check(
        work: Execution<'_>,
        head: &Insert,
        table: &Arc<Table>,
        positions: Vec<usize>,
    ) -> Result<Self, StatementError> {
        let named = head.conflict.as_ref().filter(|conflict| !conflict.key.is_empty() || conflict.constraint.is_some());
        let key = named.map(|conflict| arbiters(table, conflict)).transpose()?.unwrap_or_default().concat();
        let permit = Permit::of_insert(work, head, table, &positions, &key).await?;
        let conflicts = match &head.conflict {
            Some(conflict) => Box::pin(conflicts(work, head, conflict, table, &positions, permit)).await?,
            None => Conflicts::AtApply(OnConflict::Fail),
        };
        let returning = Returning::prepare(work, table, &head.alias, &head.returning, &[]).await?;
        Ok(Self { positions, values: None, conflicts, returning, permit })
    }
}

/// The positions of the keys whose conflicts a clause handles.
pub(crate) fn arbiters(table: &Table, conflict: &Conflict) -> Result<Vec<Vec<usize>>, StatementError> {
    let mut keys = constraints::of(table);
    keys.retain(|key| key.is_unique() || key.kind == ConstraintKind::PrimaryKey);
    keys.sort_by_key(|key| (key.is_unique(), !key.is_plain()));
    let has_keys = !keys.is_empty();
    let named = conflict.key.iter().map(|name| Ok(table.require_column(name)?.0));
    let named = named.collect::<Result<BTreeSet<_>, StatementError>>()?;
    keys.retain(|key| named.is_empty() || BTreeSet::from_iter(key.positions(table)) == named);
    keys.retain(|key| conflict.constraint.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(&key.name)));
    if keys.is_empty() {
        let name = &table.name;
        return Err(StatementError::of_class(
            "42P10",
            match has_keys {
                true => format!("the conflict target is not the PRIMARY KEY of {name:?}, nor one of its UNIQUE keys"),
                false => format!("table {name:?} has no PRIMARY KEY or UNIQUE key, so no row can conflict"),
            },
        ));
    }
    if !named.is_empty() || conflict.action != ConflictAction::Nothing {
        keys.truncate(1);
    }
    let refusal = || {
        StatementError::refused(
            "ON CONFLICT is not supported for a partial index or one on expressions",
            "name another key, or use MERGE",
        )
    };
    keys.iter()
        .map(|key| if key.is_unique() { plain_key(table, key).ok_or_else(refusal) } else { Ok(key.positions(table)) })
        .collect()
}

/// Checks the conflict clause, and leaves it to the partitions if they can decide alone.
async fn conflicts(
    work: Execution<'_>,
    head: &Insert,
    conflict: &Conflict,
    table: &Arc<Table>,
    inserted: &[usize],
    permit: Permit,
) -> Result<Conflicts, StatementError> {
    let arbiters = arbiters(table, conflict)?;
    let key = arbiters.first().cloned().unwrap_or_default();
    // Partitions know only the primary key, and decide by their newest rows, which an older snapshot may lack.
    let is_for_partitions = work.asked.snapshot == Snapshot::Newest && arbiters == [table.primary_key_positions()];
    // The columns that take the new row's values.
    let mut replaced = Vec::new();
    let (set, filter) = match &conflict.action {
        ConflictAction::Nothing if is_for_partitions && head.returning.is_empty() => {
            return Ok(Conflicts::AtApply(OnConflict::Ignore));
        }
        ConflictAction::Nothing => {
            return Ok(Conflicts::Resolved(Box::new(Resolver::ignoring(table.clone(), arbiters))));
        }
        ConflictAction::Replace => {
            replaced.extend(inserted);
            let value = |at: &usize| Some((*at, NewValue::column(EXCLUDED, &table.columns.get(*at)?.name)));
            (inserted.iter().filter_map(value).collect(), None)
        }
        ConflictAction::Update { set, filter } => {
            for (name, value) in set {
                if is_excluded(work.asked.sql.get(value.clone()).unwrap_or_default(), name) {
                    replaced.extend(table.column(name).map(|(position, _)| position));
                }
            }
            (NewValue::assigned(table, set, &work.asked.sql)?, filter.as_ref())
        }
    };
    let is_replaced = |at: usize| {
        table.columns[at].generated.is_some() || replaced.contains(&at) || key.contains(&at) && !set.contains_key(&at)
    };
    if is_for_partitions && !permit.is_restricted() && filter.is_none() && (0..table.columns.len()).all(is_replaced) {
        return Ok(Conflicts::AtApply(OnConflict::Replace));
    }
    let mut resolver = Resolver::updating(work, table.clone(), key, &head.alias, &set, filter).await?;
    resolver.permit = permit;
    Ok(Conflicts::Resolved(Box::new(resolver)))
}

/// Whether the value is `excluded.column`.
fn is_excluded(value: &str, column: &str) -> bool {
    let tokens: Vec<_> = tokens(value).into_iter().filter(|token| token.kind != Kind::Blank).collect();
    let is = |token: &Token<'_>, name: &str| token.name().is_some_and(|it| it.eq_ignore_ascii_case(name));
    matches!(tokens.as_slice(), [row, dot, name] if is(row, EXCLUDED) && dot.is_symbol('.') && is(name, column))
}
