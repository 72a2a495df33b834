//! The main task of a leadership. It groups writes into log entries, proposes them and follows each one until it is
//! applied.

use std::collections::HashSet;
use std::future::pending;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use raftduck_consensus::machine::ApplyWaiter;
use raftduck_consensus::{Proposal, ProposeError};
use raftduck_model::ledger::LedgerOp;
use raftduck_model::{Append, CommandBody, KeyDigest, LogId, Rewrite, SchemaVersion, Stamp, TableId, limits};
use tokio::sync::mpsc;

use super::backlog::Backlog;
use super::context::LeaderContext;
use super::in_flight::{InFlightEntries, answer};
use super::stall::Stall;
use super::write::{KnownKey, Lookup, Write, WriteOutcome};
use crate::rows::{Decision, PartitionRows, decided};

/// The most entries that are proposed and not committed. Further writes wait, and then share one entry, which keeps
/// small writes cheap. Entries that are committed and not applied are limited by their bytes alone.
const MAX_UNCOMMITTED: usize = 3;
/// The limit while the next write cannot share an entry with others, and would gain nothing by waiting.
const MAX_UNCOMMITTED_UNMERGED: usize = 64;

pub(crate) struct Proposer {
    context: LeaderContext,
    backlog: Backlog,
    in_flight: InFlightEntries,
    /// A write that was taken from the queue and did not fit into the last entry. It begins the next one.
    deferred: Option<Write>,
    /// Whether the write after the last entry could not be merged into it at any size: the two are for different
    /// tables, or one of them deletes rows.
    is_unmergeable: bool,
    /// A write waits for its table's schema to be committed. No other rows are proposed meanwhile.
    is_adding_schema: bool,
    /// The schema versions that were committed in this term and may not be applied here yet.
    committed_schemas: HashSet<(TableId, SchemaVersion)>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    stall: Stall,
}

enum Event {
    /// All entries of earlier terms are applied.
    CaughtUp,
    /// The proposal of a write's table schema has ended.
    SchemaProposed {
        write: Write,
        outcome: Result<LogId, ProposeError>,
    },
    Committed {
        entry_id: u64,
        proposal: Proposal,
        /// The outcome is known only once the entry is applied.
        is_undecided: bool,
        outcome: Result<LogId, ProposeError>,
    },
    /// The entry is applied, or will not be under this leadership.
    Applied(u64),
    Decided {
        entry_id: u64,
        decision: Decision,
    },
}

impl Proposer {
    pub(crate) fn new(context: LeaderContext, backlog: Backlog) -> Self {
        let events = FuturesUnordered::<BoxFuture<'static, Event>>::new();
        let (applying, upto) = (context.group.clone(), backlog.upto);
        events.push(Box::pin(async move {
            if applying.wait_applied(upto).await.is_err() {
                // A replica that has stopped applies nothing more, and does not lead.
                pending::<()>().await;
            }
            Event::CaughtUp
        }));
        let (in_flight, committed_schemas) = (InFlightEntries::default(), HashSet::new());
        Self {
            context,
            backlog,
            in_flight,
            deferred: None,
            is_unmergeable: false,
            is_adding_schema: false,
            committed_schemas,
            events,
            stall: Stall::default(),
        }
    }

    /// Runs until all senders of writes are dropped.
    pub(crate) async fn run(mut self, mut writes: mpsc::Receiver<Box<Write>>, mut lookups: mpsc::Receiver<Lookup>) {
        loop {
            let has_room = self.has_room();
            if has_room && let Some(write) = self.deferred.take() {
                self.propose(write, &mut writes);
                continue;
            }
            let takes_writes = has_room && !self.is_adding_schema;
            if takes_writes {
                self.stall.end();
            }
            let refuses_writes = self.stall.is_long();
            tokio::select! {
                Some(event) = self.events.next(), if !self.events.is_empty() => {
                    self.stall.end();
                    self.handle(event);
                },
                // The caller may be gone.
                Some(Lookup { key, reply }) = lookups.recv() => drop(reply.send(self.look_up(key))),
                write = writes.recv(), if takes_writes || refuses_writes => match write {
                    Some(write) if refuses_writes => self.refuse(*write),
                    Some(write) => self.propose(*write, &mut writes),
                    None => break,
                },
                () = self.stall.check(), if !takes_writes && !refuses_writes => {}
            }
        }
        self.in_flight.end();
    }

