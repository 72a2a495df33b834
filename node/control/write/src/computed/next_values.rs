//! `nextval` in statements, where each call is evaluated exactly once: in VALUES, and in a SELECT of nothing else.

use std::collections::BTreeMap;
use std::ops::Range;

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use raftduck_model::Table;
use raftduck_model::access::Privileges;
use raftduck_model::catalog::{Catalog, Object, ObjectKind, ObjectName};
use raftduck_query::{Execution, StatementError, sequences};
use raftduck_sql::expression::{Volatile, replace, select_of_sequences, sequence_calls};
use raftduck_sql::token::tokens;

use super::Evaluator;

/// Evaluates the calls of a SELECT that has only those of `nextval`. Other queries stay as they are.
pub async fn select_next_values(work: Execution<'_>, sql: String) -> Result<String, StatementError> {
    let Some(sql) = select_of_sequences(&sql) else { return Ok(sql) };
    Box::pin(async {
        with_next_values(work, &sql, sequence_calls(&sql), Evaluator::new(work, &Table::default())).await
    })
    .await
}

/// Replaces these calls by the next values of their sequences.
pub(crate) async fn with_next_values(
    work: Execution<'_>,
    sql: &str,
    calls: Vec<(Range<usize>, ObjectName)>,
    evaluator: Evaluator<'_>,
) -> Result<String, StatementError> {
    if tokens(sql).iter().skip(1).any(|token| ["SELECT", "LAMBDA", "FOR"].iter().any(|word| token.is_word(word))) {
        return Err(StatementError::refused(
            "nextval beside a subquery or a lambda is not supported",
            "make it the column's DEFAULT",
        ));
    }
    let (meta, path) = (work.control.view().meta.clone(), work.search_path());
    let mut by_sequence = BTreeMap::new();
    for (place, name) in calls {
        let sequence = usable(work, &meta, &name)?;
        by_sequence.entry(sequence.id).or_insert((Volatile::NextValue(name), Vec::new())).1.push(place);
    }
    let mut edits = Vec::new();
    for (id, (call, places)) in by_sequence {
        let (_, values) = evaluator.draw(&call, &path, &format!("s{}", id.0), places.len(), 0).await?;
        let values = values.as_primitive::<Int64Type>().values().iter();
        edits.extend(places.into_iter().zip(values.map(|value| format!("CAST({value} AS BIGINT)"))));
    }
    Ok(replace(sql, edits))
}

/// Checks the calls of `nextval`, and replaces them by a constant. No sequence advances.
pub(crate) fn without_next_values(work: Execution<'_>, sql: &str) -> Result<String, StatementError> {
    let (meta, mut edits) = (work.control.view().meta.clone(), Vec::new());
    for (place, name) in sequence_calls(sql) {
        usable(work, &meta, &name)?;
        edits.push((place, "CAST(1 AS BIGINT)".to_owned()));
    }
    Ok(replace(sql, edits))
}

/// The sequence of this name, if the caller may advance it.
fn usable<'a>(work: Execution<'_>, catalog: &'a Catalog, name: &ObjectName) -> Result<&'a Object, StatementError> {
    let (sequence, _) = sequences::find(catalog, name, &work.search_path())?;
    let authorize = |needed| work.asked.call.authorize_change(catalog, ObjectKind::Sequence, &sequence.name, needed);
    authorize(Privileges::UPDATE).or_else(|_| authorize(Privileges::USAGE))?;
    Ok(sequence)
}
