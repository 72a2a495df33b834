//! The addresses of the other stores, and connections to them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_consensus::AddressBook;
use raftduck_model::StoreId;
use raftduck_model::meta::Meta;
use raftduck_wire::credential::Credential;
use raftduck_wire::multiplex::Multiplexer;
use raftduck_wire::rpc;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint, Error};

/// The newest cluster state that this store knows, from any source.
pub type MetaView = watch::Receiver<Arc<Meta>>;

/// Makes connections to other processes.
pub trait Network: Send + Sync + 'static {
    /// Returns a connection that is made when it is first used, and again whenever it was lost.
    fn connect_lazy(&self, endpoint: Endpoint) -> Channel;

    fn connect(&self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, Error>>;
}

/// The machine's own network, with TLS if the cluster of this credential uses it.
pub struct Tcp(pub Credential);

impl Network for Tcp {
    fn connect_lazy(&self, endpoint: Endpoint) -> Channel {
        rpc::connect_lazy(endpoint, &self.0)
    }

    fn connect(&self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, Error>> {
        let credential = self.0.clone();
        Box::pin(async move { rpc::connect(endpoint, &credential).await })
    }
}

/// Finds stores by the newest cluster state, or else by the addresses that the volume has from bootstrap.
pub struct Directory {
    meta: MetaView,
    seeds: BTreeMap<StoreId, String>,
    credential: Credential,
    network: Arc<dyn Network>,
    clients: Mutex<HashMap<String, Arc<Multiplexer>>>,
    /// Stores that answer at another address than the known one: for each, the known address and the found one.
    moved: Mutex<BTreeMap<StoreId, (String, String)>>,
}

#[derive(Debug, thiserror::Error)]
#[error("no address is known for store {0}")]
pub struct UnknownStore(StoreId);

impl Directory {
    /// Creates a directory from the cluster state and the volume's addresses.
    pub fn new(
        meta: MetaView,
        seeds: impl IntoIterator<Item = (StoreId, String)>,
        credential: Credential,
        network: Arc<dyn Network>,
    ) -> Self {
        Self {
            meta,
            seeds: seeds.into_iter().collect(),
            credential,
            network,
            clients: Mutex::default(),
            moved: Mutex::default(),
        }
    }

    /// A client for a store. Its connection is shared, and made when it is first used.
    ///
    /// # Errors
    /// If no valid address is known.
    pub fn client(&self, store: StoreId) -> Result<rpc::Store, UnknownStore> {
        self.connection(store).map(|connection| connection.client())
    }

    /// The connection that [`Self::client`] uses.
    pub(crate) fn connection(&self, store: StoreId) -> Result<Arc<Multiplexer>, UnknownStore> {
        let address = self.address(store).ok_or(UnknownStore(store))?;
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&address) {
            return Ok(client.clone());
        }
        let endpoint = rpc::endpoint(&address).map_err(|_| UnknownStore(store))?;
        let client = Arc::new(Multiplexer::new(rpc::client(self.network.connect_lazy(endpoint), &self.credential)));
        // Without a fixed name, a store has another address after each restart.
        let known: BTreeSet<String> = self.stores().into_iter().filter_map(|store| self.address(store)).collect();
        clients.retain(|address, _| known.contains(address));
        clients.insert(address, client.clone());
        Ok(client)
    }

    /// Notes that a store answers at this address. It is used until the known address changes.
    pub fn set_found_address(&self, store: StoreId, address: &str) {
        if let Some(known) = self.known_address(store)
            && self.address(store).is_some_and(|last| last != address)
        {
            tracing::info!(%store, address, known, "a store is found at another address than is known");
            self.moved.lock().insert(store, (known, address.to_owned()));
        }
    }

    /// The stores that were found at another address than the known one.
    pub fn relocated_stores(&self) -> Vec<StoreId> {
        self.moved.lock().keys().copied().collect()
    }

    /// Notes that the store answers at its known address again.
    pub fn clear_found_address(&self, store: StoreId) {
        self.moved.lock().remove(&store);
    }

    /// The store's address in the cluster state, or else in the volume's record.
    pub fn known_address(&self, store: StoreId) -> Option<String> {
        let meta = self.meta.borrow();
        meta.stores.get(&store).map(|info| info.address.clone()).or_else(|| self.seeds.get(&store).cloned())
    }

    pub fn stores(&self) -> Vec<StoreId> {
        let meta = self.meta.borrow();
        let mut stores: Vec<StoreId> = meta.stores.keys().chain(self.seeds.keys()).copied().collect();
        stores.sort_unstable();
        stores.dedup();
        stores
    }
}

impl AddressBook for Directory {
    fn address(&self, store: StoreId) -> Option<String> {
        let known = self.known_address(store)?;
        match self.moved.lock().get(&store) {
            Some((then, found)) if *then == known => Some(found.clone()),
            _ => Some(known),
        }
    }

    fn connect(&self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, Error>> {
        self.network.connect(endpoint)
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::meta::StoreInfo;
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn no_connection_is_kept_to_an_address_that_a_store_has_left() {
        let (store, credential) = (StoreId(Uuid::from_u128(1)), Credential::new("a cluster token"));
        let (publish, meta) = watch::channel(Arc::<Meta>::default());
        let directory = Directory::new(meta, [], credential.clone(), Arc::new(Tcp(credential)));
        for address in ["a:1", "b:1"] {
            let stores = [(store, StoreInfo::at(address))].into();
            publish.send_replace(Arc::new(Meta { stores, ..Meta::default() }));
            directory.client(store).unwrap();
        }
        assert_eq!(directory.clients.lock().keys().collect::<Vec<_>>(), ["b:1"]);
    }
}
