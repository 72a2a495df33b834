//! The calls of the gRPC service Store that are about replicas. Each function takes a request and returns the response.
//!
//! Their futures are boxed here: an `async fn` is compiled again in every crate that awaits it, together with all that
//! it calls.

mod alter;
pub(crate) mod append;
mod applied;
mod keys;
mod leader;
mod ledger;
mod meta;
mod multiplex;
mod query;
mod queue;
mod tiers;
mod watch;
mod watch_keys;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use raftduck_model::{BodyDigest, KeyDigest, StoreId};
use raftduck_wire::http::QueueInfo;
use raftduck_wire::multiplex::{Answer, Call};
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::{
    AppendRequest, AppendResponse, AppliedRequest, AppliedResponse, KeysChanged, KeysRequest, KeysResponse,
    MetaRequest, MetaResponse, MultiplexRequest, MultiplexResponse, QueryFrame, QueryRequest, QueueRequest,
    QueueResponse, ReadIndexRequest, ReadIndexResponse, Refused, TiersRequest, TiersResponse, TransferLeaderRequest,
    TransferLeaderResponse, WatchKeysRequest, WatchRequest, WatchUpdate,
};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

pub use self::leader::quorums;

use crate::admission::Admission;
use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::rows::{AppliedKey, PartitionRows};
use crate::{checks, splits};

/// Writes rows, or the result of a transaction on keys.
pub fn append(member: &Member, request: AppendRequest) -> BoxFuture<'_, AppendResponse> {
    Box::pin(append::append(member, request))
}

/// Reads keys, or changes them.
pub fn keys(member: &Member, request: KeysRequest) -> BoxFuture<'_, Result<KeysResponse, Status>> {
    Box::pin(keys::keys(member, request))
}

/// Answers each of a stream of small calls as soon as it is done.
pub fn multiplex(
    member: Arc<Member>,
    requests: BoxStream<'static, Result<MultiplexRequest, Status>>,
) -> BoxStream<'static, MultiplexResponse> {
    multiplex::multiplex(member, requests).boxed()
}

/// Answers one call of such a stream. None if it has had no effect, and has to be sent alone.
pub fn multiplexed(member: Arc<Member>, call: Option<Call>) -> BoxFuture<'static, Option<Answer>> {
    Box::pin(multiplex::answer(member, call))
}

/// Runs a query, and streams the frames of its answer.
pub fn query(member: &Member, request: QueryRequest) -> BoxFuture<'_, BoxStream<'static, QueryFrame>> {
    Box::pin(query::query(member, request))
}

/// Changes or reads a job queue.
pub fn queue(member: &Member, request: QueueRequest) -> BoxFuture<'_, QueueResponse> {
    Box::pin(queue::queue(member, request))
}

/// The job queues of the partitions that this store leads.
pub fn led_queues(member: &Member) -> BoxFuture<'_, Vec<QueueInfo>> {
    Box::pin(queue::led_queues(member))
}

/// Proposes a command to the meta group.
pub fn meta(member: &Member, request: MetaRequest) -> BoxFuture<'_, Result<MetaResponse, Status>> {
    Box::pin(meta::meta(member, request))
}

/// The entries that a linearizable read has to see.
pub fn read_index(member: &Member, request: ReadIndexRequest) -> BoxFuture<'_, ReadIndexResponse> {
    Box::pin(leader::read_index(member, request))
}

/// How far partitions are applied here.
pub fn applied(member: &Member, request: AppliedRequest) -> BoxFuture<'_, AppliedResponse> {
    Box::pin(applied::applied(member, request))
}

/// What a partition that this store leads has in files.
pub fn tiers(member: &Member, request: TiersRequest) -> BoxFuture<'_, Result<TiersResponse, Status>> {
    Box::pin(
        async move { tiers::tiers(member, request).await.ok_or_else(|| Status::unavailable("it has another leader")) },
    )
}

/// Hands a group's leadership over to another store.
pub fn transfer_leader(member: &Member, request: TransferLeaderRequest) -> BoxFuture<'_, TransferLeaderResponse> {
    Box::pin(leader::transfer_leader(member, request))
}

