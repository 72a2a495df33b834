//! The gRPC service of a store. It calls the product's replicas, and checks every write that they acknowledge.

use std::sync::Arc;

use futures::StreamExt;
use raftduck_model::{GroupId, LogIndex};
use raftduck_replica::{Member, calls};
use raftduck_wire::multiplex::{Answer, Call, serve};
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_wire::proto::store::store_server::Store;
use raftduck_wire::proto::store::{
    AppendRequest, AppendResponse, AppliedRequest, AppliedResponse, KeysRequest, KeysResponse, MetaRequest,
    MetaResponse, MultiplexRequest, MultiplexResponse, PartOutcome, QueryFrame, QueryRequest, QueueRequest,
    QueueResponse, QuorumsRequest, QuorumsResponse, ReadIndexRequest, ReadIndexResponse, TiersRequest, TiersResponse,
    TransferLeaderRequest, TransferLeaderResponse, WatchRequest, WatchUpdate, Written,
};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use crate::bug::InjectedBug;
use crate::machine::Machine;

#[derive(Clone)]
pub struct StoreService {
    pub member: Arc<Member>,
    pub machine: Arc<Machine>,
}

impl StoreService {
    /// The injected bug: answers before a quorum can have the rows, with the log index that would be the next.
    fn acknowledge_at_once(&self, request: AppendRequest) -> AppendResponse {
        let outcomes = request.parts.iter().map(|part| {
            let local = self.member.group(GroupId(part.partition));
            let last = local.and_then(|local| local.group.status().borrow().last);
            let written = Written { log_index: last.map_or(0, |last| last.0 + 1), held: true, ..Written::default() };
            PartOutcome { partition: part.partition, outcome: Some(Outcome::Written(written)) }
        });
        let response = AppendResponse { outcomes: outcomes.collect() };
        let member = self.member.clone();
        tokio::spawn(async move { calls::append(&member, request).await });
        response
    }

    /// Answers an append of a stream like one that came alone, so that its acknowledgement is checked too.
    async fn answer(self, call: Option<Call>) -> Option<Answer> {
        match call {
            Some(Call::Append(call)) => Some(Answer::Append(self.append(Request::new(call)).await.ok()?.into_inner())),
            other => calls::multiplexed(self.member, other).await,
        }
    }

    fn leads_all(&self, request: &AppendRequest) -> bool {
        let leads = |partition| self.member.group(GroupId(partition)).is_some_and(|local| local.is_ready());
        request.parts.iter().all(|part| leads(part.partition))
    }
}

#[tonic::async_trait]
impl Store for StoreService {
    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let request = request.into_inner();
        let response = match self.machine.bug {
            Some(InjectedBug::AcknowledgeBeforeQuorum) if self.leads_all(&request) => self.acknowledge_at_once(request),
            _ => calls::append(&self.member, request).await,
        };
        for PartOutcome { partition, outcome } in &response.outcomes {
            if let Some(Outcome::Written(written)) = outcome
                && written.reply.is_empty()
                && let Some(local) = self.member.group(GroupId(*partition))
            {
                self.machine.check.acknowledged(self.member.store, &local, LogIndex(written.log_index));
            }
        }
        Ok(Response::new(response))
    }

    async fn keys(&self, request: Request<KeysRequest>) -> Result<Response<KeysResponse>, Status> {
        calls::keys(&self.member, request.into_inner()).await.map(Response::new)
    }

    async fn queue(&self, request: Request<QueueRequest>) -> Result<Response<QueueResponse>, Status> {
        Ok(Response::new(calls::queue(&self.member, request.into_inner()).await))
    }

    async fn multiplex(
        &self,
        request: Request<Streaming<MultiplexRequest>>,
    ) -> Result<Response<BoxStream<MultiplexResponse>>, Status> {
        let service = self.clone();
        let answers = serve(request.into_inner(), move |call| service.clone().answer(call));
        Ok(Response::new(answers.map(Ok).boxed()))
    }

    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<BoxStream<QueryFrame>>, Status> {
        Ok(Response::new(calls::query(&self.member, request.into_inner()).await.map(Ok).boxed()))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<BoxStream<WatchUpdate>>, Status> {
        Ok(Response::new(calls::watch(self.member.clone(), request.into_inner()).boxed()))
    }

    async fn meta(&self, request: Request<MetaRequest>) -> Result<Response<MetaResponse>, Status> {
        calls::meta(&self.member, request.into_inner()).await.map(Response::new)
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        Ok(Response::new(calls::read_index(&self.member, request.into_inner()).await))
    }

    async fn applied(&self, request: Request<AppliedRequest>) -> Result<Response<AppliedResponse>, Status> {
        Ok(Response::new(calls::applied(&self.member, request.into_inner()).await))
    }

    async fn quorums(&self, request: Request<QuorumsRequest>) -> Result<Response<QuorumsResponse>, Status> {
        calls::quorums(&self.member, request.get_ref()).map(Response::new)
    }

    async fn tiers(&self, request: Request<TiersRequest>) -> Result<Response<TiersResponse>, Status> {
        calls::tiers(&self.member, request.into_inner()).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        Ok(Response::new(calls::transfer_leader(&self.member, request.into_inner()).await))
    }

    // The other calls are not needed: stores are members from the start, and nobody asks for their sizes, watches keys
    // or cancels queries.
}
