//! The committed entries in a new leader's log that are not applied here yet.
//!
//! A replica may be far behind in applying, because it was restarted or its disk is slow. Writers do not wait for that.
//! To accept rows, a leader only has to know the idempotency keys in those entries.

use std::collections::{HashMap, VecDeque};
use std::io;

use raftduck_consensus::Group;
use raftduck_model::{Command, CommandBody, KeyDigest, LogIndex, LogTime, Part, Stamp, limits};

use super::write::KnownKey;

pub(crate) struct Backlog {
    keys: HashMap<KeyDigest, KnownKey>,
    /// The newest entry's time.
    pub time: LogTime,
    /// The highest stamp.
    pub stamp: Stamp,
    /// The last entry of earlier terms, or a later one.
    pub upto: LogIndex,
    /// The last entry that cuts the partition.
    pub cut: Option<LogIndex>,
}

impl Backlog {
    /// Reads the log up to `upto`, which is committed.
    ///
    /// # Errors
    /// If the log cannot be read, or changes meanwhile. Another attempt may succeed.
    pub(crate) async fn read(group: &Group, upto: LogIndex) -> io::Result<Self> {
        // More keys than this would not be remembered after applying either.
        let (mut newest, mut time, mut stamp) = (VecDeque::new(), LogTime(0), Stamp::default());
        let mut cut = None;
        let note = |index: LogIndex, bytes| {
            // A command that this release cannot read stops the replica when it is applied.
            let Ok(command) = Command::decode(bytes) else { return };
            time = time.max(command.time);
            stamp = command.ledger.map_or(stamp, |ledger| ledger.last_stamp().max(stamp));
            let (parts, index) = match command.body {
                CommandBody::Append(append) => (append.parts, Some(index.0)),
                // Whether a rewrite changes anything is known once it is applied.
                CommandBody::Rewrite(rewrite) | CommandBody::Upsert(rewrite, _) => (vec![rewrite.part], None),
                CommandBody::Cut(_) => return cut = Some(index),
                CommandBody::Empty
                | CommandBody::SetSchema(_)
                | CommandBody::DropTable(_)
                | CommandBody::Tier(_)
                | CommandBody::Transaction(_)
                | CommandBody::Maintenance(_) => return,
            };
            newest.extend(parts.iter().map(|Part { key, body, .. }| (*key, KnownKey { body: *body, index })));
            newest.drain(..newest.len().saturating_sub(limits::KEYS_PER_PARTITION));
        };
        group.read_unapplied(upto, note).await?;
        Ok(Self { keys: newest.into_iter().collect(), time, stamp, upto, cut })
    }

    /// What a key was used for, if it is in an entry of an earlier term.
    pub(crate) fn key(&self, key: KeyDigest) -> Option<KnownKey> {
        self.keys.get(&key).copied()
    }

    /// The whole backlog is applied: the partition's rows know the keys now.
    pub(crate) fn clear(&mut self) {
        self.keys = HashMap::new();
    }
}
