//! Sources: tables that fill themselves from Kafka, PostgreSQL or new files.
//!
//! A source has one or more tasks. The `supervisor` of each gateway leases its share of them. A `task` commits its
//! position in the same transaction as its rows, and only if nobody else has moved it. So each record takes effect once,
//! whoever believes to have the lease.

mod client;
mod commands;
mod connection;
mod definition;
mod dropped;
mod error;
pub mod feed;
mod files;
mod kafka;
mod postgres;
mod sink;
mod socket;
mod state;
mod supervisor;
mod syntax;
mod task;

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_control::Gateway;
use tokio::sync::Notify;

pub use connection::Connections;

/// What the statements about sources share with the supervisor.
struct Sources {
    connections: Connections,
    /// Wakes the supervisor after a statement.
    changed: Notify,
}

/// Makes the gateway accept statements about sources. The future runs its share of them until the gateway stops.
pub fn serve(gateway: Gateway, connections: Connections) -> BoxFuture<'static, ()> {
    let sources = Arc::new(Sources { connections, changed: Notify::new() });
    gateway.source_commands.get_or_init(|| sources.clone());
    Box::pin(supervisor::run(gateway, sources))
}
