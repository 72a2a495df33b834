//! A worker's port: its connections, and the gRPC service. [`crate::admin`] has the HTTP endpoints on the same port.

pub mod encryption;
mod figures;
pub mod incoming;
pub mod service;
