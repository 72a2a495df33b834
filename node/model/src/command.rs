//! The commands in a partition's log, and their binary format.
//!
//! The format is on volumes. A number that was ever written never gets another meaning, and `tests/golden.rs` checks
//! the bytes of every version.

use bytes::{BufMut, Bytes, BytesMut};

use crate::codec::{DecodeError, Reader, Write};
use crate::feature::Feature;
use crate::ids::{BodyDigest, KeyDigest, LogIndex, LogTime, PartitionId, SchemaVersion, TableId};
use crate::kv::{Transaction, lease_of};
use crate::ledger::LedgerCommand;
use crate::partitioning::Split;
use crate::row_ids::RowIds;
use crate::table::Table;
use crate::tier::TierChange;

/// The format's version, its first byte.
const COMMAND_VERSION: u8 = 1;
/// From [`Feature::Transactions`] on: a [`LedgerCommand`] follows the time.
const COMMAND_VERSION_WITH_LEDGER: u8 = 2;

const TAG_APPEND: u8 = 1;
const TAG_SET_SCHEMA: u8 = 2;
const TAG_DROP_TABLE: u8 = 3;
/// From level 3 on.
const TAG_TRANSACTION: u8 = 4;
/// From [`Feature::Rewrite`] on.
const TAG_REWRITE: u8 = 5;
/// From [`Feature::Maintenance`] on.
const TAG_MAINTENANCE: u8 = 6;
/// A transaction with a lease, from level 7 on. Its bytes are the same as those of other transactions. It has its own
/// tag to stop releases without leases: they would apply it differently, and their keys would differ.
const TAG_TRANSACTION_WITH_LEASE: u8 = 7;
/// From level 8 on.
const TAG_UPSERT: u8 = 8;
const TAG_EMPTY: u8 = 9;
/// From [`Feature::Resize`] on.
const TAG_CUT: u8 = 10;
/// From [`Feature::Tiering`] on.
const TAG_TIER: u8 = 11;

/// The payload of a log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// An empty entry, which a new leader writes first.
    Blank,
    /// A command, as it was proposed.
    Command(Bytes),
    /// The group's new members, in a format that only `consensus` reads.
    Membership(Bytes),
}

impl Payload {
    /// The split that it completes. Other commands are not decoded for this.
    pub fn cut(&self) -> Option<Split> {
        let Self::Command(bytes) = self else { return None };
        let [COMMAND_VERSION, _, _, _, _, _, _, _, _, TAG_CUT, ..] = **bytes else { return None };
        if let CommandBody::Cut(split) = Command::decode(bytes.clone()).ok()?.body { Some(split) } else { None }
    }
}

/// A command for a partition's state machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    /// The state machine's clock.
    pub time: LogTime,
    /// It is applied whatever becomes of the body.
    pub ledger: Option<LedgerCommand>,
    pub body: CommandBody,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommandBody {
    Append(Append),
    /// Announces a table's version to the partition, before the first row of that version.
    SetSchema(Table),
    /// The table was dropped from the catalog, so its rows in this partition are deleted.
    DropTable(TableId),
    /// Reads and writes keys.
    Transaction(Transaction),
    /// Removes rows, and may add others in their place.
    Rewrite(Rewrite),
    /// A transaction that the partition's leader makes by itself. It is never repeated, since its conditions no longer
    /// hold once it is applied. So its idempotency key is not remembered, and takes no space from those of clients.
    Maintenance(Transaction),
    /// A rewrite of a table with a primary key, whose new rows may have the keys of others. It need not remove any.
    Upsert(Rewrite, OnConflict),
    /// The command is only for the ledger.
    Empty,
    /// Completes a split. The child's state begins at this entry.
    Cut(Split),
    /// Moves rows between the stores and files.
    Tier(TierChange),
}

/// What happens if a new row has the primary key of a stored one. The numbers are in logs and on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnConflict {
    /// The entry changes nothing.
    #[default]
    Fail = 0,
    /// The stored row is deleted.
    Replace = 1,
    /// The new row is left out.
    Ignore = 2,
    /// The entry only reports the conflict. It changes nothing even if there is none.
    Probe = 3,
}

impl TryFrom<u32> for OnConflict {
    type Error = DecodeError;

