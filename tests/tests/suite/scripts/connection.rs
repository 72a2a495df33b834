//! A client of each protocol, which gives results as the text that scripts expect.

use std::io;

use anyhow::{Context, Result, anyhow};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use arrow_flight::error::FlightError;
use arrow_flight::sql::client::FlightSqlServiceClient;
use futures::TryStreamExt;
use raftduck_tests::cluster::Cluster;
use raftduck_tests::launch::TOKEN;
use raftduck_wire::client::Client;
use raftduck_wire::http::{Partial, SqlRequest};
use serde_json::Value;
use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType};
use tokio_postgres::{NoTls, SimpleQueryMessage};
use tonic::transport::Channel;

type Output = DBOutput<DefaultColumnType>;

const NULL: &str = "NULL";

#[derive(Clone, Copy)]
pub(super) enum Protocol {
    Http,
    Postgres,
    Flight,
}

pub(super) enum Connection {
    Http(Box<Client>),
    Postgres(Box<tokio_postgres::Client>),
    Flight(Box<FlightSqlServiceClient<Channel>>),
}

impl Connection {
    pub(super) async fn open(cluster: &Cluster, protocol: Protocol) -> io::Result<Self> {
        Self::connect(cluster, protocol).await.map_err(io::Error::other)
    }

    async fn connect(cluster: &Cluster, protocol: Protocol) -> Result<Self> {
        Ok(match protocol {
            Protocol::Http => Self::Http(cluster.retrying_client()?.into()),
            Protocol::Postgres => {
                let url = format!("postgres://scripts:{TOKEN}@{}/raftduck", cluster.postgres_address(0));
                let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
                tokio::spawn(connection);
                Self::Postgres(client.into())
            }
            Protocol::Flight => {
                let channel = Channel::from_shared(format!("http://{}", cluster.flight_address(0)))?.connect().await?;
                let mut client = FlightSqlServiceClient::new(channel);
                client.set_token(TOKEN.to_owned());
                Self::Flight(client.into())
            }
        })
    }
}

#[tonic::async_trait]
impl AsyncDB for Connection {
    type Error = io::Error;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> io::Result<Output> {
        let output = match self {
            Self::Http(client) => http(client, sql).await,
            Self::Postgres(client) => postgres(client, sql).await,
            Self::Flight(client) => flight(client, sql).await.map_err(|error| match error.downcast_ref() {
                Some(FlightError::Tonic(status)) => anyhow!("{}", status.message()),
                _ => error,
            }),
        };
        output.map_err(|error| io::Error::other(format!("{error:#}")))
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        match self {
            Self::Http(_) => "http",
            Self::Postgres(_) => "postgres",
            Self::Flight(_) => "flight",
        }
    }
}

fn rows(mut rows: Vec<Vec<String>>) -> Output {
    rows.iter_mut().flatten().filter(|value| value.is_empty()).for_each(|value| value.push_str("(empty)"));
    DBOutput::Rows { types: vec![DefaultColumnType::Any; rows.first().map_or(0, Vec::len)], rows }
}

async fn http(client: &Client, sql: &str) -> Result<Output> {
    let request = SqlRequest { partial: Some(Partial::Deny), ..SqlRequest::new(sql) };
    let response: Value = client.statement(&request, None).await?;
    let text = |value: &Value| match value {
        Value::Null => NULL.to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    Ok(match &response["rows"] {
        Value::Array(all) => {
            rows(all.iter().filter_map(Value::as_array).map(|row| row.iter().map(text).collect()).collect())
        }
        count => DBOutput::StatementComplete(count.as_u64().unwrap_or_default()),
    })
}

/// The result of the text's last statement.
async fn postgres(client: &tokio_postgres::Client, sql: &str) -> Result<Output> {
    let (mut output, mut received) = (DBOutput::StatementComplete(0), None::<Vec<Vec<String>>>);
    for message in client.simple_query(sql).await? {
        match message {
            SimpleQueryMessage::RowDescription(_) => received = Some(Vec::new()),
            SimpleQueryMessage::Row(row) => {
                let values = (0..row.len()).map(|column| row.get(column).unwrap_or(NULL).to_owned());
                received.get_or_insert_default().push(values.collect());
            }
            SimpleQueryMessage::CommandComplete(count) => {
                output = received.take().map_or(DBOutput::StatementComplete(count), rows);
            }
            _ => {}
        }
    }
    Ok(output)
}

async fn flight(client: &mut FlightSqlServiceClient<Channel>, sql: &str) -> Result<Output> {
    let mut info = client.execute(sql.to_owned(), None).await?;
    let Some(endpoint) = info.endpoint.pop() else {
        return Ok(DBOutput::StatementComplete(info.total_records.try_into().unwrap_or_default()));
    };
    let mut batches = client.do_get(endpoint.ticket.context("no ticket")?).await?;
    let (options, mut all) = (FormatOptions::default().with_null(NULL), Vec::new());
    while let Some(batch) = batches.try_next().await? {
        let columns = batch.columns().iter().map(|column| ArrayFormatter::try_new(column, &options));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        all.extend(
            (0..batch.num_rows()).map(|row| columns.iter().map(|column| column.value(row).to_string()).collect()),
        );
    }
    Ok(rows(all))
}
