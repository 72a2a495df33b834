//! A partition whose only store no longer has the first changes.

use futures::StreamExt;
use raftduck_model::kv::{History, KeyEvent};
use raftduck_model::{GroupId, LogIndex};
use raftduck_wire::proto::store::KeyChanged;
use raftduck_wire::proto::store::store_server::Store;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};

use super::*;
use crate::testkit;
use crate::view::{ClusterView, Leader};

pub const PARTITION: PartitionId = PartitionId(1);

/// The store's changes, and the revision up to which they are complete.
#[derive(Clone)]
pub struct SingleStore(pub watch::Sender<(History, u64)>);

impl SingleStore {
    pub fn change(&self, revision: u64, key: &'static str) {
        let change = KeyEvent { revision: LogIndex(revision), key: key.into(), value: Some(Bytes::new()) };
        self.0.send_modify(|(history, upto)| {
            history.extend([change], 1 << 20);
            *upto = revision;
        });
    }
}

#[tonic::async_trait]
impl Store for SingleStore {
    async fn watch_keys(&self, request: Request<WatchKeysRequest>) -> Result<Response<BoxStream<KeysChanged>>, Status> {
        let mut request = request.into_inner();
        let told = WatchStream::new(self.0.subscribe()).map(move |(history, upto)| {
            let after = LogIndex(request.after.replace(upto).unwrap_or(upto));
            let told = |change: &KeyEvent| KeyChanged {
                revision: change.revision.0,
                key: change.key.clone(),
                value: change.value.clone(),
            };
            // A revision that the store does not have yet cannot be continued.
            let behind = history.after(after, &request.prefix).filter(|_| after.0 <= upto);
            let changes = behind.map(|changes| changes.map(told).collect());
            let message = changes.map(|changes| KeysChanged { revision: upto, changes });
            message.ok_or_else(|| Status::out_of_range("forgotten"))
        });
        Ok(Response::new(told.boxed()))
    }
}

/// The store, whose history begins after revision 1, and a gateway that knows it.
pub async fn cluster() -> (SingleStore, Arc<Control>) {
    let (only, control, _) = cluster_in_view().await;
    (only, control)
}

/// The same, and the sender of the gateway's view.
pub async fn cluster_in_view() -> (SingleStore, Arc<Control>, watch::Sender<Arc<ClusterView>>) {
    let only = SingleStore(watch::Sender::new((History::since(LogIndex(1)), 1)));
    let (store, stores) = (testkit::store(1), testkit::stores());
    stores.set_addresses([(store, testkit::serve(only.clone()).await)].into());
    let leaders = [(GroupId(PARTITION.0), Leader { store, term: 1, ready: true })].into();
    let (known, view) = watch::channel(Arc::new(ClusterView { leaders, ..ClusterView::default() }));
    (only, Arc::new(Control::scripted(view, stores)), known)
}
