//! Raft for all of a store's groups: storage, transport and handles.
//!
//! The only crate that knows openraft. A [`Host`] holds what the groups of a store share: the log and the connections
//! to its peers. [`Host::open`] returns a [`Group`], the handle with which callers propose, read and watch. Committed
//! entries are applied to the group's [`StateMachine`].
//!
//! Functions that wait for openraft return boxed futures: an `async fn` is compiled again in every crate that awaits
//! it, together with all that it calls.
//!
//! # Bounds
//! * Proposals that wait for openraft: 65,536, each of at most [`group::COMMAND_BYTES`]. The caller bounds the bytes of
//!   its proposals until they are applied.
//! * Entries sent and not yet acknowledged: 4 MiB per group and follower, 48 MiB per peer.
//! * Entries received and not yet answered: 96 MiB per peer. Beyond that, the peer's streams are refused.
//! * Entries committed and not yet applied: 64 MiB in memory, and 4 MiB for each group. The rest waits in the log.
//! * A snapshot in transfer: 4 MiB at its sender, 16 MiB at its receiver, and up to three streamed pieces.
//!   A store sends one and receives two at a time.

// The integration tests use the same state machine, and import this crate by its name.
#[cfg(test)]
extern crate self as raftduck_consensus;

mod applier;
mod blocking;
pub mod codec;
mod config;
#[cfg(test)]
mod conformance;
mod counters;
mod divergence;
mod durable;
mod fork;
mod frame;
pub mod group;
mod host;
mod incoming;
pub mod machine;
mod membership;
mod proposal;
pub mod recover;
mod runtime;
mod service;
mod status;
mod storage;
mod timing;
mod transfer;
mod transport;
pub mod types;

pub use blocking::blocking;
pub use config::{AddressBook, HostConfig};
pub use counters::GroupCounters;
pub use fork::fork_log;
pub use frame::{FrameKind, StreamClass};
pub use group::{Group, InitializeError, LeaderState, ReadError, Stopped};
pub use host::{Host, OpenError};
pub use machine::StateMachine;
pub use membership::{Members, MembershipChange, MembershipError};
pub use proposal::{Proposal, ProposeError};
pub use runtime::exclude_pauses;
pub use service::PeerService;
pub use status::{Follower, Role, Status};
pub use storage::PassedOver;
pub use timing::{Timing, TimingError};
pub use transfer::TransferError;
pub use transport::CatchUp;
