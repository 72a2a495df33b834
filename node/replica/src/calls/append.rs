//! The call Append: each part is checked, admitted and passed to its partition's leadership.

use std::sync::Arc;

use futures::future::join_all;
use raftduck_consensus::blocking;
use raftduck_model::ledger::{PartWrite, Writer};
use raftduck_model::meta::TableStatus;
use raftduck_model::{
    BodyDigest, Feature, GroupId, KeyDigest, LogIndex, OnConflict, Part, RowIds, SchemaVersion, Stamp, Table, TableId,
    limits,
};
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::{AppendRequest, AppendResponse, PartOutcome, Refused, RowsPart, Written};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::{Failure, alter, answer_if_moved, deadline_after, keys, ledger, not_leader, refuse, rows_caught_up};
use crate::admission::{Admission, permits};
use crate::checks;
use crate::flow_control::Permit;
use crate::leadership::{KnownKey, Leadership, LeadershipEnded, Write, WriteOutcome};
use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::rows::PartitionRows;
use crate::space::{may_propose, space_for};
use crate::tier::{Led, TierError};

/// Longer parts are checked on another thread, so that Raft's messages do not wait for them. One call may bring
/// hundreds of parts, and all that are shorter are checked without a pause.
const INLINE_CHECK_BYTES: usize = 64 << 10;

/// To undo the deletion of a row is about as much work as to undo so many written bytes.
const DELETED_ROW_BYTES: usize = 64;

/// Appends every part. Each gets its own outcome, in order.
pub(crate) async fn append(member: &Member, request: AppendRequest) -> AppendResponse {
    let deadline = deadline_after(request.timeout_ms);
    let admit_by = if request.admit_ms == 0 { deadline } else { deadline.min(deadline_after(request.admit_ms)) };
    let bytes = request.parts.iter().map(|part| part.data.len() + part.gone.len()).sum();
    // Without room, the request is refused at once: while it waited, its rows would still take memory.
    let room = member.request_budget.clone().try_acquire_many_owned(permits(bytes)).ok();
    let fits = room.is_some();
    let outcomes = join_all(request.parts.into_iter().map(|part| async move {
        let partition = part.partition;
        let result = if fits {
            append_part(member, part, admit_by, deadline).await
        } else {
            Err(refuse(Code::Busy, "more requests have arrived here than this store may hold"))
        };
        let outcome = match result {
            Ok(written) => Outcome::Written(written),
            Err(Failure::NotLeader(leader)) => Outcome::NotLeader(member.not_leader(leader)),
            Err(Failure::Refused(refused)) => Outcome::Refused(refused),
        };
        PartOutcome { partition, outcome: Some(outcome) }
    }));
    let outcomes = outcomes.await;
    drop(room);
    AppendResponse { outcomes }
}

/// The key was used for another body, whose digest is `remembered`.
fn key_reused(remembered: BodyDigest) -> Failure {
    let refused = checks::refused(Code::KeyReused, "the idempotency key was used for another body");
    Failure::Refused(Refused { remembered: remembered.0, ..refused })
}

