//! The protocol of transactions and snapshots. Pure.
//!
//! Every write has a [`Stamp`](raftduck_model::Stamp) from its partition's leader ([`Stamper`]). A write that is one log
//! entry commits by itself. All others belong to a transaction: their rows go straight into the table, and the
//! partition's [`Ledger`] has an [`Intent`] for them. The transaction commits by one entry in its home partition, whose
//! stamp is above those of its writes. The other partitions ask for that later, and *settle* their intents.
//!
//! A snapshot is a stamp. A reader has the partitions *closed* at it, so that no later entry gets a stamp as low. What
//! has not committed by then will commit above the snapshot, so a reader never waits for a writer. [`Visibility`] says
//! which rows it sees.

mod call;
mod coordinator;
mod holds;
mod ledger;
mod queue;
mod stamper;
mod time_travel;
mod visibility;

pub use call::{Call, Committed, Reply, Unsettled};
pub use coordinator::{Coordinator, Savepoint};
pub use holds::{Hold, Holds};
pub use ledger::{
    ABANDONED_AFTER, Effect, HomeRecord, Intent, Ledger, MAX_COMMITS, Status, TableHistory, Update, Verdict,
};
pub use queue::{Claim, Resource, Ticket, WaitQueue};
pub use stamper::{Promise, Stamper};
pub use time_travel::{CommittedSpan, TableSnapshot};
pub use visibility::{Span, Visibility};
