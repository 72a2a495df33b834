//! The description of a snapshot's files.
//!
//! It is sent between stores and may be kept in backups. So its format has a version, a test with golden bytes, and a
//! hash at the end. Numbers are little-endian.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::{BufMut, Bytes};
use raftduck_duckdb::Fault;
use raftduck_model::codec::{DecodeError, Reader, Write};
use raftduck_model::{Feature, LogId, LogTime, PartitionId, SchemaVersion, Table, TableId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::relation::Relation;

pub(crate) const FILE: &str = "manifest";
/// The size limit of a manifest. Thousands of versions of the widest table fit.
pub(crate) const MAX_BYTES: usize = 256 << 20;

const MAGIC: &[u8; 8] = b"raftsnap";
const VERSION: u8 = 1;
/// From level 8 on: the files are followed by the tables that are newer than the partition knows them.
const VERSION_WITH_CONVERTED: u8 = 2;
const KEYS: u8 = 1;
const ROWS: u8 = 2;
/// Used from level 3 on.
const VALUES: u8 = 3;
/// Used from level 9 on.
const PAST_ROWS: u8 = 4;
/// The size of the hash at the end.
const HASH_BYTES: usize = 8;
/// The smallest size of a file's entry.
const ENTRY_BYTES: usize = 33;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Manifest {
    pub partition: PartitionId,
    /// The last entry whose effects are included. None before the first.
    pub last: Option<LogId>,
    /// The log time of `last`.
    pub time: LogTime,
    /// The membership as of `last`, in its encoded form. Empty before the first.
    pub membership: Bytes,
    /// Each table that the partition knows, at the version of its rows. The older versions follow from it.
    pub tables: Vec<Table>,
    /// All versions of these tables that the partition knows.
    pub versions: BTreeSet<(TableId, SchemaVersion)>,
    pub files: Vec<DataFile>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct DataFile {
    pub content: Content,
    /// Its position among the files with the same content.
    pub number: u32,
    pub rows: u64,
    pub length: u64,
    /// The hash (xxh3-64).
    pub hash: u64,
}

/// The kind of rows in a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Content {
    /// Idempotency keys.
    Keys,
    /// Rows of a table, with the columns of its definition in the manifest.
    Rows(TableId),
    /// The same for its past table.
    PastRows(TableId),
    /// Keys with their values.
    Values,
}

impl Content {
    pub(crate) fn relation(self) -> Option<Relation> {
        match self {
            Self::Rows(table) => Some(Relation::Live(table)),
            Self::PastRows(table) => Some(Relation::Past(table)),
            Self::Keys | Self::Values => None,
        }
    }
}

impl DataFile {
    pub(crate) fn check_rows(&self, found: u64) -> Result<(), Fault> {
        if found == self.rows {
            return Ok(());
        }
        Err(Fault::Statement(format!("{} holds {found} rows, and its manifest says {}", self.name(), self.rows)))
    }

    /// The file's name. It is derived from the content, so a manifest cannot name a file outside of the folder.
    pub(crate) fn name(&self) -> String {
        format!("{}-{}.parquet", self.content, self.number)
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys => f.write_str("keys"),
            Self::Rows(table) => f.write_str(&table.physical_name()),
            Self::PastRows(table) => f.write_str(&Relation::Past(*table).name()),
            Self::Values => f.write_str("kv"),
        }
    }
}

impl Manifest {
    pub(crate) fn empty(partition: PartitionId) -> Self {
        let (time, membership, tables, versions, files) = Default::default();
        Self { partition, last: None, time, membership, tables, versions, files }
    }

    /// Every version of every table, older versions first, in the form for a cluster of this level: see [`older`].
    pub(crate) fn every_version(&self, level: u32) -> impl Iterator<Item = Table> {
        self.versions.iter().filter_map(move |(id, version)| {
            let newest = self.tables.iter().find(|table| table.id == *id)?;
            Some(if *version < newest.version { older(newest, *version, level) } else { newest.clone() })
        })
    }

    /// The number of values in the rows of all tables.
    pub(crate) fn values(&self) -> u64 {
        let values = self.tables.iter().map(|table| {
            let files = self.files.iter().filter(|file| file.content == Content::Rows(table.id));
            files.map(|file| file.rows).sum::<u64>().saturating_mul(table.columns.len() as u64)
        });
        values.sum()
    }

