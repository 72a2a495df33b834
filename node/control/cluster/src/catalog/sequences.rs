//! Reads where sequences stand. Reserving values does not change the catalog's version, so no view of it knows.

use futures::future::BoxFuture;
use raftduck_model::ObjectId;
use raftduck_model::catalog::{Catalog, NextValues};
use raftduck_model::meta::{MetaCommand, MetaReply};
use raftduck_request::problem::Problem;

use super::change::change;
use super::error::ChangeError;
use crate::control::Control;

/// The next values of the catalog's permanent sequences, beyond all that were handed out before this call. Those that
/// were dropped meanwhile may be missing.
pub fn next_values<'a>(control: &'a Control, catalog: &'a Catalog) -> BoxFuture<'a, Result<NextValues, ChangeError>> {
    Box::pin(async move {
        let permanent = catalog.sequences().filter(|(object, _)| !object.name.schema.is_temporary());
        let wanted: Vec<ObjectId> = permanent.map(|(object, _)| object.id).collect();
        let mut values = NextValues::new();
        if wanted.is_empty() {
            return Ok(values);
        }
        if let Some(MetaReply::Sequences { next_values }) = read(control, MetaCommand::READ_SEQUENCES).await? {
            let all = NextValues::from_iter(next_values);
            return Ok(wanted.into_iter().filter_map(|id| Some((id, *all.get(&id)?))).collect());
        }
        // A leader of an earlier release tells one at a time, and refuses if the sequence has ended.
        for sequence in wanted {
            match read(control, MetaCommand::ReserveValues { sequence, count: 0 }).await? {
                Some(MetaReply::Values { first, .. }) => values.insert(sequence, Some(first)),
                _ => values.insert(sequence, None),
            };
        }
        Ok(values)
    })
}

/// None if the command is refused.
async fn read(control: &Control, command: MetaCommand) -> Result<Option<MetaReply>, ChangeError> {
    match change(control, None, command, control.deadline()).await {
        Err(ChangeError::Refused(_)) => Ok(None),
        reply => reply.map(Some),
    }
}

impl Control {
    /// The catalog with the next value of each sequence.
    pub fn with_current_sequences(&self, mut known: Catalog) -> BoxFuture<'_, Result<Catalog, Problem>> {
        Box::pin(async move {
            let values = next_values(self, &known).await?;
            known.set_next_values(&values);
            Ok(known)
        })
    }
}
