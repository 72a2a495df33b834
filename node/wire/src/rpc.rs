//! Connections to the Store service, and their settings.

use std::collections::BTreeSet;
use std::error::Error;
use std::iter::successors;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use raftduck_model::meta::{MetaError, MetaReply};
use raftduck_model::{StoreId, limits};
use tokio::net::lookup_host;
use tokio::time::timeout;
use tonic::Status;
use tonic::codegen::InterceptedService;
use tonic::transport::{Channel, Endpoint, Error as TransportError};

use crate::credential::{AddCredential, Credential, RequireCredential};
use crate::proto::store::loader_client::LoaderClient;
use crate::proto::store::loader_server::LoaderServer;
use crate::proto::store::store_client::StoreClient;
use crate::proto::store::store_server::StoreServer;
use crate::proto::store::{MetaResponse, meta_response};
use crate::rope::grpc;
use crate::tls::HandshakeError;

/// A client of one store. Clones share its connection.
pub type Store = StoreClient<InterceptedService<grpc::Channel, AddCredential>>;

/// Timeout of a connection attempt: a store that is gone must not delay requests.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// Timeout of a TLS handshake, for which the store's process has to answer. Without TLS, a frozen one is noticed as
/// late.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a name lookup: a name that cannot be resolved must not delay the others.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval and timeout of keep-alive pings. A frozen store neither answers nor closes connections, so a stream from it
/// ends after twice this time.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// HTTP/2's flow-control window of one call. A few log entries fit into it. The default of 64 KiB would stall a single
/// one.
pub const WINDOW_BYTES: u32 = 8 << 20;
/// The flow-control window of a connection, which several calls share: the largest possible. Unread data of one call
/// uses it up, and a smaller window could block all other calls.
pub const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// The flow-control window of one response from a store: about the next rows of a query. Responses stay unread only if
/// a gateway's client reads slowly. Each client connection has one such response, so a gateway holds at most 1,536
/// times this for all stores together.
const ANSWER_WINDOW_BYTES: u32 = 1 << 20;

/// A client of the store at `address` (`host:port`). It connects when it is first used. After a lost connection, it
/// resolves the name again and reconnects.
pub fn store(address: &str, credential: &Credential) -> Result<Store, TransportError> {
    Ok(client(connect_lazy(endpoint(address)?, credential), credential))
}

/// A connection that is made when it is first used, with TLS if the cluster of this credential uses it.
pub fn connect_lazy(endpoint: Endpoint, credential: &Credential) -> Channel {
    let Some(tls) = credential.tls() else { return endpoint.connect_lazy() };
    let (endpoint, connector) = tls.connector(endpoint, HANDSHAKE_TIMEOUT);
    endpoint.connect_with_connector_lazy(connector)
}

/// Like [`connect_lazy`], but connects now. The caller limits how long a TLS handshake may take.
pub async fn connect(endpoint: Endpoint, credential: &Credential) -> Result<Channel, TransportError> {
    let Some(tls) = credential.tls() else { return endpoint.connect().await };
    let (endpoint, connector) = tls.connector(endpoint, Duration::MAX);
    endpoint.connect_with_connector(connector).await
}

/// Replaces each address that stands for several stores, such as a headless Service's, with the addresses of these
/// stores. A connection to the original address would always reach the same one.
pub async fn resolve_all(addresses: &[String]) -> Vec<String> {
    let found = addresses.iter().map(|address| async move {
        let found = timeout(RESOLVE_TIMEOUT, lookup_host(address)).await;
        expand(address, found.into_iter().flatten().flatten().collect())
    });
    join_all(found).await.concat()
}

/// Keeps an address that stands for a single store, because that store may get another IP address.
fn expand(address: &str, found: BTreeSet<SocketAddr>) -> Vec<String> {
    if found.len() > 1 { found.iter().map(SocketAddr::to_string).collect() } else { vec![address.to_owned()] }
}

/// The settings of a connection to the store at `address`.
pub fn endpoint(address: &str) -> Result<Endpoint, TransportError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(ANSWER_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true);
    Ok(endpoint)
}

