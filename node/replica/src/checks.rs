//! The checks that a leader makes before it proposes a command to a partition's state machine, so that applying it
//! cannot fail. There is a function for each kind of [`raftduck_model::CommandBody`].

use std::sync::Arc;

use bytes::Bytes;
use raftduck_consensus::group::COMMAND_BYTES;
use raftduck_model::codec::Reader;
use raftduck_model::kv::{Expiry, SYSTEM_PREFIX, Transaction, is_gateway_state};
use raftduck_model::meta::Meta;
use raftduck_model::table::HIDDEN_BYTES;
use raftduck_model::{
    BodyDigest, Command, CommandBody, Feature, KeyDigest, LogTime, OnConflict, Part, RowIds, Table, TableId, limits,
    table_lock,
};
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::{Refused, RowsPart};
use tokio::time::{Instant, timeout_at};

use crate::rows::{InvalidRows, PartitionRows, RowStore, TableError};
use crate::space::may_propose;

/// How long a client should wait before it retries, if this store is overloaded or full.
pub(crate) const RETRY_AFTER_MS: u32 = 250;

/// The protocol's message that a command was refused.
pub(crate) fn refused(code: Code, detail: impl Into<String>) -> Refused {
    let retry_after_ms = if matches!(code, Code::Busy | Code::DiskFull) { RETRY_AFTER_MS } else { 0 };
    Refused { code: code.into(), detail: detail.into(), retry_after_ms, ..Refused::default() }
}

impl From<InvalidRows> for Refused {
    fn from(error: InvalidRows) -> Self {
        refused(Code::Invalid, error.0)
    }
}

/// Checks that the cluster has reached the level that a command needs. Below it, an older release may have to apply it.
pub(crate) fn level(meta: &Meta, needed: u32) -> Result<(), Refused> {
    if meta.level < needed {
        return Err(refused(Code::Busy, "this store does not know yet that the upgrade has ended"));
    }
    Ok(())
}

/// Checks rows that are to be appended, and returns them in the form for the log.
pub(crate) fn append(rows: &dyn RowStore, part: RowsPart, table: &Table) -> Result<Part, Refused> {
    let key = key(&part)?;
    if part.data.len() > limits::ENTRY_BYTES {
        let detail = format!("{} bytes of rows for one partition, {} at most", part.data.len(), limits::ENTRY_BYTES);
        return Err(refused(Code::Invalid, detail));
    }
    rows.check(&part, table)?;
    Ok(Part { key, body: BodyDigest(part.body_digest), rows: part.rows, data: part.data })
}

/// Checks which rows a part deletes, and returns them. None if it only appends.
pub(crate) fn rewrite(part: &RowsPart, meta: &Meta) -> Result<Option<RowIds>, Refused> {
    if part.gone.is_empty() {
        return Ok(None);
    }
    level(meta, Feature::Rewrite.level())?;
    let bytes = part.gone.len() + part.data.len();
    if bytes > limits::REWRITE_BYTES {
        let detail = format!("{bytes} bytes of changes for one partition, {} at most", limits::REWRITE_BYTES);
        return Err(refused(Code::Invalid, detail));
    }
    let mut named = Reader::new(part.gone.clone());
    let gone = RowIds::decode(&mut named).and_then(|gone| named.finish().map(|()| gone));
    let gone =
        gone.map_err(|error| refused(Code::Invalid, format!("the list of rows to delete is not valid: {error}")))?;
    if !gone.spans().is_empty() {
        let has_empty = gone.spans().iter().any(|span| span.rows == 0);
        level(meta, if has_empty { Feature::HiddenSpans } else { Feature::EntrySpans }.level())?;
        if part.rows > 0 {
            return Err(refused(Code::Invalid, "a part that deletes spans of entries has no new rows"));
        }
    }
    Ok(Some(gone))
}

/// What happens to rows of the part whose primary keys are taken. None if there can be no such rows.
pub(crate) fn upsert(part: &RowsPart, table: &Table) -> Result<Option<OnConflict>, Refused> {
    if table.primary_key.is_empty() || part.rows == 0 || part.keeps_keys && !part.gone.is_empty() {
        return Ok(None);
    }
    OnConflict::try_from(part.on_conflict).map(Some).map_err(|error| refused(Code::Invalid, error.to_string()))
}

/// Checks that no other statement holds the table's lock.
pub(crate) fn unlocked(rows: &dyn PartitionRows, table: &Table, owner: u64) -> Result<(), Refused> {
    if rows.value(&table_lock::key(table.id)).is_some_and(|lock| lock.value != table_lock::value(owner)) {
        return Err(refused(Code::Busy, format!("a large UPDATE or DELETE is changing table {:?}", table.name)));
    }
    Ok(())
}

