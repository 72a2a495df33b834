//! The record batches of a `DoPut`. Arrow's own decoder trusts the lengths in a message, so ours reads them.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use arrow::ipc::{MessageHeader, root_as_message};
use arrow_flight::FlightData;
use bytes::Bytes;
use raftduck_formats::MemoryReserver;
use raftduck_rows::batch::{self, Dictionaries};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use crate::{MESSAGE_BYTES, status};

/// How long a client may take for a message.
const MESSAGE_TIME: Duration = Duration::from_secs(120);

pub(crate) struct Upload {
    pub command: Bytes,
    /// Empty if the call has only a command.
    pub schema: SchemaRef,
    messages: Streaming<FlightData>,
    dictionaries: Dictionaries,
    reserve: MemoryReserver,
}

impl Upload {
    pub(crate) async fn open(mut messages: Streaming<FlightData>, reserve: MemoryReserver) -> Result<Self, Status> {
        let FlightData { flight_descriptor, mut data_header, .. } = receive(&mut messages).await?.unwrap_or_default();
        let command = flight_descriptor.ok_or_else(|| Status::invalid_argument("the call has no command"))?.cmd;
        if data_header.is_empty() {
            data_header = receive(&mut messages).await?.unwrap_or_default().data_header;
        }
        let schema = match data_header.as_ref() {
            [] => Arc::new(Schema::empty()),
            header => batch::decode_schema(header).map_err(status::invalid)?,
        };
        Ok(Self { command, schema, messages, dictionaries: Dictionaries::new(), reserve })
    }

    pub(crate) async fn next(&mut self) -> Result<Option<RecordBatch>, Status> {
        while let Some(FlightData { data_header, data_body, .. }) = receive(&mut self.messages).await? {
            if data_header.is_empty() {
                continue;
            }
            let message = framed(&data_header, &data_body);
            let held: usize = self.dictionaries.values().map(|values| values.get_array_memory_size()).sum();
            let limit = MESSAGE_BYTES.saturating_sub(held);
            if root_as_message(&data_header).is_ok_and(|header| header.header_type() == MessageHeader::DictionaryBatch)
            {
                batch::decode_dictionary(message, &self.schema, &mut self.dictionaries, limit)
                    .map_err(status::invalid)?;
                continue;
            }
            (self.reserve)(held + batch::unpacked_bytes(&message).map_err(status::invalid)?)
                .map_err(status::no_memory)?;
            return batch::decode_within(message, &self.schema, &self.dictionaries, limit)
                .map(Some)
                .map_err(status::invalid);
        }
        Ok(None)
    }
}

async fn receive(messages: &mut Streaming<FlightData>) -> Result<Option<FlightData>, Status> {
    let message = timeout(MESSAGE_TIME, messages.message()).await;
    message.map_err(|_| Status::deadline_exceeded(format!("no message came for {MESSAGE_TIME:?}")))?
}

/// A message as an Arrow IPC stream has it.
pub(crate) fn framed(header: &[u8], body: &[u8]) -> Bytes {
    let length = header.len().next_multiple_of(8);
    [&[0xff; 4], &(length as u32).to_le_bytes(), header, &[0; 8][..length - header.len()], body].concat().into()
}
