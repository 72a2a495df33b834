//! The lock that a statement holds on a table's rows in one partition while it changes them by several log entries.
//!
//! A changed row gets a new id, so such a statement could not find a row again that another one changes meanwhile. The
//! lock is a key with an expiring value, and so outlasts its partition's leader, but not its owner. While it exists,
//! the leader accepts new rows from everybody, and changes of stored rows only from the owner.

use bytes::Bytes;

use crate::ids::TableId;
use crate::kv::SYSTEM_PREFIX;

/// The prefix of the locks' keys. The table's id follows it.
pub const PREFIX: &[u8] = &[SYSTEM_PREFIX, b'u'];

pub fn key(table: TableId) -> Bytes {
    [PREFIX, &table.0.to_be_bytes()].concat().into()
}

pub fn value(owner: u64) -> Bytes {
    Bytes::copy_from_slice(&owner.to_le_bytes())
}
