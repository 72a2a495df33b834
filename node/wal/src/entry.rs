//! A log entry, and where to read it.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use raftduck_model::LogId;

use crate::disk::DiskFile;
use crate::segments::Location;

/// One entry of a group's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub id: LogId,
    /// The content, which the log does not interpret. It is kept in memory as it is, so it should not be a small part
    /// of a large buffer.
    pub payload: Bytes,
}

pub(crate) struct Source {
    pub id: LogId,
    pub length: u32,
    pub crc: u32,
    pub at: SourceAt,
}

pub(crate) enum SourceAt {
    Memory(Bytes),
    Disk(Arc<dyn DiskFile>, Location),
}

impl Source {
    /// Reads the entry and verifies its checksum.
    pub(crate) fn load(self) -> io::Result<Entry> {
        let payload = match self.at {
            SourceAt::Memory(payload) => payload,
            SourceAt::Disk(file, location) => {
                let mut payload = vec![0; self.length as usize];
                file.read(location.offset, &mut payload)?;
                if crc32fast::hash(&payload) != self.crc {
                    let text = format!(
                        "entry {} in segment {} at byte {} does not read back as it was written: replace this replica",
                        self.id, location.segment, location.offset
                    );
                    return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                }
                payload.into()
            }
        };
        Ok(Entry { id: self.id, payload })
    }
}
