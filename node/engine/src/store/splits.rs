//! Prepares splits.

use std::time::Duration;

use raftduck_duckdb::Fault;
use raftduck_model::Split;
use tokio::time::sleep;

use super::Store;
use crate::apply::divide::Divided;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Store {
    /// Divides the rows that a partition has now for its next split, so that the cut has little left to do. Entries are
    /// applied between the steps, and no query can tell. If the future is dropped, another call goes on from there.
    pub async fn prepare_split(&self, split: Split) -> Result<(), Fault> {
        let upto = self.partition(split.parent).applied().index();
        loop {
            let divided = self.step("preparing a split", move |applier| applier.divide_if_room(split, upto)).await;
            match divided.map_err(|halted| Fault::Storage(halted.0))?.map_err(Fault::Statement)? {
                Divided::All => return Ok(()),
                Divided::Some => {}
                Divided::NeedsCheckpoint => {
                    let checkpoints = &self.0.shared.checkpoints;
                    checkpoints
                        .wait_for_request(checkpoints.request_now())
                        .await
                        .map_err(|error| Fault::Storage(error.to_string()))?
                }
            }
        }
    }

    /// Waits for a running checkpoint, and lets no other begin until the next cut, for at most `time`. A cut deletes
    /// rows, so it would have to wait for one, and so would its partition's clients.
    pub async fn expect_cut(&self, time: Duration) {
        let checkpoints = &self.0.shared.checkpoints;
        checkpoints.hold(time);
        while checkpoints.is_running() && checkpoints.is_held() {
            sleep(POLL_INTERVAL).await;
        }
    }
}
