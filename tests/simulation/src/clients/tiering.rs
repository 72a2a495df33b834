//! One client that has tables move their rows and fetch them back, and one that deletes dead files as a gateway does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raftduck_model::catalog::{CatalogOp, QualifiedName, TableChange};
use raftduck_model::meta::MetaCommand;
use raftduck_model::tier::FileName;
use raftduck_model::{Feature, PartitionId, Partitioning};
use raftduck_wire::proto::store::{MovedFile, TiersRequest};
use tokio::time::{sleep, timeout};

use super::{Clients, PAUSE};
use crate::gateway::{CALL_TIMEOUT, COIN_TABLES, Gateway, TABLE};

const MAX_CHANGE_INTERVAL: Duration = Duration::from_millis(1200);
const LOCATIONS: [Option<&str>; 5] = [Some("cold"), Some("cold"), Some("cold"), Some("colder"), None];

impl Clients {
    pub(super) async fn change_tiering(self: Arc<Self>) {
        while !self.is_finishing() {
            sleep(self.random.up_to(MAX_CHANGE_INTERVAL)).await;
            if !self.gateway().has(Feature::Tiering) {
                continue;
            }
            let table = QualifiedName::main([TABLE, COIN_TABLES[0], COIN_TABLES[1]][self.random.below(3)]);
            let location = LOCATIONS[self.random.below(LOCATIONS.len())];
            let options = [("move_after", location.and(Some("1 second"))), ("move_to", location)];
            let change = TableChange::SetOptions(
                options.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).into(),
            );
            // The table may be dropped just now.
            let _ = self
                .change_catalog(MetaCommand::ChangeCatalog { ops: vec![CatalogOp::AlterTable { table, change }] })
                .await;
        }
    }

    /// Never ends, so the bucket has only named files in the end.
    pub(super) async fn delete_dead_files(self: Arc<Self>) {
        loop {
            sleep(self.random.up_to(5 * PAUSE)).await;
            let listed = self.check.bucket().list();
            if !listed.is_empty()
                && let Some(named) = self.named_files(self.gateway()).await
            {
                self.check.named(&named);
                self.check.bucket().delete(listed.difference(&named).cloned());
            }
        }
    }

    async fn named_files(&self, gateway: &Gateway) -> Option<BTreeSet<FileName>> {
        let (map, mut named) = (gateway.map(), BTreeSet::new());
        for partition in map.partitions() {
            let files = self.files_of(gateway, map, partition).await?;
            named.extend(files.into_iter().map(|MovedFile { location, path }| FileName { location, path }));
        }
        Some(named)
    }

    async fn files_of(&self, gateway: &Gateway, map: Partitioning, partition: PartitionId) -> Option<Vec<MovedFile>> {
        let request = TiersRequest { partition: partition.0, lists_files: true, ..TiersRequest::default() };
        for store in gateway.replicas(partition) {
            if let Ok(Ok(answer)) = timeout(CALL_TIMEOUT, gateway.directory.client(store).ok()?.tiers(request)).await {
                let answer = answer.into_inner();
                return (answer.generation == map.generation(partition)).then_some(answer.files);
            }
        }
        None
    }
}