    /// Answers a write that would have to wait behind entries that get no majority.
    fn refuse(&self, write: Write) {
        // If its key is in such an entry, only a retry can find out whether the rows get committed.
        let is_known = self.look_up(write.part.key).is_some();
        answer(write.reply, if is_known { WriteOutcome::Unknown } else { WriteOutcome::NotProposed });
    }

    fn has_room(&self) -> bool {
        let most = if self.is_unmergeable { MAX_UNCOMMITTED_UNMERGED } else { MAX_UNCOMMITTED };
        self.in_flight.uncommitted() < most
    }

    /// Proposes a write. If its table's schema version is not in the log yet, proposes that first, and holds the write
    /// back until it is committed.
    ///
    /// An append without its schema version before it has no effect when it is applied, and by then the client has its
    /// answer. Proposing both in order does not prevent that: a leader that hears of no quorum refuses proposals, and
    /// accepts them again in the same term, so the first could be refused and the second accepted.
    fn propose(&mut self, write: Write, writes: &mut mpsc::Receiver<Box<Write>>) {
        let (table, version) = (write.table.id, write.table.version);
        if self.committed_schemas.contains(&(table, version)) || self.context.rows.has_schema(table, version) {
            return if write.gone.is_some() { self.rewrite(write) } else { self.append(write, writes) };
        }
        let mut proposal = self.context.propose(CommandBody::SetSchema(write.table.as_ref().clone()));
        self.is_adding_schema = true;
        self.events.push(Box::pin(async move {
            let outcome = proposal.committed().await;
            Event::SchemaProposed { write, outcome }
        }));
    }

    /// Proposes one entry with `first` and the queued writes to the same table.
    fn append(&mut self, first: Write, writes: &mut mpsc::Receiver<Box<Write>>) {
        let (table, entry_id) = (first.table.clone(), self.in_flight.begin());
        let (mut parts, mut bytes, mut is_alone) = (vec![], 0, false);
        let (mut next, mut writes_in_ledger, mut after) = (Some(first), Vec::new(), Stamp::default());
        self.is_unmergeable = false;
        while let Some(write) = next.take().or_else(|| writes.try_recv().ok().map(|write| *write)) {
            is_alone |= write.is_alone;
            let full = bytes > 0 && (is_alone || bytes + write.part.data.len() > limits::ENTRY_BYTES);
            let other = (write.table.id, write.table.version) != (table.id, table.version);
            if full || other || write.gone.is_some() {
                self.is_unmergeable = other || write.gone.is_some();
                self.deferred = Some(write);
                break;
            }
            let (known, in_ledger) = (self.remembered(write.part.key), write.ledger);
            after = after.max(write.after);
            if let Some(part) = self.in_flight.admit(entry_id, write, known) {
                writes_in_ledger.push(in_ledger);
                bytes += part.data.len();
                parts.push(part);
            }
        }
        if parts.is_empty() {
            return self.in_flight.remove(entry_id);
        }
        let append = Append { table: table.id, version: table.version, parts };
        self.send(
            entry_id,
            CommandBody::Append(append),
            LedgerOp::Write { table: table.id, parts: writes_in_ledger },
            after,
        );
    }

    /// Proposes an entry with a write that deletes rows or checks keys. Such a write never shares its entry.
    fn rewrite(&mut self, mut write: Write) {
        self.is_unmergeable = true;
        let (table, entry_id) = (write.table.clone(), self.in_flight.begin());
        let (gone, on_conflict) = (write.gone.take().unwrap_or_default(), write.on_conflict);
        let (op, after) = (LedgerOp::Write { table: table.id, parts: vec![write.ledger] }, write.after);
        let known = self.remembered(write.part.key);
        let Some(part) = self.in_flight.admit(entry_id, write, known) else { return self.in_flight.remove(entry_id) };
        let rewrite = Rewrite { table: table.id, version: table.version, part, gone };
        let body = match on_conflict {
            Some(action) => CommandBody::Upsert(rewrite, action),
            None => CommandBody::Rewrite(rewrite),
        };
        self.send(entry_id, body, op, after);
    }

