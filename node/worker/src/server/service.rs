//! The gRPC service of this store. [`calls`] answers calls to its replicas, and this crate answers the others.

use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt;
use futures::stream;
use raftduck_engine::TableSize;
use raftduck_model::{StoreId, TableId};
use raftduck_replica::{Member, Membership, calls};
use raftduck_wire::proto::peer::Frame;
use raftduck_wire::proto::peer::peer_server::Peer;
use raftduck_wire::proto::store::store_server;
use raftduck_wire::proto::store::{
    ActivityRequest, ActivityResponse, AnswerQuestionResponse, AppendQueryLogResponse, AppendRequest, AppendResponse,
    AppliedRequest, AppliedResponse, BackupRequest, BackupResponse, CancelQuery, DeliverRequest, DeliverResponse,
    ExchangeRequest, FiguresRequest, FiguresResponse, GatewayAnswer, GatewayName, GatewayQuestion, HearCancelsRequest,
    IdentifyRequest, IdentifyResponse, InviteRequest, InviteResponse, JoinRequest, JoinResponse, KeysChanged,
    KeysRequest, KeysResponse, MetaRequest, MetaResponse, MultiplexRequest, MultiplexResponse, QueryFrame,
    QueryLogBatch, QueryRequest, QueueRequest, QueueResponse, QuorumsRequest, QuorumsResponse, ReadIndexRequest,
    ReadIndexResponse, ReadQueryLogRequest, TableSizeRequest, TableSizeResponse, TellCancelResponse, TiersRequest,
    TiersResponse, TransferLeaderRequest, TransferLeaderResponse, UsageRequest, UsageResponse, VacuumRequest,
    VacuumResponse, WatchKeysRequest, WatchRequest, WatchUpdate,
};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use crate::exchange;
use crate::join::Worker;
use crate::server::activity::running_queries;
use crate::server::backup;
use crate::server::figures::{figures, usage};
use crate::server::query_log::QueryLog;
use crate::server::relay::Relay;
use crate::store::Store;

#[derive(Clone)]
pub(crate) struct StoreService {
    worker: Arc<Worker>,
    relay: Arc<Relay>,
    query_log: Arc<QueryLog>,
}

impl StoreService {
    pub(crate) fn new(worker: Arc<Worker>) -> Self {
        Self { worker, relay: Arc::new(Relay::new()), query_log: Arc::default() }
    }

    fn store(&self) -> Result<&Arc<Store>, Status> {
        self.worker.opened().ok_or_else(|| match self.worker.cluster() {
            Some(_) => Status::unavailable("this store still opens"),
            None => Status::unavailable("this store belongs to no cluster yet"),
        })
    }

    fn member(&self) -> Result<&Arc<Member>, Status> {
        self.store().map(|store| &store.member)
    }

    /// Completes when the call's credential is no longer accepted.
    fn until_refused<T>(&self, request: &Request<T>) -> impl Future<Output = ()> + Send + use<T> {
        self.worker.config.credential.clone().until_refused(request.metadata().clone())
    }
}

#[tonic::async_trait]
impl store_server::Store for StoreService {
    async fn identify(&self, _: Request<IdentifyRequest>) -> Result<Response<IdentifyResponse>, Status> {
        let cluster = self.worker.cluster().map(|cluster| cluster.to_string());
        let store = self.worker.store().to_string();
        let level = self.worker.config.level;
        Ok(Response::new(IdentifyResponse { store, cluster: cluster.unwrap_or_default(), level }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let membership = serde_json::from_slice(&request.into_inner().membership)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        match self.worker.join(membership).await {
            Ok(_) => Ok(Response::new(JoinResponse {})),
            Err(error) => Err(Status::failed_precondition(format!("{error:#}"))),
        }
    }

    async fn invite(&self, request: Request<InviteRequest>) -> Result<Response<InviteResponse>, Status> {
        let store = request.into_inner().store;
        let store: StoreId = store.parse().map_err(|_| Status::invalid_argument(format!("{store:?} is not a UUID")))?;
        let meta = self.member()?.meta.borrow().clone();
        let membership = Membership::of(&meta)
            .ok_or_else(|| Status::unavailable("this store does not know its cluster's state yet"))?;
        let membership = serde_json::to_vec(&membership).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(InviteResponse { membership: membership.into(), retired: meta.retired.contains(&store) }))
    }

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        Ok(Response::new(calls::append(self.member()?, request.into_inner()).await))
    }

