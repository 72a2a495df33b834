//! Sends parts to the leaders of their partitions, and retries until each has an outcome or the deadline has passed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use raftduck_model::kv::Transaction;
use raftduck_model::limits::SMALL_WRITE_BYTES;
use raftduck_model::{OnConflict, PartitionId, StoreId, Table};
use raftduck_rows::{arrow_schema, batch, primary_key};
use raftduck_wire::proto::store::RowsPart;
use raftduck_wire::rpc;
use rand::RngExt;
use tokio::time::{Instant, sleep_until};

use super::Router;
use super::call::{CallTimes, NoAnswer, Outcomes};
use super::crowded::CrowdedPartitions;
use super::mode::WriteMode;
use super::outcome::{NextStep, NotWrittenReason, PermanentFailure, WrittenPart, interpret};
use super::result::{AppendError, Appended, Failure, PartResult, summary};
use super::split::Part;
use crate::view::ClusterView;

mod divide;

/// The timeout of a part's first attempt, without the time for its bytes. It only passes in full if a leader vanishes
/// and its successor is not known yet. A shorter timeout would send rows twice to a slow cluster, and make it slower.
const FIRST_ATTEMPT: Duration = Duration::from_secs(2);
/// The time that each MiB adds to an attempt's timeout: encoding, loopback or gigabit network, two disks.
const ATTEMPT_PER_MIB: Duration = Duration::from_millis(150);
/// The time that calls of more work than [`SMALL_WRITE_BYTES`] get in addition, for their wait in a store's flow control. An
/// attempt that ends there loses its place in the queue.
const BULK_WAIT: Duration = Duration::from_secs(8);
/// If less time than this is left, a store that was busy is not asked again. An answer that came too late would make
/// the outcome unknown for rows that are certainly not written.
const LAST_ATTEMPT: Duration = Duration::from_millis(200);
/// The backoff between a part's attempts doubles from the first to the longest, with jitter.
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const LONGEST_BACKOFF: Duration = Duration::from_millis(200);
/// How long a store is avoided after a timeout, and after a broken connection. Both times double with each attempt.
const AVOID_AFTER_TIMEOUT: Duration = Duration::from_millis(400);
const AVOID_AFTER_ERROR: Duration = Duration::from_millis(50);
/// The most bytes of rows in one call, well below the size limit of a store's messages.
const CALL_BYTES: usize = rpc::MESSAGE_BYTES / 4;

/// When the parts of a request are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    AtOnce,
    /// The others wait until the first part is written, because it may be refused on behalf of the whole request.
    FirstAlone,
}

/// A part that is being sent to its partition's leader.
#[derive(Clone)]
struct PendingPart {
    part: Part,
    /// See [`raftduck_wire::proto::store::RowsPart::splits`].
    splits: Option<u32>,
    /// If it is a further piece of a part that was divided: the position of that one.
    piece_of: Option<usize>,
    state: State,
    attempts: u32,
    /// An attempt ended without an outcome, so the part may have been written.
    uncertain: bool,
    /// The leader that a store named when it refused the part. It is asked next.
    hint: Option<StoreId>,
    /// Stores that did not answer, and how long they are avoided. Followers name a frozen leader until they elect
    /// another one. The time has to end, because a leader whose reply was lost must be asked again.
    avoided: HashMap<StoreId, Instant>,
    /// Why the part is not written yet.
    why: NotWrittenReason,
}

impl PendingPart {
    fn new(part: Part, state: State) -> Self {
        let (avoided, why) = (HashMap::new(), NotWrittenReason::Unsent);
        Self { part, splits: None, piece_of: None, state, attempts: 0, uncertain: false, hint: None, avoided, why }
    }

    fn avoids(&self, store: &StoreId, now: Instant) -> bool {
        self.avoided.get(store).is_some_and(|until| *until > now)
    }

    /// Adds the key's values to a refusal, in which the store has only named the row.
    fn describe_duplicate(&mut self, table: &Table) {
        if let State::Failed(PermanentFailure::DuplicateKey { row, key }) = &mut self.state
            && let Ok(rows) = batch::decode(self.part.data.clone(), &arrow_schema::of_table(table))
        {
            *key = primary_key::describe(&rows, table, *row as usize);
        }
    }

