//! Reads a Watch stream from every known address. One task merges the reports.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBuilder};
use futures::future::BoxFuture;
use raftduck_model::meta::Meta;
use raftduck_model::{LogThrottle, StoreId};
use raftduck_wire::proto::store::{WatchRequest, WatchUpdate};
use raftduck_wire::rpc;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};
use tracing::{debug, warn};

use super::{ClusterView, Merge, StateLost, Stores, rollback};

/// Reports that wait to be merged. When this buffer is full, the stores' streams are not read.
const WAITING_UPDATES: usize = 64;
/// How long the last report of a disconnected store still counts. This is longer than an election, so that the new
/// leader is known first.
const FORGET_AFTER: Duration = Duration::from_secs(3);
const LONGEST_WAIT: Duration = Duration::from_secs(2);
/// The pause before the next connection to an address at which another store answered than the one registered there.
/// Until the name's old IP address is forgotten, that may happen again.
const MISROUTED_PAUSE: Duration = Duration::from_secs(1);

enum Event {
    Report { address: String, update: WatchUpdate },
    Lost { address: String },
    Forget { store: StoreId },
    StateLost { from: Arc<Meta> },
}

/// Runs for each store while it is connected.
pub(crate) type Listener = Arc<dyn Fn(rpc::Store) -> BoxFuture<'static, ()> + Send + Sync>;

/// The task that updates the view. It ends with an error if the cluster returns to an older state.
pub type ViewTask = tokio::task::JoinHandle<Result<(), StateLost>>;

/// Follows the cluster to which the addresses in `seeds` (`host:port`) belong, until `stop`.
pub(crate) fn watch(
    seeds: Vec<String>,
    stores: Arc<Stores>,
    listener: Option<Listener>,
    stop: CancellationToken,
) -> (watch::Receiver<Arc<ClusterView>>, ViewTask) {
    let (publish, view) = watch::channel(Arc::default());
    let task = tokio::spawn(async move {
        // The streams are aborted together with this future.
        stop.run_until_cancelled(merge(seeds, stores, listener, publish)).await.unwrap_or(Ok(()))
    });
    (view, task)
}

async fn merge(
    seeds: Vec<String>,
    stores: Arc<Stores>,
    listener: Option<Listener>,
    publish: watch::Sender<Arc<ClusterView>>,
) -> Result<(), StateLost> {
    let (events, mut queue) = mpsc::channel(WAITING_UPDATES);
    let mut merge = Merge::default();
    let mut streams: HashMap<String, AbortOnDropHandle<()>> = HashMap::new();
    let mut stores_by_address: HashMap<String, StoreId> = HashMap::new();
    let mut wanted: BTreeSet<String> = seeds.iter().cloned().collect();
    // The state that the cluster may have lost, and the task that checks it.
    let mut doubt: Option<(Arc<Meta>, AbortOnDropHandle<()>)> = None;
    let begin = |address: &str, pause: Duration| {
        let stream = follow(address.to_owned(), stores.clone(), listener.clone(), events.clone());
        AbortOnDropHandle::new(tokio::spawn(async move {
            sleep(pause).await;
            stream.await;
        }))
    };
    loop {
        streams.retain(|address, _| wanted.contains(address));
        for address in &wanted {
            if !streams.contains_key(address) {
                streams.insert(address.clone(), begin(address, Duration::ZERO));
            }
        }
        let Some(event) = queue.recv().await else { return Ok(()) };
        let mut ended = None;
        match event {
            // A report from a stream that was closed meanwhile.
            Event::Report { address, .. } if !streams.contains_key(&address) => {}
            Event::Report { address, update } => match merge.update(&update) {
                Ok(store) => {
                    stores_by_address.insert(address, store);
                }
                Err(error) => warn!(%address, %error, "a store's report is invalid and is ignored"),
            },
            Event::Lost { address } => ended = Some(address),
            Event::Forget { store } => merge.forget(store),
            Event::StateLost { from } => {
                // Otherwise, a store has reported that state again meanwhile, or a newer one.
                if doubt.as_ref().is_some_and(|(state, _)| Arc::ptr_eq(state, &from)) {
                    return Err(StateLost { epoch: from.epoch, catalog_version: from.catalog_version });
                }
            }
        }
        let addresses: BTreeMap<_, _> =
            merge.meta().stores.iter().map(|(store, info)| (*store, info.address.clone())).collect();
        wanted = seeds.iter().chain(addresses.values()).cloned().collect();
        let misrouted = misrouted(&stores_by_address, &addresses);
        stores.set_addresses(addresses);
        for address in &misrouted {
            debug!(%address, "another store than the registered one responds there");
            stores.disconnect(address);
            streams.insert(address.clone(), begin(address, MISROUTED_PAUSE));
        }
        // A stream that is closed because its store has moved cannot report its own end.
        for store in take_disconnected(&mut stores_by_address, |address| {
            ended.as_ref() == Some(address) || !wanted.contains(address) || misrouted.contains(address)
        }) {
            merge.lost(store);
            let events = events.clone();
            tokio::spawn(async move {
                sleep(FORGET_AFTER).await;
                // This fails only when the gateway shuts down.
                let _ = events.send(Event::Forget { store }).await;
            });
        }
        let possibly_lost = merge.possibly_lost();
        let is_same = possibly_lost.zip(doubt.as_ref()).is_some_and(|(state, (before, _))| Arc::ptr_eq(state, before));
        if !is_same {
            doubt = possibly_lost.map(|state| {
                let (from, stores, events) = (state.clone(), stores.clone(), events.clone());
                let task = tokio::spawn(async move {
                    rollback::until_lost(&from, &stores).await;
                    // This fails only when the gateway shuts down.
                    let _ = events.send(Event::StateLost { from }).await;
                });
                (state.clone(), AbortOnDropHandle::new(task))
            });
        }
        let view = merge.view();
        if let Some(cluster) = view.meta.cluster {
            stores.credential.set_cluster(cluster);
        }
        if **publish.borrow() != view {
            publish.send_replace(Arc::new(view));
        }
    }
}