/// Handles one part: a transaction on keys, a question about an idempotency key, or rows to write. These are refused
/// unless they are admitted by `admit_by`.
async fn append_part(
    member: &Member,
    part: RowsPart,
    admit_by: Instant,
    deadline: Instant,
) -> Result<Written, Failure> {
    let local = member.group(GroupId(part.partition)).ok_or(Failure::NotLeader(None))?;
    if part.transaction {
        return keys::transact(member, &local, part, deadline).await;
    }
    if part.ledger {
        return Box::pin(ledger::call(member, &local, part, deadline)).await;
    }
    if let Some(led) = Led::new(member, &local).filter(|_| part.rows > 0 && !part.ask) {
        let paced = timeout_at(admit_by, led.keep_pace(TableId(part.table), part.rows)).await;
        paced.map_err(|_| refuse(Code::Busy, "more rows arrive than the stores can move to their location"))?;
    }
    if is_only_looked_up(&part, space_for(&local.group, &member.space_now)) {
        // Another store may lead by now and have accepted a write under this key. A quorum confirms that none does.
        if part.ask && !matches!(timeout_at(deadline, local.read_index()).await, Ok(Some(_))) {
            return Err(not_leader(&local));
        }
        let leadership = local.leadership().ok_or_else(|| not_leader(&local))?;
        let written = remembered(&leadership, &local, &part).await?;
        return stamped(member, &local, part.writer(), written, deadline).await;
    }
    if !local.is_ready() {
        return Err(not_leader(&local));
    }
    let writer = part.writer();
    if writer.is_some() {
        checks::level(&member.meta.borrow(), Feature::Transactions.level())?;
    }
    let written = match Led::new(member, &local).filter(|_| !part.gone.is_empty()) {
        Some(led) => Box::pin(rewrite(led, part, admit_by, deadline)).await?,
        None => write(member, &local, part, admit_by, deadline).await?,
    };
    stamped(member, &local, writer, written, deadline).await
}

/// Writes a part that deletes rows. Only if some are missing does it look for them in files, so others need no bucket.
async fn rewrite(led: Led<'_>, part: RowsPart, mut admit_by: Instant, deadline: Instant) -> Result<Written, Failure> {
    let (Led { member, local, .. }, table) = (led, TableId(part.table));
    // Otherwise the first rows that return might move again before the last are back.
    let mut hold = None;
    loop {
        let before = led.slices(table);
        let outcome = write(member, local, part.clone(), admit_by, deadline).await;
        if !matches!(&outcome, Err(Failure::Refused(refused)) if refused.code() == Code::Overtaken) {
            return outcome;
        }
        let gone = checks::rewrite(&part, &member.meta.borrow())?.unwrap_or_default();
        let has_changed = led.slices(table) != before;
        hold.get_or_insert_with(|| led.hold(table));
        match timeout_at(deadline, led.prepare_deletion(table, &gone)).await {
            Ok(Ok(false)) if !has_changed && led.slices(table) == before => return outcome,
            Ok(Ok(_) | Err(TierError::Overtaken)) => admit_by = deadline,
            Ok(Err(TierError::Full)) => return Err(refuse(Code::DiskFull, "the volumes have no room for moved rows")),
            Ok(Err(TierError::Files(cause))) => {
                return Err(refuse(Code::Location, format!("it changes moved rows, which cannot be read: {cause}")));
            }
            Err(_) => return Err(refuse(Code::UnknownOutcome, "moved rows are returning: retry it with the same key")),
        }
    }
}

/// Adds the stamps to the answer, once the ledger is known to have taken the write.
async fn stamped(
    member: &Member,
    local: &LocalReplica,
    writer: Option<Writer>,
    written: Written,
    deadline: Instant,
) -> Result<Written, Failure> {
    let (Some(writer), Some(rows), index) = (writer, &local.rows, LogIndex(written.log_index)) else {
        return Ok(Written { stamp: local.leadership().map_or(0, |leadership| leadership.last_stamp().0), ..written });
    };
    member.settler.written.notify_one();
    let is_previewed = matches!(timeout_at(deadline, local.wait_previewed(index)).await, Ok(Ok(())));
    let intent = rows.with_ledger(|ledger| ledger.intent_of(writer));
    if !is_previewed || !rows.has_keys_of(Some(index)).await {
        return Err(refuse(Code::UnknownOutcome, "the rows are on their way: retry them with the same key"));
    }
    // An intent that began later has replaced one that was undone, or that had found no slot.
    let intent = intent.filter(|intent| intent.index <= index);
    intent
        .map(|intent| Written { stamp: intent.last.0, begun: intent.first.0, slot: intent.slot.0.into(), ..written })
        .ok_or_else(txn_ended)
}

