//! The meta group: its state machine, and commands to its leader.

mod client;
pub(crate) mod machine;

pub(crate) use client::MetaHereError;
pub use client::{NoMetaLeader, send};
pub use machine::{MetaMachine, MetaOutcome, encode_command, publish};
