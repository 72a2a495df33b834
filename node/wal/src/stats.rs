//! The log's capacity and statistics.

/// Whether more entries may be proposed or accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Room {
    Ok,
    /// No: more than [`crate::Options::queue_bytes`] wait for the disk. This passes by itself.
    Busy,
    /// No: the volume has no space for the next segment. What is left is for votes, purges and requests already under
    /// way. This passes when space is freed, or when old segments can be removed.
    Full,
}

/// Current sizes, and counters since the log was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// Segments in use, without the spare one.
    pub segments: u64,
    /// The size of all segments, including the spare one.
    pub disk_bytes: u64,
    /// The size of the entries that are still needed.
    pub live_bytes: u64,
    /// How much can be written without new space from the volume.
    pub reserve_bytes: u64,
    /// The size of the records and payloads that wait for the disk.
    pub queue_bytes: u64,
    /// The size of the payloads in memory, whether already written or waiting.
    pub cache_bytes: u64,
    /// The number of entries of all groups.
    pub entries: u64,
    /// Entries that were written again so that an old segment could be removed.
    pub relocated: u64,
    /// The size of the records and payloads that were synced.
    pub written_bytes: u64,
    /// Frames that were synced.
    pub syncs: u64,
    /// The time that these syncs took, in microseconds.
    pub sync_micros: u64,
}
