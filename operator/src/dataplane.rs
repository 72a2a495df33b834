//! A client for the stores of one cluster, which tries them one after the other.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use raftduck_model::meta::Meta;
use raftduck_wire::admin::{AdminClient, AdminError, Code, Order};
use raftduck_wire::client::direct_to_workers;
use raftduck_wire::credential::Credential;
use raftduck_wire::http::{BootstrapRequest, Identity, Problem};
use reqwest::redirect::Policy;
use tokio::time::timeout;

/// The time limit of one call, including all stores that are tried. A single store times out after half of it.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct DataPlane {
    client: AdminClient,
    port: u16,
    /// The stores for calls that any store can answer, best first.
    members: Vec<IpAddr>,
}

/// The HTTP client for stores of the cluster with this credential. It calls them directly, without a proxy from the
/// environment. An image that is not Raftduck's could redirect the calls to other addresses.
pub(crate) fn http(credential: &Credential) -> reqwest::Result<reqwest::Client> {
    direct_to_workers(credential).redirect(Policy::none()).connect_timeout(Duration::from_secs(2)).build()
}

impl DataPlane {
    /// `credential` is the cluster's credential, and `port` the one on which its stores listen.
    pub fn new(http: reqwest::Client, credential: Credential, port: u16) -> Self {
        Self { client: AdminClient::new(http, credential), port, members: Vec::new() }
    }

    /// Sets the stores for calls that any store can answer, best first.
    pub(crate) fn set_members(&mut self, members: Vec<IpAddr>) {
        self.members = members;
    }

    pub async fn identity(&self, ip: IpAddr) -> Result<Identity, AdminError> {
        self.client.identity(&self.at(ip)).await
    }

    /// The cluster's state as the store at `ip` knows it, without tables.
    pub async fn cluster(&self, ip: IpAddr) -> Result<Meta, AdminError> {
        self.client.cluster(&self.at(ip)).await
    }

    /// Creates a cluster, or completes its creation.
    pub async fn bootstrap(&self, first: IpAddr, request: &BootstrapRequest) -> Result<(), AdminError> {
        self.client.bootstrap(&self.at(first), request).await
    }

    /// The cluster's state without tables, including everything that was committed before this call.
    pub async fn committed(&self) -> Result<Meta, AdminError> {
        with_timeout(async {
            let mut last = no_store_answers();
            for ip in &self.members {
                match self.client.committed(&self.at(*ip)).await {
                    // During an upgrade, another store may support the call.
                    Err(error) if error.is_unknown_call() => last = older_release(),
                    Err(error) if error.may_ask_another_store() => last = error,
                    answered => return answered,
                }
            }
            Err(last)
        })
        .await
    }

    /// Whether a store reports that the meta group has no quorum.
    pub(crate) async fn has_no_quorum(&self) -> bool {
        matches!(self.committed().await, Err(error) if error.code() == Some(Code::NoQuorum))
    }

    /// Sends an order to the first store that can forward it.
    pub async fn order(&self, order: &Order) -> Result<(), AdminError> {
        with_timeout(async {
            let mut last = no_store_answers();
            for ip in &self.members {
                match self.client.order(&self.at(*ip), order).await {
                    Err(error) if error.may_ask_another_store() => last = error,
                    answered => return answered,
                }
            }
            Err(last)
        })
        .await
    }

    fn at(&self, ip: IpAddr) -> String {
        SocketAddr::new(ip, self.port).to_string()
    }
}

async fn with_timeout<T>(answer: impl Future<Output = Result<T, AdminError>>) -> Result<T, AdminError> {
    let late = || AdminError::Silent(format!("the cluster within {} s", TIMEOUT.as_secs()));
    timeout(TIMEOUT, answer).await.unwrap_or_else(|_| Err(late()))
}

fn no_store_answers() -> AdminError {
    AdminError::Unreachable("the cluster: no pod of a worker responds".to_owned())
}

fn older_release() -> AdminError {
    let detail = "the workers' release cannot say what is committed: set spec.image to the operator's release";
    AdminError::Refused(Box::new(Problem {
        status: 404,
        code: "older_release".to_owned(),
        detail: detail.to_owned(),
        ..Problem::default()
    }))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::Ipv4Addr;

    use axum::Router;
    use tokio::net::TcpListener;

    use super::*;

    /// A client for stores that all respond with `router`.
    pub(crate) async fn serving(router: Router) -> DataPlane {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let client = raftduck_wire::client::direct().build().unwrap();
        let plane = DataPlane::new(client, Credential::new(""), listener.local_addr().unwrap().port());
        tokio::spawn(async move { axum::serve(listener, router).await });
        plane
    }
}
