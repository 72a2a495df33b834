//! The server side of the Raft protocol: receives frames from peers and passes them to their groups.

mod appends;
mod failover;
mod refused;
mod reply;
mod requests;
mod session;
mod snapshot_files;
mod snapshot_receiver;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use raftduck_model::{ClusterId, StoreId};
use raftduck_wire::proto::peer::Frame;
use raftduck_wire::proto::peer::peer_server::Peer;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status, Streaming};

use crate::frame::{BUNDLE_BYTES, StreamClass, cost, metadata};
use crate::host::inner::HostInner;
use session::Session;

/// The number of answers that may wait for one peer. Each is small. If a peer does not read its answers, its requests
/// are not read either.
const MAX_QUEUED_ANSWERS: usize = 1024;

/// The gRPC service `Peer` of one store.
pub struct PeerService(pub(crate) Arc<HostInner>);

#[tonic::async_trait]
impl Peer for PeerService {
    type ConnectStream = Pin<Box<dyn Stream<Item = Result<Frame, Status>> + Send>>;

    async fn connect(&self, request: Request<Streaming<Frame>>) -> Result<Response<Self::ConnectStream>, Status> {
        let (from, class) = admit(&self.0, request.metadata())?;
        if *self.0.stop.borrow() {
            return Err(Status::unavailable("this store stops"));
        }
        let (answers, outgoing) = mpsc::channel(MAX_QUEUED_ANSWERS);
        let reads_bundles = request.metadata().contains_key(metadata::BUNDLES);
        let refused = self.0.config.credential.clone().until_refused(request.metadata().clone());
        let session = Session::new(self.0.clone(), from, class, answers).run(request.into_inner(), refused);
        match class {
            StreamClass::Control => tokio::spawn(failover::watch(self.0.clone(), from, session)),
            StreamClass::Log | StreamClass::Snapshot => tokio::spawn(session),
        };
        let mut response = Response::new(Box::pin(messages(outgoing, reads_bundles)) as Self::ConnectStream);
        response.metadata_mut().insert(metadata::BUNDLES, MetadataValue::from_static("1"));
        Ok(response)
    }
}

/// Packs answers into messages. If the peer reads bundles, answers that are ready at the same time share a message.
fn messages(answers: mpsc::Receiver<Frame>, reads_bundles: bool) -> impl Stream<Item = Result<Frame, Status>> {
    futures::stream::unfold(answers, move |mut answers| async move {
        let mut message = answers.recv().await?;
        // Lets other groups answer whose entries were in the same sync.
        yield_now().await;
        let mut bytes = cost(message.body.len());
        // Each is small.
        while reads_bundles
            && bytes < BUNDLE_BYTES
            && let Ok(answer) = answers.try_recv()
        {
            bytes += cost(answer.body.len());
            message.more.push(answer);
        }
        Some((Ok(message), answers))
    })
}

/// Returns the calling store and the class of its stream. Refuses calls without the credential, and those that are
/// meant for another cluster or store.
fn admit(host: &HostInner, metadata: &MetadataMap) -> Result<(StoreId, StreamClass), Status> {
    host.config.credential.check(metadata)?;
    let text = |key: &str| {
        let value = metadata.get(key).and_then(|value| value.to_str().ok());
        value.ok_or_else(|| Status::invalid_argument(format!("the header {key} is missing")))
    };
    let malformed = |key: &str| Status::invalid_argument(format!("the header {key} is not valid"));
    let cluster: ClusterId = text(metadata::CLUSTER)?.parse().map_err(|_| malformed(metadata::CLUSTER))?;
    if cluster != host.config.cluster {
        return Err(Status::failed_precondition(format!("this is cluster {}, not {cluster}", host.config.cluster)));
    }
    let to: StoreId = text(metadata::TO)?.parse().map_err(|_| malformed(metadata::TO))?;
    if to != host.config.store {
        return Err(Status::failed_precondition(format!("this is store {}, not {to}", host.config.store)));
    }
    let from: StoreId = text(metadata::FROM)?.parse().map_err(|_| malformed(metadata::FROM))?;
    let class = StreamClass::from_name(text(metadata::CLASS)?).ok_or_else(|| malformed(metadata::CLASS))?;
    Ok((from, class))
}