/// Streams the cluster's state, and that of this store's groups. A slow watcher gets fewer updates, but never an
/// outdated one.
pub fn watch(member: Arc<Member>, request: WatchRequest) -> BoxStream<'static, Result<WatchUpdate, Status>> {
    watch::watch(member, request).boxed()
}

/// Streams the changes of keys with a prefix.
///
/// # Errors
/// If the partition is not here.
pub fn watch_keys(
    member: Arc<Member>,
    request: WatchKeysRequest,
) -> Result<BoxStream<'static, Result<KeysChanged, Status>>, Status> {
    watch_keys::watch_keys(member, request).map(StreamExt::boxed)
}

/// The longest that a call may wait, even if it asks for more.
const MAX_WAIT: Duration = Duration::from_secs(60);

fn deadline_after(timeout_ms: u32) -> Instant {
    Instant::now() + Duration::from_millis(timeout_ms.into()).min(MAX_WAIT)
}

enum Failure {
    NotLeader(Option<StoreId>),
    Refused(Refused),
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

fn refuse(code: Code, detail: impl Into<String>) -> Failure {
    Failure::Refused(checks::refused(code, detail))
}

fn not_leader(local: &LocalReplica) -> Failure {
    Failure::NotLeader(local.leader_store())
}

const MOVED: &str = "the partition has split";

/// See [`Member::has_split`].
fn check_map(member: &Member, local: &LocalReplica, splits: Option<u32>) -> Result<(), Failure> {
    if member.has_split(local, splits) { Err(refuse(Code::Moved, MOVED)) } else { Ok(()) }
}

/// The answer to a write by an outdated map, if it is one. The refusal is final: no earlier attempt has taken effect, or can.
fn answer_if_moved(
    member: &Member,
    local: &LocalReplica,
    splits: Option<u32>,
    key: KeyDigest,
    body: BodyDigest,
) -> Option<Result<AppliedKey, Failure>> {
    let moved = check_map(member, local, splits).err()?;
    let rows = local.rows.as_ref()?;
    if !splits::has_all_cuts(&member.meta.borrow(), local) {
        return Some(Err(not_leader(local)));
    }
    // After the cut, the same key may have brought only some of the rows.
    let cut = rows.lineage().cut_after(splits?).unwrap_or_default();
    Some(rows.key(key).filter(|known| known.index < cut.0 && known.body == body).ok_or(moved))
}

/// Admits changes of keys or jobs to a partition. Waits while too many others are not committed yet.
async fn admit_keys(
    member: &Member,
    local: &LocalReplica,
    bytes: usize,
    deadline: Instant,
) -> Result<Admission, Failure> {
    let admission = Admission::wait(&member.budgets.keys, &local.budgets.keys, None, bytes, deadline).await;
    admission.ok_or_else(|| refuse(Code::Busy, "more keys and jobs wait for their commit than this store may hold"))
}

/// Waits until this store, as the partition's leader, has the keys of all entries from before its term.
async fn keys_caught_up(local: &LocalReplica, deadline: Instant) -> Result<(), Failure> {
    let upto = local.leadership().ok_or_else(|| not_leader(local))?.began_after();
    caught_up_by(local, async { local.wait_previewed(upto).await.is_ok() }, deadline).await
}

/// Waits until it has applied these entries. Commands whose outcome depends on rows need that.
async fn rows_caught_up(local: &LocalReplica, deadline: Instant) -> Result<(), Failure> {
    caught_up_by(local, local.leadership().ok_or_else(|| not_leader(local))?.caught_up(), deadline).await
}

async fn caught_up_by(
    local: &LocalReplica,
    caught_up: impl Future<Output = bool>,
    deadline: Instant,
) -> Result<(), Failure> {
    match timeout_at(deadline, caught_up).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(not_leader(local)),
        Err(_) => Err(refuse(Code::Busy, "this partition's new leader has not applied all earlier writes yet")),
    }
}
