//! The commands that manage a cluster through its workers' admin API or their volumes.

pub mod bootstrap;
pub mod finalise;
pub mod pass_over;
pub mod recover;
pub mod store;

use raftduck_wire::admin::AdminClient;
use raftduck_wire::client::direct_to_workers;

use crate::cli::admin::AdminOptions;

fn client(options: &AdminOptions) -> anyhow::Result<AdminClient> {
    let credential = options.secret.credential(true)?;
    Ok(AdminClient::new(direct_to_workers(&credential).build()?, credential))
}
