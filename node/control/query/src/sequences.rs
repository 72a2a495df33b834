//! Hands out the values of sequences, which the meta group reserves.
//!
//! While a sequence is used now and then, each request reserves exactly its own values. They then rise without gaps,
//! whichever gateway is asked. Of a busy sequence, a gateway reserves more, and serves further requests by itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_model::ObjectId;
use raftduck_model::catalog::{Catalog, Definition, Object, ObjectKind, ObjectName, SearchPath, Sequence};
use raftduck_model::meta::{MetaCommand, MetaReply};
use tokio::time::{Instant, timeout_at};

use crate::StatementError;

/// A sequence is busy after this many reservations, each within `PAUSE` of the one before.
const BUSY_AFTER: u32 = 32;
const PAUSE: Duration = Duration::from_secs(1);
/// How many values of a busy sequence are reserved in advance.
const ADVANCE: u64 = 1_000;

#[derive(Default)]
pub struct Sequences(Mutex<BTreeMap<ObjectId, Arc<tokio::sync::Mutex<Reserved>>>>);

/// Values that only this gateway may use.
#[derive(Default)]
pub struct Reserved {
    next: i64,
    count: u64,
    generation: u32,
    /// When values were last reserved, and how often that happened without a pause.
    streak: Option<(Instant, u32)>,
}

pub fn find<'a>(
    catalog: &'a Catalog,
    name: &ObjectName,
    path: &SearchPath,
) -> Result<(&'a Object, Sequence), StatementError> {
    let object = catalog.object(ObjectKind::Sequence, &catalog.resolve(ObjectKind::Sequence, name, path));
    match object.map(|object| (object, &object.definition)) {
        Some((object, Definition::Sequence(sequence))) => Ok((object, *sequence)),
        _ => Err(StatementError::statement(format!("there is no sequence {:?}", name.to_string()))),
    }
}

impl Sequences {
    /// Reserves `count` consecutive values, and returns the first.
    pub async fn reserve(
        &self,
        control: &Control,
        id: ObjectId,
        sequence: &Sequence,
        count: u64,
        deadline: Instant,
    ) -> Result<i64, StatementError> {
        let mut own =
            timeout_at(deadline, self.of(control, id).lock_owned()).await.map_err(|_| StatementError::Busy)?;
        if own.count < count || own.generation != sequence.generation {
            let streak = own.streak.filter(|(last, _)| last.elapsed() < PAUSE).map_or(0, |(_, streak)| streak);
            let wanted = if streak >= BUSY_AFTER && count < ADVANCE { ADVANCE / count * count } else { count };
            let reply =
                catalog::change(control, None, MetaCommand::ReserveValues { sequence: id, count: wanted }, deadline)
                    .await?;
            let MetaReply::Values { first, count, .. } = reply else {
                return Err(StatementError::Internal("the catalog did not return values".to_owned()));
            };
            *own = Reserved {
                next: first,
                count,
                generation: sequence.generation,
                streak: Some((Instant::now(), streak.saturating_add(1))),
            };
        }
        let ended =
            || StatementError::statement(format!("a sequence reaches its last value within these {count} rows"));
        let first = own.next;
        own.count = own.count.checked_sub(count).ok_or_else(ended)?;
        own.next = sequence.after(first, count).unwrap_or(first);
        Ok(first)
    }

    pub fn of(&self, control: &Control, id: ObjectId) -> Arc<tokio::sync::Mutex<Reserved>> {
        let mut all = self.0.lock();
        if !all.contains_key(&id) {
            let view = control.view();
            all.retain(|id, _| view.meta.objects.iter().any(|object| object.id == *id));
        }
        all.entry(id).or_default().clone()
    }
}
