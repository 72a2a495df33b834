//! Results between the `GetFlightInfo` that runs a statement and the `DoGet`, which may reach another gateway.
//!
//! A small result travels in its ticket. A large one waits in the gateway that has begun it, and its ticket holds the
//! query, if another gateway can run that instead.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::{FlightData, FlightEndpoint, FlightInfo};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use prost::Message;
use raftduck_control::{Caller, Problem};
use tonic::Status;
use uuid::Uuid;

use crate::parameters::Handle;
use crate::sessions::Settings;
use crate::{Messages, status};

/// How many results of a token wait for their `DoGet`, and for how long. Each holds a running query.
const PENDING_RESULTS: usize = 256;
const TICKET_TIME: Duration = Duration::from_secs(30);
/// The same behind a proxy, for a query that can run again: its `DoGet` has probably gone to another gateway.
const PROXIED_TICKET_TIME: Duration = Duration::from_secs(2);
/// The most that a ticket holds of a result, and of a query.
const INLINE_BYTES: usize = 64 << 10;
const QUERY_BYTES: usize = 256 << 10;

#[derive(Message)]
struct Ticket {
    /// The encoded messages of a whole result.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    messages: Vec<Bytes>,
    /// Or else the id of a waiting one.
    #[prost(bytes = "bytes", tag = "2")]
    id: Bytes,
    #[prost(message, optional, tag = "3")]
    query: Option<Query>,
}

/// A statement that changes nothing, with all the state that it depends on.
#[derive(Message)]
pub(crate) struct Query {
    #[prost(message, required, tag = "1")]
    pub handle: Handle,
    #[prost(btree_map = "string, string", tag = "2")]
    pub settings: Settings,
}

pub(crate) struct Rows {
    schema: SchemaRef,
    pub messages: Messages<FlightData>,
}

impl Rows {
    pub(crate) fn new(schema: SchemaRef, batches: BoxStream<'static, Result<RecordBatch, Problem>>) -> Self {
        let batches = batches.map_err(|problem| status::of(problem).into());
        let encoder = FlightDataEncoderBuilder::new().with_schema(schema.clone()).build(batches);
        // The encoder unpacks dictionaries, and clients compare the two schemas.
        Self { schema: encoder.known_schema().unwrap_or(schema), messages: encoder.err_into().fuse().boxed() }
    }
}

pub(crate) enum Redeemed {
    Rows(Messages<FlightData>),
    Query(Query),
}

struct Pending {
    id: Bytes,
    messages: Messages<FlightData>,
    expires: Instant,
}

#[derive(Default)]
pub(crate) struct Tickets(Mutex<HashMap<Caller, VecDeque<Pending>>>);

impl Tickets {
    /// Says how to fetch a result. `query` gives it again.
    pub(crate) async fn issue(
        &self,
        caller: Caller,
        Rows { schema, mut messages }: Rows,
        query: Option<Query>,
        is_direct: bool,
    ) -> Result<FlightInfo, Status> {
        let info = FlightInfo::new().try_with_schema(&schema).map_err(status::invalid)?.with_ordered(true);
        let offer = |ticket: Ticket| {
            info.with_endpoint(FlightEndpoint::new().with_ticket(arrow_flight::Ticket::new(ticket.encode_to_vec())))
        };
        let query = query.filter(|query| query.encoded_len() <= QUERY_BYTES);
        let (mut first, mut bytes) = (Vec::new(), 0);
        // A direct client comes back here, so it need not wait for rows.
        while bytes <= INLINE_BYTES && !(is_direct && query.is_some()) {
            let Some(message) = messages.try_next().await? else {
                let messages = first.iter().map(|message: &FlightData| message.encode_to_vec().into()).collect();
                return Ok(offer(Ticket { messages, ..Ticket::default() }));
            };
            bytes += message.encoded_len();
            first.push(message);
        }
        let id = Bytes::copy_from_slice(Uuid::new_v4().as_bytes());
        let expires = Instant::now() + if query.is_some() && !is_direct { PROXIED_TICKET_TIME } else { TICKET_TIME };
        let mut all = self.0.lock();
        let pending = all.entry(caller).or_default();
        if pending.len() == PENDING_RESULTS {
            pending.pop_front();
        }
        let messages = stream::iter(first).map(Ok).chain(messages).boxed();
        pending.push_back(Pending { id: id.clone(), messages, expires });
        Ok(offer(Ticket { messages: Vec::new(), id, query }))
    }

    pub(crate) fn redeem(&self, caller: Caller, ticket: Bytes) -> Result<Redeemed, Status> {
        let is_plausible = ticket.len() <= QUERY_BYTES + INLINE_BYTES;
        let Ticket { messages, id, query } =
            is_plausible.then(|| Ticket::decode(ticket).ok()).flatten().unwrap_or_default();
        if !messages.is_empty() {
            let messages = stream::iter(messages).map(|message| FlightData::decode(message).map_err(status::invalid));
            return Ok(Redeemed::Rows(messages.boxed()));
        }
        let waiting = self.0.lock().get_mut(&caller).and_then(|pending| {
            let position = pending.iter().position(|pending| pending.id == id)?;
            pending.remove(position)
        });
        waiting.map(|found| Redeemed::Rows(found.messages)).or(query.map(Redeemed::Query)).ok_or_else(|| {
            Status::not_found(format!(
                "this ticket is valid once, for {TICKET_TIME:?}, on the gateway that has run its statement"
            ))
        })
    }

    /// Ends the queries whose results nobody has fetched in time.
    pub(crate) fn sweep(&self, now: Instant) {
        self.0.lock().retain(|_, pending| {
            pending.retain(|pending| pending.expires > now);
            !pending.is_empty()
        });
    }
}
