//! Decides where replicas and leaders should be, on the store that leads the meta group.
//!
//! This task only starts and cancels changes of replicas. The groups' leaders carry them out: see
//! [`super::reconfigure`]. When a store fails, its leaders move to other stores, and Raft never moves them back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::meta::Meta;
use raftduck_model::placement::{
    GroupLeader, SplitReport, StoreObservations, Transfer, plan, plan_split, spread_leaders,
};
use raftduck_model::{GroupId, LogThrottle, ReplicaId, StoreId};
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::{
    GroupStatus, Role, TransferLeaderRequest, TransferLeaderResponse, WatchRequest, WatchUpdate,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::member::Member;

/// The time between two rounds. It is much longer than an election, so that the logs of a restarted store can catch up,
/// but short enough for a person to wait.
const ROUND: Duration = Duration::from_secs(2);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT: Duration = Duration::from_millis(500);
/// How long a store gets no leaders after others have deposed one there.
const DEPOSED_REST: Duration = Duration::from_secs(20);
/// How long a volume still counts as full after it has room again.
const SPACE_HYSTERESIS: Duration = Duration::from_secs(20);

/// How long a store may not keep up with writes before its leaders are moved. A leader admits no more than it applies.
const SLOW_PATIENCE: Duration = Duration::from_secs(10);

type Reports = Arc<Mutex<BTreeMap<StoreId, Report>>>;

/// The state of a store's groups and volume, and its lost replicas.
#[derive(Default)]
struct Report {
    groups: Vec<GroupStatus>,
    space: Space,
    /// How full the volume was before it last got more room, and when that happened.
    fuller: Option<(Space, Instant)>,
    lost: Vec<u64>,
    split: SplitReport,
    /// The stores that it finds slow, and since when.
    slow: BTreeMap<StoreId, Instant>,
    /// Whether the store's reports began after the last round.
    is_back: bool,
    /// When the store last lost a leader that nobody had moved, although it kept reporting.
    deposed: Option<Instant>,
}

pub(crate) async fn run(member: Arc<Member>) {
    let mut groups = member.groups_changed.subscribe();
    loop {
        while !leads_meta(&member) {
            if groups.changed().await.is_err() {
                return;
            }
        }
        run_as_leader(&member).await;
    }
}

fn leads_meta(member: &Member) -> bool {
    member.group(GroupId::META).is_some_and(|local| local.is_ready())
}

/// Runs while this store leads the meta group, and watches every store meanwhile.
async fn run_as_leader(member: &Arc<Member>) {
    let reports = Reports::default();
    let mut watched = BTreeSet::new();
    // It starts empty, since the previous leader's times are not known.
    let mut last_heard = BTreeMap::new();
    let mut meta = member.meta.clone();
    let (mut led, mut moved) = (BTreeMap::new(), BTreeSet::new());
    let mut notices = BTreeMap::<GroupId, LogThrottle>::new();
    // Dropped with this function, which ends the watching.
    let mut watchers = JoinSet::new();
    while leads_meta(member) {
        let stores: Vec<StoreId> = member.meta.borrow().stores.keys().copied().collect();
        for store in stores {
            if watched.insert(store) {
                watchers.spawn(watch(member.clone(), store, reports.clone()));
            }
        }
        let round = Instant::now() + ROUND;
        // Reacts at once to changes that have ended, which make room for others, and to stores that come or go.
        while let Ok(Ok(())) = timeout_at(round, meta.changed()).await {
            place_replicas(member, &reports, &mut last_heard).await;
        }
        place_replicas(member, &reports, &mut last_heard).await;
        split_partitions(member, &reports).await;
        let transfers = {
            let mut reports = reports.lock();
            let (map, leaders) = (member.meta.borrow().clone(), leaders(&reports));
            note_deposed(&mut reports, &map, &led, &leaders, &moved);
            let leaving = &(&map.draining | &without_room(&reports, &map.draining)) | &slow_stores(&reports);
            let mut transfers = spread_leaders(&map, &leaders, &may_lead(&reports), &leaving);
            transfers.retain(|transfer| is_current(&reports, transfer));
            led = leaders;
            transfers
        };
        moved = transfers.iter().map(|transfer| transfer.group).collect();
        notices.retain(|group, _| moved.contains(group));
        for transfer in transfers {
            hand_over(member, transfer, notices.entry(transfer.group).or_default()).await;
        }
    }
}

/// At most one cut begins in a round. Each pauses some writes, and moves stamps ahead as an election does.
async fn split_partitions(member: &Member, reports: &Reports) {
    let reports = reports.lock().iter().map(|(store, report)| (*store, report.split)).collect();
    let command = plan_split(&member.meta.borrow(), &reports);
    if let Some(command) = command {
        tracing::info!(?command, "partitions are to split");
        // The next round tries again.
        let _ = member.meta_here(&command).await;
    }
}

/// Starts changes of replicas, and cancels those that are no longer needed.
async fn place_replicas(member: &Arc<Member>, reports: &Reports, last_heard: &mut BTreeMap<StoreId, Instant>) {
    let meta = member.meta.borrow().clone();
    let (reachable, full, lost): (BTreeSet<StoreId>, BTreeSet<StoreId>, BTreeSet<ReplicaId>) = {
        let reports = reports.lock();
        let tight = reports.iter().filter(|(_, report)| report.space != Space::Enough).map(|(store, _)| *store);
        let lost = reports.values().flat_map(|report| &report.lost).map(|replica| ReplicaId(*replica));
        (reports.keys().copied().collect(), tight.collect(), lost.collect())
    };
    let now = Instant::now();
    last_heard.retain(|store, _| meta.stores.contains_key(store));
    for store in meta.stores.keys() {
        let last = last_heard.entry(*store).or_insert(now);
        if reachable.contains(store) {
            *last = now;
        }
    }
    let silent = |last: &Instant| now.duration_since(*last) >= member.config.replace_after;
    let gone = last_heard.iter().filter(|(_, last)| silent(last)).map(|(store, _)| *store).collect();
    for command in plan(&meta, &StoreObservations { reachable, gone, full, lost }) {
        tracing::info!(?command, "replicas are to move");
        match member.meta_here(&command).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::error!(?command, %error, "a planned change was refused"),
            // Another store leads, and makes its own plan.
            Err(_) => return,
        }
    }
}

