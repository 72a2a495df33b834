//! Fake stores that lose replies, freeze, or name other leaders. They share what was written, as if Raft replicated it.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use parking_lot::Mutex;
use raftduck_model::kv::{Changes, KeyValues, KeyView, Transaction};
use raftduck_model::meta::{Meta, StoreInfo};
use raftduck_model::{GroupId, LogIndex, StoreId, Table};
use raftduck_wire::multiplex::{Answer, Call, serve};
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::store_server::Store as Service;
use raftduck_wire::proto::store::*;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use super::Router;
use crate::control::Control;
use crate::metrics::Metrics;
use crate::testkit;
use crate::view::{ClusterView, Leader, Stores};

/// Longer than by default: fake stores are to be asked several times, also on a busy machine.
pub(crate) const BUSY_WAIT: Duration = Duration::from_secs(2);

/// How a store misbehaves at its next append.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// Writes, and then the reply is lost.
    LoseReply,
    /// Writes, but never replies.
    WriteAndFreeze,
    /// Writes nothing, and never replies.
    Freeze,
    Refuse(Code),
    /// Refuses rows, like a store whose volume is full.
    Full,
    /// Writes, but returns fewer outcomes than there were parts.
    TooFewOutcomes,
}

/// The state that all fake stores share, as if Raft replicated it.
#[derive(Default)]
pub struct SharedState {
    leaders: HashMap<u32, StoreId>,
    /// The digest and the number of rows under each key.
    pub written: HashMap<(u32, Vec<u8>), (u64, u32)>,
    /// The keys of all partitions, with their values.
    pub keys: KeyValues,
    faults: HashMap<StoreId, VecDeque<Fault>>,
    /// Stores that misbehave at every append.
    pub always: HashMap<StoreId, Fault>,
    /// The stores that were called, in order.
    pub calls: Vec<StoreId>,
    /// The `admit_ms` of each of these calls.
    pub admit_ms: Vec<u32>,
    /// How many of the calls came on a stream.
    pub multiplexed: usize,
}

impl SharedState {
    pub fn rows(&self) -> u32 {
        self.written.values().map(|(_, rows)| rows).sum()
    }

    fn append(&mut self, store: StoreId, part: &RowsPart) -> Outcome {
        let leader = self.leaders.get(&part.partition).copied();
        if leader != Some(store) {
            let leader_store = leader.map(|leader| leader.to_string()).unwrap_or_default();
            return Outcome::NotLeader(NotLeader { epoch: 1, leader_store });
        }
        let known = self.written.get(&(part.partition, part.key.to_vec())).copied();
        match known {
            None if part.ask => refused(Code::KeyUnknown),
            Some((digest, _)) if part.ask || digest != part.body_digest => {
                Outcome::Refused(Refused { code: Code::KeyReused.into(), remembered: digest, ..Refused::default() })
            }
            _ => {
                self.written.insert((part.partition, part.key.to_vec()), (part.body_digest, part.rows));
                let held = part.transaction && (known.is_some() || self.transact(part));
                Outcome::Written(Written { log_index: 1, duplicate: known.is_some(), held, ..Written::default() })
            }
        }
    }

    /// Changes the keys as a transaction says, and returns whether its conditions were met.
    fn transact(&mut self, part: &RowsPart) -> bool {
        let transaction = Transaction::from_bytes(part.data.clone()).unwrap();
        let (held, changes) = transaction.decide(KeyView { before: &self.keys, since: &Changes::new() });
        let changes = changes.iter().map(|change| (change.key.clone(), (LogIndex(1), change.value.clone())));
        let changes: Changes = changes.collect();
        self.keys.change(&changes);
        held
    }
}

fn refused(code: Code) -> Outcome {
    Outcome::Refused(Refused {
        code: code.into(),
        detail: "said so".to_owned(),
        retry_after_ms: 1,
        ..Refused::default()
    })
}

#[derive(Clone)]
struct Fake {
    id: StoreId,
    truth: Arc<Mutex<SharedState>>,
}

