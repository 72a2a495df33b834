//! How much memory the stores of a partition's followers have left for keys and jobs.
//!
//! Followers have to apply every committed entry, so the store with the least memory limits the leader. The leader asks
//! the stores while it accepts values. Until they answer, it may accept slightly more than there is room for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::StoreId;
use raftduck_wire::proto::store::FiguresRequest;
use tokio::time::{Instant, timeout};

use crate::directory::Directory;

/// The age at which an answer is requested again, and the timeout of that request.
const MAX_AGE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct FollowerMemory {
    directory: Arc<Directory>,
    reports: Arc<Mutex<BTreeMap<StoreId, Report>>>,
}

struct Report {
    /// The free bytes. None if the store does not answer, or if its release does not report them.
    room: Option<usize>,
    asked: Instant,
}

impl FollowerMemory {
    pub(crate) fn new(directory: Arc<Directory>) -> Self {
        Self { directory, reports: Arc::default() }
    }

    /// The smallest number of free bytes on any of these stores. None if no store has reported it.
    pub(crate) fn least(&self, stores: impl IntoIterator<Item = StoreId>) -> Option<usize> {
        stores.into_iter().filter_map(|store| self.of(store)).min()
    }

    fn of(&self, store: StoreId) -> Option<usize> {
        let mut reports = self.reports.lock();
        let now = Instant::now();
        let room = match reports.get(&store) {
            Some(last) if now.duration_since(last.asked) < MAX_AGE => return last.room,
            last => last.and_then(|last| last.room),
        };
        reports.insert(store, Report { room, asked: now });
        tokio::spawn(self.clone().ask(store));
        room
    }

    async fn ask(self, store: StoreId) {
        let figures = async { self.directory.client(store).ok()?.figures(FiguresRequest {}).await.ok() };
        let free = timeout(MAX_AGE, figures).await.ok().flatten().and_then(|figures| figures.into_inner().value_room);
        if let Some(report) = self.reports.lock().get_mut(&store) {
            report.room = free.map(|room| usize::try_from(room).unwrap_or(usize::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::replicas::tests::member;

    #[tokio::test]
    async fn a_leader_goes_by_the_follower_that_has_least() {
        let memory = FollowerMemory::new(member().await.directory.clone());
        let stores: Vec<StoreId> = (1..=3).map(|number| StoreId(Uuid::from_u128(number))).collect();
        let least = || memory.least(stores.iter().copied());
        assert_eq!(least(), None, "none has said");
        for (store, room) in stores.iter().zip([Some(7), None, Some(5)]) {
            memory.reports.lock().get_mut(store).unwrap().room = room;
        }
        assert_eq!(least(), Some(5));
    }
}
