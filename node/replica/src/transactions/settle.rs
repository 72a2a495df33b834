//! Keeps the ledgers of the partitions that this store leads short: settles or undoes their intents, and forgets what
//! nobody needs any more. No gateway takes part, so one that dies leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftduck_model::ledger::{LedgerOp, TxnId, Writer};
use raftduck_model::meta::{DraftAction, MetaCommand};
use raftduck_model::{LogTime, PartitionId, Stamp};
use raftduck_txn::{ABANDONED_AFTER, Call, HomeRecord, Intent, Reply, Status, Verdict};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::leaders;
use crate::lookahead::Lookahead;
use crate::member::Member;
use crate::rows::PartitionRows;

/// How often intents are looked up. Until they are settled, each reader has to do that.
const SETTLE_INTERVAL: Duration = Duration::from_millis(100);
/// While transactions keep coming and no writer waits for one, the interval doubles up to this. Otherwise each small
/// transaction would take a third entry.
const MAX_SETTLE_INTERVAL: Duration = Duration::from_millis(500);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// What is not answered in this time is left for the next round.
const CALL_TIME: Duration = Duration::from_secs(1);
/// The most records of a home that one sweep ends.
const SWEPT_RECORDS: usize = 4_096;
/// The most transactions in one command, which a full volume has to accept.
const BATCH: usize = 512;
/// A replica here may be far behind, so the home's leader is asked about an intent that is older.
const LOCAL_LOOKUP_TIME: Duration = Duration::from_secs(1);
/// A new leader's log time continues from the last entry. So while something has to grow old, entries are this frequent.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// A new leader lets no history expire for this long, in which gateways renew their holds there.
const HOLD_GRACE: Duration = Duration::from_secs(5);

/// A partition that this store leads, and its log time.
struct Led {
    id: PartitionId,
    rows: Arc<Lookahead>,
    now: LogTime,
}

impl Led {
    fn age(&self, of: LogTime) -> Duration {
        Duration::from_micros(self.now.0.saturating_sub(of.0))
    }

    fn needs_tick(&self) -> bool {
        let is_open = |record: &HomeRecord| matches!(record, HomeRecord::Open { .. });
        self.age(self.rows.time()) >= TICK_INTERVAL
            && self.rows.with_ledger(|it| !it.intents().is_empty() || it.home_records().iter().any(is_open))
    }
}

type Calls = Vec<(PartitionId, Call)>;

pub(crate) async fn run(member: Arc<Member>) {
    tokio::join!(settle_all(&member), sweep_all(&member), end_drafts(&member));
}

fn led(member: &Member) -> Vec<Led> {
    let led = member.replicas().into_iter().filter_map(|local| {
        Some(Led { now: local.leadership()?.log_time(), id: local.id().partition()?, rows: local.rows? })
    });
    led.collect()
}

async fn ask(member: &Member, calls: Calls) -> Vec<Option<Reply>> {
    if calls.is_empty() { Vec::new() } else { leaders::ask(member, calls, Instant::now() + CALL_TIME).await }
}

fn propose(partition: PartitionId, op: LedgerOp, after: Stamp) -> (PartitionId, Call) {
    (partition, Call::Propose { op, after })
}

async fn settle_all(member: &Member) {
    let mut interval = SETTLE_INTERVAL;
    loop {
        let intents = led(member).into_iter().map(|led| (led.rows.with_ledger(|ledger| ledger.intents()), led));
        let intents: Vec<_> = intents.filter(|(intents, _)| !intents.is_empty()).collect();
        if intents.is_empty() {
            interval = SETTLE_INTERVAL;
            let _ = timeout(SWEEP_INTERVAL, member.settler.written.notified()).await;
        }
        let statuses = statuses(member, &intents).await;
        let settled = join_all(intents.iter().map(|(intents, led)| settle(member, led, intents, &statuses))).await;
        if !settled.contains(&Verdict::Unfinished) {
            let is_awaited = timeout(interval, member.settler.awaited.notified()).await.is_ok();
            interval = if is_awaited { SETTLE_INTERVAL } else { MAX_SETTLE_INTERVAL.min(2 * interval) };
        }
    }
}

