//! Sends a query's rows to the stores that take part in an exchange, instead of returning them.

use std::num::NonZeroU32;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use arrow::array::UInt32Array;
use arrow::compute::take_record_batch;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::BoxStream;
use raftduck_model::{PartitionId, StoreId};
use raftduck_rows::batch::{decode, decode_schema, encode};
use raftduck_rows::keys::rows_by_hash;
use raftduck_wire::proto::store::query_error::{Code, Resource};
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{DeliverRequest, Delivery, QueryEnd, QueryFrame};
use tokio::task::spawn_blocking;

use super::{failure, frame};
use crate::store::Store;

/// Rows are sent once there are this many bytes for all receivers together. An answer's batches unpack to no more,
/// unless a single row is longer. So a message has twice as much at most.
const MESSAGE_BYTES: usize = 4 << 20;
/// The least for one of many receivers.
const MIN_MESSAGE_BYTES: usize = 64 << 10;

/// The rows that one store gets.
struct Receiver {
    store: StoreId,
    rows: Vec<Bytes>,
    bytes: usize,
    /// The number of messages that were sent.
    sent: u32,
}

struct Sender {
    own: Arc<Store>,
    delivery: Delivery,
    receivers: Vec<Receiver>,
    delivered: u64,
}

/// Sends all rows of an answer as `delivery` says. Returns the answer without them.
pub(crate) async fn deliver(
    own: Arc<Store>,
    delivery: Delivery,
    frames: BoxStream<'static, QueryFrame>,
) -> Vec<QueryFrame> {
    let failed =
        |error: anyhow::Error| vec![Frame::Error(failure(Code::Resources, Resource::Unknown, &format!("{error:#}")))];
    deliver_all(own, delivery, frames).await.unwrap_or_else(failed).into_iter().map(frame).collect()
}

async fn deliver_all(
    own: Arc<Store>,
    delivery: Delivery,
    mut frames: BoxStream<'static, QueryFrame>,
) -> anyhow::Result<Vec<Frame>> {
    let receiver = |store: &String| -> anyhow::Result<Receiver> {
        let store = store.parse().map_err(|_| anyhow!("{store:?} is no store"))?;
        Ok(Receiver { store, rows: Vec::new(), bytes: 0, sent: 0 })
    };
    let receivers = delivery.stores.iter().map(receiver).collect::<anyhow::Result<_>>()?;
    let mut sender = Sender { own, delivery, receivers, delivered: 0 };
    let mut start = None;
    while let Some(QueryFrame { frame: Some(content) }) = frames.next().await {
        match content {
            Frame::Start(first) => start = Some((decode_schema(&first.schema)?, first)),
            Frame::Batch(rows) => {
                let (schema, _) = start.as_ref().context("the result has no schema")?;
                sender.add(rows, schema.clone()).await?;
            }
            Frame::End(end) => {
                sender.send(true).await?;
                let end = QueryEnd { bytes_delivered: sender.delivered, ..end };
                return Ok(start.into_iter().map(|(_, start)| Frame::Start(start)).chain([Frame::End(end)]).collect());
            }
            Frame::Error(error) => return Ok(vec![Frame::Error(error)]),
        }
    }
    bail!("the result has no end")
}

impl Sender {
    async fn add(&mut self, rows: Bytes, schema: SchemaRef) -> anyhow::Result<()> {
        let column = self.delivery.column;
        let count = NonZeroU32::new(self.receivers.len() as u32).context("no store gets the rows")?;
        // This takes milliseconds, for which heartbeats would have to wait.
        for (place, rows) in spawn_blocking(move || shares(rows, &schema, column, count)).await?? {
            let receiver = self.receivers.get_mut(place).context("a store is missing")?;
            receiver.bytes += rows.len();
            receiver.rows.push(rows);
        }
        self.send(false).await
    }

    /// Sends the rows of all receivers for which there are enough, or of all receivers if these rows are the `last`.
    async fn send(&mut self, last: bool) -> anyhow::Result<()> {
        let enough = (MESSAGE_BYTES / self.receivers.len().max(1)).max(MIN_MESSAGE_BYTES);
        let Self { own, delivery, receivers, delivered } = self;
        let (own, delivery): (&Store, &Delivery) = (own, delivery);
        let sending = receivers.iter_mut().filter(|receiver| last || receiver.bytes >= enough).map(|receiver| {
            *delivered += receiver.bytes as u64;
            let request = DeliverRequest {
                exchange: delivery.exchange.clone(),
                table: delivery.table,
                sender: own.member.store.to_string(),
                ordinal: receiver.sent,
                rows: std::mem::take(&mut receiver.rows),
                last,
            };
            (receiver.bytes, receiver.sent) = (0, receiver.sent + 1);
            send_to(own, receiver.store, request)
        });
        try_join_all(sending).await.map(drop)
    }
}

