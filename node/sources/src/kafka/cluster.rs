//! The leaders of a topic's partitions, and the requests that go to all of them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::Request;
use rand::seq::SliceRandom;
use tokio::time::sleep;
use uuid::Uuid;

use super::batch::Cursor;
use super::broker::{Broker, check};
use crate::connection::{Address, Connection};
use crate::error::{Error, Result};

const METADATA_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;
/// The first that names a topic by its id, so that no record of a new topic of the same name can arrive.
const FETCH_VERSION: i16 = 13;
const READ_COMMITTED: i8 = 1;
/// What one round asks of all brokers together.
const FETCH_BYTES: i32 = 8 << 20;
/// How long a broker gathers records, unless it has an eighth of its share. This sets the rate of commits.
const FETCH_WAIT: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
pub(super) enum End {
    Latest = -1,
    Earliest = -2,
}

pub(super) struct Cluster {
    connection: Connection,
    bootstrap: Broker,
    topic: TopicName,
    pub topic_id: Uuid,
    /// For each partition, its leader if it has one, and that one's epoch.
    leaders: BTreeMap<i32, (Option<Address>, i32)>,
    brokers: BTreeMap<Address, Broker>,
}

impl Cluster {
    pub(super) async fn connect(connection: Connection, topic: &str) -> Result<Self> {
        let mut errors = Vec::new();
        for address in &connection.addresses {
            match Broker::connect(&connection, address).await {
                Ok(bootstrap) => {
                    let (topic, (topic_id, leaders, brokers)) =
                        (TopicName(topic.to_owned().into()), Default::default());
                    let mut cluster = Self { connection, bootstrap, topic, topic_id, leaders, brokers };
                    return cluster.refresh().await.map(|()| cluster);
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        Err(Error::Transient(errors.join("; ")))
    }

    pub(super) async fn refresh(&mut self) -> Result<()> {
        let topics = Some(vec![MetadataRequestTopic::default().with_name(Some(self.topic.clone()))]);
        let request = MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false);
        let mut metadata = self.bootstrap.call(&request, METADATA_VERSION).await?;
        let topic = metadata.topics.pop().ok_or_else(|| Error::transient("the broker says nothing of the topic"))?;
        check(topic.error_code).map_err(|error| error.at(format!("topic {}", self.topic.0)))?;
        let address = |id| {
            let broker = metadata.brokers.iter().find(|broker| broker.node_id == id)?;
            Some(Address { host: broker.host.to_lowercase(), port: broker.port.try_into().ok()? })
        };
        let leaders = topic.partitions.iter().map(|it| (it.partition_index, (address(it.leader_id), it.leader_epoch)));
        (self.topic_id, self.leaders) = (topic.topic_id, leaders.collect());
        Ok(())
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = i32> {
        self.leaders.keys().copied()
    }

    /// The offset at this end of each partition.
    pub(super) async fn offsets(&mut self, end: End) -> Result<BTreeMap<i32, i64>> {
        let wanted =
            |partition, _| ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(end as i64);
        let requests = self.by_leader(self.partitions(), wanted)?.into_iter().map(|(leader, partitions)| {
            let topics = vec![ListOffsetsTopic::default().with_name(self.topic.clone()).with_partitions(partitions)];
            let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1));
            (leader, request.with_isolation_level(READ_COMMITTED).with_topics(topics))
        });
        let responses = self.call_all(requests.collect(), LIST_OFFSETS_VERSION).await?;
        let partitions = responses.into_iter().flat_map(|it| it.topics).flat_map(|topic| topic.partitions);
        partitions.map(|it| check(it.error_code).map(|()| (it.partition_index, it.offset))).collect()
    }

    /// Partitions are asked for and returned in a random order, since the last ones may get no room.
    pub(super) async fn fetch(
        &mut self,
        cursors: &BTreeMap<i32, Cursor>,
        is_behind: bool,
    ) -> Result<Vec<PartitionData>> {
        if cursors.is_empty() {
            sleep(FETCH_WAIT).await;
        }
        let by_leader = self.by_leader(cursors.keys().copied(), |partition, leader_epoch| {
            let Cursor { offset, epoch } = cursors[&partition];
            let wanted = FetchPartition::default().with_partition(partition).with_current_leader_epoch(leader_epoch);
            wanted.with_fetch_offset(offset).with_last_fetched_epoch(epoch).with_partition_max_bytes(FETCH_BYTES)
        })?;
        let share = FETCH_BYTES / by_leader.len().max(1) as i32;
        // A broker with few records must not hold up the backlog of another.
        let min_bytes = if is_behind { 0 } else { share / 8 };
        let requests = by_leader.into_iter().map(|(leader, mut partitions)| {
            partitions.shuffle(&mut rand::rng());
            let topic = FetchTopic::default().with_topic(self.topic.clone()).with_topic_id(self.topic_id);
            let request = FetchRequest::default().with_max_wait_ms(FETCH_WAIT.as_millis() as i32);
            let request = request.with_min_bytes(min_bytes).with_max_bytes(share).with_isolation_level(READ_COMMITTED);
            (leader, request.with_topics(vec![topic.with_partitions(partitions)]))
        });
        let mut fetched = Vec::new();
        for response in self.call_all(requests.collect(), FETCH_VERSION).await? {
            check(response.error_code)?;
            fetched.extend(response.responses.into_iter().flat_map(|topic| topic.partitions));
        }
        fetched.shuffle(&mut rand::rng());
        Ok(fetched)
    }

    /// `item` gets a partition and its leader's epoch.
    fn by_leader<T>(
        &self,
        partitions: impl Iterator<Item = i32>,
        item: impl Fn(i32, i32) -> T,
    ) -> Result<BTreeMap<Address, Vec<T>>> {
        let mut items = BTreeMap::<_, Vec<_>>::new();
        for partition in partitions {
            let Some((Some(leader), epoch)) = self.leaders.get(&partition) else {
                return Err(Error::Transient(format!("partition {partition} of topic {} has no leader", self.topic.0)));
            };
            items.entry(leader.clone()).or_default().push(item(partition, *epoch));
        }
        Ok(items)
    }

    async fn call_all<R: Request>(&mut self, requests: BTreeMap<Address, R>, version: i16) -> Result<Vec<R::Response>> {
        self.brokers.retain(|address, _| requests.contains_key(address));
        for address in requests.keys() {
            if !self.brokers.contains_key(address) {
                self.brokers.insert(address.clone(), Broker::connect(&self.connection, address).await?);
            }
        }
        let mut calls = Vec::new();
        for (broker, request) in self.brokers.values_mut().zip(requests.values()) {
            calls.push(broker.call(request, version));
        }
        try_join_all(calls).await
    }
}