    fn may_be_written(&self) -> bool {
        self.uncertain || matches!(self.state, State::Written(_))
    }

    /// Whether a store was too busy for the part when it was last sent, or it has not had its turn.
    fn lacks_room(&self) -> bool {
        matches!(self.why, NotWrittenReason::Busy { .. }) || self.state == State::HeldBack
    }
}

#[derive(Clone, PartialEq)]
enum State {
    /// Not sent until the first part is written.
    HeldBack,
    /// Sent from this moment on.
    Due(Instant),
    InFlight,
    Written(WrittenPart),
    /// Refused permanently.
    Failed(PermanentFailure),
    /// Not written and not sent again, because another part was refused permanently.
    GivenUp,
}

struct CallOutcomes {
    store: StoreId,
    /// The call's parts, as indices into all parts.
    members: Vec<usize>,
    outcomes: Outcomes,
}

impl Router {
    /// The same router with [`WriteMode::if_current`].
    pub fn if_current(&self, if_current: bool) -> Self {
        self.with(WriteMode { if_current, ..self.mode })
    }

    /// Writes all parts. If that fails, the error says which parts are written.
    pub fn append<'a>(
        &'a self,
        table: &'a Table,
        parts: Vec<Part>,
        order: Order,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Appended, AppendError>> {
        Box::pin(async move {
            // Each part is decided alone. Without a probe, a duplicate in one would leave the others written.
            if parts.len() > 1 && self.mode.fails_on_duplicates() {
                self.probe(table, &parts, deadline).await?;
            }
            self.append_unprobed(table, parts, order, deadline).await
        })
    }

