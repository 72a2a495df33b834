//! Reads some partitions of a topic. It joins no consumer group, and commits no offsets to Kafka.

mod avro;
mod batch;
pub(crate) mod broker;
mod cluster;
mod connect;
mod envelope;
mod frame;
mod key;
mod logical;
mod placeholder;
mod protobuf;
mod registry;
mod scram;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kafka_protocol::messages::fetch_response::PartitionData;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use self::batch::{Cursor, Record};
use self::cluster::{Cluster, End, has_gap};
use self::envelope::Decoder;
use self::registry::Registry;
use crate::client::Client;
use crate::connection::Connections;
use crate::definition::{Definition, Envelope, Format, Topic};
use crate::error::{Error, Result};
use crate::sink::{BATCH_BYTES, Encoding, Sink, compute};
use crate::task::Task;

/// How often new partitions are looked for.
const METADATA_INTERVAL: Duration = Duration::from_secs(5);
/// The same while a partition cannot be read, which may have got another leader.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_DEFAULT_TASKS: usize = 4;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Position {
    /// Nil if the brokers are older than Kafka 2.8.
    topic_id: Uuid,
    /// A partition that was added later begins at 0.
    cursors: BTreeMap<i32, Cursor>,
}

/// Checks the topic and the table, and chooses the number of tasks. Returns their first positions.
pub(crate) async fn check(
    client: &Client,
    connections: &Connections,
    definition: &Definition,
    topic: &mut Topic,
) -> Result<Vec<Value>> {
    sink(client, definition, topic).await?.read(&client.session, &[]).await?;
    let connection = connections.get(&topic.connection, "kafka")?;
    if topic.format != Format::Json {
        Registry::new(&connection)?;
    }
    let mut cluster = Cluster::connect(connection, &topic.name).await?;
    let end = if topic.starts_at_end { End::Latest } else { End::Earliest };
    let offsets =
        cluster.offsets(cluster.partitions().collect(), end).await.map_err(|error| error.at(origin(topic)))?;
    if topic.tasks == 0 {
        topic.tasks = offsets.len().clamp(1, MAX_DEFAULT_TASKS) as u32;
    }
    let position = |task| {
        let own = offsets.iter().filter(|(partition, _)| task_of(**partition, topic) == task);
        let cursors = own.map(|(partition, offset)| (*partition, Cursor::at(*offset))).collect();
        json!(Position { topic_id: cluster.topic_id, cursors })
    };
    Ok((0..topic.tasks).map(position).collect())
}

pub(crate) async fn run(task: &mut Task, connections: &Connections, topic: &Topic) -> Result<Infallible> {
    let connection = connections.get(&topic.connection, "kafka")?;
    let mut registry = (topic.format != Format::Json).then(|| Registry::new(&connection)).transpose()?;
    let (mut cluster, mut refreshed) = (Cluster::connect(connection, &topic.name).await?, Instant::now());
    let (mut position, mut is_behind): (Position, _) = (task.checkpoint()?, false);
    let mut trouble = None;
    loop {
        if refreshed.elapsed() >= if trouble.is_some() { RETRY_INTERVAL } else { METADATA_INTERVAL } {
            // Its password may have changed. If its file is unreadable now, the open connections still work.
            if let Ok(connection) = connections.get(&topic.connection, "kafka") {
                cluster.connection = connection;
            }
            cluster.refresh().await?;
            refreshed = Instant::now();
        }
        let before = position.clone();
        position.follow(&cluster, topic, task)?;
        if task.row.needs_resync {
            position.skip_gaps(&mut cluster).await.map_err(|error| error.at(origin(topic)))?;
        }
        let (began, fetched) = (Timestamp::now(), cluster.fetch(&position.cursors, is_behind).await);
        trouble = fetched.trouble().map(|error| error.at(origin(topic)));
        let (records, backlog);
        (position, records, backlog) =
            compute(|| position.advance(fetched.partitions)).await.map_err(|error| error.at(origin(topic)))?;
        let oldest = records.iter().filter_map(|record| record.time).min().filter(|_| backlog > 0);
        if !records.is_empty() {
            write(task, topic, registry.as_mut(), records).await?;
        }
        if position != before || task.row.needs_resync {
            task.commit(&position).await?;
        }
        is_behind = backlog > 0 && position != before;
        match &trouble {
            Some(error) => task.report_trouble(error),
            None => task.report(oldest.unwrap_or(began), backlog),
        }
    }
}