async fn send_to(own: &Store, store: StoreId, request: DeliverRequest) -> anyhow::Result<()> {
    let sent = if store == own.member.store {
        own.exchanges.take(request).await
    } else {
        own.member.directory.client(store)?.deliver(request).await.map(drop)
    };
    sent.map_err(|status| anyhow!("store {store} took no rows: {}", status.message()))
}

/// The rows of a batch for each of `count` receivers, by the receiver's place. The hash of `column` selects the
/// receiver. Without a column, each one gets all rows.
fn shares(
    rows: Bytes,
    schema: &SchemaRef,
    column: Option<u32>,
    count: NonZeroU32,
) -> anyhow::Result<Vec<(usize, Bytes)>> {
    let Some(column) = column else {
        return Ok((0..count.get() as usize).map(|place| (place, rows.clone())).collect());
    };
    let rows = decode(rows, schema)?;
    let column = rows.columns().get(column as usize).context("the result lacks the column that distributes it")?;
    let shares = rows_by_hash(column.as_ref(), count.into()).context("a column of this type cannot distribute rows")?;
    let share = |(partition, share): (PartitionId, Vec<u32>)| -> anyhow::Result<(usize, Bytes)> {
        // Partitions are numbered from 1.
        Ok((partition.0 as usize - 1, encode(&take_record_batch(&rows, &UInt32Array::from(share))?)?))
    };
    shares.into_iter().map(share).collect()
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, AsArray, Int16Array, Int64Array, RecordBatch, StringArray};
    use arrow::datatypes::Int64Type;
    use raftduck_rows::batch::{Pieces, row_count};

    use super::*;

    /// The rows for each of three stores, as they come from a query.
    fn three_shares(rows: &RecordBatch, column: Option<u32>) -> Vec<(usize, Bytes)> {
        let count = NonZeroU32::new(3).unwrap();
        Pieces::of(rows).flat_map(|piece| shares(piece.unwrap(), &rows.schema(), column, count).unwrap()).collect()
    }

    #[test]
    fn equal_integers_of_any_width_go_to_the_same_store() {
        let small = Int16Array::from_iter((0..90_i16).map(|key| (key % 9 > 0).then_some(key)));
        let large = Int64Array::from_iter(small.iter().map(|key| key.map(i64::from)));
        let columns = [("small", Arc::new(small) as ArrayRef), ("large", Arc::new(large) as ArrayRef)];
        let rows = RecordBatch::try_from_iter(columns).unwrap();
        let shares = three_shares(&rows, Some(0));
        assert_eq!(shares, three_shares(&rows, Some(1)));
        let keys = |(_, share): &(usize, Bytes)| -> Vec<Option<i64>> {
            let share = decode(share.clone(), &rows.schema()).unwrap();
            share.column(1).as_primitive::<Int64Type>().iter().collect()
        };
        let keys: Vec<_> = shares.iter().map(keys).collect();
        assert_eq!(keys.iter().map(Vec::len).sum::<usize>(), 90);
        assert_eq!(keys.iter().filter(|keys| keys.contains(&None)).count(), 1, "NULL is a key like any other");
    }

    #[test]
    fn long_rows_fit_into_messages() {
        let digits = |row: u64| (0..4_000).map(move |at| (4_000 * row + at).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let texts = (0..400).map(|row| digits(row).map(|number| number.to_string()).collect::<String>());
        let columns = [
            ("key", Arc::new(Int64Array::from_iter_values(0..400)) as ArrayRef),
            ("text", Arc::new(StringArray::from_iter_values(texts)) as ArrayRef),
        ];
        let rows = RecordBatch::try_from_iter(columns).unwrap();
        assert!(encode(&rows).unwrap().len() > 2 * MESSAGE_BYTES);
        for (column, copies) in [(None, 3), (Some(0), 1)] {
            let shares = three_shares(&rows, column);
            assert!(shares.iter().all(|(_, share)| share.len() <= MESSAGE_BYTES));
            let sent: u64 = shares.iter().map(|(_, share)| row_count(share).unwrap()).sum();
            assert_eq!(sent, copies * 400);
        }
    }
}
