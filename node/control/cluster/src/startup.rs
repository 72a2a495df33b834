//! Starts the core with its background tasks.

use std::sync::Arc;

use raftduck_request::config::ControlConfig;
use tokio_util::sync::CancellationToken;

use crate::control::Control;
use crate::view::ViewTask;
use crate::{catalog, query_log};

/// Follows the cluster until `stop`. The second value is the task that updates the view.
pub fn start(config: &ControlConfig, stop: CancellationToken) -> anyhow::Result<(Arc<Control>, ViewTask)> {
    let (control, following) = Control::start(config, stop.clone())?;
    tokio::spawn(catalog::settle_updates(control.clone(), stop.clone()));
    tokio::spawn(query_log::keep_sending(control.clone(), stop));
    Ok((control, following))
}