/// Checks that the keys and values of a transaction are within the limits.
pub(crate) fn transaction(transaction: &Transaction) -> Result<(), Refused> {
    let changes = || transaction.then.iter().chain(&transaction.otherwise);
    let mut keys = transaction.compare.iter().map(|compare| &compare.key).chain(changes().map(|change| &change.key));
    let may = |key: &Bytes| match key.strip_prefix(Expiry::PREFIX) {
        Some(marked) => marked.len() <= limits::KV_KEY_BYTES,
        None if key.starts_with(table_lock::PREFIX) || is_gateway_state(key) => key.len() <= limits::KV_KEY_BYTES,
        None => (1..=limits::KV_KEY_BYTES).contains(&key.len()) && key.first() != Some(&SYSTEM_PREFIX),
    };
    let fits = keys.all(may)
        && changes().filter_map(|change| change.value.as_ref()).all(|value| value.len() <= limits::KV_VALUE_BYTES)
        && transaction.bytes() <= limits::TRANSACTION_BYTES
        && transaction.compare.len() + changes().filter(|change| change.key.first() != Some(&SYSTEM_PREFIX)).count()
            <= limits::TRANSACTION_PARTS;
    if fits { Ok(()) } else { Err(refused(Code::Invalid, "the transaction is over the limits")) }
}

pub(crate) fn key(part: &RowsPart) -> Result<KeyDigest, Refused> {
    let key = <[u8; 16]>::try_from(&*part.key);
    let key = key.map_err(|_| refused(Code::Invalid, "a key has 16 bytes"))?;
    Ok(KeyDigest(u128::from_le_bytes(key)))
}

/// The bytes that a part's rows take once they are unpacked, with the hidden columns that every store adds. Refuses the
/// part if that is too much: a few kilobytes may be tens of millions of rows.
pub(crate) fn stored_bytes(rows: &dyn RowStore, part: &RowsPart) -> Result<usize, Refused> {
    let unpacked = rows.unpacked_bytes(&part.data)?;
    let stored = unpacked.saturating_add(HIDDEN_BYTES.saturating_mul(part.rows as usize));
    if stored > limits::PART_BYTES {
        let detail = format!("rows for one partition take {stored} bytes, {} at most", limits::PART_BYTES);
        return Err(refused(Code::Invalid, detail));
    }
    Ok(stored)
}

/// Checks that every replica can hold this version of a table. The gateway checked that before it created the table,
/// but it may have run another release.
pub(crate) async fn set_schema(
    rows: &dyn RowStore,
    table: &Arc<Table>,
    space: Space,
    deadline: Instant,
) -> Result<(), Refused> {
    let name = &table.name;
    // Catalogs of earlier levels may have definitions that are too long for a log entry.
    let command = Command::new(LogTime::default(), CommandBody::SetSchema(Table::clone(table)));
    let bytes = command.encode().len();
    if bytes > COMMAND_BYTES {
        let detail = format!("the definition of table {name:?} is too long: create another with shorter defaults");
        return Err(refused(Code::Invalid, detail));
    }
    if !may_propose(space, bytes) {
        let detail = format!("the volume of its leader's store is too full for table {name:?}: add space");
        return Err(refused(Code::DiskFull, detail));
    }
    let busy = |detail: &str| refused(Code::Busy, format!("table {name:?} cannot be tried now: {detail}"));
    match timeout_at(deadline, rows.try_table(table)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(TableError::Untried(why))) => Err(busy(&why)),
        Ok(Err(TableError::Impossible(why))) => {
            Err(refused(Code::Invalid, format!("no store can hold table {name:?}: {why}")))
        }
        Err(_) => Err(busy("others are being tried")),
    }
}

/// Which of the tables that a partition knows were dropped for good. This store's copy of the catalog may be
/// old: a table that it does not have yet was not dropped.
pub(crate) fn drop_table(known: Vec<TableId>, meta: &Meta) -> impl Iterator<Item = TableId> {
    known.into_iter().filter(|table| meta.is_purged(*table))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftduck_model::{Column, ColumnType, SchemaVersion};

    use super::*;
    use crate::testing::NoRows;

    #[test]
    fn rows_count_with_the_columns_that_every_store_adds_to_them() {
        let most = (limits::PART_BYTES / HIDDEN_BYTES) as u32;
        for (rows, bytes, fits) in [(most, 0, true), (most, 1, false), (most + 1, 0, false), (u32::MAX, 0, false)] {
            let part = RowsPart { rows, data: vec![0; bytes].into(), ..RowsPart::default() };
            assert_eq!(stored_bytes(&NoRows, &part).is_ok(), fits, "{rows} rows and {bytes} bytes");
        }
    }

    #[tokio::test]
    async fn a_table_whose_definition_no_log_takes_is_refused_with_the_reason() {
        for (bytes, space, refused) in [
            (COMMAND_BYTES / 2, Space::Tight, None),
            (COMMAND_BYTES / 2, Space::Full, Some(Code::DiskFull)),
            (COMMAND_BYTES, Space::Enough, Some(Code::Invalid)),
        ] {
            let default = Some("x".repeat(bytes));
            let columns = vec![Column { default, ..Column::new("v", ColumnType::Varchar) }];
            let (id, name, version) = (TableId(1), "t".to_owned(), SchemaVersion(1));
            let table = Arc::new(Table { id, name, version, columns, ..Table::default() });
            let checked = set_schema(&NoRows, &table, space, Instant::now() + Duration::from_secs(60)).await;
            assert_eq!(checked.err().map(|error| error.code()), refused);
        }
    }
}