    /// Checks that the primary keys of the parts' rows are free. Writes nothing.
    pub fn probe<'a>(
        &'a self,
        table: &'a Table,
        parts: &'a [Part],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(async move {
            if table.primary_key.is_empty() {
                return Ok(());
            }
            let router = self.with(WriteMode { on_conflict: OnConflict::Probe, ..self.mode });
            let parts = parts.iter().filter(|part| part.rows > 0).cloned().collect();
            let Err(error) = router.append_unprobed(table, parts, Order::AtOnce, deadline).await else { return Ok(()) };
            let unsent =
                error.written.into_iter().map(|partition| (partition, Failure::NotWritten(NotWrittenReason::Unsent)));
            let failed = error.failed.into_iter().map(|(partition, failure)| match failure {
                Failure::Unknown => (partition, Failure::NotWritten(NotWrittenReason::Unanswered)),
                failure => (partition, failure),
            });
            Err(AppendError { failed: failed.chain(unsent).collect(), ..AppendError::default() })
        })
    }

    /// Like [`Self::append`], for callers that have looked up the primary keys.
    ///
    /// New rows are given up early if stores have room for none of them. Other parts wait until the deadline: changes
    /// of rows may have to wait until a new leader has applied its log, and those without rows belong to larger writes.
    pub fn append_unprobed<'a>(
        &'a self,
        table: &'a Table,
        parts: Vec<Part>,
        order: Order,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Appended, AppendError>> {
        Box::pin(async move {
            if let Some(part) = parts.iter().find(|part| part.rows > 0 && table.has_unique_constraints()) {
                let why = "this kind of write cannot check the table's UNIQUE constraints".to_owned();
                return Err(AppendError::of(part.partition, Failure::Final(PermanentFailure::Invalid(why))));
            }
            summarise(self.send_in_order(Some(table), parts, order, true, deadline).await)
        })
    }

    /// The result of each part, in their order. They are not given up early unless they `begin` a request.
    pub(crate) async fn send_each(
        &self,
        table: Option<&Table>,
        parts: Vec<Part>,
        begin: bool,
        deadline: Instant,
    ) -> Vec<PartResult> {
        let tracks = self.send_in_order(table, parts, Order::AtOnce, begin, deadline).await;
        // A transaction sends a blocked part again, or undoes it.
        let is_certain = |track: &PendingPart| {
            self.coordinator.is_some()
                && matches!(track.state, State::Failed(PermanentFailure::Blocked(_) | PermanentFailure::Queued))
        };
        let result = |track| part_result(PendingPart { uncertain: !is_certain(&track) && track.uncertain, ..track });
        tracks.into_iter().map(result).collect()
    }

    async fn send_in_order(
        &self,
        table: Option<&Table>,
        mut parts: Vec<Part>,
        mut order: Order,
        begin: bool,
        deadline: Instant,
    ) -> Vec<PendingPart> {
        let is_new = |part: &Part| part.rows > 0 && part.gone.is_empty();
        let (now, are_new_rows) =
            (Instant::now(), begin && self.mode.on_conflict != OnConflict::Replace && parts.iter().all(is_new));
        let busy_until = are_new_rows.then(|| now + self.busy_wait);
        let has_choice = are_new_rows && order == Order::AtOnce && parts.len() > 1;
        let crowded = has_choice.then(|| self.crowded.most_crowded(&parts, now)).flatten();
        if let Some(crowded) = crowded {
            parts.swap(0, crowded);
            order = Order::FirstAlone;
        }
        let state = |place| if order == Order::FirstAlone && place > 0 { State::HeldBack } else { State::Due(now) };
        let tracks = (0..).zip(parts).map(|(place, part)| PendingPart::new(part, state(place))).collect();
        let mut tracks = self.drive(table, tracks, busy_until, deadline).await;
        if let Some(crowded) = crowded {
            tracks.swap(0, crowded);
        }
        tracks
    }

    /// Writes the part without rows that precedes a request's new rows. It is given up as early as these.
    pub fn register<'a>(
        &'a self,
        table: &'a Table,
        marker: Part,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Appended, AppendError>> {
        Box::pin(async move {
            let now = Instant::now();
            let tracks = vec![PendingPart::new(marker, State::Due(now))];
            summarise(self.drive(Some(table), tracks, Some(now + self.busy_wait), deadline).await)
        })
    }

    /// Writes one part, and returns the entry that has it.
    pub fn append_one<'a>(
        &'a self,
        table: &'a Table,
        part: Part,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<WrittenPart, AppendError>> {
        Box::pin(async move { self.drive_one(Some(table), part, deadline).await })
    }

    /// Writes a part that is a whole request.
    pub fn append_alone<'a>(
        &'a self,
        table: &'a Table,
        part: Part,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<WrittenPart, Failure>> {
        Box::pin(async move {
            let mut results = self.send_each(Some(table), vec![part], true, deadline).await;
            results.pop().map_or(Err(Failure::Unknown), |result| result.written)
        })
    }

    /// Sends a transaction on keys to its partition, where it is decided exactly once.
    pub fn transact<'a>(
        &'a self,
        partition: PartitionId,
        transaction: &'a Transaction,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<WrittenPart, AppendError>> {
        Box::pin(async move {
            let (key, digest, data) = (transaction.request, transaction.body, transaction.to_bytes());
            self.drive_one(None, Part { partition, key, digest, rows: 0, data, gone: Bytes::new() }, deadline).await
        })
    }

    async fn drive_one(
        &self,
        table: Option<&Table>,
        part: Part,
        deadline: Instant,
    ) -> Result<WrittenPart, AppendError> {
        let track = PendingPart::new(part, State::Due(Instant::now()));
        let tracks = self.drive(table, vec![track], None, deadline).await;
        match tracks.first().map(|track| &track.state) {
            Some(State::Written(taken)) => Ok(taken.clone()),
            _ => Err(summarise(tracks).err().unwrap_or_default()),
        }
    }

    /// Sends the parts until each has an outcome, the deadline has passed, or stores had no room for any of them by
    /// `busy_until`. Without a table, they are transactions on keys.
    async fn drive(
        &self,
        table: Option<&Table>,
        mut tracks: Vec<PendingPart>,
        busy_until: Option<Instant>,
        deadline: Instant,
    ) -> Vec<PendingPart> {
        let mut calls = FuturesUnordered::new();
        let mut view = self.view.clone();
        for PendingPart { part, splits, .. } in &mut tracks {
            *splits = (self.mode.is_indivisible || part.rows > 0 || !part.gone.is_empty()).then_some(self.mode.splits);
        }
        loop {
            let now = Instant::now();
            // Once a part may be written, the request can only be completed. Its other parts then keep their places in
            // the stores' queues, ahead of new requests.
            let admit_by = busy_until.filter(|_| !tracks.iter().any(PendingPart::may_be_written));
            let is_refused = calls.is_empty() && tracks.iter().all(PendingPart::lacks_room);
            let end = admit_by.filter(|_| is_refused).map_or(deadline, |by| by.min(deadline));
            // Rows that were sent now would only have an unknown outcome.
            if now >= end {
                break;
            }
            let current = view.borrow_and_update().clone();
            if let Some(map) = current.meta.partitioning().filter(|map| map.splits > self.mode.splits) {
                divide::follow(&mut tracks, table.filter(|_| !self.mode.is_indivisible), map);
            }
            let times = CallTimes { admit_by, deadline };
            for (store, members) in take_due(&mut tracks, &current, now, deadline) {
                calls.push(self.call(current.clone(), store, members, table, &tracks, times));
            }
            let due = |track: &PendingPart| if let State::Due(at) = track.state { Some(at) } else { None };
            let next = tracks.iter().filter_map(due).min();
            if next.is_none() && calls.is_empty() {
                break;
            }
            tokio::select! {
                Some(reply) = calls.next(), if !calls.is_empty() => {
                    record_reply(&mut tracks, reply, &self.crowded);
                    release_held_back(&mut tracks);
                    cancel_unsent(&mut tracks);
                }
                () = sleep_until(next.unwrap_or(end).min(end)), if next.is_some() => {}
                // All parts that wait may use a new leader.
                Ok(()) = view.changed(), if next.is_some() => retry_with_new_leaders(&mut tracks, &view.borrow()),
                () = sleep_until(deadline) => break,
            }
        }
        if let Some(table) = table {
            tracks.iter_mut().for_each(|track| track.describe_duplicate(table));
        }
        divide::merge(tracks)
    }

    /// Sends the parts of `members` to one store. The future borrows nothing, so that many calls can run at once.
    fn call(
        &self,
        known: Arc<ClusterView>,
        store: StoreId,
        members: Vec<usize>,
        table: Option<&Table>,
        tracks: &[PendingPart],
        times: CallTimes,
    ) -> impl Future<Output = CallOutcomes> + use<> {
        let sent: Vec<&PendingPart> = members.iter().filter_map(|track| tracks.get(*track)).collect();
        let attempts = sent.iter().map(|track| track.attempts).max().unwrap_or(1);
        let allowed = call_time(attempts, sent.iter().map(|track| &track.part));
        let deadline = times.deadline.min(Instant::now() + allowed);
        let times = CallTimes { deadline, ..times };
        // A part that is sent again may have broken the stream that it was in.
        let may_share = attempts == 1;
        let parts =
            sent.iter().map(|track| RowsPart { splits: track.splits, ..self.on_wire(&track.part, table) }).collect();
        let router = self.clone();
        async move {
            let outcomes = router.send(known, store, parts, times, may_share).await;
            outcomes.iter().flatten().flatten().for_each(|outcome| router.learn(outcome));
            CallOutcomes { store, members, outcomes }
        }
    }
}

