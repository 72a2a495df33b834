//! Errors that several modules return.

/// The store has halted or is closed. The requested work may or may not be done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the store has halted: {0}")]
pub struct StoreHalted(pub String);

/// A requested checkpoint was not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the store has halted or is closed before its checkpoint")]
pub struct CheckpointError;
