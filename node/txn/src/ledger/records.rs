//! The keys of a ledger. Their values are JSON.

use bytes::Bytes;
use raftduck_model::kv::LEDGER;
use raftduck_model::ledger::TxnId;
use raftduck_model::{Slot, Stamp, TableId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Ledger;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Clock {
    pub stamp: Stamp,
    pub committed: Stamp,
    /// A transaction that began up to here cannot commit any more, unless it has a record from before.
    pub floor: Stamp,
    /// The slot that was taken last.
    pub slot: Slot,
}

#[derive(Clone, Copy)]
pub(super) enum Key {
    Clock,
    Intent(TxnId),
    /// Has the id of the intent that holds it.
    Slot(Slot),
    Table(TableId),
    Commit(TableId, Stamp, Slot),
    HomeRecord(TxnId),
}

const fn prefix(kind: u8) -> [u8; 3] {
    [LEDGER[0], LEDGER[1], kind]
}

impl Key {
    pub(super) const INTENTS: [u8; 3] = prefix(b'i');
    pub(super) const TABLES: [u8; 3] = prefix(b't');
    pub(super) const HOME_RECORDS: [u8; 3] = prefix(b'h');

    /// The prefix of a table's commits, which are sorted by their stamps.
    pub(super) fn commits(table: TableId) -> Vec<u8> {
        [&prefix(b'd')[..], &table.0.to_be_bytes()].concat()
    }

    pub(super) fn bytes(self) -> Bytes {
        let of = |prefix: &[u8], txn: TxnId| [prefix, &txn.home.0.to_be_bytes(), &txn.number.to_be_bytes()].concat();
        Bytes::from(match self {
            Self::Clock => prefix(b'c').to_vec(),
            Self::Intent(txn) => of(&Self::INTENTS, txn),
            Self::Slot(slot) => [&prefix(b's')[..], &slot.0.to_be_bytes()].concat(),
            Self::Table(table) => [&Self::TABLES[..], &table.0.to_be_bytes()].concat(),
            Self::Commit(table, stamp, slot) => {
                [&Self::commits(table)[..], &stamp.0.to_be_bytes(), &slot.0.to_be_bytes()].concat()
            }
            Self::HomeRecord(txn) => of(&Self::HOME_RECORDS, txn),
        })
    }
}

impl<'a> Ledger<'a> {
    pub(super) fn get<T: DeserializeOwned>(self, key: Key) -> Option<T> {
        serde_json::from_slice(&self.keys.get(&key.bytes())?.value).ok()
    }

    pub(super) fn scan<'b, T: DeserializeOwned>(self, prefix: &'b [u8], after: &'b [u8]) -> impl Iterator<Item = T>
    where
        'a: 'b,
    {
        self.keys.range(prefix, after).filter_map(|(_, stored)| serde_json::from_slice(&stored.value).ok())
    }
}
