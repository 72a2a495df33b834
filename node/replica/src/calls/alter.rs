//! Admits rows to a table whose columns have changed since the rows were made, or are about to.

use std::sync::Arc;

use raftduck_model::catalog::{CatalogOp, TableChange};
use raftduck_model::ledger::TxnId;
use raftduck_model::meta::{Meta, MetaCommand};
use raftduck_model::table::PendingChange;
use raftduck_model::{KeyDigest, Part, Table};
use raftduck_wire::proto::store::refused::Code;
use tokio::time::{Instant, timeout_at};

use super::ledger::blocked;
use super::{Failure, not_leader, refuse};
use crate::leadership::{Leadership, LeadershipEnded, Write};
use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::rows::TableError;

enum Obstacle {
    Draft(TxnId),
    Outdated,
    Queue,
    Definition(Box<Table>),
}

/// The conditions under which the rows are taken.
pub(super) struct Terms {
    /// Their idempotency key.
    pub request: KeyDigest,
    /// Rows that would need a conversion are refused.
    pub if_current: bool,
    /// They do not wait for a draft.
    pub precedes_lock: bool,
    /// They are refused if the table has had more names since.
    pub renames: Option<u64>,
    /// Or if it was changed since this version of the catalog.
    pub planned_at: Option<u64>,
    /// Other statements have come for the same rows first.
    pub is_queued: bool,
}

/// [`Leadership::submit`], once the rows are checked against the table's newest definition.
pub(super) async fn submit(
    member: &Member,
    local: &LocalReplica,
    leadership: &Leadership,
    write: Write,
    Terms { request, if_current, precedes_lock, renames, planned_at, is_queued }: Terms,
    deadline: Instant,
) -> Result<bool, Failure> {
    let mut checked = None;
    loop {
        let obstacle = {
            // While it is borrowed, the catalog cannot change. So rows that were not checked for a pending change are
            // ahead of the empty write with which its validation begins.
            let meta = member.meta.borrow();
            let newest = stricter(&meta, &write.table).filter(|newest| checked.as_ref() != Some(*newest));
            let is_renamed =
                renames.zip(meta.tables.get(&write.table.id)).is_some_and(|(sent, now)| now.renames > sent);
            let is_changed = planned_at.is_some_and(|version| meta.table_dates.changed(write.table.id) > version);
            match (holder(&meta, &write).filter(|_| !precedes_lock), newest) {
                _ if is_renamed || is_changed => Obstacle::Outdated,
                (Some(holder), _) => Obstacle::Draft(holder),
                // The table's holder must not wait for those that wait for it.
                _ if is_queued && meta.holder(write.table.id).is_none() => Obstacle::Queue,
                (None, Some(newest)) => Obstacle::Definition(Box::new(newest.clone())),
                (None, None) => return Ok(leadership.submit(write)),
            }
        };
        match leadership.look_up(request).await.map_err(|LeadershipEnded| not_leader(local))? {
            // A retry writes nothing, and gets the first answer.
            Some(known) if known.index.is_some() => return Ok(leadership.submit(write)),
            Some(_) => {
                return Err(refuse(Code::UnknownOutcome, "the rows are on their way: retry them with the same key"));
            }
            None => {}
        }
        let newest = match obstacle {
            Obstacle::Draft(holder) => {
                let writer = write.ledger.writer;
                drop(write);
                return Err(blocked(member, local, writer, holder).await);
            }
            Obstacle::Outdated => return Err(refuse(Code::Outdated, "the table was changed or renamed")),
            Obstacle::Queue => return Err(refuse(Code::Queued, "other statements wait for the rows")),
            Obstacle::Definition(newest) => *newest,
        };
        if if_current && newest.is_revised_since(write.table.version) {
            return Err(refuse(Code::Outdated, "the table was altered"));
        }
        admit(member, &write.part, &write.table, &newest, deadline).await?;
        checked = Some(newest);
    }
}

/// Another transaction that holds the table, and for whose end the write has to wait.
fn holder(meta: &Meta, write: &Write) -> Option<TxnId> {
    let (own, changes_rows) =
        (write.ledger.writer.map(|writer| writer.txn), write.part.rows > 0 || write.ledger.deletes);
    meta.holder(write.table.id).filter(|holder| changes_rows && Some(*holder) != own)
}

/// The newest definition of a table, if rows of the version `sent` have to be checked against it.
fn stricter<'a>(meta: &'a Meta, sent: &Table) -> Option<&'a Table> {
    meta.stored_table(sent.id)
        .filter(|newest| newest.is_revised_since(sent.version) || newest.history.pending.is_some())
}

/// Checks that rows of the version `sent` are valid in the `newest` one. If they violate its pending change, aborts
/// that. So writes never wait for a change, even if its gateway is gone.
async fn admit(member: &Member, part: &Part, sent: &Table, newest: &Table, deadline: Instant) -> Result<(), Failure> {
    if part.rows == 0 {
        return Ok(());
    }
    let violation = async |table: Table| match timeout_at(
        deadline,
        member.rows.try_conversion(part, sent, Arc::new(table)),
    )
    .await
    {
        Ok(Ok(())) => Ok(None),
        Ok(Err(TableError::Impossible(why))) => Ok(Some(why)),
        Ok(Err(TableError::Untried(why))) => Err(refuse(Code::Busy, format!("the rows cannot be checked now: {why}"))),
        Err(_) => Err(refuse(Code::Busy, "other rows are being checked for an ALTER TABLE")),
    };
    if newest.is_revised_since(sent.version)
        && let Some(why) = violation(newest.clone()).await?
    {
        return Err(refuse(Code::Incompatible, format!("the table was altered, and the rows no longer fit: {why}")));
    }
    // A draft's transaction checks a change when all other writers have ended.
    let is_committed = member.meta.borrow().holder(newest.id).is_none();
    let Some(pending) = newest.history.pending.as_ref().filter(|_| is_committed) else { return Ok(()) };
    if (member.config.wall_clock)() <= pending.expires
        && let Ok(next) = newest.clone().with_change(&pending.column, pending.change.clone())
        && violation(next).await?.is_none()
    {
        return Ok(());
    }
    abort(member, newest, pending, deadline).await
}

/// Returns once this store knows that the change is no longer pending. It may have been committed first.
async fn abort(member: &Member, table: &Table, pending: &PendingChange, deadline: Instant) -> Result<(), Failure> {
    let op = CatalogOp::AlterTable { table: table.qualified_name(), change: TableChange::Abort { id: pending.id } };
    // The catalog shows the outcome, even if the answer is lost.
    let _ = member.propose_meta(&MetaCommand::ChangeCatalog { ops: vec![op] }, deadline).await;
    let mut meta = member.meta.clone();
    let ended = meta
        .wait_for(|meta| meta.tables.get(&table.id).is_none_or(|now| now.history.pending.as_deref() != Some(pending)));
    match timeout_at(deadline, ended).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(refuse(Code::Busy, "the rows abort an ALTER TABLE, and the catalog's group does not respond")),
    }
}
