//! Sends statements to a gateway.

use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{ColumnInfo, Partial, Problem, SqlRequest, media};
use serde::Deserialize;
use serde_yaml::Value;

use super::compare::Answer;
use super::value::{Type, text};

const TIME: Duration = Duration::from_secs(60);

/// The gateway to which all statements go.
pub(crate) struct Gateway(pub Client);

#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    columns: Vec<ColumnInfo>,
    #[serde(default)]
    rows: Vec<Vec<Value>>,
    #[serde(default)]
    truncated: bool,
}

impl Gateway {
    async fn send(&self, sql: &str, rows: Option<u64>) -> Result<Result<Bytes, Problem>> {
        let request = SqlRequest {
            partial: Some(Partial::Deny),
            max_rows: rows,
            timeout_ms: Some(TIME.as_millis() as u64),
            ..SqlRequest::new(sql)
        };
        match self.0.bytes(&request, media::JSON).await {
            Ok(answer) => Ok(Ok(answer)),
            Err(ClientError::Problem(problem)) => Ok(Err(*problem)),
            Err(error) => Err(error).with_context(|| format!("no answer to {sql}")),
        }
    }

    async fn rows(&self, sql: &str, rows: Option<u64>) -> Result<Result<Body, Problem>> {
        match self.send(sql, rows).await? {
            Ok(text) => Ok(Ok(serde_json::from_slice(&text).with_context(|| format!("the answer to {sql}"))?)),
            Err(problem) => Ok(Err(problem)),
        }
    }

    /// Runs a statement that returns no rows.
    pub(crate) async fn run(&self, sql: &str) -> Result<Result<(), Problem>> {
        Ok(self.send(sql, None).await?.map(drop))
    }

    /// Runs a query. None if it has too many rows for one response.
    pub(crate) async fn ask(&self, sql: &str) -> Result<Result<Option<Answer>, Problem>> {
        Ok(self.rows(sql, None).await?.map(|body| {
            let types: Vec<Type> = body.columns.iter().map(|column| Type::parse(&column.kind)).collect();
            let rows = body.rows.iter().flat_map(|row| row.iter().zip(&types));
            let values = rows.map(|(value, kind)| text(value, kind)).collect();
            (!body.truncated).then_some(Answer { types, values })
        }))
    }

    pub(crate) async fn columns(&self, sql: &str) -> Result<Result<Vec<String>, Problem>> {
        Ok(self.rows(sql, Some(1)).await?.map(|body| body.columns.into_iter().map(|column| column.name).collect()))
    }

    pub(crate) async fn tables(&self) -> Result<Vec<String>> {
        let answer = self.ask("SHOW TABLES").await?.map_err(|problem| anyhow::anyhow!("{problem:?}"))?;
        let answer = answer.context("there are too many tables")?;
        Ok(answer.values.chunks(answer.types.len().max(1)).filter_map(|row| row.first().cloned()).collect())
    }
}
