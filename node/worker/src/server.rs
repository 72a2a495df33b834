//! A worker's port: its connections, and the gRPC service. [`crate::admin`] has the HTTP endpoints on the same port.

mod activity;
mod backup;
pub(crate) mod encryption;
mod figures;
pub(crate) mod incoming;
mod query_log;
mod relay;
pub(crate) mod service;
