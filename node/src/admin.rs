//! The commands that manage a cluster through its workers' admin API or their volumes.

pub(crate) mod bootstrap;
pub(crate) mod finalise;
pub(crate) mod pass_over;
pub(crate) mod recover;
pub(crate) mod resize;
pub(crate) mod store;

use raftduck_wire::admin::AdminClient;
use raftduck_wire::client::direct_to_workers;

use crate::cli::admin::AdminOptions;

fn client(options: &AdminOptions) -> anyhow::Result<AdminClient> {
    let credential = options.secret.credential(true)?;
    Ok(AdminClient::new(direct_to_workers(&credential).build()?, credential))
}
