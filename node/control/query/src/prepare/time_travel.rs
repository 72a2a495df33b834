//! Evaluates the times and positions at which a query reads tables, and prepares it with a definition for each.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use raftduck_duckdb::{Scratch, in_time_zone};
use raftduck_model::meta::Meta;
use raftduck_model::time_travel::{Origin, PastRows, Position, TimeTravel};
use raftduck_model::{Feature, Stamp, Table};
use raftduck_sql::time_travel::{self, Clause};
use raftduck_sql::{Params, StatementInfo, Tree, bind};

use super::{Names, Query, clock};
use crate::select::early::texts;
use crate::{Execution, StatementError, StatementRequest, hidden_columns};

impl<'a> Execution<'a> {
    /// `json` is the query's tree. The future has a fixed type, because [`Self::prepare_as`] is called within itself.
    pub(super) fn prepare_time_travel(
        self,
        json: String,
        facts: StatementInfo,
        catalog: Arc<Meta>,
    ) -> BoxFuture<'a, Result<Query, StatementError>> {
        let asked = self.asked;
        let (params, time, zone) = (asked.params.clone(), asked.clock, asked.call.settings.time_zone().to_owned());
        let replace = move |scratch: &Scratch| {
            catalog.require(Feature::Transactions)?;
            let mut tree = Tree::parse(&json)?;
            bind(&mut tree, &facts, time, &params)?;
            let (clauses, values) = time_travel::clauses(&tree, &catalog)?;
            let values = scratch.evaluate_values(&in_time_zone(&scratch.unparse(&values.to_json())?, &zone))?;
            let (mut tables, mut unreadable) = (Vec::new(), None);
            for (clause, value) in clauses.iter().zip(texts(&values).concat()) {
                let stamp = stamp_of(clause, value.as_deref(), &catalog, time.micros);
                let stamp = stamp.unwrap_or_else(|error| {
                    unreadable.get_or_insert(error);
                    None
                });
                tables.push(definition(clause.table, stamp, &catalog));
            }
            let mut flat = catalog.with_tables(|table| facts.tables.contains_key(&table.id) && !table.is_of_changes());
            flat.catalog.tables.extend(time_travel::replace(&mut tree, tables).into_iter().map(|it| (it.id, it)));
            Ok::<_, StatementError>((scratch.unparse(&tree.to_json())?, Arc::new(flat), unreadable))
        };
        async move {
            let (sql, catalog, unreadable) = self.scratch(replace).await??;
            let asked = StatementRequest { params: Params::default(), ..asked.clone() };
            let query = Execution { asked: &asked, ..self }.prepare_as(&sql, &catalog, Names::Resolved).await;
            Ok(Query { unreadable, ..query.map_err(|error| error.map_offset(|_| None))? })
        }
        .boxed()
    }
}

fn definition(table: &Table, stamp: Option<Stamp>, catalog: &Meta) -> Table {
    let source = hidden_columns::stored_id(table);
    let rows = if table.is_of_changes() {
        PastRows::Changes { after: stamp, origin: catalog.origin(source) }
    } else {
        PastRows::At(stamp.unwrap_or_default())
    };
    Table { time_travel: Some(TimeTravel { source, rows }), ..table.clone() }
}

/// None for changes that begin with all rows. `now` is the statement's time, in microseconds.
fn stamp_of(
    clause: &Clause<'_>,
    value: Option<&str>,
    catalog: &Meta,
    now: i64,
) -> Result<Option<Stamp>, StatementError> {
    let Clause { table, is_position } = *clause;
    let Some(value) = value else {
        let error =
            || StatementError::statement("a table cannot be read at a time or position that is NULL or infinite");
        return if is_position && table.is_of_changes() { Ok(None) } else { Err(error()) };
    };
    if is_position {
        let origin = catalog.origin(hidden_columns::stored_id(table));
        return stamp_of_position(value, origin).map(Some);
    }
    let micros: i64 = value.parse().map_err(crate::error::internal)?;
    let (age, history) = (now.saturating_sub(micros), table.history_time());
    let stamp = Stamp::at(micros.try_into().unwrap_or_default());
    let too_old =
        |why: String| Err(StatementError::SnapshotTooOld(format!("the time is {} s ago, {why}", age / 1_000_000)));
    if micros > now.max(clock().micros) {
        let seconds = age.unsigned_abs() as f64 / 1e6;
        Err(StatementError::statement(format!("the time is {seconds:.3} s in the future: only the past can be read")))
    } else if i128::from(age) > history.as_micros() as i128 {
        too_old(format!("and the table keeps {} s of history", history.as_secs()))
    } else if stamp < catalog.history_since {
        too_old(format!("before the cluster had level {}, with which history begins", Feature::Transactions.level()))
    } else if !table.is_of_changes() && catalog.table_dates.is_replaced_since(hidden_columns::stored_id(table), stamp) {
        too_old("before the table was replaced, rewritten or restored".to_owned())
    } else {
        Ok(Some(stamp))
    }
}

/// Only stores know whether a position is too old: it stays valid until a later change expires.
pub fn stamp_of_position(text: &str, origin: Origin) -> Result<Stamp, StatementError> {
    let position = text.parse::<Position>().map_err(|error| StatementError::statement(error.to_string()))?;
    if position.origin != origin {
        return Err(StatementError::statement(format!(
            "position {position} is of another table, or from before the table was replaced, restored or recovered: \
             begin again without a position"
        )));
    }
    Ok(position.stamp)
}
