//! Lets others read how much memory a statement's query process has.

use std::sync::Weak;

use crate::system_memory::resident_bytes_of;

/// It has the pid for as long as the process belongs to the statement.
#[derive(Clone, Debug, Default)]
pub struct ProcessGauge(pub(super) Weak<u32>);

impl ProcessGauge {
    /// Whether the process has ended, or is done with the statement.
    pub fn is_over(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// Asks the system. `None` once it is over, or if the system does not say.
    pub fn resident_bytes(&self) -> Option<u64> {
        resident_bytes_of(*self.0.upgrade()?)
    }
}
