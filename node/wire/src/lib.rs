//! The protocols between Raftduck's processes, and the HTTP API between them and their clients.

pub mod admin;
pub mod certificate;
pub mod client;
pub mod codes;
pub mod credential;
pub mod follow;
pub mod http;
mod ledger;
pub mod listen;
pub mod metric;
pub mod moment;
pub mod multiplex;
pub mod process;
pub mod rope;
pub mod rpc;
mod splits;
pub mod tls;

/// The gRPC protocols between processes, generated from `proto/`. Their documentation is in those files.
#[allow(clippy::all, clippy::unwrap_used, clippy::expect_used, clippy::panic)]
pub mod proto {
    /// Binary request and response bodies, which clients may use instead of JSON.
    pub mod metrics {
        tonic::include_proto!("raftduck.metrics.v1");
    }

    /// Raft messages between stores.
    pub mod peer {
        tonic::include_proto!("raftduck.peer.v1");
    }

    /// Calls from gateways to stores, and those between stores that are not Raft messages.
    pub mod store {
        tonic::include_proto!("raftduck.store.v1");
    }
}
