//! Writes to upstreams, which only benchmarks do.

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, ProduceRequest, TopicName};
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};

use crate::Connections;
use crate::kafka::broker::{Broker, check};
use crate::postgres::wire::Server;

const TOPICS_VERSION: i16 = 5;
const PRODUCE_VERSION: i16 = 9;
const TIMEOUT_MS: i32 = 20_000;

/// A new topic of a Kafka that has one broker.
pub struct Topic {
    broker: Broker,
    name: TopicName,
}

impl Topic {
    pub async fn create(connections: &Connections, connection: &str, name: &str, partitions: i32) -> Result<Self> {
        let connection = connections.get(connection, "kafka")?;
        let mut broker = Broker::connect(&connection, connection.addresses.first().context("no broker")?).await?;
        let name = TopicName(name.to_owned().into());
        let topic = CreatableTopic::default().with_name(name.clone()).with_num_partitions(partitions);
        let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
        let created = broker.call(&request.with_timeout_ms(TIMEOUT_MS), TOPICS_VERSION).await?;
        created.topics.iter().try_for_each(|topic| check(topic.error_code))?;
        Ok(Self { broker, name })
    }

    /// Sends one batch, which has to be smaller than the broker's `message.max.bytes`.
    pub async fn produce(&mut self, partition: i32, values: &[Bytes]) -> Result<()> {
        let timestamp = jiff::Timestamp::now().as_millisecond();
        let records = Vec::from_iter((0..).zip(values).map(|(number, value): (i32, _)| Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: -1,
            producer_epoch: -1,
            timestamp_type: TimestampType::Creation,
            offset: number.into(),
            sequence: number,
            timestamp,
            key: None,
            value: Some(value.clone()),
            headers: Default::default(),
        }));
        let (mut batch, options) =
            (BytesMut::new(), RecordEncodeOptions { version: 2, compression: Compression::None });
        RecordBatchEncoder::encode(&mut batch, &records, &options)?;
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.freeze()));
        let topic = TopicProduceData::default().with_name(self.name.clone()).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(1).with_timeout_ms(TIMEOUT_MS).with_topic_data(vec![topic]);
        let topics = self.broker.call(&request, PRODUCE_VERSION).await?.responses;
        Ok(topics.iter().flat_map(|topic| &topic.partition_responses).try_for_each(|it| check(it.error_code))?)
    }

    pub async fn delete(mut self) -> Result<()> {
        let request = DeleteTopicsRequest::default().with_topic_names(vec![self.name]).with_timeout_ms(TIMEOUT_MS);
        let deleted = self.broker.call(&request, TOPICS_VERSION).await?;
        Ok(deleted.responses.iter().try_for_each(|topic| check(topic.error_code))?)
    }
}

/// A session of PostgreSQL.
pub struct Database(Server);

impl Database {
    pub async fn connect(connections: &Connections, connection: &str) -> Result<Self> {
        Ok(Self(Server::primary(connections.get(connection, "postgres")?).await?))
    }

    pub async fn execute(&mut self, sql: &str) -> Result<()> {
        Ok(self.0.query(sql).await.map(drop)?)
    }
}
