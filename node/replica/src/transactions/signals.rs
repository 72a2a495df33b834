//! Wakes the task that settles intents.

use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Settler {
    /// Notified of writes of transactions.
    pub written: Notify,
    /// Notified when a write waits for one.
    pub awaited: Notify,
}
