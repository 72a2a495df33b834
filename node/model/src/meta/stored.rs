//! The JSON of [`Meta`], in which the catalog's fields stand among the others. `tests/golden.rs` checks the text. Field
//! names are on volumes: add new ones, and never rename or reuse one.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Change, Draft, Growth, Location, Meta, Partition, Replica, Requests, RestartPermit, StoreInfo};
use crate::access::Access;
use crate::catalog::{Catalog, DroppedTable, Object, Schema};
use crate::ids::{ClusterId, Epoch, ObjectId, ReplicaId, StoreId, TableId};
use crate::meta::TableDates;
use crate::stamp::Stamp;
use crate::table::{Table, is_default};

#[derive(Serialize, Deserialize)]
struct Stored<'a> {
    cluster: Option<ClusterId>,
    level: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    history_since: Stamp,
    epoch: Epoch,
    catalog_version: u64,
    stores: Cow<'a, BTreeMap<StoreId, StoreInfo>>,
    #[serde(default, skip_serializing_if = "is_default")]
    draining: Cow<'a, BTreeSet<StoreId>>,
    #[serde(default, skip_serializing_if = "is_default")]
    retired: Cow<'a, BTreeSet<StoreId>>,
    #[serde(default, skip_serializing_if = "is_default")]
    locations: Cow<'a, BTreeMap<StoreId, Location>>,
    #[serde(default, skip_serializing_if = "is_default")]
    restart: Option<RestartPermit>,
    #[serde(default)]
    replication: u32,
    replicas: Cow<'a, [Replica]>,
    #[serde(default, skip_serializing_if = "is_default")]
    change: Option<Change>,
    partitions: Cow<'a, [Partition]>,
    #[serde(default, skip_serializing_if = "is_default")]
    everywhere: Cow<'a, Option<Partition>>,
    tables: Cow<'a, BTreeMap<TableId, Table>>,
    #[serde(default, skip_serializing_if = "is_default")]
    requests: Cow<'a, Requests>,
    next_replica: ReplicaId,
    next_table: TableId,
    #[serde(default, skip_serializing_if = "is_default")]
    schemas: Cow<'a, [Schema]>,
    #[serde(default, skip_serializing_if = "is_default")]
    objects: Vec<Cow<'a, Object>>,
    #[serde(default, skip_serializing_if = "is_default")]
    last_object: ObjectId,
    #[serde(default, skip_serializing_if = "is_default")]
    dropped: Cow<'a, [DroppedTable]>,
    #[serde(default, skip_serializing_if = "is_default")]
    recovered_stamp: Stamp,
    #[serde(default, skip_serializing_if = "is_default")]
    drafts: Cow<'a, [Draft]>,
    #[serde(default, skip_serializing_if = "is_default")]
    access: Cow<'a, Access>,
    #[serde(default, skip_serializing_if = "is_default")]
    growth: Cow<'a, Growth>,
    #[serde(default, skip_serializing_if = "is_default")]
    table_dates: Cow<'a, TableDates>,
}

impl Serialize for Meta {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = Stored {
            cluster: self.cluster,
            level: self.level,
            history_since: self.history_since,
            epoch: self.epoch,
            catalog_version: self.catalog_version,
            stores: Cow::Borrowed(&self.stores),
            draining: Cow::Borrowed(&self.draining),
            retired: Cow::Borrowed(&self.retired),
            locations: Cow::Borrowed(&self.locations),
            restart: self.restart,
            replication: self.replication,
            replicas: Cow::Borrowed(&self.replicas),
            change: self.change,
            partitions: Cow::Borrowed(&self.partitions),
            everywhere: Cow::Borrowed(&self.everywhere),
            tables: Cow::Borrowed(&self.catalog.tables),
            requests: Cow::Borrowed(&self.requests),
            next_replica: self.next_replica,
            next_table: self.catalog.next_table,
            schemas: Cow::Borrowed(&self.catalog.schemas),
            objects: self.catalog.objects.iter().map(|object| Cow::Borrowed(&**object)).collect(),
            last_object: self.catalog.last_object,
            dropped: Cow::Borrowed(&self.catalog.dropped),
            recovered_stamp: self.recovered_stamp,
            drafts: Cow::Borrowed(&self.drafts),
            growth: Cow::Borrowed(&self.growth),
            table_dates: Cow::Borrowed(&*self.table_dates),
            access: Cow::Borrowed(&*self.catalog.access),
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Meta {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Stored::deserialize(deserializer)?;
        Ok(Self {
            cluster: stored.cluster,
            level: stored.level,
            history_since: stored.history_since,
            epoch: stored.epoch,
            catalog_version: stored.catalog_version,
            stores: stored.stores.into_owned(),
            draining: stored.draining.into_owned(),
            retired: stored.retired.into_owned(),
            locations: stored.locations.into_owned(),
            restart: stored.restart,
            replication: stored.replication,
            replicas: stored.replicas.into_owned(),
            change: stored.change,
            partitions: stored.partitions.into_owned(),
            everywhere: stored.everywhere.into_owned(),
            requests: stored.requests.into_owned(),
            next_replica: stored.next_replica,
            recovered_stamp: stored.recovered_stamp,
            drafts: stored.drafts.into_owned(),
            growth: stored.growth.into_owned(),
            table_dates: Arc::new(stored.table_dates.into_owned()),
            catalog: Catalog {
                tables: stored.tables.into_owned(),
                next_table: stored.next_table,
                schemas: stored.schemas.into_owned(),
                objects: stored.objects.into_iter().map(|object| Arc::new(object.into_owned())).collect(),
                last_object: stored.last_object,
                dropped: stored.dropped.into_owned(),
                access: Arc::new(stored.access.into_owned()),
            },
        })
    }
}
