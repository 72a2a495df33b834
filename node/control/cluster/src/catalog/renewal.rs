//! Keeps the catalog's temporary schemas in step with this gateway's sessions.

use std::time::Duration;

use raftduck_model::meta::MetaCommand;
use tokio::time::{Instant, sleep};

use super::change::change;
use crate::control::Control;

const INTERVAL: Duration = Duration::from_millis(500);
const ATTEMPT: Duration = Duration::from_secs(5);

/// Renews the schemas of sessions that go on, and drops the others. Never returns.
pub(super) async fn maintain(control: &Control) {
    loop {
        sleep(INTERVAL).await;
        let ops = control.temporary_schemas.due(&control.view().meta);
        if !ops.is_empty()
            && let Err(error) =
                change(control, None, MetaCommand::ChangeCatalog { ops }, Instant::now() + ATTEMPT).await
        {
            tracing::debug!(%error, "temporary schemas were not renewed or dropped yet");
        }
    }
}