/// The addresses at which a store answers that is registered elsewhere, while another one is registered there. The IP
/// address of a restarted pod may belong to another one before its name is updated.
fn misrouted(answering: &HashMap<String, StoreId>, registered: &BTreeMap<StoreId, String>) -> BTreeSet<String> {
    let is_elsewhere = |address: &String, store: &StoreId| {
        registered.get(store).is_some_and(|own| own != address) && registered.values().any(|known| known == address)
    };
    let found = answering.iter().filter(|(address, store)| is_elsewhere(address, store));
    found.map(|(address, _)| address.clone()).collect()
}

/// Removes the addresses whose streams have ended. Returns the stores that have no stream at another address.
fn take_disconnected(
    stores_by_address: &mut HashMap<String, StoreId>,
    is_over: impl Fn(&String) -> bool,
) -> BTreeSet<StoreId> {
    let over: Vec<String> = stores_by_address.keys().filter(|address| is_over(address)).cloned().collect();
    let mut silent: BTreeSet<StoreId> = over.iter().filter_map(|address| stores_by_address.remove(address)).collect();
    silent.retain(|store| !stores_by_address.values().any(|other| other == store));
    silent
}

/// Reads one address's stream, and reconnects when it ends. Returns when the receiver is dropped.
async fn follow(address: String, stores: Arc<Stores>, listener: Option<Listener>, events: mpsc::Sender<Event>) {
    let waits = ExponentialBuilder::new()
        .with_min_delay(Duration::from_millis(50))
        .with_max_delay(LONGEST_WAIT)
        .with_jitter()
        .without_max_times();
    let (mut wait, mut pause, mut told) = (waits.build(), Duration::ZERO, LoggedWarnings::default());
    loop {
        // Several stores may be behind one name, and some of them may not belong to a cluster yet.
        for one in rpc::resolve_all(std::slice::from_ref(&address)).await {
            let Some(mut client) = stores.at(&one) else { continue };
            match client.watch(WatchRequest { indexes: true }).await {
                Ok(stream) => {
                    told = LoggedWarnings::default();
                    let _listening =
                        listener.as_ref().map(|listen| AbortOnDropHandle::new(tokio::spawn(listen(client))));
                    let mut stream = stream.into_inner();
                    while let Ok(Some(update)) = stream.message().await {
                        wait = waits.build();
                        if events.send(Event::Report { address: address.clone(), update }).await.is_err() {
                            return;
                        }
                    }
                    debug!(%address, "a store's watch stream ended");
                    if events.send(Event::Lost { address: address.clone() }).await.is_err() {
                        return;
                    }
                }
                Err(error) => {
                    // The name may have led to a store of another cluster, which refuses this gateway.
                    stores.disconnect(&one);
                    // By then, stores that were started together with this gateway have had enough time.
                    let is_lost = pause >= LONGEST_WAIT && stores.addresses.read().is_empty();
                    match told.warning_text(&one, &error, is_lost) {
                        Some((warning_text, reason)) => warn!(address = one, reason, "{warning_text}"),
                        None => debug!(address = one, %error, "a store does not respond"),
                    }
                }
            }
        }
        pause = wait.next().unwrap_or(LONGEST_WAIT);
        sleep(pause).await;
    }
}

