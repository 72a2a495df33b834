//! Flight's calls, and the Flight SQL commands in them.

use std::task::Poll;

use arrow::datatypes::{DataType, Field, Schema};
use arrow_flight::flight_service_server::FlightService;
use arrow_flight::sql::{
    ActionCreatePreparedStatementResult, Any, Command, DoPutPreparedStatementResult, DoPutUpdateResult, ProstMessageExt,
};
use arrow_flight::{
    Action, ActionType, Criteria, Empty, FlightData, FlightDescriptor, FlightInfo, HandshakeRequest, HandshakeResponse,
    PollInfo, PutResult, SchemaResult, Ticket,
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use prost::Message;
use raftduck_control::{Description, Options, Outcome, Params, Statement};
use raftduck_rows::batch::encode_schema;
use tonic::{Request, Response, Status, Streaming};

use crate::client::Client;
use crate::parameters::{self, Handle, params};
use crate::tickets::{Query, Redeemed, Rows};
use crate::turn::{Turn, count};
use crate::upload::{Upload, framed};
use crate::{Messages, ingest, metadata, status};

/// Decoded, a command can take many times as much.
const COMMAND_BYTES: usize = 4 << 20;

const CLOSE_SESSION: &str = "CloseSession";
/// An encoded `CloseSessionResult` with the status `CLOSED`. Arrow's crate lacks the message.
const SESSION_CLOSED: &[u8] = &[0x08, 0x01];

type Reply<T> = Result<Response<T>, Status>;

pub(crate) struct Service(pub Client);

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
        let (command, mut turn) = (command(&request.get_ref().cmd)?, Turn::take(&self.0).await?);
        let (rows, query) = match statement(&command)? {
            Some(Handle { sql, values }) => {
                let script = turn.parse(&sql)?;
                let answer = match turn.run(&script, params(values.clone())).await? {
                    Outcome::Answer(answer) => answer,
                    done => {
                        let (schema, total_records) = (encoded(&Schema::empty()), count(done).await?);
                        let info = FlightInfo { schema, total_records, ..FlightInfo::new() };
                        return Ok(info.with_descriptor(request.into_inner()).into());
                    }
                };
                let query = script.last().filter(|last| last.is_query()).zip(turn.session.portable_settings());
                let query = query
                    .map(|(last, settings)| Query { handle: Handle { sql: last.sql().to_owned(), values }, settings });
                (Rows::new(answer.schema.clone(), answer.batches()), query)
            }
            None => {
                let rows = metadata::rows(command, &turn.session.catalog().await.map_err(status::of)?.catalog)?;
                (Rows::new(rows.schema(), stream::iter([Ok(rows)]).boxed()), None)
            }
        };
        drop(turn);
        let Client { server, bearer, connection, .. } = &self.0;
        let info = server.tickets.issue(bearer.caller, rows, query, connection.is_some()).await?;
        Ok(info.with_descriptor(request.into_inner()).into())
    }

    async fn poll_flight_info(&self, request: Request<FlightDescriptor>) -> Reply<PollInfo> {
        Ok(self.get_flight_info(request).await?.map(|info| PollInfo::new().with_info(info)))
    }

    async fn get_schema(&self, request: Request<FlightDescriptor>) -> Reply<SchemaResult> {
        let command = command(&request.get_ref().cmd)?;
        let schema = match statement(&command)? {
            Some(handle) => encoded(self.describe(&handle.sql).await?.0.schema.as_deref().unwrap_or(&Schema::empty())),
            None => encoded(metadata::rows(command, &Default::default())?.schema_ref()),
        };
        Ok(SchemaResult { schema }.into())
    }

    async fn do_get(&self, request: Request<Ticket>) -> Reply<Self::DoGetStream> {
        let Client { server, bearer, .. } = &self.0;
        let redeemed = server.tickets.redeem(bearer.caller, request.into_inner().ticket)?;
        let mut rows = match redeemed {
            Redeemed::Rows(rows) => rows,
            Redeemed::Query(query) => self.run_again(query).await?.messages,
        };
        let mut removed = server.gateway.until_removed(bearer.clone()).boxed().fuse();
        let rows = stream::poll_fn(move |context| match removed.poll_unpin(context) {
            Poll::Ready(()) => Poll::Ready(Some(Err(status::token_removed()))),
            Poll::Pending => rows.poll_next_unpin(context),
        });
        Ok(Response::new(rows.boxed()))
    }

    async fn do_put(&self, request: Request<Streaming<FlightData>>) -> Reply<Self::DoPutStream> {
        let upload = Upload::open(request.into_inner(), self.0.reserve()?).await?;
        let record_count = match command(&upload.command)? {
            Command::CommandStatementUpdate(update) => self.update(&update.query, upload).await?,
            Command::CommandPreparedStatementUpdate(update) => {
                self.update(&decode::<Handle>(&update.prepared_statement_handle)?.sql, upload).await?
            }
            Command::CommandStatementIngest(command) => {
                ingest::run(Turn::take(&self.0).await?, command, upload).await?
            }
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
        if request.get_ref().r#type == CLOSE_SESSION {
            Turn::close(&self.0).await?;
            return messages([arrow_flight::Result { body: Bytes::from_static(SESSION_CLOSED) }]);
        }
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
        messages(["CreatePreparedStatement", "ClosePreparedStatement", CLOSE_SESSION].map(action))
    }

    async fn list_flights(&self, _: Request<Criteria>) -> Reply<Self::ListFlightsStream> {
        messages([])
    }

    async fn do_exchange(&self, _: Request<Streaming<FlightData>>) -> Reply<Self::DoExchangeStream> {
        Err(unsupported("DoExchange"))
    }
}