/// Keeps a store's report up to date. Removes it while the store does not answer.
async fn watch(member: Arc<Member>, store: StoreId, reports: Reports) {
    while member.meta.borrow().stores.contains_key(&store) {
        if let Ok(mut client) = member.directory.client(store)
            && let Ok(response) = client.watch(WatchRequest::default()).await
        {
            let mut updates = response.into_inner();
            while let Ok(Some(update)) = updates.message().await {
                // Another store has this address now, and knows nothing about this one.
                if update.store != store.to_string() {
                    break;
                }
                let mut reports = reports.lock();
                let before = reports.get(&store);
                let (is_back, deposed) = before.map_or((true, None), |report| (report.is_back, report.deposed));
                let split = update.split_report();
                let WatchUpdate { groups, tight, spent, lost, slow, .. } = update;
                let since =
                    |slow| before.and_then(|report| report.slow.get(&slow).copied()).unwrap_or_else(Instant::now);
                let slow = slow.iter().filter_map(|slow| slow.parse().ok()).map(|slow| (slow, since(slow))).collect();
                let space = match (tight, spent) {
                    (_, true) => Space::Spent,
                    (true, false) => Space::Tight,
                    (false, false) => Space::Enough,
                };
                let eased = before.filter(|report| report.space > space).map(|report| (report.space, Instant::now()));
                let fuller = eased.or_else(|| before?.fuller);
                reports.insert(store, Report { groups, space, fuller, lost, split, slow, is_back, deposed });
            }
        }
        reports.lock().remove(&store);
        tokio::time::sleep(RECONNECT).await;
    }
}

/// The stores that may get leaders or hand theirs over: all that were not deposed recently.
fn may_lead(reports: &BTreeMap<StoreId, Report>) -> BTreeSet<StoreId> {
    let rests = |report: &Report| report.deposed.is_some_and(|since| since.elapsed() < DEPOSED_REST);
    reports.iter().filter(|(_, report)| !rests(report)).map(|(store, _)| *store).collect()
}

/// The stores that should lead nothing, because their volumes are fuller than others: a leader there refuses rows that
/// others would accept. If all are as full, that makes no difference. Draining stores lead nothing anyway. The earlier
/// state of a volume counts for [`SPACE_HYSTERESIS`]: otherwise a store near the limit would get and lose leaders again
/// and again.
fn without_room(reports: &BTreeMap<StoreId, Report>, draining: &BTreeSet<StoreId>) -> BTreeSet<StoreId> {
    let staying = reports.iter().filter(|(store, _)| !draining.contains(store));
    let space = |report: &Report| {
        let fuller = report.fuller.filter(|(_, since)| since.elapsed() < SPACE_HYSTERESIS);
        fuller.map_or(report.space, |(space, _)| space.max(report.space))
    };
    let most_room = staying.map(|(_, report)| space(report)).min().unwrap_or_default();
    reports.iter().filter(|(_, report)| space(report) > most_room).map(|(store, _)| *store).collect()
}

