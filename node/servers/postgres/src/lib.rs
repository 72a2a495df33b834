//! PostgreSQL's wire protocol, served from the gateway's core.
//!
//! `startup` authenticates a client, and `connection` answers its messages. It runs COPY, cursors and prepared
//! statements itself, and `backend` passes all other statements to the core, once `dialect` has translated them and
//! added the tables of `catalog`. The formats are in `raftduck_postgres_codec`.
//!
//! The crate `pgwire` encodes and decodes the messages. Its connection loop is not used: it buffers messages of up to
//! 1 GiB, and its SCRAM knows one password per user.

mod backend;
mod catalog;
mod connection;
mod cursor;
mod dialect;
mod error;
mod memory;
mod server;
mod socket;
mod startup;

pub use server::serve;
