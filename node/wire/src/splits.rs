//! The messages about splits.

use raftduck_model::placement::SplitReport;

use crate::proto::store::WatchUpdate;

impl WatchUpdate {
    pub fn split_report(&self) -> SplitReport {
        SplitReport {
            prepared: self.prepared_split,
            lacks_room: self.lacks_room_to_split,
            oversized_at: self.oversized_at,
        }
    }
}