/// Takes the parts that are due, and marks them as in flight. Returns the calls to make: a store and the indices of its
/// parts. Only a call with a single part may exceed [`CALL_BYTES`].
fn take_due(
    tracks: &mut [PendingPart],
    view: &ClusterView,
    now: Instant,
    deadline: Instant,
) -> Vec<(StoreId, Vec<usize>)> {
    let is_late = deadline.saturating_duration_since(now) < LAST_ATTEMPT;
    let mut calls: Vec<(StoreId, Vec<usize>, usize)> = Vec::new();
    for (place, track) in tracks.iter_mut().enumerate() {
        if !matches!(track.state, State::Due(at) if at <= now) {
            continue;
        }
        if is_late && !track.uncertain && matches!(track.why, NotWrittenReason::Busy { .. }) {
            track.state = State::Due(now + LAST_ATTEMPT);
            continue;
        }
        let Some(store) = target(track, view, now) else {
            track.why = NotWrittenReason::NoLeader;
            track.state = State::Due(now + backoff(track.attempts, 0));
            track.attempts += 1;
            continue;
        };
        track.state = State::InFlight;
        track.attempts += 1;
        let bytes = track.part.bytes();
        match calls.iter_mut().rev().find(|(other, ..)| *other == store) {
            Some((_, members, total)) if *total + bytes <= CALL_BYTES => {
                members.push(place);
                *total += bytes;
            }
            _ => calls.push((store, vec![place], bytes)),
        }
    }
    calls.into_iter().map(|(store, members, _)| (store, members)).collect()
}