fn txn_ended() -> Failure {
    refuse(Code::TxnEnded, "the transaction was given up, or too many others write to the partition")
}

/// Whether to only look up the part's key, and not write the part now.
fn is_only_looked_up(part: &RowsPart, space: Space) -> bool {
    // A full volume still accepts parts without rows, which delete rows or only record a key, if other full volumes
    // accept them too. Their size still counts: even without rows, the data names each column.
    let is_refused = space != Space::Enough && part.rows > 0 || !may_propose(space, part.data.len() + part.gone.len());
    part.ask || is_refused
}

/// Writes a part's rows through this store's leadership of the partition. Returns once a quorum has them. If rows are
/// deleted or keys are checked, returns once the entry is applied here.
async fn write(
    member: &Member,
    local: &LocalReplica,
    part: RowsPart,
    admit_by: Instant,
    deadline: Instant,
) -> Result<Written, Failure> {
    let table = table_at(member, TableId(part.table), SchemaVersion(part.schema_version), deadline).await?;
    if local.rows.as_ref().is_some_and(|rows| !rows.has_schema(table.id, table.version)) {
        let space = *member.space.borrow();
        checks::set_schema(&*member.rows, &table, space, deadline).await?;
    }
    let gone = checks::rewrite(&part, &member.meta.borrow())?;
    let (on_conflict, deletes, lock_owner) = (checks::upsert(&part, &table)?, gone.is_some(), part.lock_owner);
    let gone = gone.or(on_conflict.map(|_| RowIds::default()));
    if gone.is_some() {
        rows_caught_up(local, deadline).await?;
    }
    let RowsPart { if_current, alone: wants_own_entry, precedes_lock, renames, planned_at, splits, .. } = part;
    let is_queued = is_queued(member, local, &part);
    let bytes = checks::stored_bytes(&*member.rows, &part)?.max(part.data.len()) + part.gone.len();
    let ledger = PartWrite {
        writer: part.writer(),
        bytes: (bytes + gone.as_ref().map_or(0, |gone| gone.rows() * DELETED_ROW_BYTES)) as u64,
        deletes: deletes || on_conflict == Some(OnConflict::Replace),
    };
    let after = Stamp(part.after).min(Stamp::MAX);
    let (permit, admission) = admit(member, local, table.id, bytes, gone.as_ref(), admit_by).await?;
    let (mut part, admission) = check(member, part, &table, bytes, admission).await?;
    // First the leadership, then the catalog: while this call waited, another store may have led and confirmed a DROP
    // TABLE. A leadership that began after that knows of it.
    let leadership = local.leadership().ok_or_else(|| not_leader(local))?;
    if let Some(known) = answer_if_moved(member, local, splits, part.key, part.body).transpose()? {
        let ignored = part.rows.saturating_sub(known.rows);
        return Ok(Written { log_index: known.index, duplicate: true, ignored, ..Written::default() });
    }
    let standing = member.meta.borrow().table_status(table.id, table.version);
    if standing == TableStatus::Dropped {
        return Err(dropped());
    }
    // The new rows were made from old ones that were read without the newer columns, whose values would be lost. A
    // retry of a known write continues, and gets the first answer.
    if standing == TableStatus::Altered && deletes && part.rows > 0 {
        let known = leadership.look_up(part.key).await;
        if known.map_err(|LeadershipEnded| not_leader(local))?.is_none() {
            return Err(refuse(Code::Overtaken, "the table has other columns since these rows were read"));
        }
    }
    if let Some(rows) = local.rows.as_ref().filter(|_| deletes || on_conflict == Some(OnConflict::Replace)) {
        checks::unlocked(&**rows, &table, lock_owner)?;
    }
    let (request, count, is_probe) = (part.key, part.rows, on_conflict == Some(OnConflict::Probe));
    if is_probe {
        // The write that follows must not count as a retry of its probe.
        part.key = KeyDigest(!request.0);
    }
    let applied = || local.rows.as_ref().and_then(|rows| rows.key(request));
    let (reply, outcome) = oneshot::channel();
    let is_alone = wants_own_entry || !may_propose(space_for(&local.group, &member.space_now), limits::ENTRY_BYTES);
    let write = Write { table, part, gone, on_conflict, reply, is_alone, ledger, after, admission };
    let terms = alter::Terms { request, if_current, precedes_lock, renames, planned_at, is_queued };
    if !alter::submit(member, local, &leadership, write, terms, deadline).await? {
        return if local.is_ready() {
            Err(refuse(Code::Busy, "more requests wait for this partition than it may hold"))
        } else {
            Err(not_leader(local))
        };
    }
    // Until here, the handle has kept the leadership from ending.
    drop(leadership);
    let outcome = timeout_at(deadline, outcome).await.ok().and_then(Result::ok);
    match outcome.unwrap_or(WriteOutcome::Unknown) {
        WriteOutcome::Written { index, duplicate } => {
            if !duplicate {
                member.flow_control.hold(local.id(), LogIndex(index), permit);
            }
            let ignored = on_conflict.and_then(|_| applied()).map_or(0, |known| count.saturating_sub(known.rows));
            Ok(Written { log_index: index, duplicate, ignored, ..Written::default() })
        }
        // The probe has found the rows of an earlier attempt.
        WriteOutcome::DuplicateKey { .. } if is_probe && applied().is_some() => Ok(Written::default()),
        WriteOutcome::DuplicateKey { row } => {
            Err(Refused { row, ..checks::refused(Code::DuplicateKey, "a row's primary key is taken") }.into())
        }
        WriteOutcome::KeyReused { remembered } => Err(key_reused(remembered)),
        WriteOutcome::Overtaken => Err(refuse(Code::Overtaken, "some of the rows were changed meanwhile, so none is")),
        WriteOutcome::Blocked { holder } => {
            drop(permit);
            Err(ledger::blocked(member, local, ledger.writer, holder).await)
        }
        WriteOutcome::TxnEnded => Err(txn_ended()),
        WriteOutcome::NotProposed => Err(not_leader(local)),
        WriteOutcome::Unknown => {
            Err(refuse(Code::UnknownOutcome, "no quorum responded in time: retry it with the same key"))
        }
    }
}

