//! Flight's calls, and the Flight SQL commands in them.

use std::sync::Arc;

use arrow::datatypes::Schema;
use arrow_flight::flight_service_server::FlightService;
use arrow_flight::sql::{
    ActionCreatePreparedStatementResult, Any, Command, DoPutPreparedStatementResult, DoPutUpdateResult, ProstMessageExt,
};
use arrow_flight::{
    Action, ActionType, Criteria, Empty, FlightData, FlightDescriptor, FlightInfo, HandshakeRequest, HandshakeResponse,
    PollInfo, PutResult, SchemaResult, Ticket,
};
use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;
use raftduck_control::{Outcome, Params};
use raftduck_rows::batch::encode_schema;
use tonic::{Request, Response, Status, Streaming};

use crate::client::{Client, Messages, count};
use crate::parameters::{self, Handle, params};
use crate::upload::{Upload, framed};
use crate::{ingest, metadata, status};

/// Decoded, a command can take many times as much.
const COMMAND_BYTES: usize = 4 << 20;

type Reply<T> = Result<Response<T>, Status>;

pub(crate) struct Service(pub Arc<Client>);

#[tonic::async_trait]
impl FlightService for Service {
    type HandshakeStream = Messages<HandshakeResponse>;
    type ListFlightsStream = Messages<FlightInfo>;
    type DoGetStream = Messages<FlightData>;
    type DoPutStream = Messages<PutResult>;
    type DoActionStream = Messages<arrow_flight::Result>;
    type ListActionsStream = Messages<ActionType>;
    type DoExchangeStream = Messages<FlightData>;

    async fn handshake(&self, _: Request<Streaming<HandshakeRequest>>) -> Reply<Self::HandshakeStream> {
        messages([HandshakeResponse::default()])
    }

    /// Runs the statement, so that a write happens once, and its errors come before any ticket.
    async fn get_flight_info(&self, request: Request<FlightDescriptor>) -> Reply<FlightInfo> {
        let (command, turn) = (command(&request.get_ref().cmd)?, self.0.turn().await?);
        let info = match statement(&command)? {
            Some(Handle { sql, values }) => match turn.run(&turn.parse(&sql)?, params(values)).await? {
                Outcome::Answer(answer) => self.0.offer(answer.schema.clone(), answer.batches())?,
                done => FlightInfo {
                    schema: encoded(&Schema::empty()),
                    total_records: count(done).await?,
                    ..FlightInfo::new()
                },
            },
            None => {
                let rows = metadata::rows(command, &turn.session.catalog().await.map_err(status::of)?.catalog)?;
                self.0.offer(rows.schema(), stream::iter([Ok(rows)]).boxed())?
            }
        };
        Ok(info.with_descriptor(request.into_inner()).into())
    }

    async fn poll_flight_info(&self, request: Request<FlightDescriptor>) -> Reply<PollInfo> {
        Ok(self.get_flight_info(request).await?.map(|info| PollInfo::new().with_info(info)))
    }

    async fn get_schema(&self, request: Request<FlightDescriptor>) -> Reply<SchemaResult> {
        let command = command(&request.get_ref().cmd)?;
        let schema = match statement(&command)? {
            Some(handle) => self.prepare(handle.sql).await?.dataset_schema,
            None => encoded(metadata::rows(command, &Default::default())?.schema_ref()),
        };
        Ok(SchemaResult { schema }.into())
    }

    async fn do_get(&self, request: Request<Ticket>) -> Reply<Self::DoGetStream> {
        self.0.fetch(&request.get_ref().ticket).map(Response::new)
    }

    async fn do_put(&self, request: Request<Streaming<FlightData>>) -> Reply<Self::DoPutStream> {
        let upload = Upload::open(request.into_inner(), self.0.reserve()?).await?;
        let record_count = match command(&upload.command)? {
            Command::CommandStatementUpdate(update) => self.update(&update.query, upload).await?,
            Command::CommandPreparedStatementUpdate(update) => {
                self.update(&decode::<Handle>(&update.prepared_statement_handle)?.sql, upload).await?
            }
            Command::CommandStatementIngest(command) => ingest::run(self.0.turn().await?, command, upload).await?,
            Command::CommandPreparedStatementQuery(query) => {
                let handle = bind(decode(&query.prepared_statement_handle)?, upload).await?;
                let result = DoPutPreparedStatementResult { prepared_statement_handle: Some(encode(&handle)) };
                return messages([PutResult { app_metadata: encode(&result) }]);
            }
            other => return Err(unsupported(other.type_url())),
        };
        messages([PutResult { app_metadata: encode(&DoPutUpdateResult { record_count }) }])
    }