/// The stores that have not kept up with writes for a while. None if that is half of all, which are overloaded then.
fn slow_stores(reports: &BTreeMap<StoreId, Report>) -> BTreeSet<StoreId> {
    let named = reports.values().flat_map(|report| &report.slow);
    let slow: BTreeSet<StoreId> =
        named.filter(|(_, since)| since.elapsed() >= SLOW_PATIENCE).map(|(store, _)| *store).collect();
    if 2 * slow.len() < reports.len() { slow } else { BTreeSet::new() }
}

/// The leader of each group. If several stores claim to lead one, the highest term counts.
fn leaders(reports: &BTreeMap<StoreId, Report>) -> BTreeMap<GroupId, GroupLeader> {
    let mut leaders: BTreeMap<GroupId, (u64, GroupLeader)> = BTreeMap::new();
    for (store, report) in reports {
        for status in report.groups.iter().filter(|status| status.role() == Role::Leader) {
            let claim = (status.term, GroupLeader { store: *store, ready: status.ready });
            let held = leaders.entry(GroupId(status.group)).or_insert(claim);
            if held.0 < claim.0 {
                *held = claim;
            }
        }
    }
    leaders.into_iter().map(|(group, (_, leadership))| (group, leadership)).collect()
}

/// Whether the replica that should lead reports a leader. One that still has to apply its log reports none: if it led,
/// deletions, keys and jobs would wait for it.
fn is_current(reports: &BTreeMap<StoreId, Report>, transfer: &Transfer) -> bool {
    let follows = |status: &GroupStatus| status.replica == transfer.to_replica.0 && status.leader_replica != 0;
    reports.values().flat_map(|report| &report.groups).any(follows)
}

/// Notes which stores lost a leader that was not moved, and keep the replica. Large messages from such a store may get
/// lost although its small reports arrive, so it would lose the leader again. A store that was only restarted gets its
/// leaders back at once.
fn note_deposed(
    reports: &mut BTreeMap<StoreId, Report>,
    meta: &Meta,
    before: &BTreeMap<GroupId, GroupLeader>,
    now: &BTreeMap<GroupId, GroupLeader>,
    moved: &BTreeSet<GroupId>,
) {
    for (group, was) in before.iter().filter(|(group, _)| !moved.contains(group)) {
        // A replica that is about to be removed transfers its leadership first.
        let is_settled = meta.group(*group).is_some_and(|(_, change)| change.is_none());
        let stays = is_settled && meta.replica_on(*group, was.store).is_some();
        if stays
            && now.get(group).is_some_and(|is| is.store != was.store)
            && let Some(report) = reports.get_mut(&was.store).filter(|report| !report.is_back)
        {
            report.deposed = Some(Instant::now());
        }
    }
    reports.values_mut().for_each(|report| report.is_back = false);
}

async fn hand_over(member: &Member, Transfer { group, from, to_replica }: Transfer, notice: &mut LogThrottle) {
    let Ok(mut client) = member.directory.client(from) else { return };
    let request = TransferLeaderRequest { group: group.0, to_replica: to_replica.0 };
    match timeout(TRANSFER_TIMEOUT, client.transfer_leader(request)).await {
        Ok(Ok(response)) => {
            let response = response.into_inner();
            if is_news(&response, notice) {
                tracing::info!(%group, %from, %to_replica, accepted = response.accepted, detail = response.detail,
                    "asked for a leader to move");
            }
        }
        Ok(Err(status)) => tracing::debug!(%group, %from, %status, "a leader could not be moved"),
        Err(_) => tracing::debug!(%group, %from, "a leader could not be moved in time"),
    }
}

/// Whether to log a leader's answer. While a replica is being copied, which may take hours, every round gets the same
/// refusal.
fn is_news(response: &TransferLeaderResponse, notice: &mut LogThrottle) -> bool {
    response.accepted || notice.is_due(&response.detail, Instant::now().into_std())
}