    fn try_from(number: u32) -> Result<Self, DecodeError> {
        let found = [Self::Fail, Self::Replace, Self::Ignore, Self::Probe].into_iter().find(|it| *it as u32 == number);
        found.ok_or(DecodeError::Unknown { what: "conflict action", value: number.into() })
    }
}

impl CommandBody {
    /// Makes a [`Self::Maintenance`], or a normal transaction if the cluster's level is lower.
    pub fn maintenance(transaction: Transaction, level: u32) -> Self {
        if !Feature::Maintenance.is_at(level) { Self::Transaction(transaction) } else { Self::Maintenance(transaction) }
    }
}

/// Adds rows of one table and version, from one or more requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Append {
    /// The table the rows belong to.
    pub table: TableId,
    /// The version of the table to which their columns correspond.
    pub version: SchemaVersion,
    /// The rows of each request, in order.
    pub parts: Vec<Part>,
}

/// A committed entry that adds exactly these rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedAppend {
    pub partition: PartitionId,
    pub index: LogIndex,
    pub table: TableId,
    /// Each with the `_idx` and `_ord` of its first row.
    pub parts: Vec<(Part, (u64, u32))>,
}

impl CommittedAppend {
    /// `row_indexes` has the `_idx` of each part, unless the entry has no stamp.
    pub fn new(partition: PartitionId, index: LogIndex, append: Append, row_indexes: &[u64]) -> Self {
        let mut before = 0;
        let place = |(number, part): (usize, Part)| {
            let first = row_indexes.get(number).map_or((index.0, before), |row_index| (*row_index, 0));
            before += part.rows;
            (part, first)
        };
        let parts = append.parts.into_iter().enumerate().map(place).filter(|(part, _)| part.rows > 0).collect();
        Self { partition, index, table: append.table, parts }
    }
}

/// The effect of an UPDATE or a DELETE on one partition. If any of the rows to remove no longer exists, another
/// statement has changed them first, and the entry changes nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rewrite {
    /// The table the rows belong to.
    pub table: TableId,
    /// The version of the table to which the new rows' columns correspond.
    pub version: SchemaVersion,
    /// The request and the new rows, if there are any.
    pub part: Part,
    /// The rows to remove.
    pub gone: RowIds,
}

/// One request's rows in an [`Append`] or a [`Rewrite`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    /// The request's idempotency key.
    pub key: KeyDigest,
    /// The digest of the request that was sent with the key.
    pub body: BodyDigest,
    pub rows: u32,
    /// An Arrow IPC record batch message without its schema (see `raftduck_rows::batch`).
    pub data: Bytes,
}