    pub(crate) fn encode(&self, level: u32) -> Result<Vec<u8>, serde_json::Error> {
        let mut out = Vec::new();
        out.put_slice(MAGIC);
        let converted: Vec<_> =
            self.tables.iter().filter(|table| !self.versions.contains(&(table.id, table.version))).collect();
        out.put_u8(if converted.is_empty() { VERSION } else { VERSION_WITH_CONVERTED });
        out.put_u32_le(self.partition.0);
        out.put_option(self.last, |out, last| out.put_log_id(last));
        out.put_u64_le(self.time.0);
        out.put_bytes_with_length(&self.membership);
        out.put_u32_le(self.versions.len() as u32);
        for table in self.every_version(level) {
            out.put_bytes_with_length(table.to_json()?.as_bytes());
        }
        out.put_u32_le(self.files.len() as u32);
        for file in &self.files {
            let (tag, table) = match file.content {
                Content::Keys => (KEYS, 0),
                Content::Rows(table) => (ROWS, table.0),
                Content::PastRows(table) => (PAST_ROWS, table.0),
                Content::Values => (VALUES, 0),
            };
            out.put_u8(tag);
            out.put_u32_le(table);
            out.put_u32_le(file.number);
            out.put_u64_le(file.rows);
            out.put_u64_le(file.length);
            out.put_u64_le(file.hash);
        }
        if !converted.is_empty() {
            out.put_bytes_with_length(&serde_json::to_vec(&converted)?);
        }
        out.put_u64_le(xxh3_64(&out));
        Ok(out)
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let split = bytes.len().saturating_sub(HASH_BYTES);
        let (content, mut hash) = (bytes.slice(..split), Reader::new(bytes.slice(split..)));
        // Check the version first, since another version may have its hash elsewhere.
        if !content.starts_with(MAGIC) {
            return Err(DecodeError::Invalid("it does not begin like a snapshot's manifest"));
        }
        let mut input = Reader::new(content.slice(MAGIC.len()..));
        let has_converted = match input.u8("manifest version")? {
            VERSION => false,
            VERSION_WITH_CONVERTED => true,
            other => return Err(DecodeError::Unknown { what: "manifest version", value: other.into() }),
        };
        if hash.u64("manifest's hash")? != xxh3_64(&content) {
            return Err(DecodeError::Invalid("the manifest's bytes do not have the manifest's hash"));
        }

        let partition = PartitionId(input.u32("partition")?);
        let last = input.option("last entry", |input| input.log_id())?;
        let time = LogTime(input.u64("log time")?);
        let membership = input.bytes("membership")?;
        let (mut tables, mut versions) = (BTreeMap::new(), BTreeSet::new());
        for _ in 0..input.count("tables", 4)? {
            let table = Table::from_json(input.text("table")?.as_bytes())
                .map_err(|_| DecodeError::Invalid("a table's definition is damaged"))?;
            versions.insert((table.id, table.version));
            table.join(&mut tables);
        }
        let files =
            (0..input.count("files", ENTRY_BYTES)?).map(|_| decode_file(&mut input)).collect::<Result<_, _>>()?;
        if has_converted {
            let converted: Vec<Table> = serde_json::from_slice(&input.bytes("converted tables")?)
                .map_err(|_| DecodeError::Invalid("a table's definition is damaged"))?;
            converted.into_iter().for_each(|table| table.join(&mut tables));
        }
        input.finish()?;
        Ok(Self { partition, last, time, membership, tables: tables.into_values().collect(), versions, files })
    }
}

/// The form in which an older version of a table is written.
pub(crate) fn older(newest: &Table, version: SchemaVersion, level: u32) -> Table {
    if !Feature::NewestColumns.is_at(level) {
        return newest.at(version);
    }
    Table { id: newest.id, name: String::new(), version, columns: Vec::new(), ..Table::default() }
}

fn decode_file(input: &mut Reader) -> Result<DataFile, DecodeError> {
    let tag = input.u8("file's content")?;
    let table = TableId(input.u32("file's table")?);
    let content = match tag {
        KEYS => Content::Keys,
        ROWS => Content::Rows(table),
        PAST_ROWS => Content::PastRows(table),
        VALUES => Content::Values,
        other => return Err(DecodeError::Unknown { what: "file's content", value: other.into() }),
    };
    Ok(DataFile {
        content,
        number: input.u32("file's number")?,
        rows: input.u64("file's rows")?,
        length: input.u64("file's length")?,
        hash: input.u64("file's hash")?,
    })
}

#[cfg(test)]
mod tests;
