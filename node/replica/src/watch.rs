//! Notifies tasks of changes of the cluster's state and this store's groups.

use std::sync::Arc;
use std::time::Duration;

use raftduck_model::meta::Meta;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::directory::MetaView;
use crate::member::Member;

/// One task's subscription. A change that happens while the task is busy ends its next wait at once.
pub(crate) struct Watch {
    meta: MetaView,
    groups: watch::Receiver<()>,
}

impl Watch {
    pub(crate) fn start(member: &Member) -> Self {
        Self { meta: member.meta.clone(), groups: member.groups_changed.subscribe() }
    }

    /// The newest cluster state. Look at the groups only after this.
    pub(crate) fn latest(&mut self) -> Arc<Meta> {
        self.groups.borrow_and_update();
        self.meta.borrow_and_update().clone()
    }

    /// Waits until something changes, or `at_most` has passed.
    pub(crate) async fn changed(&mut self, at_most: Option<Duration>) {
        let pause = async {
            match at_most {
                Some(time) => sleep(time).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Ok(()) = self.meta.changed() => {}
            Ok(()) = self.groups.changed() => {}
            () = pause => {}
        }
    }
}