/// Whether the part has to let statements go first that wait for its rows.
fn is_queued(member: &Member, local: &LocalReplica, part: &RowsPart) -> bool {
    let (table, txn) = (TableId(part.table), part.writer().map(|writer| writer.txn));
    let intent = || local.rows.as_ref()?.with_ledger(|ledger| ledger.intent(txn?));
    // They may be waiting for a transaction that has written here.
    member.wait_queues.is_behind(local.id(), part.waiter, txn, table, &part.claimed)
        && intent().is_none_or(|intent| !intent.tables.contains(&table))
}

/// Waits until the replicas have time for so many more bytes of rows, and this store has memory for them.
async fn admit(
    member: &Member,
    local: &LocalReplica,
    table: TableId,
    bytes: usize,
    gone: Option<&RowIds>,
    deadline: Instant,
) -> Result<(Permit, Admission), Failure> {
    let permit = timeout_at(deadline, member.flow_control.acquire(table, bytes, gone)).await.ok().flatten();
    let permit = permit.ok_or_else(|| refuse(Code::Busy, "more rows arrive than the stores can apply"))?;
    let rows = local.rows.as_deref().map(|rows| rows as &dyn PartitionRows);
    let admission = Admission::wait(&member.budgets.rows, &local.budgets.rows, rows, bytes, deadline).await;
    let full = || refuse(Code::Busy, "more writes wait to be applied here than this store may hold");
    Ok((permit, admission.ok_or_else(full)?))
}