    async fn keys(&self, request: Request<KeysRequest>) -> Result<Response<KeysResponse>, Status> {
        calls::keys(self.member()?, request.into_inner()).await.map(Response::new)
    }

    async fn multiplex(
        &self,
        request: Request<Streaming<MultiplexRequest>>,
    ) -> Result<Response<BoxStream<MultiplexResponse>>, Status> {
        let until_refused = self.until_refused(&request);
        let requests = request.into_inner().take_until(until_refused);
        Ok(Response::new(calls::multiplex(self.member()?.clone(), requests.boxed()).map(Ok).boxed()))
    }

    async fn watch_keys(&self, request: Request<WatchKeysRequest>) -> Result<Response<BoxStream<KeysChanged>>, Status> {
        let until_refused = self.until_refused(&request);
        let changes = calls::watch_keys(self.member()?.clone(), request.into_inner())?;
        Ok(Response::new(changes.take_until(until_refused).boxed()))
    }

    async fn queue(&self, request: Request<QueueRequest>) -> Result<Response<QueueResponse>, Status> {
        Ok(Response::new(calls::queue(self.member()?, request.into_inner()).await))
    }

    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<BoxStream<QueryFrame>>, Status> {
        let (store, mut request) = (self.store()?, request.into_inner());
        store.kept_tables.complete(&mut request).map_err(|_| Status::not_found("a broadcast table is not cached"))?;
        let delivery = request.deliver.clone();
        let frames = calls::query(&store.member, request).await;
        let Some(delivery) = delivery else { return Ok(Response::new(frames.map(Ok).boxed())) };
        let delivered = exchange::sender::deliver(store.clone(), delivery, frames);
        Ok(Response::new(stream::once(delivered).flat_map(stream::iter).map(Ok).boxed()))
    }

    async fn exchange(&self, request: Request<ExchangeRequest>) -> Result<Response<BoxStream<QueryFrame>>, Status> {
        let frames = self.store()?.exchanges.begin(request.into_inner()).await?;
        Ok(Response::new(frames.map(Ok).boxed()))
    }