async fn write(task: &mut Task, topic: &Topic, registry: Option<&mut Registry>, records: Vec<Record>) -> Result<()> {
    // The table may have been altered for these records.
    let sink = sink(&task.client, &task.row.definition, topic).await?;
    let mut decoder = Decoder::new(topic, &task.row.definition.options, sink.table.clone());
    if let Some(registry) = registry {
        decoder.schemas = registry.schemas(decoder.schema_ids(&records)).await?;
    }
    let decoder = Arc::new(decoder);
    let mut left = records.into_iter();
    while left.len() > 0 {
        let decoder = decoder.clone();
        let (decoded, rest) = compute(move || Ok((decoder.decode(&mut left), left))).await?;
        for (record, error) in decoded.refused {
            let place = format!("{}, {}", sink.origin, record.place());
            task.reject(place, &record.value.or(record.key).unwrap_or_default(), error).await?;
        }
        if !decoded.changes.is_empty() {
            sink.write(task, &decoded.changes).await?;
        }
        left = rest;
    }
    Ok(())
}

async fn sink(client: &Client, definition: &Definition, topic: &Topic) -> Result<Sink> {
    let table = client.session.table(&definition.target).await?;
    let key = if topic.envelope == Envelope::None { Vec::new() } else { table.primary_key_positions() };
    if key.is_empty() && topic.envelope != Envelope::None {
        return Err(Error::fatal("this envelope needs a table with a PRIMARY KEY"));
    }
    if topic.select.is_some() && !topic.included.is_empty() {
        return Err(Error::fatal("a SELECT needs no INCLUDE: the table records has these columns"));
    }
    if let Some((_, missing)) = topic.included.iter().find(|(_, column)| table.column(column).is_none()) {
        return Err(Error::Fatal(format!("table {} has no column {missing:?} for INCLUDE", table.qualified_name())));
    }
    let encoding = Encoding::Json(definition.options.read_options()?.into());
    Ok(Sink {
        origin: origin(topic),
        option_name: table.name.clone(),
        table,
        key,
        encoding,
        select: topic.select.clone(),
    })
}

fn origin(topic: &Topic) -> String {
    format!("topic {}", topic.name)
}

fn task_of(partition: i32, topic: &Topic) -> u32 {
    partition.cast_unsigned() % topic.tasks.max(1)
}

impl Position {
    /// Adds the task's new partitions.
    fn follow(&mut self, cluster: &Cluster, topic: &Topic, task: &Task) -> Result<()> {
        if self.topic_id != cluster.topic_id && !self.topic_id.is_nil() {
            if !task.row.needs_resync {
                return Err(gap("it was deleted and created again").at(origin(topic)));
            }
            self.cursors.clear();
        }
        self.topic_id = cluster.topic_id;
        for partition in cluster.partitions().filter(|partition| task_of(*partition, topic) == task.row.task) {
            self.cursors.entry(partition).or_insert(Cursor::at(0));
        }
        Ok(())
    }

    /// Moves each cursor whose records are gone to the first record that it has not seen.
    async fn skip_gaps(&mut self, cluster: &mut Cluster) -> Result<()> {
        let earliest = cluster.offsets(self.cursors.keys().copied().collect(), End::Earliest).await?;
        for data in cluster.fetch(&self.cursors, true).await.all()?.iter().filter(|data| has_gap(data)) {
            let first = earliest.get(&data.partition_index).copied().unwrap_or_default();
            self.cursors.insert(data.partition_index, Cursor::at(first.max(data.diverging_epoch.end_offset)));
        }
        Ok(())
    }

    /// Returns the position after about one batch of records, these, and how many offsets follow.
    fn advance(mut self, fetched: Vec<PartitionData>) -> Result<(Self, Vec<Record>, u64)> {
        let (mut records, mut room, mut backlog) = (Vec::new(), BATCH_BYTES, 0_u64);
        for data in fetched {
            let Some(cursor) = self.cursors.get_mut(&data.partition_index) else { continue };
            let read = match has_gap(&data) {
                true => Err(gap("records have expired before they were read, or the brokers have lost some")),
                false => batch::read(&data, cursor, &mut room, &mut records),
            };
            read.map_err(|error| error.at(format!("partition {}, offset {}", data.partition_index, cursor.offset)))?;
            backlog =
                backlog.saturating_add(data.last_stable_offset.saturating_sub(cursor.offset).try_into().unwrap_or(0));
        }
        Ok((self, records, backlog))
    }
}

fn gap(reason: &str) -> Error {
    Error::Fatal(format!("{reason}: ALTER SOURCE … RESYNC goes on with the records that are there"))
}
