//! What CREATE SOURCE declares. It is stored as JSON: add fields, and never rename one.

use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};
use raftduck_formats::ReadOptions;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The options that are not about how records or files are read.
const OWN_OPTIONS: [&str; 5] = ["key_format", "on_error", "poll_interval", "text_column", "verify_interval"];

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Definition {
    pub upstream: Upstream,
    /// A schema for PostgreSQL. Otherwise the parts of a table's name.
    pub target: Vec<String>,
    pub options: Options,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub(crate) enum Upstream {
    Kafka(Topic),
    Postgres(Publication),
    Files { path: String },
}

impl Upstream {
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Kafka(_) => "kafka",
            Self::Postgres(_) => "postgres",
            Self::Files { .. } => "files",
        }
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Publication {
    pub connection: String,
    pub name: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Topic {
    pub connection: String,
    pub name: String,
    pub starts_at_end: bool,
    /// Task `n` reads the partitions that leave the remainder `n`. It is 0 until it is chosen.
    pub tasks: u32,
    pub format: Format,
    pub envelope: Envelope,
    /// Each with the column that gets it.
    pub included: Vec<(Metadata, String)>,
    /// A query over the table `records`.
    pub select: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    #[default]
    Json,
    Avro,
    Protobuf,
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Envelope {
    #[default]
    None,
    Upsert,
    Debezium,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Metadata {
    Key,
    Timestamp,
    Partition,
    Offset,
}

impl Metadata {
    pub(crate) const ALL: [(&str, Self); 4] =
        [("key", Self::Key), ("timestamp", Self::Timestamp), ("partition", Self::Partition), ("offset", Self::Offset)];
}

/// The names and values after WITH. Some names may be repeated.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Options(pub Vec<(String, String)>);

impl Options {
    pub(crate) fn all<'a>(&'a self, wanted: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }

    pub(crate) fn skips_errors(&self) -> bool {
        self.all("on_error").last() == Some("skip")
    }

    pub(crate) fn poll_interval(&self) -> Result<Duration> {
        let Some(text) = self.all("poll_interval").last() else { return Ok(DEFAULT_POLL_INTERVAL) };
        let interval = text.parse::<SignedDuration>().ok().filter(|it| (1..=86_400).contains(&it.as_secs()));
        interval.map(SignedDuration::unsigned_abs).ok_or_else(|| Error::fatal("poll_interval is from '1s' to '24h'"))
    }

    pub(crate) fn verify_interval(&self) -> Result<Option<Duration>> {
        let Some(text) = self.all("verify_interval").last() else { return Ok(None) };
        let days = SpanRelativeTo::days_are_24_hours();
        let interval = text.parse::<Span>().and_then(|span| span.to_duration(days)).ok().filter(|it| it.as_secs() > 0);
        let wrong = || Error::fatal("verify_interval is a time such as '6h' or '7 days', of at least '1s'");
        interval.map(|it| Some(it.unsigned_abs())).ok_or_else(wrong)
    }

    /// Those that `raftduck ingest` has too.
    pub(crate) fn of_reader(&self) -> impl Iterator<Item = &(String, String)> {
        self.0.iter().filter(|(name, _)| !OWN_OPTIONS.contains(&name.as_str()))
    }

    pub(crate) fn read_options(&self) -> Result<ReadOptions> {
        let mut options = ReadOptions::default();
        self.of_reader().try_for_each(|(name, value)| options.set(name, value)).map_err(Error::fatal)?;
        Ok(options)
    }
}

impl Definition {
    pub(crate) fn check_options(&self) -> Result<()> {
        for (name, value) in &self.options.0 {
            match (name.as_str(), &self.upstream) {
                ("on_error", _) if ["stop", "skip"].contains(&value.as_str()) => {}
                ("on_error", _) => return Err(Error::fatal("on_error is 'stop' or 'skip'")),
                ("poll_interval", Upstream::Files { .. }) => _ = self.options.poll_interval()?,
                ("text_column", Upstream::Postgres(_)) => {}
                ("verify_interval", Upstream::Postgres(_)) => _ = self.options.verify_interval()?,
                ("key_format", Upstream::Kafka(_)) if ["text", "integer", "as_value"].contains(&value.as_str()) => {}
                ("key_format", Upstream::Kafka(_)) => {
                    return Err(Error::fatal("key_format is 'text', 'integer' or 'as_value'"));
                }
                ("ignore_unknown", Upstream::Kafka(topic)) if topic.select.is_some() => {
                    return Err(Error::fatal("a SELECT needs no ignore_unknown: it chooses the fields"));
                }
                ("key_format" | "poll_interval" | "text_column" | "verify_interval", _)
                | (_, Upstream::Postgres(_)) => {
                    return Err(Error::Fatal(format!("a source from {} has no option {name}", self.upstream.kind())));
                }
                (_, Upstream::Kafka(_)) => _ = self.options.read_options()?,
                (_, Upstream::Files { .. }) => raftduck_control::check_import_option(name, value)?,
            }
        }
        Ok(())
    }
}