impl Service {
    /// Describes the last statement, and says whether it returns rows.
    async fn describe(&self, sql: &str) -> Result<(Description, bool), Status> {
        let turn = Turn::take(&self.0).await?;
        let script = turn.parse(sql)?;
        let description = match script.as_slice() {
            [statement] => turn.session.describe(statement, &[]).await.map_err(status::of)?,
            script => turn.session.describe_script(script).await.unwrap_or_else(|| Description {
                parameters: vec![None; script.last().map_or(0, Statement::parameter_count)],
                schema: None,
            }),
        };
        Ok((description, script.last().is_some_and(Statement::returns_rows)))
    }

    async fn prepare(&self, sql: String) -> Result<ActionCreatePreparedStatementResult, Status> {
        let (Description { parameters, schema }, returns_rows) = self.describe(&sql).await?;
        let parameter =
            |(number, kind): (usize, Option<String>)| metadata::field(&format!("${number}"), &kind.unwrap_or_default());
        // JDBC runs a statement without columns as an update. It takes the true columns from the result.
        let unknown = Schema::new(Vec::from_iter(returns_rows.then(|| Field::new("unknown", DataType::Null, true))));
        Ok(ActionCreatePreparedStatementResult {
            parameter_schema: encoded(&Schema::new((1..).zip(parameters).map(parameter).collect::<Vec<_>>())),
            dataset_schema: encoded(schema.as_deref().unwrap_or(&unknown)),
            prepared_statement_handle: encode(&Handle { sql, values: Vec::new() }),
        })
    }

    /// Runs the query of a ticket whose result does not wait here.
    async fn run_again(&self, Query { handle, settings }: Query) -> Result<Rows, Status> {
        let (session, statement) = (self.0.new_session()?, Statement::parse(&handle.sql).map_err(status::of)?);
        session.apply_settings(&settings).map_err(status::of)?;
        if statement.is_query()
            && let Outcome::Answer(answer) =
                session.execute(&statement, params(handle.values), Options::default()).await.map_err(status::of)?
        {
            return Ok(Rows::new(answer.schema.clone(), answer.batches()));
        }
        Err(Status::invalid_argument("the ticket holds no query"))
    }

    /// Runs the statement for each row of parameters.
    async fn update(&self, sql: &str, mut upload: Upload) -> Result<i64, Status> {
        let mut turn = Turn::take(&self.0).await?;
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
