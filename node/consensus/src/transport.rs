//! The client side of the Raft protocol: how leaders and candidates send requests to the other replicas of their group.

mod call;
mod commits;
mod heartbeat;
mod link;
mod pipeline;
mod purges;
mod reads;
mod refusals;
mod snapshot_sender;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use raftduck_model::codec::DecodeError;
use raftduck_model::{GroupId, ReplicaId, StoreId};
use raftduck_wire::rope::Rope;

use crate::applier::{LiveSnapshot, SnapshotData};
use crate::codec::{self, RefusalCode};
use crate::frame::{FrameAddress, FrameKind, StreamClass};
use crate::types::{Node, Types, Vote};
use call::Call;
use heartbeat::AcceptedHeartbeat;
use link::CallError;
pub(crate) use link::Links;
pub use purges::CatchUp;
pub(crate) use purges::Purges;
pub(crate) use reads::PendingReads;
pub(crate) use refusals::Refusals;

/// How long a heartbeat may wait, so that the heartbeats of several groups go to a store in one message. With hundreds
/// of groups there would be hundreds of messages. All groups send theirs at the same moment (`host/timer.rs`).
const HEARTBEAT_DELAY: Duration = Duration::from_millis(5);

/// How long a replica may take to answer the request that precedes a snapshot.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct NetworkFactory {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub links: Arc<Links>,
    pub purges: Arc<Purges>,
    pub reads: Arc<PendingReads>,
    pub refusals: Arc<Refusals>,
    pub disk_hangs: Arc<AtomicBool>,
}

impl NetworkFactory {
    fn network(&self, target: u64, node: &Node, for_heartbeats: bool) -> Network {
        let address = FrameAddress { group: self.group, from: self.replica, to: ReplicaId(target) };
        let (links, purges, reads) = (self.links.clone(), self.purges.clone(), self.reads.clone());
        let (refusals, disk_hangs) = (self.refusals.clone(), self.disk_hangs.clone());
        Network {
            address,
            peer: node.store,
            links,
            purges,
            reads,
            refusals,
            disk_hangs,
            for_heartbeats,
            accepted: None,
        }
    }
}

impl RaftNetworkFactory<Types> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &Node) -> Network {
        self.network(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> Network {
        self.network(target, node, true)
    }
}

/// Sends requests from one replica to another.
pub(crate) struct Network {
    address: FrameAddress,
    peer: StoreId,
    links: Arc<Links>,
    purges: Arc<Purges>,
    reads: Arc<PendingReads>,
    refusals: Arc<Refusals>,
    /// See [`crate::durable::wait_flushed`].
    disk_hangs: Arc<AtomicBool>,
    /// Whether this sends heartbeats: one request at a time, on another stream than the entries.
    for_heartbeats: bool,
    /// The last heartbeat that was sent, if the follower has accepted it.
    accepted: Option<AcceptedHeartbeat>,
}

impl Network {
    /// Sends a request and waits for its answer for at most `ttl`.
    async fn ask<T>(
        &self,
        kind: FrameKind,
        body: impl Into<Rope>,
        ttl: Duration,
        decode: impl FnOnce(Bytes) -> Result<T, DecodeError>,
    ) -> Result<T, CallError> {
        let link = self.links.get(self.peer, StreamClass::Control);
        let mut call = Call::open(link, self.address);
        let wait = if self.for_heartbeats { HEARTBEAT_DELAY } else { Duration::ZERO };
        call.send_within(wait, kind, body.into())?;
        decode(call.answer_within(ttl).await?).map_err(CallError::Malformed)
    }

    /// Converts an error for openraft, which backs off if a replica is unreachable, but not after a timeout.
    fn rpc_error(&self, action: RPCTypes, error: CallError) -> RPCError<Types> {
        let FrameAddress { from, to, .. } = self.address;
        match error {
            CallError::Timeout(timeout) => RPCError::Timeout(Timeout { action, id: from.0, target: to.0, timeout }),
            other => RPCError::Unreachable(Unreachable::new(&other)),
        }
    }

    /// Converts the error of an append request, and records it if the peer has no disk space.
    fn append_error(&self, error: CallError) -> RPCError<Types> {
        if matches!(&error, CallError::Refused(refusal) if refusal.code == RefusalCode::NoRoom) {
            self.refusals.add();
        }
        self.rpc_error(RPCTypes::AppendEntries, error)
    }
}

impl RaftNetworkV2<Types> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.send_heartbeat(rpc).await.map_err(|error| self.rpc_error(RPCTypes::AppendEntries, error))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let answers: BoxStream<'s, _> = if self.for_heartbeats {
                Box::pin(futures::stream::once(async move {
                    match input.next().await {
                        Some(request) => self.send_heartbeat(request).await,
                        None => Err(CallError::Broken),
                    }
                    .map_err(|error| self.rpc_error(RPCTypes::AppendEntries, error))
                }))
            } else {
                let this = &*self;
                let link = this.links.get(this.peer, StreamClass::Log);
                let input = Box::pin(commits::paced(input, this.reads.clone(), commits::Pace::of(this.address.group)));
                let answers = pipeline::run(link, this.address, this.purges.clone(), input);
                Box::pin(answers.map(|answer| answer.map_err(|error| this.append_error(error))))
            };
            Ok(answers)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let body = codec::encode_vote_request(&rpc);
        let answer = self.ask(FrameKind::Vote, body, option.hard_ttl(), codec::decode_vote_answer).await;
        answer.map_err(|error| self.rpc_error(RPCTypes::Vote, error))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let body = codec::encode_vote_request(&rpc);
        let answer = self.ask(FrameKind::PreVote, body, option.hard_ttl(), codec::decode_vote_answer).await;
        answer.map_err(|error| self.rpc_error(RPCTypes::Vote, error))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: LiveSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let this = &*self;
        let send = async {
            // Openraft keeps trying while a store is away, and making a snapshot reads the whole partition. So ask for
            // a pre-vote first, which changes nothing on the other replica.
            let probe = VoteRequest::new(vote, None);
            let probe = codec::encode_vote_request(&probe);
            this.ask(FrameKind::PreVote, probe, PROBE_TIMEOUT, codec::decode_vote_answer).await?;
            let sent = snapshot_sender::send(this, vote, snapshot).await;
            sent.map_err(|error| {
                tracing::warn!(group = %this.address.group, to = %this.peer, %error, "a snapshot was not taken");
                CallError::from(error)
            })
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(this.rpc_error(RPCTypes::InstallSnapshot, error).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let body = codec::encode_transfer(&request);
        let answer = self.ask(FrameKind::Transfer, body, option.hard_ttl(), codec::decode_transfer_answer).await;
        answer.map_err(|error| self.rpc_error(RPCTypes::TransferLeader, error))
    }
}

#[cfg(test)]
pub(crate) mod tests;