/// What the homes know, which may be out of date.
async fn statuses(member: &Member, intents: &[(Vec<Intent>, Led)]) -> BTreeMap<(TxnId, Stamp), Status> {
    let (mut found, mut elsewhere) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
    for (intents, led) in intents {
        for &Intent { txn, first, since, .. } in intents.iter().filter(|intent| !intent.is_aborted) {
            match member.group(txn.home.group()).filter(|_| led.age(since) < LOCAL_LOOKUP_TIME).and_then(|it| it.rows) {
                Some(rows) => _ = found.insert((txn, first), rows.with_ledger(|ledger| ledger.status(txn, first))),
                None => elsewhere.entry(txn.home).or_default().push((txn, first)),
            }
        }
    }
    let call = |txns: &Vec<_>| Call::Status { txns: txns.clone(), closed: Some(Stamp::default()) };
    let replies = ask(member, elsewhere.iter().map(|(home, txns)| (*home, call(txns))).collect()).await;
    for (txns, reply) in elsewhere.into_values().zip(replies) {
        if let Some(Reply::Statuses(statuses)) = reply {
            found.extend(txns.into_iter().zip(statuses));
        }
    }
    found
}

/// Returns [`Verdict::Unfinished`] if more is left to undo.
async fn settle(
    member: &Member,
    led: &Led,
    intents: &[Intent],
    statuses: &BTreeMap<(TxnId, Stamp), Status>,
) -> Verdict {
    let (mut commits, mut doubtful, mut aborted) = (Vec::new(), Vec::new(), Vec::new());
    for intent in intents {
        let is_old = led.age(intent.since) >= ABANDONED_AFTER;
        match statuses.get(&(intent.txn, intent.first)) {
            _ if intent.is_aborted => aborted.push(intent),
            Some(Status::Committed(stamp)) => commits.push((intent.txn, *stamp)),
            Some(Status::Gone) => doubtful.push(intent),
            // One that has a record is given up by its home, once its gateway is silent.
            Some(Status::Unrecorded) if is_old => doubtful.push(intent),
            _ => {}
        }
    }
    // Only the home's log can say that a transaction will never commit.
    let abandon = |&&Intent { txn, first, .. }: &&Intent| {
        propose(txn.home, LedgerOp::Abandon { txn, begun: first, forced: false }, first)
    };
    let verdicts = ask(member, doubtful.iter().map(abandon).collect()).await;
    for (intent, verdict) in doubtful.into_iter().zip(verdicts) {
        match verdict {
            Some(Reply::Verdict(Verdict::Committed(stamp))) if intent.first < stamp => {
                commits.push((intent.txn, stamp))
            }
            Some(Reply::Verdict(Verdict::Committed(_) | Verdict::Aborted)) => aborted.push(intent),
            _ => {}
        }
    }
    let newest = commits.iter().map(|(_, stamp)| *stamp).max().unwrap_or_default();
    let settle = |commits: &[_]| propose(led.id, LedgerOp::Settle { commits: commits.to_vec() }, newest);
    let undo = |Intent { txn, epoch, first, .. }: &Intent| LedgerOp::Undo {
        writer: Writer { txn: *txn, epoch: *epoch },
        after: None,
        begun: *first,
    };
    let mut calls = Vec::from_iter(commits.chunks(BATCH).map(settle));
    calls.extend(aborted.into_iter().map(|intent| propose(led.id, undo(intent), intent.last)));
    let is_unfinished = ask(member, calls).await.contains(&Some(Reply::Verdict(Verdict::Unfinished)));
    if is_unfinished { Verdict::Unfinished } else { Verdict::Done }
}

/// Ends the drafts of the catalog whose homes have decided.
async fn end_drafts(member: &Member) {
    let mut meta = member.meta.clone();
    while meta.wait_for(|meta| !meta.drafts.is_empty()).await.is_ok() {
        tokio::time::sleep(SETTLE_INTERVAL).await;
        let drafts: Vec<_> = meta.borrow().drafts.iter().map(|draft| (draft.txn, draft.begun)).collect();
        let led = led(member);
        let homes =
            drafts.into_iter().filter_map(|draft| Some((led.iter().find(|led| led.id == draft.0.home)?, draft)));
        join_all(homes.map(|(home, (txn, begun))| end_draft(member, home, txn, begun))).await;
    }
}

async fn end_draft(member: &Member, home: &Led, txn: TxnId, begun: Stamp) {
    if let Status::Open { .. } = home.rows.with_ledger(|ledger| ledger.status(txn, begun)) {
        return;
    }
    let status = Call::Status { txns: vec![(txn, begun)], closed: None };
    let Some(Reply::Statuses(statuses)) = ask(member, vec![(txn.home, status)]).await.pop().flatten() else { return };
    let commit = match statuses.first() {
        Some(Status::Committed(stamp)) => Some(*stamp),
        // A transaction has a record before it has a draft. So its gateway has rolled it back, or its home.
        Some(Status::Unrecorded | Status::Gone) => None,
        Some(Status::Open { .. }) | None => return,
    };
    let end = MetaCommand::ChangeOnce {
        // Repeating it does no harm, and a late change may have begun the draft again.
        request: Uuid::from_u64_pair(txn.number, home.now.0),
        since: u64::MAX,
        change: Box::new(MetaCommand::ChangeDraft {
            txn,
            begun,
            action: DraftAction::End { is_committed: commit.is_some() },
        }),
        at: commit,
    };
    // If this fails, the next round finds the draft again.
    let _ = member.propose_meta(&end, Instant::now() + CALL_TIME).await;
}