/// The store to ask: the leader that a store named last (this hint is then used up), the leader in the view, or else
/// the other replicas in turn. A store that recently did not answer for this part is asked only if no other is left.
fn target(track: &mut PendingPart, view: &ClusterView, now: Instant) -> Option<StoreId> {
    let hint = track.hint.take();
    let leader = view.leader(track.part.partition.group()).map(|leader| leader.store);
    let answering = |store: &StoreId| !track.avoids(store, now);
    if let Some(store) = hint.into_iter().chain(leader).find(answering) {
        return Some(store);
    }
    let replicas = view.meta.partition(track.part.partition).into_iter().flat_map(|partition| &partition.replicas);
    let replicas: Vec<StoreId> = replicas.map(|replica| replica.store).collect();
    let turn = track.attempts as usize;
    let others: Vec<StoreId> = replicas.iter().copied().filter(answering).collect();
    if let Some(store) = others.get(turn % others.len().max(1)) {
        return Some(*store);
    }
    leader.or_else(|| replicas.get(turn % replicas.len().max(1)).copied())
}

fn record_reply(tracks: &mut [PendingPart], reply: CallOutcomes, crowded: &CrowdedPartitions) {
    let CallOutcomes { store, members, outcomes } = reply;
    let now = Instant::now();
    let failure = outcomes.as_ref().err().copied();
    let mut outcomes = outcomes.unwrap_or_default().into_iter();
    for member in members {
        let outcome = outcomes.next().flatten();
        let Some(track) = tracks.get_mut(member) else { continue };
        if let Some(failure) = failure {
            let silence = if failure == NoAnswer::TimedOut { AVOID_AFTER_TIMEOUT } else { AVOID_AFTER_ERROR };
            let doubled = silence * 2_u32.saturating_pow(track.attempts.saturating_sub(1).min(3));
            track.avoided.insert(store, now + doubled);
        }
        match interpret(outcome) {
            NextStep::Written(taken) => track.state = State::Written(taken),
            NextStep::Failed(reason) => track.state = State::Failed(reason),
            NextStep::Again { why, hint, uncertain } => {
                track.uncertain |= uncertain && failure != Some(NoAnswer::Unsent);
                // Followers may name a leader that only they can reach. Without a backoff, both would be asked in a
                // loop.
                track.hint = hint.filter(|hint| *hint != store && !track.avoids(hint, now));
                let pause = match (&why, track.hint) {
                    (_, Some(_)) => Duration::ZERO,
                    // The new map ends the pause.
                    (NotWrittenReason::Split, _) => FIRST_ATTEMPT,
                    (NotWrittenReason::Busy { retry_after_ms, .. }, _) => {
                        crowded.record(track.part.partition, now);
                        backoff(track.attempts, 0).max(Duration::from_millis((*retry_after_ms).into()))
                    }
                    // Refusals come at once if the leader has no quorum, and it has other partitions to serve.
                    _ => backoff(track.attempts, track.part.bytes()),
                };
                track.why = why;
                track.state = State::Due(now + pause);
            }
        }
    }
}

/// After a change of the view, sends parts that now have a leader at once, without the rest of their backoff. The
/// others keep their backoff, since the view also changes with the elections of all other partitions.
fn retry_with_new_leaders(tracks: &mut [PendingPart], view: &ClusterView) {
    let now = Instant::now();
    for track in tracks {
        let leader = view.leader(track.part.partition.group()).filter(|leader| leader.ready);
        let is_led = leader.is_some_and(|leader| !track.avoids(&leader.store, now));
        let waits = matches!(track.why, NotWrittenReason::NoLeader | NotWrittenReason::Unanswered);
        if is_led && waits && matches!(track.state, State::Due(_)) {
            track.state = State::Due(now);
        }
    }
}

