//! The numbers with which values begin. Commands have them in memory too.

/// The first byte of every value.
pub const VERSION: u8 = 1;
/// The second byte of a log entry's payload.
pub(super) const PAYLOAD_BLANK: u8 = 0;
pub(crate) const PAYLOAD_COMMAND: u8 = 1;
pub(super) const PAYLOAD_MEMBERSHIP: u8 = 2;
