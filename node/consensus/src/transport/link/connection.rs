//! One connection of a link, from the name lookup to its end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raftduck_wire::proto::peer::Frame;
use raftduck_wire::proto::peer::peer_client::PeerClient;
use raftduck_wire::rope::grpc;
use raftduck_wire::rpc::WINDOW_BYTES;
use tonic::metadata::MetadataValue;
use tonic::transport::Endpoint;
use tonic::{Code, Response, Status, Streaming};

use super::Link;
use crate::frame::{FRAME_BYTES, frames, metadata};

/// The timeout for a TCP connection, unless elections wait longer, as they have to in a slow network.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// The timeout for the name lookup, the TCP connection and a TLS handshake together doubles whenever it is reached,
/// this often, and then begins anew. Short ones soon repeat a lost question to a name server, and long ones suit a
/// resolver that takes seconds for each answer, or a peer that is slow to answer.
const LOOKUP_DOUBLINGS: u32 = 6;
/// The timeout for opening a stream. The peer's process has to answer for that, which takes longer than its kernel
/// takes to accept a connection.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before the next attempt to connect to a store.
const RECONNECT_DELAY: Duration = Duration::from_millis(30);
/// The same delay if the peer refused this store. An operator has to fix that first.
const REFUSED_RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// How often an idle connection is probed.
pub(super) const KEEPALIVE: Duration = Duration::from_secs(1);
/// How long the answer to a probe may take before the connection is closed.
pub(super) const KEEPALIVE_ANSWER: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error("its address is not known")]
    NoAddress,
    #[error("its address {0:?} is not valid")]
    BadAddress(String),
    #[error("it does not accept connections: {0}")]
    Connect(String),
    #[error("it does not respond")]
    Silent,
    #[error("it refused: {}", .0.message())]
    Refused(Status),
    #[error("the connection ended: {0}")]
    Ended(String),
}

/// Connects, sends queued frames and passes on the answers, until that fails or the host stops.
pub(super) async fn run(link: Arc<Link>, connection: u64) {
    let mut stop = link.links.stop.clone();
    let error = tokio::select! {
        error = run_stream(&link, connection) => error,
        _ = stop.wait_for(|stopped| *stopped) => ConnectError::Ended("this store stops".to_owned()),
    };
    let backoff = match &error {
        ConnectError::Refused(_) => REFUSED_RECONNECT_DELAY,
        _ => RECONNECT_DELAY,
    };
    let is_away = matches!(error, ConnectError::NoAddress | ConnectError::BadAddress(_) | ConnectError::Connect(_));
    link.failed(connection, backoff, is_away, error.to_string());
}

async fn run_stream(link: &Arc<Link>, connection: u64) -> ConnectError {
    let mut answers = match connect(link, connection).await {
        Ok(answers) => answers,
        Err(error) => return error,
    };
    link.established(answers.metadata().contains_key(metadata::BUNDLES));
    let answers = answers.get_mut();
    loop {
        match answers.message().await {
            Ok(Some(message)) => frames(message).for_each(|frame| link.answered(frame)),
            Ok(None) => return ConnectError::Ended("the peer closed it".to_owned()),
            Err(status) => return ended(status),
        }
    }
}

async fn connect(link: &Arc<Link>, connection: u64) -> Result<Response<Streaming<Frame>>, ConnectError> {
    let links = &link.links;
    let address = links.book.address(link.peer).ok_or(ConnectError::NoAddress)?;
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).map_err(|_| ConnectError::BadAddress(address.clone()))?;
    let connect_timeout = CONNECT_TIMEOUT.max(links.timing.election_min);
    let endpoint = endpoint
        .connect_timeout(connect_timeout)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE_ANSWER)
        .keep_alive_while_idle(true);
    // The endpoint's own timeout includes neither the name lookup nor a TLS handshake.
    let timeout = connect_timeout * 2_u32.pow(1 + link.late_lookups.load(Ordering::Relaxed) % LOOKUP_DOUBLINGS);
    let Ok(channel) = tokio::time::timeout(timeout, links.book.connect(endpoint)).await else {
        link.late_lookups.fetch_add(1, Ordering::Relaxed);
        return Err(ConnectError::Silent);
    };
    link.late_lookups.store(0, Ordering::Relaxed);
    let channel = channel.map_err(|error| ConnectError::Connect(root(&error)))?;

    let messages = futures::stream::unfold(link.clone(), move |link| async move {
        let message = link.next(connection).await?;
        Some((message, link))
    });
    let mut request = grpc::peer_request(messages);
    let pairs = [
        (metadata::CLUSTER, links.cluster.to_string()),
        (metadata::FROM, links.store.to_string()),
        (metadata::TO, link.peer.to_string()),
        (metadata::CLASS, link.class.name().to_owned()),
        (metadata::BUNDLES, "1".to_owned()),
    ];
    for (key, value) in pairs {
        let value = MetadataValue::try_from(value).map_err(|error| ConnectError::Connect(error.to_string()))?;
        request.metadata_mut().insert(key, value);
    }
    links.credential.add_to(request.metadata_mut()).map_err(ConnectError::Refused)?;
    let mut client = PeerClient::new(grpc::channel(channel)).max_decoding_message_size(FRAME_BYTES);
    let opened = tokio::time::timeout(OPEN_TIMEOUT, client.connect(request)).await;
    opened.map_err(|_| ConnectError::Silent)?.map_err(ended)
}

fn ended(status: Status) -> ConnectError {
    match status.code() {
        Code::Unauthenticated | Code::PermissionDenied | Code::FailedPrecondition | Code::Unimplemented => {
            ConnectError::Refused(status)
        }
        _ => ConnectError::Ended(status.message().to_owned()),
    }
}

/// The innermost cause. The errors around it only say that there is one.
fn root(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}
