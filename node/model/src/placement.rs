//! Decides where replicas and leaders should be, with pure functions.

mod leaders;
mod plan;
mod splits;

pub use leaders::{GroupLeader, Transfer, spread_leaders};
pub use plan::{StoreObservations, count_groups_on, plan};
pub use splits::{SplitReport, plan_split};