impl Command {
    pub fn new(time: LogTime, body: CommandBody) -> Self {
        Self { time, ledger: None, body }
    }

    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.encode_to(&mut out);
        out.freeze()
    }

    /// Appends the bytes of [`Self::encode`].
    pub fn encode_to(&self, out: &mut BytesMut) {
        out.put_u8(if self.ledger.is_some() { COMMAND_VERSION_WITH_LEDGER } else { COMMAND_VERSION });
        out.put_u64_le(self.time.0);
        if let Some(ledger) = &self.ledger {
            // It has nothing that postcard cannot express.
            out.put_bytes_with_length(&postcard::to_allocvec(ledger).unwrap_or_default());
        }
        match &self.body {
            CommandBody::Empty => out.put_u8(TAG_EMPTY),
            CommandBody::Cut(Split { number, parent, child, bit }) => {
                out.put_u8(TAG_CUT);
                [*number, parent.0, child.0].into_iter().for_each(|field| out.put_u32_le(field));
                out.put_u8(*bit);
            }
            CommandBody::Append(append) => {
                out.reserve(32 + append.parts.iter().map(|part| 32 + part.data.len()).sum::<usize>());
                out.put_u8(TAG_APPEND);
                out.put_u32_le(append.table.0);
                out.put_u32_le(append.version.0);
                out.put_u32_le(append.parts.len() as u32);
                append.parts.iter().for_each(|part| part.encode(out));
            }
            CommandBody::Tier(change) => {
                out.put_u8(TAG_TIER);
                change.encode(out);
            }
            CommandBody::SetSchema(table) => {
                out.put_u8(TAG_SET_SCHEMA);
                table.encode(out);
            }
            CommandBody::DropTable(table) => {
                out.put_u8(TAG_DROP_TABLE);
                out.put_u32_le(table.0);
            }
            CommandBody::Transaction(transaction) => {
                let mut changes = transaction.then.iter().chain(&transaction.otherwise);
                let has_lease = changes.any(|change| lease_of(change).is_some());
                out.put_u8(if has_lease { TAG_TRANSACTION_WITH_LEASE } else { TAG_TRANSACTION });
                transaction.encode(out);
            }
            CommandBody::Rewrite(rewrite) => {
                out.put_u8(TAG_REWRITE);
                rewrite.encode(out);
            }
            CommandBody::Upsert(rewrite, on_conflict) => {
                out.put_u8(TAG_UPSERT);
                rewrite.encode(out);
                out.put_u8(*on_conflict as u8);
            }
            CommandBody::Maintenance(transaction) => {
                out.put_u8(TAG_MAINTENANCE);
                transaction.encode(out);
            }
        }
    }

    /// Decodes a command. The data of its parts shares the memory of `bytes`.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes);
        let has_ledger = match input.u8("command version")? {
            COMMAND_VERSION => false,
            COMMAND_VERSION_WITH_LEDGER => true,
            other => return Err(DecodeError::Unknown { what: "command version", value: other.into() }),
        };
        let time = LogTime(input.u64("log time")?);
        let ledger = has_ledger.then(|| input.bytes("ledger command")).transpose()?;
        let ledger = ledger.map(|encoded| postcard::from_bytes(&encoded)).transpose();
        let ledger = ledger.map_err(|_| DecodeError::Invalid("the command for the ledger is unknown"))?;
        let body = match input.u8("command")? {
            TAG_EMPTY => CommandBody::Empty,
            TAG_CUT => CommandBody::Cut(Split {
                number: input.u32("split")?,
                parent: PartitionId(input.u32("parent")?),
                child: PartitionId(input.u32("child")?),
                bit: input.u8("bit")?,
            }),
            TAG_APPEND => {
                let table = TableId(input.u32("table")?);
                let version = SchemaVersion(input.u32("schema version")?);
                let parts = (0..input.count("parts", 32)?).map(|_| Part::decode(&mut input));
                let parts = parts.collect::<Result<_, _>>()?;
                CommandBody::Append(Append { table, version, parts })
            }
            TAG_TIER => CommandBody::Tier(TierChange::decode(&mut input)?),
            TAG_SET_SCHEMA => CommandBody::SetSchema(Table::decode(&mut input)?),
            TAG_DROP_TABLE => CommandBody::DropTable(TableId(input.u32("table")?)),
            TAG_TRANSACTION | TAG_TRANSACTION_WITH_LEASE => CommandBody::Transaction(Transaction::decode(&mut input)?),
            TAG_REWRITE => CommandBody::Rewrite(Rewrite::decode(&mut input)?),
            TAG_UPSERT => {
                CommandBody::Upsert(Rewrite::decode(&mut input)?, u32::from(input.u8("conflict action")?).try_into()?)
            }
            TAG_MAINTENANCE => CommandBody::Maintenance(Transaction::decode(&mut input)?),
            other => return Err(DecodeError::Unknown { what: "command", value: other.into() }),
        };
        input.finish()?;
        Ok(Self { time, ledger, body })
    }
}

impl Rewrite {
    fn encode(&self, out: &mut BytesMut) {
        out.put_u32_le(self.table.0);
        out.put_u32_le(self.version.0);
        self.part.encode(out);
        self.gone.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            table: TableId(input.u32("table")?),
            version: SchemaVersion(input.u32("schema version")?),
            part: Part::decode(input)?,
            gone: RowIds::decode(input)?,
        })
    }
}

impl Part {
    fn encode(&self, out: &mut BytesMut) {
        out.put_u128_le(self.key.0);
        out.put_u64_le(self.body.0);
        out.put_u32_le(self.rows);
        out.put_bytes_with_length(&self.data);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            key: KeyDigest(input.u128("key")?),
            body: BodyDigest(input.u64("body digest")?),
            rows: input.u32("rows")?,
            data: input.bytes("rows' data")?,
        })
    }
}