/// Releases the parts that were held back, once the first is written.
fn release_held_back(tracks: &mut [PendingPart]) {
    if let Some((PendingPart { state: State::Written(_), .. }, others)) = tracks.split_first_mut() {
        let now = Instant::now();
        let behind = others.iter_mut().filter(|track| track.state == State::HeldBack);
        behind.for_each(|track| track.state = State::Due(now));
    }
}

/// Once one part is refused permanently, the request has failed: parts that are certainly not written are not sent
/// again.
fn cancel_unsent(tracks: &mut [PendingPart]) {
    if tracks.iter().any(|track| matches!(track.state, State::Failed(_))) {
        let unsent =
            |track: &&mut PendingPart| matches!(track.state, State::Due(_) | State::HeldBack) && !track.uncertain;
        tracks.iter_mut().filter(unsent).for_each(|track| track.state = State::GivenUp);
    }
}

fn summarise(tracks: Vec<PendingPart>) -> Result<Appended, AppendError> {
    summary(tracks.into_iter().map(part_result))
}

fn part_result(track: PendingPart) -> PartResult {
    let written = match track.state {
        State::Written(taken) => Ok(taken),
        // The rows may have been written before the table changed. This does not matter for a part without rows.
        State::Failed(PermanentFailure::TableDropped | PermanentFailure::Outdated)
            if track.uncertain && track.part.rows > 0 =>
        {
            Err(Failure::Unknown)
        }
        // A full store may refuse although an earlier attempt was written, which it has not applied yet.
        State::Failed(
            PermanentFailure::DiskFull(_) | PermanentFailure::MemoryFull(_) | PermanentFailure::Location(_),
        ) if track.uncertain => Err(Failure::Unknown),
        // An earlier attempt may still arrive, and find the key free.
        State::Failed(PermanentFailure::DuplicateKey { .. }) if track.uncertain && track.part.gone.is_empty() => {
            Err(Failure::Unknown)
        }
        State::Failed(PermanentFailure::Blocked(_) | PermanentFailure::Queued) if track.uncertain => {
            Err(Failure::Unknown)
        }
        State::Failed(reason) => Err(Failure::Final(reason)),
        State::InFlight => Err(Failure::Unknown),
        State::Due(_) if track.uncertain => Err(Failure::Unknown),
        State::Due(_) | State::HeldBack | State::GivenUp => Err(Failure::NotWritten(track.why)),
    };
    let Part { partition, key, rows, .. } = track.part;
    PartResult { partition, key, rows, written }
}

/// A call's timeout. It grows with each attempt, since a slow cluster would otherwise exceed it every time.
fn call_time<'a>(attempts: u32, parts: impl Iterator<Item = &'a Part> + Clone) -> Duration {
    let bytes: usize = parts.clone().map(Part::bytes).sum();
    // Only the ids of a small call have to be decoded.
    let deleted = || parts.filter_map(Part::gone_rows).map(|ids| ids.work_bytes()).sum::<usize>();
    let is_bulk = bytes > SMALL_WRITE_BYTES || bytes + deleted() > SMALL_WRITE_BYTES;
    let base = FIRST_ATTEMPT + ATTEMPT_PER_MIB.mul_f64(bytes as f64 / f64::from(1 << 20));
    base * 2_u32.saturating_pow(attempts.saturating_sub(1).min(3)) + if is_bulk { BULK_WAIT } else { Duration::ZERO }
}

/// The pause before another attempt, which is longer by as much again for each MiB that has to be sent.
fn backoff(attempts: u32, bytes: usize) -> Duration {
    let longest = (FIRST_BACKOFF * 2_u32.saturating_pow(attempts.saturating_sub(1).min(10))).min(LONGEST_BACKOFF);
    let for_size = 1.0 + bytes as f64 / f64::from(1 << 20);
    longest.mul_f64(for_size * rand::rng().random_range(0.5..=1.0))
}

#[cfg(test)]
mod tests;
