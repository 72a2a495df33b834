//! Deletes the data of retired stores that used this volume before. If such a store had given all its replicas away,
//! its data is deleted at once, otherwise only after the cluster has had all of its replicas for a long time.

use std::sync::Arc;
use std::time::Duration;

use raftduck_model::meta::{MetaCommand, MetaReply};
use raftduck_replica::Member;
use raftduck_wire::http::Space;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::Instant;

use super::retired::{DeleteRetiredError, RetiredStore};
use super::{Records, VolumeError};

const INTERVAL: Duration = Duration::from_secs(60);
/// How long the meta group may take to say whether the store is still needed.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the cluster must have had all of its replicas before the data of a retired store that still had some is
/// deleted. Until then, an administrator may search it for rows that were lost with a majority. Only time that this
/// process has observed counts, since a wall clock could be set.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// The same if the volume runs short of space.
const RETENTION_IF_TIGHT: Duration = Duration::from_secs(10 * 60);

/// Why deletion stopped. It is tried again after [`INTERVAL`].
#[derive(Debug, thiserror::Error)]
enum ClearError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("deleting was interrupted")]
    Interrupted(#[from] JoinError),
}

/// Deletes such data whenever that is possible, until the process stops.
pub(crate) async fn run(member: Arc<Member>, records: Records) {
    let mut complete_since = None;
    loop {
        let is_whole = member.meta.borrow().is_fully_replicated();
        complete_since = is_whole.then(|| complete_since.unwrap_or_else(Instant::now));
        if let Err(error) = clear(&member, &records, complete_since.map(|since| since.elapsed())).await {
            let error = raftduck_model::error_chain(&error);
            tracing::warn!(error, "a retired store's data cannot be deleted");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn clear(member: &Member, records: &Records, complete_for: Option<Duration>) -> Result<(), ClearError> {
    let scanned = records.clone();
    let found = spawn_blocking(move || scanned.finish_deleting().and_then(|()| scanned.retired())).await??;
    let space = *member.space.borrow();
    for retired in found.into_iter().filter(|retired| may_delete(retired, complete_for, space)) {
        let store = retired.store;
        // The partition map that this store knows may be an old one.
        let asked = member.propose_meta(&MetaCommand::CountGroups { store }, Instant::now() + ATTEMPT_TIMEOUT).await;
        if !matches!(asked, Ok(Ok(MetaReply::Groups { count: 0 }))) {
            tracing::debug!(%store, "groups may still need a retired store: its data stays");
            continue;
        }
        let (records, meta) = (records.clone(), member.meta.borrow().clone());
        match spawn_blocking(move || records.delete_retired(&retired, &meta)).await? {
            Ok(()) => tracing::info!(%store, "a retired store's data was deleted"),
            Err(DeleteRetiredError::Volume(error)) => return Err(error.into()),
            Err(error) => tracing::debug!(%error, "a retired store's data stays"),
        }
    }
    Ok(())
}

/// Whether the store's data may be deleted. `complete_for` says for how long the cluster has had all of its replicas.
/// It is None if some are missing.
fn may_delete(retired: &RetiredStore, complete_for: Option<Duration>, space: Space) -> bool {
    let retention = match space {
        Space::Enough => RETENTION,
        Space::Tight | Space::Full | Space::Spent => RETENTION_IF_TIGHT,
    };
    retired.was_emptied || complete_for.is_some_and(|complete_for| complete_for >= retention)
}

#[cfg(test)]
mod tests {
    use raftduck_model::StoreId;

    use super::*;

    #[test]
    fn data_that_was_given_up_stays_for_long_unless_the_volume_runs_short() {
        let retired = |was_emptied| RetiredStore { store: StoreId(uuid::Uuid::nil()), was_emptied };
        for (was_emptied, complete_for, space, is_deleted) in [
            (true, None, Space::Enough, true),
            (false, None, Space::Full, false),
            (false, Some(RETENTION_IF_TIGHT), Space::Enough, false),
            (false, Some(RETENTION), Space::Enough, true),
            (false, Some(Duration::ZERO), Space::Full, false),
            (false, Some(RETENTION_IF_TIGHT), Space::Tight, true),
        ] {
            assert_eq!(
                may_delete(&retired(was_emptied), complete_for, space),
                is_deleted,
                "{was_emptied} {complete_for:?} {space:?}"
            );
        }
    }
}
