//! Options of the commands that manage a cluster: its stores, upgrades and recovery.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use raftduck_model::ByteSize;
use raftduck_model::meta::PartitionTarget;
use uuid::Uuid;

use super::secret::ClusterToken;

/// The commands for a store.
#[derive(Subcommand, Debug)]
pub(crate) enum StoreCommand {
    /// Moves all it holds to other stores; its leaders go first.
    Drain(StoreOptions),
    /// Cancels a drain: what has not moved yet stays.
    Keep(StoreOptions),
    /// Gives up a store whose volume is lost: its replicas are recreated on others. If it comes back, it joins empty.
    Retire(StoreOptions),
    /// Succeeds once nothing depends on it.
    SafeToRemove(StoreOptions),
}

/// The store, and the worker to which the request is sent.
#[derive(Args, Clone, Debug)]
pub(crate) struct StoreOptions {
    /// The store's UUID, as `raftduck stores` shows it.
    #[arg(value_parser = store_id)]
    pub store: Uuid,
    #[command(flatten)]
    pub admin: AdminOptions,
}

/// The worker whose admin API is used.
#[derive(Args, Clone, Debug)]
pub(crate) struct AdminOptions {
    /// Any worker of the cluster.
    #[arg(long, env = "RAFTDUCK_WORKER", default_value = "127.0.0.1:8081", value_name = "HOST:PORT")]
    pub worker: String,
    #[command(flatten)]
    pub secret: ClusterToken,
}

#[derive(Args, Debug)]
pub(crate) struct ResizeOptions {
    /// How many partitions there should be: twice or four times as many makes even ones. With `auto`, they split when they grow
    /// large or workers are added. They never merge.
    #[arg(long, value_name = "N|auto", value_parser = partition_target)]
    pub partitions: Option<PartitionTarget>,
    /// Like `--partitions auto`, with the size beyond which they split instead of 16GiB.
    #[arg(long, conflicts_with = "partitions", value_name = "SIZE")]
    pub partition_size: Option<ByteSize>,
    /// How many replicas each partition should have.
    #[arg(long, value_name = "N")]
    pub replication: Option<u32>,
    /// Returns at once. `raftduck status` shows the progress.
    #[arg(long)]
    pub no_wait: bool,
    #[command(flatten)]
    pub admin: AdminOptions,
}

fn partition_target(text: &str) -> Result<PartitionTarget, &'static str> {
    if text == "auto" {
        return Ok(PartitionTarget::AUTO);
    }
    text.parse().map(PartitionTarget::Count).map_err(|_| "that is neither a number nor `auto`")
}

#[derive(Args, Debug)]
pub(crate) struct PassOverOptions {
    /// The partition that is blocked.
    #[arg(long)]
    pub partition: u32,
    /// The entry's index, as the logs and `raftduck_blocked_entry` say it.
    #[arg(long)]
    pub entry: u64,
    /// Does what was shown: the entry's number, from the last line.
    #[arg(long, value_name = "NUMBER")]
    pub apply: Option<String>,
    #[command(flatten)]
    pub admin: AdminOptions,
}

#[derive(Args, Debug)]
pub(crate) struct RecoverOptions {
    /// The volume of a remaining store, whose worker does not run.
    #[arg(long, env = "RAFTDUCK_DATA", value_name = "DIR")]
    pub data: PathBuf,
    /// Where to write a report of what the volume holds, for the other remaining stores.
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// The report of another remaining store, from --report; once for each. Stores without one are given up.
    #[arg(long, value_name = "FILE")]
    pub with: Vec<PathBuf>,
    /// Does what was shown: the plan's number, from the last line.
    #[arg(long, value_name = "PLAN")]
    pub apply: Option<String>,
    /// The cluster's own secret, to ask whether the stores given up still respond.
    #[command(flatten)]
    pub secret: ClusterToken,
}

/// People often try names of pods or addresses first, so the error says where the ids are listed.
fn store_id(text: &str) -> Result<Uuid, &'static str> {
    text.parse().map_err(|_| "that is not a store's id: `raftduck stores` lists them")
}