#[cfg(test)]
mod tests {
    use raftduck_model::PartitionId;
    use raftduck_model::meta::{Change, Partition, PartitionState, Replica};
    use uuid::Uuid;

    use super::*;

    const GROUP: GroupId = GroupId(1);

    /// Whether the store with the first replica gets no leaders for a while after the second one has taken the lead.
    fn rests(is_back: bool, change: Option<Change>, moved: &[GroupId]) -> bool {
        let store = |number| StoreId(Uuid::from_u128(number));
        let replicas =
            vec![Replica { id: ReplicaId(1), store: store(1) }, Replica { id: ReplicaId(2), store: store(2) }];
        let partition = Partition { id: PartitionId(1), replicas, state: PartitionState::Created, change };
        let meta = Meta { partitions: vec![partition], ..Meta::default() };
        let mut reports = BTreeMap::from([(store(1), Report { is_back, ..Report::default() })]);
        let led_by = |number| BTreeMap::from([(GROUP, GroupLeader { store: store(number), ready: true })]);
        note_deposed(&mut reports, &meta, &led_by(1), &led_by(2), &moved.iter().copied().collect());
        reports.values().all(|report| report.deposed.is_some())
    }

    #[test]
    fn a_replica_that_names_no_leader_is_not_to_lead() {
        let from = StoreId(Uuid::from_u128(1));
        let transfer = Transfer { group: GROUP, from, to_replica: ReplicaId(2) };
        let reports = |replica, leader_replica| {
            let groups = vec![GroupStatus { group: 1, replica, leader_replica, ..GroupStatus::default() }];
            BTreeMap::from([(StoreId(Uuid::from_u128(2)), Report { groups, ..Report::default() })])
        };
        assert!(is_current(&reports(2, 1), &transfer));
        assert!(!is_current(&reports(2, 0), &transfer) && !is_current(&reports(3, 1), &transfer));
    }

    #[test]
    fn leaders_leave_a_store_that_would_refuse_rows_unless_all_would() {
        use Space::{Enough, Spent, Tight};
        let left = |spaces: [Space; 2], draining: &[u128]| -> Vec<u128> {
            let report = |(space, id)| (StoreId(Uuid::from_u128(id)), Report { space, ..Report::default() });
            let reports = spaces.into_iter().zip(1..).map(report).collect();
            let draining = draining.iter().map(|id| StoreId(Uuid::from_u128(*id))).collect();
            without_room(&reports, &draining).iter().map(|store| store.0.as_u128()).collect()
        };
        assert_eq!([left([Enough, Enough], &[]), left([Tight, Tight], &[])], [vec![], vec![]]);
        assert_eq!([left([Tight, Enough], &[]), left([Tight, Spent], &[])], [vec![1], vec![2]]);
        assert_eq!(left([Tight, Enough], &[2]), [], "nobody stays who has more");
    }

    #[test]
    fn leaders_leave_a_minority_of_stores_that_have_been_slow_for_a_while() {
        let store = |number| StoreId(Uuid::from_u128(number));
        let left = |slow: &[u128], time: Duration| {
            let mut reports: BTreeMap<_, _> = (1..=3).map(|number| (store(number), Report::default())).collect();
            let since = Instant::now() - time;
            reports.get_mut(&store(1)).unwrap().slow = slow.iter().map(|number| (store(*number), since)).collect();
            slow_stores(&reports).len()
        };
        assert_eq!([left(&[2], Duration::ZERO), left(&[2], SLOW_PATIENCE), left(&[1, 2], SLOW_PATIENCE)], [0, 1, 0]);
    }

    #[test]
    fn a_lasting_refusal_is_logged_once() {
        let mut notice = LogThrottle::default();
        let mut is_told = |accepted, detail: &str| {
            is_news(&TransferLeaderResponse { accepted, detail: detail.to_owned() }, &mut notice)
        };
        assert!(is_told(false, "another replica is being copied"));
        assert!(!is_told(false, "another replica is being copied"));
        assert!(is_told(false, "it has yet to catch up") && is_told(true, ""));
    }

    #[test]
    fn only_a_store_with_a_deposed_leader_gets_no_leaders() {
        let goes = Change { add: None, remove: Some(ReplicaId(1)), cancelled: false };
        assert!(rests(false, None, &[]));
        assert!(!rests(true, None, &[]), "it was started again");
        assert!(!rests(false, Some(goes), &[]), "its replica goes");
        assert!(!rests(false, None, &[GROUP]), "the leader was moved");
    }
}