/// Checks a part's rows, which are admitted with `bytes`.
async fn check(
    member: &Member,
    part: RowsPart,
    table: &Arc<Table>,
    bytes: usize,
    admission: Admission,
) -> Result<(Part, Admission), Failure> {
    if bytes <= INLINE_CHECK_BYTES {
        return Ok((checks::append(&*member.rows, part, table)?, admission));
    }
    let (rows, table) = (member.rows.clone(), table.clone());
    let thread = member.check_threads.clone().acquire_owned().await;
    // The thread's permit and the admission stay with the check, which goes on if the caller is gone.
    let check = blocking(move || {
        let _thread = thread;
        checks::append(&*rows, part, &table).map(|part| (part, admission))
    });
    Ok(check.await.map_err(|_| refuse(Code::Busy, "this store is stopping"))??)
}

/// The answer to a part that is not written now. If its key is known, this is the answer to the first attempt.
async fn remembered(leadership: &Leadership, local: &LocalReplica, part: &RowsPart) -> Result<Written, Failure> {
    let known = leadership.look_up(checks::key(part)?).await;
    match known.map_err(|LeadershipEnded| not_leader(local))? {
        None if part.ask => Err(refuse(Code::KeyUnknown, "nothing was written under the key, or long ago")),
        None => {
            let detail = "the volume of its leader's store, or of others that it needs, is nearly full: add space, \
                          drop a table, or delete fewer rows at once";
            Err(refuse(Code::DiskFull, detail))
        }
        // The caller relies on the answer, but this entry may never be committed.
        Some(KnownKey { index: None, .. }) if part.ask => {
            Err(refuse(Code::UnknownOutcome, "what was sent under the key is on its way: ask again"))
        }
        Some(known) if part.ask || known.body.0 != part.body_digest => Err(key_reused(known.body)),
        Some(KnownKey { index: Some(index), .. }) => {
            Ok(Written { log_index: index, duplicate: true, ..Written::default() })
        }
        Some(KnownKey { index: None, .. }) => {
            Err(refuse(Code::UnknownOutcome, "the rows are on their way: retry them with the same key"))
        }
    }
}

/// The table's definition at the version that the rows were made for. That may be older than the newest one: columns
/// that were added since get their defaults. Waits until this store knows that version.
async fn table_at(
    member: &Member,
    id: TableId,
    version: SchemaVersion,
    deadline: Instant,
) -> Result<Arc<Table>, Failure> {
    let mut meta = member.meta.clone();
    let told = timeout_at(deadline, meta.wait_for(|meta| meta.table_status(id, version) != TableStatus::Unknown));
    let Ok(Ok(meta)) = told.await else {
        return Err(refuse(Code::SchemaBehind, format!("this store does not know table {id} yet")));
    };
    match meta.stored_table(id) {
        Some(table) => Ok(Arc::new(table.at(version))),
        None => Err(dropped()),
    }
}

fn dropped() -> Failure {
    refuse(Code::TableDropped, "the table was dropped")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spent_volume_takes_nothing_and_a_full_one_parts_without_rows() {
        for (space, rows, deleted, expected) in [
            (Space::Tight, 0, 1 << 20, false),
            (Space::Tight, 1, 0, true),
            (Space::Full, 0, 1 << 10, false),
            // Other full volumes would not accept it.
            (Space::Full, 0, 1 << 20, true),
            (Space::Spent, 0, 0, true),
        ] {
            let part = RowsPart { rows, gone: vec![0; deleted].into(), ..RowsPart::default() };
            assert_eq!(is_only_looked_up(&part, space), expected, "{space:?}, {rows} rows, {deleted}");
        }
        // This part only records a key, but for a table with very many columns.
        let wide = RowsPart { data: vec![0; 100 << 10].into(), ..RowsPart::default() };
        assert!(is_only_looked_up(&wide, Space::Full) && !is_only_looked_up(&wide, Space::Tight));
    }
}
