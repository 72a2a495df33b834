//! The keys of a ledger. Their values are in postcard's encoding, so the order of their fields is fixed.

use bytes::Bytes;
use raftduck_model::kv::LEDGER;
use raftduck_model::ledger::TxnId;
use raftduck_model::{Slot, Stamp, TableId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::Ledger;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Clock {
    pub stamp: Stamp,
    pub committed: Stamp,
    /// A transaction that began up to here cannot commit any more, unless it has a record from before.
    pub floor: Stamp,
    /// The slot that was taken last, and how many of the next are known to be free.
    pub slot: Slot,
    pub free_slots: u16,
}

#[derive(Clone, Copy)]
pub(super) enum Key {
    Clock,
    Intent(TxnId),
    Table(TableId),
    Commit(TableId, Stamp, Slot),
    HomeRecord(TxnId),
}

type KeyBytes = SmallVec<[u8; 24]>;

const fn prefix(kind: u8) -> [u8; 3] {
    [LEDGER[0], LEDGER[1], kind]
}

impl Key {
    const CLOCK: [u8; 3] = prefix(b'c');
    pub(super) const INTENTS: [u8; 3] = prefix(b'i');
    pub(super) const TABLES: [u8; 3] = prefix(b't');
    pub(super) const HOME_RECORDS: [u8; 3] = raftduck_model::kv::HOME_RECORDS;

    /// The prefix of a table's commits, which are sorted by their stamps.
    pub(super) fn commits(table: TableId) -> KeyBytes {
        join(&[&prefix(b'd'), &table.0.to_be_bytes()])
    }

    pub(super) fn bytes(self) -> KeyBytes {
        let of = |prefix: &[u8], txn: TxnId| join(&[prefix, &txn.home.0.to_be_bytes(), &txn.number.to_be_bytes()]);
        match self {
            Self::Clock => join(&[&Self::CLOCK]),
            Self::Intent(txn) => of(&Self::INTENTS, txn),
            Self::Table(table) => join(&[&Self::TABLES, &table.0.to_be_bytes()]),
            Self::Commit(table, stamp, slot) => {
                join(&[&Self::commits(table), &stamp.0.to_be_bytes(), &slot.0.to_be_bytes()])
            }
            Self::HomeRecord(txn) => of(&Self::HOME_RECORDS, txn),
        }
    }

    pub(super) fn stored(self) -> Bytes {
        match self {
            // Every entry writes it.
            Self::Clock => Bytes::from_static(&Self::CLOCK),
            _ => Bytes::copy_from_slice(&self.bytes()),
        }
    }
}

#[inline]
fn join(pieces: &[&[u8]]) -> KeyBytes {
    let mut key = KeyBytes::new();
    pieces.iter().for_each(|piece| key.extend_from_slice(piece));
    key
}

impl<'a> Ledger<'a> {
    pub(super) fn get<T: DeserializeOwned>(self, key: Key) -> Option<T> {
        postcard::from_bytes(&self.keys.get(&key.bytes())?.value).ok()
    }

    pub(super) fn scan<'b, T: DeserializeOwned>(self, prefix: &'b [u8], after: &'b [u8]) -> impl Iterator<Item = T>
    where
        'a: 'b,
    {
        self.keys.range(prefix, after).filter_map(|(_, stored)| postcard::from_bytes(&stored.value).ok())
    }
}