async fn sweep_all(member: &Member) {
    let mut led_since = BTreeMap::<PartitionId, Instant>::new();
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let (led, now) = (led(member), Instant::now());
        led_since = led.iter().map(|led| (led.id, led_since.get(&led.id).copied().unwrap_or(now))).collect();
        let knows_holds = |led: &&Led| led_since.get(&led.id).is_some_and(|since| now >= *since + HOLD_GRACE);
        let mut calls: Calls = led.iter().filter(knows_holds).flat_map(|led| expiries(member, led)).collect();
        calls.extend(
            led.iter().filter(|led| led.needs_tick()).map(|led| propose(led.id, LedgerOp::Tick, Stamp::default())),
        );
        let old = |led: &Led| {
            let records = led.rows.with_ledger(|ledger| ledger.home_records());
            Vec::from_iter(records.into_iter().filter(|record| record.is_old(led.now)).take(SWEPT_RECORDS))
        };
        let mut commits = Vec::new();
        for record in led.iter().flat_map(old) {
            match record {
                HomeRecord::Open { txn, begun, .. } | HomeRecord::Aborted { txn, begun, .. } => {
                    calls.push(propose(txn.home, LedgerOp::Abandon { txn, begun, forced: false }, begun))
                }
                HomeRecord::Committed { txn, .. } if member.meta.borrow().draft(txn).is_some() => {}
                HomeRecord::Committed { txn, partitions, .. } => commits.push((txn, partitions)),
            }
        }
        calls.extend(forgettable(member, commits).await);
        ask(member, calls).await;
    }
}

fn expiries(member: &Member, led: &Led) -> Calls {
    let meta = member.meta.borrow().clone();
    let expire = led.rows.with_ledger(|ledger| ledger.histories()).into_iter().filter_map(|history| {
        let table = history.table;
        let horizon = match meta.stored_table(table) {
            // A draft that changes the time may commit or roll back.
            Some(stored) => {
                let committed = meta.tables.get(&table).unwrap_or(stored);
                let held = member.history_holds.lock().extension(table, Instant::now().into_std());
                history.due(led.now, stored.history_time().max(committed.history_time()).saturating_add(held))?
            }
            None if meta.is_purged(table) && !led.rows.tables().contains(&table) => Stamp::MAX,
            None => return None,
        };
        Some(propose(led.id, LedgerOp::Expire { table, horizon }, Stamp::default()))
    });
    expire.collect()
}

/// The calls that forget those of the commits that all their partitions have settled.
async fn forgettable(member: &Member, mut commits: Vec<(TxnId, Vec<PartitionId>)>) -> Calls {
    let Some(map) = member.meta.borrow().partitioning().filter(|_| !commits.is_empty()) else { return Calls::new() };
    for (_, partitions) in &mut commits {
        *partitions = partitions.iter().flat_map(|partition| map.descendants(*partition, 0)).collect();
    }
    let partitions = BTreeSet::from_iter(commits.iter().flat_map(|(_, partitions)| partitions).copied());
    let calls = partitions.iter().map(|partition| (*partition, Call::Intents)).collect();
    let replies = leaders::ask_by_map(member, calls, Some(map.splits), Instant::now() + CALL_TIME).await;
    let intents: BTreeMap<_, _> = partitions.into_iter().zip(replies).collect();
    let mut by_home: BTreeMap<PartitionId, Vec<TxnId>> = BTreeMap::new();
    for (txn, partitions) in commits {
        let has_settled = |id| matches!(intents.get(id), Some(Some(Reply::Intents(left))) if left.intents.iter().all(|it| it.txn != txn));
        if partitions.iter().all(has_settled) {
            by_home.entry(txn.home).or_default().push(txn);
        }
    }
    let forget = |home, txns: &[TxnId]| propose(home, LedgerOp::Forget { txns: txns.to_vec() }, Stamp::default());
    by_home.iter().flat_map(|(home, txns)| txns.chunks(BATCH).map(move |txns| forget(*home, txns))).collect()
}