    /// Proposes the entry, and reports its commit as an event.
    fn send(&self, entry_id: u64, body: CommandBody, op: LedgerOp, after: Stamp) {
        let is_undecided = matches!(body, CommandBody::Rewrite(_) | CommandBody::Upsert(..));
        let context = &self.context;
        let mut proposal =
            if context.has_stamps() { context.propose_stamped(op, after, body) } else { context.propose(body) };
        self.events.push(Box::pin(async move {
            let outcome = proposal.committed().await;
            Event::Committed { entry_id, proposal, is_undecided, outcome }
        }));
    }

    /// What a key was used for, whether its entry is applied or still in flight.
    fn look_up(&self, key: KeyDigest) -> Option<KnownKey> {
        self.in_flight.key(key).or_else(|| self.remembered(key))
    }

    /// What a key was used for, if its entry is applied or was committed in an earlier term.
    fn remembered(&self, key: KeyDigest) -> Option<KnownKey> {
        let applied =
            || self.context.rows.key(key).map(|found| KnownKey { body: found.body, index: Some(found.index) });
        self.backlog.key(key).or_else(applied)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::CaughtUp => self.backlog.clear(),
            Event::SchemaProposed { write, outcome } => {
                self.is_adding_schema = false;
                match outcome {
                    Ok(_) => {
                        let rows = &self.context.rows;
                        self.committed_schemas.retain(|(table, version)| !rows.has_schema(*table, *version));
                        self.committed_schemas.insert((write.table.id, write.table.version));
                        self.deferred = Some(write);
                    }
                    Err(error) => {
                        tracing::debug!(group = %self.context.group.id(), %error, "a proposed schema has no outcome");
                        answer(write.reply, WriteOutcome::NotProposed);
                    }
                }
            }
            Event::Committed { entry_id, proposal, is_undecided: true, outcome: Ok(id) } => {
                self.in_flight.deciding(entry_id, id.index);
                let rows = self.context.rows.clone();
                self.events.push(Box::pin(async move {
                    let _waiter = ApplyWaiter::new(&*rows);
                    Event::Decided { entry_id, decision: decided(proposal).await }
                }));
            }
            Event::Committed { entry_id, mut proposal, is_undecided: false, outcome: Ok(id) } => {
                self.in_flight.committed(entry_id, id.index);
                self.events.push(Box::pin(async move {
                    if let Err(error) = proposal.applied().await {
                        tracing::debug!(%error, "a committed entry was not applied under this leadership");
                    }
                    Event::Applied(entry_id)
                }));
            }
            Event::Decided { entry_id, decision } => {
                self.in_flight.decided(entry_id, decision);
                self.in_flight.remove(entry_id);
            }
            // The entry may still be committed. A retry with the same key finds out.
            Event::Committed { entry_id, outcome: Err(ProposeError::Unknown), .. } => self.in_flight.remove(entry_id),
            Event::Committed { entry_id, outcome: Err(error), .. } => {
                tracing::debug!(group = %self.context.group.id(), %error, "rows were not proposed");
                self.in_flight.give_up(entry_id, WriteOutcome::NotProposed);
            }
            Event::Applied(entry_id) => self.in_flight.remove(entry_id),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use raftduck_model::ledger::PartWrite;
    use raftduck_model::{BodyDigest, LogIndex, Part, ReplicaId, Table};
    use tokio::sync::oneshot;

    use super::*;
    use crate::member::Member;
    use crate::replicas::tests::{leading, member};

    async fn proposer(member: &Arc<Member>) -> Proposer {
        let leadership = leading(member).await.leadership().unwrap();
        let context = leadership.0.context.clone();
        let backlog = Backlog::read(&context.group, LogIndex(0)).await.unwrap();
        Proposer::new(context, backlog)
    }

    fn write(table: u32, key: u128) -> Write {
        let (id, version) = (TableId(table), SchemaVersion(1));
        let table = Arc::new(Table { id, name: "t".to_owned(), version, columns: Vec::new(), ..Table::default() });
        let part = Part { key: KeyDigest(key), body: BodyDigest(0), rows: 0, data: Bytes::from_static(b"no rows") };
        let admission = crate::admission::Admission::free();
        let (reply, ledger) = (oneshot::channel().0, PartWrite { writer: None, bytes: 0, deletes: false });
        let after = Stamp::default();
        Write { table, part, reply, gone: None, on_conflict: None, is_alone: false, ledger, after, admission }
    }

    /// Queues ten writes, and returns how many entries are proposed before one is committed.
    async fn proposed(table: impl Fn(u32) -> u32) -> usize {
        let member = member().await;
        let (mut proposer, (writes, mut queue)) = (proposer(&member).await, mpsc::channel(10));
        for number in 0..10 {
            writes.try_send(Box::new(write(table(number), number.into()))).unwrap();
        }
        while proposer.has_room()
            && let Some(write) = proposer.deferred.take().or_else(|| queue.try_recv().ok().map(|write| *write))
        {
            proposer.propose(write, &mut queue);
        }
        proposer.in_flight.uncommitted()
    }

    #[tokio::test]
    async fn writes_to_different_tables_do_not_wait_for_each_other() {
        assert_eq!((proposed(|_| 1).await, proposed(|number| number).await), (1, 10));
    }

    #[tokio::test]
    async fn on_a_full_volume_each_write_gets_an_entry_of_its_own() {
        let member = member().await;
        let leadership = leading(&member).await.leadership().unwrap();
        let submit = |key, is_alone| {
            let (reply, outcome) = oneshot::channel();
            assert!(leadership.submit(Write { reply, is_alone, ..write(1, key) }));
            outcome
        };
        for (key, is_alone) in [(1, false), (3, true)] {
            let (one, other) = (submit(key, is_alone), submit(key + 1, is_alone));
            let (one, other) = (one.await.unwrap(), other.await.unwrap());
            assert!(matches!(one, WriteOutcome::Written { .. }), "{one:?}");
            assert_eq!(one != other, is_alone, "{one:?}, {other:?}");
        }
    }

    #[tokio::test]
    async fn rows_that_were_not_proposed_are_certainly_not_written() {
        let member = member().await;
        let mut proposer = proposer(&member).await;
        // Meanwhile, another leader was elected.
        proposer.context.term += 1;
        let (reply, mut outcome) = oneshot::channel();
        proposer.propose(Write { reply, ..write(1, 1) }, &mut mpsc::channel(1).1);
        while let Some(event) = proposer.events.next().await {
            proposer.handle(event);
        }
        assert_eq!(outcome.try_recv(), Ok(WriteOutcome::NotProposed));
    }

    /// They held memory that was missing in the partitions that have a quorum.
    #[tokio::test]
    async fn writes_do_not_wait_for_ever_behind_entries_without_a_majority() {
        let member = member().await;
        let mut proposer = proposer(&member).await;
        let caught_up = proposer.events.next().await.unwrap();
        proposer.handle(caught_up);
        for _ in 0..MAX_UNCOMMITTED {
            proposer.in_flight.begin();
        }
        proposer.stall = Stall::long();
        let ((writes, queue), (_lookups, asked)) = (mpsc::channel(1), mpsc::channel(1));
        let (reply, outcome) = oneshot::channel();
        writes.try_send(Box::new(Write { reply, ..write(1, 1) })).unwrap();
        drop(writes);
        proposer.run(queue, asked).await;
        assert_eq!(outcome.await, Ok(WriteOutcome::NotProposed));
    }

    #[tokio::test]
    async fn a_table_is_forgotten_once_the_rows_know_it() {
        let member = member().await;
        let mut proposer = proposer(&member).await;
        for table in 1..=3 {
            let outcome = Ok(LogId { term: 1, leader: ReplicaId(10), index: 1 });
            proposer.handle(Event::SchemaProposed { write: write(table, 1), outcome });
        }
        assert_eq!(proposer.committed_schemas.len(), 1);
    }
}