#[tonic::async_trait]
impl Service for Fake {
    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let AppendRequest { parts, admit_ms, .. } = request.into_inner();
        let (fault, outcomes) = {
            let mut truth = self.truth.lock();
            truth.calls.push(self.id);
            truth.admit_ms.push(admit_ms);
            let fault = truth.faults.get_mut(&self.id).and_then(VecDeque::pop_front);
            let fault = fault.or_else(|| truth.always.get(&self.id).copied());
            let outcomes: Vec<PartOutcome> = parts
                .iter()
                .map(|part| {
                    let outcome = match fault {
                        Some(Fault::Freeze) => refused(Code::Busy),
                        Some(Fault::Refuse(code)) => refused(code),
                        Some(Fault::Full) if part.rows > 0 => refused(Code::DiskFull),
                        _ => truth.append(self.id, part),
                    };
                    PartOutcome { partition: part.partition, outcome: Some(outcome) }
                })
                .collect();
            (fault, outcomes)
        };
        match fault {
            Some(Fault::LoseReply) => Err(Status::unavailable("the connection broke")),
            Some(Fault::Freeze | Fault::WriteAndFreeze) => std::future::pending().await,
            Some(Fault::TooFewOutcomes) => Ok(Response::new(AppendResponse::default())),
            Some(Fault::Refuse(_) | Fault::Full) | None => Ok(Response::new(AppendResponse { outcomes })),
        }
    }

    async fn keys(&self, request: Request<KeysRequest>) -> Result<Response<KeysResponse>, Status> {
        let key = request.into_inner().prefix;
        let found = self.truth.lock().keys.get(&key).cloned();
        let found = found.map(|found| KeyWithValue { key, value: found.value, ..KeyWithValue::default() });
        Ok(Response::new(KeysResponse { keys: found.into_iter().collect(), more: false, staleness: None }))
    }

    /// A fault of a call breaks the stream.
    async fn multiplex(
        &self,
        request: Request<Streaming<MultiplexRequest>>,
    ) -> Result<Response<BoxStream<MultiplexResponse>>, Status> {
        let (store, broken) = (self.clone(), CancellationToken::new());
        let until_broken = broken.clone().cancelled_owned();
        let answer = move |call| {
            let (store, broken) = (store.clone(), broken.clone());
            async move {
                let Some(Call::Append(request)) = call else { return None };
                store.truth.lock().multiplexed += 1;
                let Ok(response) = store.append(Request::new(request)).await else {
                    broken.cancel();
                    return std::future::pending().await;
                };
                Some(Answer::Append(response.into_inner()))
            }
        };
        Ok(Response::new(serve(request.into_inner(), answer).map(Ok).take_until(until_broken).boxed()))
    }
}

pub struct Cluster {
    pub truth: Arc<Mutex<SharedState>>,
    pub router: Router,
    pub stores: Vec<StoreId>,
    pub publish: watch::Sender<Arc<ClusterView>>,
    connections: Arc<Stores>,
}

/// Three stores and three partitions. Store `n` leads partition `n`, and the view contains that.
pub async fn cluster() -> Cluster {
    let truth: Arc<Mutex<SharedState>> = Arc::default();
    let stores: Vec<StoreId> = (1..=3).map(testkit::store).collect();
    let mut addresses = BTreeMap::new();
    for id in &stores {
        addresses.insert(*id, testkit::serve(Fake { id: *id, truth: truth.clone() }).await);
    }
    let meta = Meta {
        stores: addresses.iter().map(|(id, address)| (*id, StoreInfo::at(address.as_str()))).collect(),
        partitions: (1..=3).map(testkit::partition).collect(),
        ..Meta::default()
    };
    let mut view = ClusterView { meta: Arc::new(meta), ..ClusterView::default() };
    for (store, number) in stores.iter().zip(1_u32..) {
        truth.lock().leaders.insert(number, *store);
        view.leaders.insert(GroupId(number), Leader { store: *store, term: 1, ready: true });
    }
    let (publish, view) = watch::channel(Arc::new(view));
    let connections = testkit::stores();
    connections.set_addresses(addresses);
    let router = Router::new(view, connections.clone(), Arc::new(Metrics::new().unwrap()), BUSY_WAIT);
    Cluster { truth, router, stores, publish, connections }
}

impl Cluster {
    pub fn control(&self) -> Control {
        Control::scripted(self.publish.subscribe(), self.connections.clone())
    }

    /// Adds the table to the view.
    pub fn tell(&self, table: &Table) {
        self.publish.send_modify(|view| {
            let meta = Arc::make_mut(&mut Arc::make_mut(view).meta);
            meta.tables.insert(table.id, table.clone());
        });
    }

    pub fn inject(&self, store: usize, faults: impl IntoIterator<Item = Fault>) {
        self.truth.lock().faults.insert(self.stores[store], faults.into_iter().collect());
    }

    pub fn always(&self, store: usize, fault: Fault) {
        self.truth.lock().always.insert(self.stores[store], fault);
    }

    pub fn lead(&self, partition: u32, store: usize) {
        self.truth.lock().leaders.insert(partition, self.stores[store]);
    }
}
