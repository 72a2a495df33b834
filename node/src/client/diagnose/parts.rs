//! The files of the archive, and the request for each.

use std::time::Duration;

use anyhow::anyhow;
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{SqlAnswer, SqlRequest, path};
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use super::scrub::{self, Names};

/// The gateway's error for a statement that has timed out should arrive first.
const ANSWER_TIME: Duration = Duration::from_secs(1);

pub(super) struct Part {
    pub file: &'static str,
    pub content: &'static str,
    source: Source,
}

#[derive(Clone, Copy)]
enum Source {
    Get(&'static str),
    Query(&'static str),
    Version,
    Settings,
    Metrics,
    Schema,
}

const fn part(file: &'static str, content: &'static str, source: Source) -> Part {
    Part { file, content, source }
}

const fn query(file: &'static str, content: &'static str, sql: &'static str) -> Part {
    part(file, content, Source::Query(sql))
}

/// What needs no store comes first, and then what changes quickly.
pub(super) const PARTS: &[Part] = &[
    part("metrics.txt", "the gateway's metrics", Source::Metrics),
    part("gateway.json", "the gateway's version", Source::Version),
    part("health.json", "the cluster's health", Source::Get(path::HEALTH)),
    part("cluster.json", "stores, partitions and replicas", Source::Get(path::CLUSTER)),
    part("stores.json", "the stores' disks, load and lag", Source::Get(path::STORES)),
    query("sessions.json", "sessions", "FROM raftduck.sessions"),
    query("queries.json", "running statements", "FROM raftduck.queries"),
    query("transactions.json", "open transactions", "FROM raftduck.transactions"),
    query("locks.json", "locks and waits", "FROM raftduck.locks"),
    query("statements.json", "the costliest statements", "FROM raftduck.statements ORDER BY total_ms DESC LIMIT 200"),
    query(
        "errors.json",
        "the last statements that failed",
        "FROM raftduck.query_log WHERE outcome <> 'ok' ORDER BY began DESC LIMIT 200",
    ),
    query("duckdb.json", "DuckDB's version", "SELECT version() AS version"),
    part("settings.json", "the settings of a new session", Source::Settings),
    part("schema.sql", "the definitions of tables and views", Source::Schema),
    query("table_sizes.json", "the sizes of tables", "FROM raftduck.table_sizes ORDER BY total_bytes DESC"),
    query("materialized_views.json", "the state of materialized views", "FROM raftduck.materialized_views"),
    query("sources.json", "the state of sources", "FROM raftduck.sources"),
    part("queues.json", "the state of job queues", Source::Get(path::QUEUES)),
    part("operations.json", "backups and restores", Source::Get(path::OPERATIONS)),
];

impl Part {
    pub(super) async fn fetch(&self, client: &Client, patience: Duration) -> Result<Answer, Failure> {
        match timeout(patience + ANSWER_TIME, self.request(client, patience)).await {
            Ok(answer) => answer.map_err(Failure::Error),
            Err(_) => Err(Failure::Timeout(patience)),
        }
    }

    async fn request(&self, client: &Client, patience: Duration) -> Result<Answer, ClientError> {
        let statement =
            |sql: &str| SqlRequest { timeout_ms: Some(patience.as_millis() as u64), ..SqlRequest::new(sql) };
        Ok(match self.source {
            Source::Get(path) => Answer::Json(client.json(path).await?),
            Source::Query(sql) => {
                let (answer, warnings) = client.statement_with_warnings::<SqlAnswer>(&statement(sql), None).await?;
                Answer::Rows { answer: Box::new(answer), has_warnings: !warnings.is_empty() }
            }
            Source::Version => Answer::Json(json!({"version": client.json(path::OPENAPI).await?["info"]["version"]})),
            Source::Settings => {
                let mut settings = client.query(&statement("SHOW ALL")).await?;
                // Names with a dot are those of applications, whose values policies compare with rows.
                settings.rows.retain(|row| row.first().and_then(Value::as_str).is_some_and(|name| !name.contains('.')));
                Answer::Rows { answer: Box::new(settings), has_warnings: false }
            }
            Source::Metrics => Answer::Metrics(client.metrics().await?),
            Source::Schema => {
                let schema = client.schema().await?;
                Answer::Schema(format!("{}\n{}", schema.tables, schema.views))
            }
        })
    }
}

/// A part as the gateway has sent it.
pub(super) enum Answer {
    Json(Value),
    Rows {
        answer: Box<SqlAnswer>,
        has_warnings: bool,
    },
    /// Their labels have no values from requests.
    Metrics(String),
    Schema(String),
}

impl Answer {
    pub(super) fn schema(&self) -> Option<&str> {
        if let Self::Schema(sql) = self { Some(sql) } else { None }
    }

    /// What the summary says if rows are missing. A warning's own text may quote an error.
    pub(super) fn note(&self) -> &'static str {
        match self {
            Self::Rows { has_warnings: true, .. } => " (incomplete: not all gateways or workers have reported)",
            Self::Rows { answer, .. } if answer.truncated => " (only the first rows)",
            _ => "",
        }
    }

    /// The text of its file.
    pub(super) fn scrubbed(self, names: &Names) -> String {
        let mut value = match self {
            Self::Metrics(text) => return text,
            Self::Schema(sql) => return scrub::definitions(&sql),
            Self::Json(value) => value,
            Self::Rows { answer, .. } => {
                let SqlAnswer { columns, rows, .. } = *answer;
                let fields = || columns.iter().map(|column| column.name.clone());
                rows.into_iter().map(|row| Value::Object(Map::from_iter(fields().zip(row)))).collect()
            }
        };
        scrub::json("", &mut value, names);
        format!("{value:#}\n")
    }
}

/// Why a part is missing.
pub(super) enum Failure {
    Error(ClientError),
    Timeout(Duration),
}

impl Failure {
    pub(super) fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Error(error) if error.code() == Some("unauthorized"))
    }

    /// For the archive. An error's own text may quote the gateway's URL or its answer.
    pub(super) fn reason(&self) -> String {
        match self {
            Self::Timeout(patience) => format!("no answer within {} s", patience.as_secs()),
            Self::Error(ClientError::Problem(problem)) => format!("{} (HTTP {})", problem.code, problem.status),
            Self::Error(ClientError::Unreadable { status, .. }) => format!("an unexpected answer (HTTP {status})"),
            Self::Error(ClientError::TooLong { most, .. }) => format!("more than {most} bytes"),
            Self::Error(_) => "the connection failed".to_owned(),
        }
    }

    pub(super) fn into_error(self) -> anyhow::Error {
        match self {
            Self::Error(error) => error.into(),
            Self::Timeout(patience) => anyhow!("the gateway has not answered within {} s", patience.as_secs()),
        }
    }
}