    async fn do_action(&self, request: Request<Action>) -> Reply<Self::DoActionStream> {
        match command(&request.get_ref().body) {
            Ok(Command::ActionCreatePreparedStatementRequest(create)) => {
                messages([arrow_flight::Result { body: encode(&self.prepare(create.query).await?.as_any()) }])
            }
            Ok(Command::ActionClosePreparedStatementRequest(_)) => messages([]),
            _ => Err(unsupported(&request.get_ref().r#type)),
        }
    }

    async fn list_actions(&self, _: Request<Empty>) -> Reply<Self::ListActionsStream> {
        let action = |name: &str| ActionType { r#type: name.to_owned(), description: String::new() };
        messages(["CreatePreparedStatement", "ClosePreparedStatement"].map(action))
    }

    async fn list_flights(&self, _: Request<Criteria>) -> Reply<Self::ListFlightsStream> {
        messages([])
    }

    async fn do_exchange(&self, _: Request<Streaming<FlightData>>) -> Reply<Self::DoExchangeStream> {
        Err(unsupported("DoExchange"))
    }
}

impl Service {
    async fn prepare(&self, sql: String) -> Result<ActionCreatePreparedStatementResult, Status> {
        let (turn, mut prepared) = (self.0.turn().await?, ActionCreatePreparedStatementResult::default());
        // The statements of a script may need what those before them create.
        if let [statement] = turn.parse(&sql)?.as_slice() {
            let description = turn.session.describe(statement, &[]).await.map_err(status::of)?;
            let parameters = (1..).zip(description.parameters);
            let fields =
                parameters.map(|(number, kind)| metadata::field(&format!("${number}"), &kind.unwrap_or_default()));
            prepared.parameter_schema = encoded(&Schema::new(fields.collect::<Vec<_>>()));
            prepared.dataset_schema = encoded(description.schema.as_deref().unwrap_or(&Schema::empty()));
        }
        prepared.prepared_statement_handle = encode(&Handle { sql, values: Vec::new() });
        Ok(prepared)
    }

    /// Runs the statement for each row of parameters.
    async fn update(&self, sql: &str, mut upload: Upload) -> Result<i64, Status> {
        let mut turn = self.0.turn().await?;
        let (script, mut rows) = (turn.parse(sql)?, 0);
        if upload.schema.fields().is_empty() {
            return count(turn.run(&script, Params::default()).await?).await;
        }
        turn.hold_rows();
        while let Some(batch) = upload.next().await? {
            for row in 0..batch.num_rows() {
                rows += count(turn.run(&script, params(parameters::of_row(&batch, row)?)).await?).await?;
            }
        }
        turn.store_rows().await?;
        Ok(rows)
    }
}

async fn bind(handle: Handle, mut upload: Upload) -> Result<Handle, Status> {
    let mut values = None;
    while let Some(batch) = upload.next().await? {
        for row in 0..batch.num_rows() {
            if values.replace(parameters::of_row(&batch, row)?).is_some() {
                return Err(Status::invalid_argument("a query takes one row of parameters, an update any number"));
            }
        }
    }
    Ok(Handle { values: values.unwrap_or_default(), ..handle })
}

/// None for a catalog call.
fn statement(command: &Command) -> Result<Option<Handle>, Status> {
    Ok(match command {
        Command::CommandStatementQuery(query) => Some(Handle { sql: query.query.clone(), values: Vec::new() }),
        Command::CommandPreparedStatementQuery(query) => Some(decode(&query.prepared_statement_handle)?),
        _ => None,
    })
}

fn command(bytes: &[u8]) -> Result<Command, Status> {
    decode::<Any>(bytes)?.try_into().map_err(status::invalid)
}

fn decode<T: Message + Default>(bytes: &[u8]) -> Result<T, Status> {
    if bytes.len() > COMMAND_BYTES {
        return Err(Status::resource_exhausted(format!("a statement and its parameters exceed {COMMAND_BYTES} bytes")));
    }
    T::decode(bytes).map_err(status::invalid)
}

fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn encoded(schema: &Schema) -> Bytes {
    framed(&encode_schema(schema), &[])
}

fn messages<T: Send + 'static, const N: usize>(all: [T; N]) -> Reply<Messages<T>> {
    Ok(Response::new(stream::iter(all).map(Ok).boxed()))
}

fn unsupported(what: &str) -> Status {
    Status::unimplemented(format!("{what:.100} is not supported"))
}