/// The reason why a call failed. If a connection failed, only the innermost error is informative.
pub fn reason(status: &Status) -> String {
    let causes = successors(status.source(), |&error| error.source());
    causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Whether a call failed because something is there that does not use TLS as this process does.
pub fn is_handshake_error(status: &Status) -> bool {
    successors(status.source(), |&error| error.source()).any(|error| error.is::<HandshakeError>())
}

/// A client of the store at the other end of `channel`.
pub fn client(channel: Channel, credential: &Credential) -> Store {
    let client = StoreClient::with_interceptor(grpc::channel(channel), AddCredential(credential.clone()));
    // An append contains parts for several partitions. Its sender keeps it below this limit.
    client.max_decoding_message_size(ANSWER_BYTES).max_encoding_message_size(QUERY_BYTES)
}

/// The Store service, with the same message limits as [`client`].
pub fn server<T>(service: T) -> StoreServer<T> {
    StoreServer::new(service).max_decoding_message_size(QUERY_BYTES).max_encoding_message_size(ANSWER_BYTES)
}

/// The HTTP path of the Loader service's only call.
pub const LOAD_PATH: &str = "/raftduck.store.v1.Loader/Load";

/// A client of the Loader service at `address`, with a connection of its own.
pub fn loader(
    address: &str,
    credential: &Credential,
) -> Result<LoaderClient<InterceptedService<Channel, AddCredential>>, TransportError> {
    let channel = connect_lazy(endpoint(address)?, credential);
    let client = LoaderClient::with_interceptor(channel, AddCredential(credential.clone()));
    Ok(client.max_decoding_message_size(ANSWER_BYTES))
}

/// The Loader service, for callers with this credential.
pub fn loader_server<T>(service: T, credential: Credential) -> InterceptedService<LoaderServer<T>, RequireCredential> {
    let server = LoaderServer::new(service).max_decoding_message_size(QUERY_BYTES);
    InterceptedService::new(server, RequireCredential(credential))
}

/// The maximum size of a query with its broadcast tables. Stores of levels below 9 take only [`MESSAGE_BYTES`].
pub const QUERY_BYTES: usize = 64 << 20;
/// The maximum size of any other request.
pub const MESSAGE_BYTES: usize = 4 * limits::FRAME_BYTES;
/// The maximum size of a response, which may contain the cluster's state. As JSON, that takes up to six times what
/// [`limits::CATALOG_BYTES`] counts, and catalogs of earlier levels had no limit.
const ANSWER_BYTES: usize = 8 * limits::CATALOG_BYTES;

/// A store's response to a command for the meta group.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub enum MetaAnswer {
    /// The command was applied or refused.
    Judged {
        outcome: Result<MetaReply, MetaError>,
        /// The version of the catalog that decided the command, or a newer one.
        catalog_version: u64,
    },
    /// The command was not proposed. Contains the leader, if it is known.
    NotLeader(Option<StoreId>),
    /// The command may have been applied, or may still be.
    Unknown,
}

impl From<MetaResponse> for MetaAnswer {
    fn from(response: MetaResponse) -> Self {
        let outcome = match response.outcome {
            Some(meta_response::Outcome::Reply(bytes)) => MetaReply::from_json(&bytes).map(Ok),
            Some(meta_response::Outcome::Error(bytes)) => MetaError::from_json(&bytes).map(Err),
            Some(meta_response::Outcome::NotLeader(hint)) => return Self::NotLeader(hint.leader_store.parse().ok()),
            None => return Self::Unknown,
        };
        let catalog_version = response.catalog_version;
        outcome.map_or(Self::Unknown, |outcome| Self::Judged { outcome, catalog_version })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_of_several_stores_is_replaced_with_their_addresses() {
        let found = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
        let several = ["10.0.0.3:8081", "10.0.0.4:8081"];
        assert_eq!(expand("workers:8081", found(&several)), several);
        assert_eq!(expand("worker-0:8081", found(&several[..1])), ["worker-0:8081"]);
        assert_eq!(expand("unknown:8081", found(&[])), ["unknown:8081"]);
    }
}
