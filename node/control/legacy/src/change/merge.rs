//! Finds out whether a MERGE can be completed partition by partition.

use raftduck_model::ident::quote;
use raftduck_query::StatementError;
use raftduck_sql::head::{Merge, MergeAction};
use raftduck_write::dml::assignments::NewValue;
use raftduck_write::dml::change::merge::words;
use raftduck_write::dml::change::search::Search;

/// Whether a source row can only match, and be inserted, in one partition. Then a partition can be merged again
/// without the others.
pub(super) async fn merges_by_partition(search: &Search<'_>, merge: &Merge) -> Result<bool, StatementError> {
    let (Some(position), Some(key)) = (search.table.key(), search.table.key_column()) else { return Ok(false) };
    let column = |table: &str| words(&format!("{}.{}", quote(table), quote(&key.name)));
    let (target, join) = (column(&search.head.alias), search.words_of(&merge.join));
    let equal_to_key = |term: &[String]| match term.split(|word| word == "=").collect::<Vec<_>>().as_slice() {
        [one, other] | [other, one] if *one == target && other.len() == target.len() => Some(other.to_vec()),
        _ => None,
    };
    let source = match join.split_first() {
        Some((first, names)) if first == "using" => {
            names.contains(&key.name.to_ascii_lowercase()).then(|| column(&merge.source_alias))
        }
        Some((_, terms)) if !terms.iter().any(|word| word == "or" || word == "not") => {
            terms.split(|word| word == "and").find_map(equal_to_key)
        }
        _ => None,
    };
    let Some(source) = source else { return Ok(false) };
    for clause in &merge.clauses {
        let MergeAction::Insert(values) = &clause.action else { continue };
        match search.inserted_values(merge, values).await?.get(&position) {
            Some(NewValue::Written(value)) if search.words_of(value) == source => {}
            Some(NewValue::Generated(value)) if words(value) == source => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}
