//! A store's part in transactions, whose protocol is in `raftduck_txn`: it takes snapshots for its readers, and settles
//! the intents of the partitions that it leads.

mod leaders;
pub(crate) mod queues;
pub(crate) mod settle;
pub(crate) mod signals;
pub(crate) mod snapshot;