/// The warnings that were logged about stores that cannot be watched, by address and reason, because reasons may
/// alternate.
#[derive(Default)]
struct LoggedWarnings(HashMap<(String, String), LogThrottle>);

impl LoggedWarnings {
    /// The warning to log about a failed stream, and its reason. A store that has another cluster token, or belongs to
    /// another cluster, will not recover by itself, and clients only see that there is no leader. A store that merely
    /// does not answer is worth a warning only if this gateway `is_lost`: no store has sent it the map.
    fn warning_text(&mut self, address: &str, error: &Status, is_lost: bool) -> Option<(&'static str, String)> {
        let warning_text = match error.code() {
            Code::Unauthenticated | Code::FailedPrecondition => "a store refuses this gateway",
            _ if is_lost => "this gateway has not found its cluster: does --stores name the workers?",
            _ => return None,
        };
        let reason = rpc::reason(error);
        let notice = self.0.entry((address.to_owned(), reason.clone())).or_default();
        notice.is_due(warning_text, Instant::now()).then_some((warning_text, reason))
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::OnceLock;

    use futures::StreamExt;
    use raftduck_model::meta::{Replica, StoreInfo};
    use raftduck_model::{ClusterId, Epoch, ReplicaId};
    use raftduck_wire::proto::store::store_server::Store;
    use raftduck_wire::proto::store::{GroupStanding, ReadIndexOutcome, ReadIndexRequest, ReadIndexResponse, Voter};
    use tokio::time::timeout;
    use tokio_stream::wrappers::WatchStream;
    use tonic::codegen::BoxStream;
    use tonic::{Request, Response};
    use uuid::Uuid;

    use super::*;
    use crate::testkit;

    /// A store whose stream does not end, with the only replica of the meta group.
    #[derive(Clone)]
    struct Says(watch::Sender<WatchUpdate>);

    fn says(store: StoreId) -> Says {
        Says(watch::Sender::new(WatchUpdate { store: store.to_string(), ..WatchUpdate::default() }))
    }

    #[tonic::async_trait]
    impl Store for Says {
        async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<BoxStream<WatchUpdate>>, Status> {
            Ok(Response::new(WatchStream::new(self.0.subscribe()).map(Ok).boxed()))
        }

        async fn read_index(&self, _: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
            let told: Meta = serde_json::from_slice(&self.0.borrow().meta).unwrap();
            let voters = vec![Voter { replica: 1, ..Voter::default() }];
            let outcome = ReadIndexOutcome {
                leader: true,
                catalog_version: Some(told.catalog_version),
                map_epoch: Some(told.epoch.0),
                standing: Some(GroupStanding { replica: 1, term: 1, leader: 1, voters }),
                ..ReadIndexOutcome::default()
            };
            Ok(Response::new(ReadIndexResponse { outcomes: vec![outcome] }))
        }
    }

    #[tokio::test]
    async fn a_store_that_has_moved_is_not_connected_by_its_old_stream() {
        let (moving, staying) = (testkit::store(1), testkit::store(2));
        let told = says(staying);
        let (old, seed) = (testkit::serve(says(moving)).await, testkit::serve(told.clone()).await);
        let (mut view, _) = watch(vec![seed.clone()], testkit::stores(), None, CancellationToken::new());
        // There is no server at its new address.
        for (epoch, address, is_connected) in [(1, &*old, true), (2, "127.0.0.1:1", false)] {
            let stores = [(moving, StoreInfo::at(address)), (staying, StoreInfo::at(&seed))].into();
            let meta = serde_json::to_vec(&Meta { epoch: Epoch(epoch), stores, ..Meta::default() }).unwrap();
            told.0.send_modify(|update| update.meta = meta.into());
            let seen = view.wait_for(|view| {
                view.meta.epoch == Epoch(epoch) && view.connected().any(|store| store == moving) == is_connected
            });
            timeout(Duration::from_secs(30), seen).await.unwrap().unwrap();
        }
    }

    /// Two stores behind one name: the first connection reaches `wrong`, and all later ones reach `right`.
    struct Renamed {
        wrong: Says,
        right: Says,
        first: OnceLock<Option<SocketAddr>>,
    }

    #[tonic::async_trait]
    impl Store for Renamed {
        async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<BoxStream<WatchUpdate>>, Status> {
            let peer = request.remote_addr();
            let is_first = *self.first.get_or_init(|| peer) == peer;
            if is_first { self.wrong.watch(request).await } else { self.right.watch(request).await }
        }
    }

    #[tokio::test]
    async fn a_name_that_leads_to_the_wrong_store_is_resolved_again() {
        let (wrong, right) = (says(testkit::store(1)), says(testkit::store(2)));
        let renamed = Renamed { wrong: wrong.clone(), right, first: OnceLock::new() };
        let address = testkit::serve(renamed).await;
        let stores = [(testkit::store(1), StoreInfo::at("127.0.0.1:1")), (testkit::store(2), StoreInfo::at(&address))];
        let meta = serde_json::to_vec(&Meta { epoch: Epoch(1), stores: stores.into(), ..Meta::default() }).unwrap();
        wrong.0.send_modify(|update| update.meta = meta.into());
        let (mut view, _) = watch(vec![address], testkit::stores(), None, CancellationToken::new());
        let seen = view.wait_for(|view| view.connected().eq([testkit::store(2)]));
        timeout(Duration::from_secs(30), seen).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn it_ends_with_an_error_if_the_cluster_is_rolled_back_and_a_new_one_starts_with_the_older_state() {
        let store = testkit::store(1);
        let told = says(store);
        let address = testkit::serve(told.clone()).await;
        let tell = |epoch| {
            let meta = Meta {
                cluster: Some(ClusterId(Uuid::nil())),
                epoch: Epoch(epoch),
                stores: [(store, StoreInfo::at(&address))].into(),
                replicas: vec![Replica { id: ReplicaId(1), store }],
                ..Meta::default()
            };
            told.0.send_modify(|update| update.meta = serde_json::to_vec(&meta).unwrap().into());
        };
        let begin = || watch(vec![address.clone()], testkit::stores(), None, CancellationToken::new());
        let long = Duration::from_secs(30);

        tell(2);
        let (mut view, following) = begin();
        timeout(long, view.wait_for(|view| view.meta.epoch == Epoch(2))).await.unwrap().unwrap();
        tell(1);
        let ended = timeout(long, following).await.unwrap().unwrap();
        assert_eq!(ended, Err(StateLost { epoch: Epoch(2), catalog_version: 0 }));

        let (mut view, _) = begin();
        timeout(long, view.wait_for(|view| view.meta.epoch == Epoch(1))).await.unwrap().unwrap();
    }

    #[test]
    fn a_store_that_refuses_the_gateway_is_logged_once_and_one_that_is_down_is_not() {
        let mut told = LoggedWarnings::default();
        for (error, is_lost, reason) in [
            (Status::unavailable("away"), false, None),
            (Status::unauthenticated("wrong"), false, Some("wrong")),
            (Status::unavailable("away"), true, Some("away")),
            (Status::unauthenticated("wrong"), true, None),
            (Status::unavailable("away"), true, None),
            (Status::failed_precondition("another"), false, Some("another")),
        ] {
            let warning_text = told.warning_text("a:1", &error, is_lost);
            assert_eq!(warning_text.map(|(_, reason)| reason).as_deref(), reason, "{error}");
        }
    }
}