    async fn deliver(&self, request: Request<DeliverRequest>) -> Result<Response<DeliverResponse>, Status> {
        self.store()?.exchanges.take(request.into_inner()).await?;
        Ok(Response::new(DeliverResponse {}))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<BoxStream<WatchUpdate>>, Status> {
        let updates = calls::watch(self.member()?.clone(), *request.get_ref());
        Ok(Response::new(updates.take_until(self.until_refused(&request)).boxed()))
    }

    async fn hear_cancels(
        &self,
        request: Request<HearCancelsRequest>,
    ) -> Result<Response<BoxStream<CancelQuery>>, Status> {
        let cancels = self.relay.hear_cancels(request.get_ref().takes_questions).map(Ok);
        let cancels = cancels.take_until(self.member()?.stop.clone().cancelled_owned());
        Ok(Response::new(cancels.take_until(self.until_refused(&request)).boxed()))
    }

    async fn tell_cancel(&self, request: Request<CancelQuery>) -> Result<Response<TellCancelResponse>, Status> {
        let gateways = self.relay.tell_cancel(request.into_inner());
        Ok(Response::new(TellCancelResponse { gateways: gateways as u32 }))
    }

    async fn activity(&self, _: Request<ActivityRequest>) -> Result<Response<ActivityResponse>, Status> {
        Ok(Response::new(ActivityResponse {
            queries: running_queries(self.store()?),
            gateways: self.relay.gateways(),
            has_older_gateways: self.relay.has_older_gateways(),
        }))
    }

    async fn hear_questions(
        &self,
        request: Request<GatewayName>,
    ) -> Result<Response<BoxStream<GatewayQuestion>>, Status> {
        let (stopped, until_refused) = (self.member()?.stop.clone().cancelled_owned(), self.until_refused(&request));
        let questions = self.relay.hear_questions(request.into_inner()).map(Ok);
        Ok(Response::new(questions.take_until(stopped).take_until(until_refused).boxed()))
    }

    async fn ask_gateway(&self, request: Request<GatewayQuestion>) -> Result<Response<GatewayAnswer>, Status> {
        self.relay.ask(request.into_inner()).await.map(Response::new)
    }

    async fn answer_question(
        &self,
        request: Request<GatewayAnswer>,
    ) -> Result<Response<AnswerQuestionResponse>, Status> {
        self.relay.answer(request.into_inner());
        Ok(Response::new(AnswerQuestionResponse {}))
    }

    async fn append_query_log(
        &self,
        request: Request<QueryLogBatch>,
    ) -> Result<Response<AppendQueryLogResponse>, Status> {
        self.query_log.add(&request.into_inner().entries, Instant::now());
        Ok(Response::new(AppendQueryLogResponse {}))
    }

    async fn read_query_log(
        &self,
        _: Request<ReadQueryLogRequest>,
    ) -> Result<Response<BoxStream<QueryLogBatch>>, Status> {
        let batches = futures::stream::iter(self.query_log.batches(Instant::now()));
        Ok(Response::new(batches.map(|entries| QueryLogBatch { entries }).map(Ok).boxed()))
    }

    async fn backup(
        &self,
        request: Request<Streaming<BackupRequest>>,
    ) -> Result<Response<BoxStream<BackupResponse>>, Status> {
        let until_refused = self.until_refused(&request);
        Ok(Response::new(backup::answer(self.store()?.clone(), request.into_inner()).take_until(until_refused).boxed()))
    }

    async fn figures(&self, _: Request<FiguresRequest>) -> Result<Response<FiguresResponse>, Status> {
        let store = self.store()?.clone();
        // Reads file sizes, which may take long on a slow file system.
        let response = tokio::task::spawn_blocking(move || figures(&store)).await;
        response.map(Response::new).map_err(|error| Status::internal(error.to_string()))
    }

    async fn table_size(&self, request: Request<TableSizeRequest>) -> Result<Response<TableSizeResponse>, Status> {
        let (engine, table) = (&self.store()?.engine, TableId(request.into_inner().table));
        let (size, moved) = (engine.table_size(table).await, engine.moved_size(table));
        let TableSize { bytes, rows, distinct } = size.map_err(|error| Status::unavailable(error.to_string()))?;
        let distinct = distinct.into_iter().map(|(column, count)| (column.0, count)).collect();
        Ok(Response::new(TableSizeResponse { bytes, rows, distinct, moved_bytes: moved.bytes, moved_rows: moved.rows }))
    }

    async fn tiers(&self, request: Request<TiersRequest>) -> Result<Response<TiersResponse>, Status> {
        calls::tiers(self.member()?, request.into_inner()).await.map(Response::new)
    }

    async fn usage(&self, request: Request<UsageRequest>) -> Result<Response<UsageResponse>, Status> {
        usage(self.store()?, request.into_inner()).await.map(Response::new)
    }

    async fn vacuum(&self, _: Request<VacuumRequest>) -> Result<Response<VacuumResponse>, Status> {
        self.store()?.engine.vacuum().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(VacuumResponse {}))
    }

    async fn meta(&self, request: Request<MetaRequest>) -> Result<Response<MetaResponse>, Status> {
        calls::meta(self.member()?, request.into_inner()).await.map(Response::new)
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        Ok(Response::new(calls::read_index(self.member()?, request.into_inner()).await))
    }

    async fn applied(&self, request: Request<AppliedRequest>) -> Result<Response<AppliedResponse>, Status> {
        Ok(Response::new(calls::applied(self.member()?, request.into_inner()).await))
    }

    async fn quorums(&self, request: Request<QuorumsRequest>) -> Result<Response<QuorumsResponse>, Status> {
        calls::quorums(self.member()?, request.get_ref()).map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        Ok(Response::new(calls::transfer_leader(self.member()?, request.into_inner()).await))
    }
}

/// The streams that carry Raft's messages between stores.
#[tonic::async_trait]
impl Peer for StoreService {
    type ConnectStream = BoxStream<Frame>;

    async fn connect(&self, request: Request<Streaming<Frame>>) -> Result<Response<Self::ConnectStream>, Status> {
        let response = self.member()?.host.peers().connect(request).await?;
        Ok(response.map(|frames| frames.boxed()))
    }
}
