//! The two tables behind the plain endpoints, and how rows are written to them.

use axum::extract::Request;
use bytes::Bytes;
use jiff::Timestamp;
use raftduck_control::caller::{Reservation, Role};
use raftduck_control::meter::{Meter, Stage};
use raftduck_control::upload::Upload;
use raftduck_control::{Code, Problem, Session};
use raftduck_formats::{Body, Format, ReadOptions};
use raftduck_http::{App, body, meter, session};
use raftduck_model::hash::{KeyValue, body_digest, key_hash};
use raftduck_model::{Column, ColumnType};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

/// One of the two tables. Its columns are a key, `value`, `timestamp`, and a JSON object as text.
pub(super) struct PlainTable {
    pub(super) table: &'static str,
    key: &'static str,
    about: &'static str,
}

/// The table of `POST /insert`.
pub(super) const POINTS: PlainTable = PlainTable { table: "points", key: "partition_key", about: "metadata" };
/// The table of `POST /metrics`.
pub(super) const METRICS: PlainTable = PlainTable { table: "metrics", key: "metric_name", about: "tags" };

/// One row. Numbers and objects are kept as the client wrote them.
pub(super) struct Row {
    pub(super) key: String,
    pub(super) value: Box<RawValue>,
    /// RFC 3339. If absent, the current time.
    pub(super) timestamp: Option<String>,
    pub(super) about: Option<Box<RawValue>>,
}

/// A request that writes rows, with its body.
pub(super) struct Sent {
    session: Session,
    /// The client's `Idempotency-Key`.
    key: Option<String>,
    pub(super) body: Bytes,
    reservation: Reservation,
    meter: Meter,
}

impl Sent {
    /// Reads a request, which requires the role `write`.
    pub(super) async fn read(app: &App, request: Request) -> Result<Self, Problem> {
        let session = session(&request)?;
        session.bearer().role.require(Role::Write)?;
        let (key, meter) = (body::idempotency_key(request.headers())?, meter(&request));
        let (body, reservation) = super::read(app, request).await?;
        Ok(Self { session, key, body, reservation, meter })
    }
}

pub(super) struct RowLocation {
    pub(super) partition: u32,
    /// The address of the worker that leads the partition.
    pub(super) worker: String,
}

impl PlainTable {
    fn columns(&self) -> Vec<Column> {
        let column = |(name, kind): (&str, ColumnType)| Column::new(name, kind);
        let kinds = [ColumnType::Varchar, ColumnType::Double, ColumnType::Timestamp, ColumnType::Varchar];
        [self.key, "value", "timestamp", self.about].into_iter().zip(kinds).map(column).collect()
    }

    /// Whether the table exists. Only the newest catalog can prove that it does not: another gateway may just have
    /// acknowledged the first rows.
    pub(super) async fn is_there(&self, app: &App) -> Result<bool, Problem> {
        let is_known = app.control.view().meta.table(self.table).is_some();
        Ok(is_known || app.catalog().await?.table(self.table).is_some())
    }

    /// The rows as a JSON body that any client could send for the table.
    fn json(&self, rows: &[Row]) -> Result<Bytes, Problem> {
        let now = Timestamp::now().to_string();
        let rows: Vec<_> = rows.iter().map(|row| Named { home: self, row, now: &now }).collect();
        serde_json::to_vec(&rows).map(Bytes::from).map_err(|error| Problem::internal(&error))
    }

    /// Writes the rows, or none if one is invalid. Creates the table if it does not exist.
    pub(super) async fn write(&self, app: &App, rows: &[Row], sent: &Sent) -> Result<(), Problem> {
        for row in rows {
            // The parser of rows would accept it as NULL.
            if row.value.get() == "null" {
                return Err(Problem::new(Code::BadValue, "value is null").column("value"));
            }
            if row.about.as_ref().is_some_and(|about| !about.get().starts_with(['{', 'n'])) {
                return Err(Problem::new(Code::BadValue, format!("{} is not an object", self.about)).column(self.about));
            }
        }
        let Sent { session, key, body, reservation, meter } = sent;
        meter.plan("rows");
        meter.enter(Stage::Parse);
        // The digest is that of the client's body, because the rows of a repetition may have another time.
        let (digest, body, deadline) = (body_digest(body), self.json(rows)?, app.control.deadline());
        let (key, meter) = (key.as_deref(), meter.clone());
        let body = Body::exact(Format::Json, body, ReadOptions::default()).into();
        let upload = Upload { session, body, reservation, digest, key, meter, deadline };
        upload.to_builtin_table(self.table, &self.columns()).await.map(drop)
    }

    pub(super) fn place(&self, app: &App, key: &str) -> Result<RowLocation, Problem> {
        let view = app.control.view();
        let map = view.meta.partitioning().ok_or_else(Problem::not_ready)?;
        let partition = map.of_hash(key_hash(KeyValue::Text(key)));
        let leader = view.leader(partition.group()).and_then(|leader| view.meta.stores.get(&leader.store));
        let worker = leader.map_or_else(|| "unknown".to_owned(), |info| info.address.clone());
        Ok(RowLocation { partition: partition.0, worker })
    }
}

/// A row that is serialised with its table's column names.
struct Named<'a> {
    home: &'a PlainTable,
    row: &'a Row,
    now: &'a str,
}

impl Serialize for Named<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry(self.home.key, &self.row.key)?;
        map.serialize_entry("value", &self.row.value)?;
        map.serialize_entry("timestamp", self.row.timestamp.as_deref().unwrap_or(self.now))?;
        let about = self.row.about.as_ref().map(|about| about.get()).filter(|about| *about != "null");
        map.serialize_entry(self.home.about, &about)?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use raftduck_control::testkit;

    use super::*;

    #[tokio::test]
    async fn a_table_that_was_created_through_another_gateway_exists() {
        let made = raftduck_model::Table { name: METRICS.table.to_owned(), ..testkit::table(METRICS.columns()) };
        let app = crate::behind(made).await;
        assert!(METRICS.is_there(&app).await.unwrap());
        assert!(!POINTS.is_there(&app).await.unwrap());
    }
}
