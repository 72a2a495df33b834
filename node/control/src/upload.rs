//! Writes the rows of a body in some file format.

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_cluster::catalog::{self, CatalogStaleness};
use raftduck_cluster::route::Chunk;
use raftduck_formats::{Body, IngestError, MESSAGE_BYTES, MemoryReserver, ReserveError};
use raftduck_legacy::WritePath;
use raftduck_model::access::{Privileges, RowTest, Securable};
use raftduck_model::meta::Meta;
use raftduck_model::{BodyDigest, Column, OnConflict, Table};
use raftduck_query::{Execution, StatementRequest};
use raftduck_request::caller::{Caller, Reservation, Role};
use raftduck_request::meter::Meter;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::RowsAnswer;
use raftduck_write::computed::Evaluator;
use raftduck_write::dml::permit::Permit;
use raftduck_write::rows::{Splitter, Target, Write};
use raftduck_write::truncation::Truncation;
use tokio::time::Instant;

use crate::gateway::Gateway;
use crate::session::Session;

mod evolve;
mod load;
mod sender;

use load::Load;
use raftduck_cluster::control::Control;
use raftduck_cluster::transaction::{Claim, Transaction, begin_attempt};
pub use sender::SENDER_TABLES;
use uuid::Uuid;

/// Bodies up to this size are parsed on the thread that received them. Passing them to another thread would take
/// longer.
const INLINE_BODY_BYTES: usize = 16 << 10;
/// The memory for the rows of such a body. Compressed rows, and empty rows of a wide table, take far more than the
/// body.
const INLINE_ROWS_BYTES: usize = 3 << 19;

#[derive(Default)]
pub struct Options {
    /// Creates the table if it does not exist, with columns that are inferred from the rows.
    pub create: bool,
    /// Adds and widens columns if the rows need that.
    pub evolve: bool,
    /// The partition key of a table that is created. Without one, the rows of a request stay together.
    pub partition_key: Option<String>,
    pub on_conflict: OnConflict,
    /// The digest of the request's [`LOAD_ID`](raftduck_wire::http::header::LOAD_ID).
    pub load_id: Option<BodyDigest>,
    /// The id of a [detached](Session::begin_detached) transaction.
    pub transaction: Option<String>,
}

/// Rows that a client sent for a table.
pub struct Upload<'a> {
    pub session: &'a Session,
    pub body: Arc<Body>,
    /// The memory that the request has reserved for its body.
    pub reservation: &'a Reservation,
    /// The digest of the body as the client sent it.
    pub digest: BodyDigest,
    /// The client's `Idempotency-Key`.
    pub key: Option<&'a str>,
    pub meter: Meter,
    pub deadline: Instant,
}

impl Upload<'_> {
    /// Writes the rows to the table of this name.
    pub fn to_table<'a>(&'a self, name: &'a str, options: &'a Options) -> BoxFuture<'a, Result<RowsAnswer, Problem>> {
        Box::pin(async move {
            let written = async {
                if options.evolve && self.body.ignores_unknown() {
                    let detail = "evolve adds the columns that ignore_unknown leaves out: set only one of them";
                    return Err(Problem::new(Code::BadRequest, detail));
                }
                let within = self.transaction(options).await?;
                let control = &self.session.acting().within(within.clone());
                let write = || self.write_with(within.as_ref(), name, options, || self.target(control, name, options));
                self.evolving(within.as_ref(), name, options, write).await
            };
            let answer = self.logged(name, written).await?;
            if answer.created {
                self.session.audit("CREATE TABLE", &answer.table, "-- for an upload".to_owned(), None).await;
            }
            Ok(answer)
        })
    }

    async fn transaction(&self, options: &Options) -> Result<Option<Arc<Transaction>>, Problem> {
        let Some(id) = &options.transaction else { return Ok(None) };
        let key = self.key.map_or_else(|| Uuid::new_v4().to_string(), str::to_owned);
        Ok(Some(Box::pin(self.session.resume(id, format!("{key}\0{:x}", self.digest.0))).await?.into()))
    }

    /// Writes the rows to a table that a server defines, partitioned by its first column. Any writer may create it.
    pub fn to_builtin_table<'a>(
        &'a self,
        name: &'a str,
        columns: &'a [Column],
    ) -> BoxFuture<'a, Result<RowsAnswer, Problem>> {
        Box::pin(async move {
            self.session.bearer().check_unlimited(Role::Write, "use the legacy API")?;
            let target = || async {
                Ok(match self.session.gateway().control.view().meta.table(name) {
                    Some(table) => Target::Table(table.clone().into()),
                    None => Target::New { name: name.to_owned(), columns: columns.to_vec(), key: Some(0) },
                })
            };
            self.logged(name, self.write(name, OnConflict::Fail, target)).await
        })
    }

    async fn logged(
        &self,
        table: &str,
        write: impl Future<Output = Result<RowsAnswer, Problem>>,
    ) -> Result<RowsAnswer, Problem> {
        let logged = self.session.log("UPLOAD", table);
        let written = write.await;
        logged.end(written.as_ref().map(|answer| Some(answer.rows)));
        written
    }

    async fn write<F>(&self, name: &str, on_conflict: OnConflict, target: impl Fn() -> F) -> Result<RowsAnswer, Problem>
    where
        F: Future<Output = Result<Target, Problem>>,
    {
        self.write_with(None, name, &Options { on_conflict, ..Options::default() }, target).await
    }

    /// Writes the rows to the table of this name. `target` is asked for it again if the catalog turns out to be outdated.
    async fn write_with<F>(
        &self,
        within: Option<&Arc<Transaction>>,
        name: &str,
        options: &Options,
        target: impl Fn() -> F,
    ) -> Result<RowsAnswer, Problem>
    where
        F: Future<Output = Result<Target, Problem>>,
    {
        let Self { session, digest, key, deadline, .. } = *self;
        let Options { on_conflict, load_id, .. } = *options;
        session.require(Role::Write)?;
        let (notes, mut control) = (Mutex::default(), session.waiting(None).within(within.cloned()));
        control.actor.take_if(|_| !options.create);
        let (control, transaction) = (&control, within.map(Arc::as_ref));
        let path = WritePath::of(control);
        let write = || async {
            // A wait would show that a hidden table exists.
            let is_shown = |table: &&Table| session.bearer().check_name(&table.qualified_name()).is_ok();
            let find = |meta: &Meta| Some((meta.table_by_path(name).filter(is_shown)?.id, Claim::Shared));
            begin_attempt(control, transaction, &find, deadline).await?;
            let write = Write {
                target: target().await?,
                key,
                within: within.cloned(),
                digest,
                meter: self.meter.clone(),
                deadline,
            };
            if let Target::Table(table) = &write.target {
                self.permit(control, table, on_conflict)?;
            }
            if on_conflict != OnConflict::Fail
                && !matches!(&write.target, Target::Table(table) if !table.primary_key.is_empty())
            {
                return Err(Problem::new(Code::BadTable, "on_conflict needs a table with a PRIMARY KEY")
                    .hint("make it with CREATE TABLE"));
            }
            if let (Target::Table(table), Some(key), Some(id)) = (&write.target, key, load_id)
                && within.is_none()
                && Truncation::is_supported(control)
            {
                return Box::pin(
                    Load { upload: self, control, path, table, on_conflict, id, notes: &notes }.write(key),
                )
                .await;
            }
            let read = |mut splitter: Splitter| {
                // A retry completes the request.
                splitter.is_repeatable |= within.is_some();
                self.parse_and_split(control, splitter, &notes).boxed()
            };
            let statements = &session.gateway().statements;
            Ok(path.write_rows(control, statements, write, on_conflict.into(), &read).await?.0)
        };
        // No error would show that another gateway has just added a column, whose values would be lost.
        let is_fresh = self.body.ignores_unknown();
        if is_fresh {
            catalog::newest_view(control, deadline).await?;
        }
        let answer = catalog::with_current_catalog(control, deadline, is_fresh, staleness, write).await?;
        Ok(RowsAnswer { notes: notes.into_inner(), ..answer })
    }

    /// The table to write to. If it does not exist and the request asks for it, it will be created with columns
    /// inferred from the rows.
    async fn target(&self, control: &Control, name: &str, options: &Options) -> Result<Target, Problem> {
        let mut meta = control.view().meta.clone();
        meta.bucket_count().ok_or_else(Problem::not_ready)?;
        if options.create && meta.table_by_path(name).is_none() {
            // If another gateway has just created the table, neither the role nor the partition key matters.
            meta = catalog::newest_view(control, self.deadline).await?.meta.clone();
        }
        let full_name =
            meta.table_by_path(name).map_or_else(|| meta.name_of_path(name), |table| table.qualified_name());
        // With the name as it was sent, since the table's own spelling would show that it exists.
        self.session
            .bearer()
            .check_name(&full_name)
            .map_err(|refusal| refusal.detail(format!("this token may not change {name:?}")))?;
        if let Some(table) = meta.table_by_path(name) {
            return Ok(Target::Table(Arc::new(table.clone())));
        }
        if !options.create {
            return Err(Problem::no_such_table(name));
        }
        self.session.bearer().check_creation(&meta, &full_name)?;
        let (body, caller) = (self.body.clone(), self.reservation.caller());
        let columns =
            self.session.gateway().run_blocking(caller, self.deadline, move || Ok(body.new_table()?.columns)).await?;
        let key = match &options.partition_key {
            None => meta.default_key(),
            Some(wanted) => {
                let named = columns.iter().position(|column| column.name.eq_ignore_ascii_case(wanted));
                Some(named.ok_or_else(|| {
                    Problem::new(Code::BadRequest, format!("partition_key names {wanted:?}, which no row has"))
                })?)
            }
        };
        Ok(Target::New { name: name.to_owned(), columns, key })
    }

    /// Checks the privileges for the table. If policies apply, returns the request by which rows are checked.
    fn permit(
        &self,
        control: &Control,
        table: &Table,
        on_conflict: OnConflict,
    ) -> Result<Option<Box<StatementRequest>>, Problem> {
        let (bearer, access) = (self.session.bearer(), control.view().meta.access.clone());
        if bearer.acting.is_none() && access.acls.is_empty() {
            return Ok(None);
        }
        if let Some(acting) = &bearer.acting {
            access.check(&acting.rights, &Securable::schema(&table.schema), Privileges::USAGE)?;
        }
        let asked = self.session.bare_request(&Default::default())?;
        let work = Execution { control, statements: &self.session.gateway().statements, asked: &asked };
        Ok(Permit::of_load(work, table, None, on_conflict)?.is_restricted().then(|| Box::new(asked)))
    }

    async fn check_rows(
        &self,
        control: &Control,
        asked: Option<Box<StatementRequest>>,
        table: &Table,
        rows: &RecordBatch,
    ) -> Result<(), Problem> {
        let Some(asked) = &asked else { return Ok(()) };
        let work = Execution { control, statements: &self.session.gateway().statements, asked };
        Ok(work.check_rows(table, rows, &[RowTest::Check(Privileges::INSERT)]).await?)
    }

    /// Parses the body by a table's columns, and splits its rows.
    async fn parse_and_split(
        &self,
        control: &Control,
        splitter: Splitter,
        notes: &Mutex<Vec<String>>,
    ) -> Result<Vec<Chunk>, Problem> {
        let (gateway, reservation, deadline) = (self.session.gateway(), self.reservation, self.deadline);
        let body = self.body.clone();
        let table = gateway.statements.with_defaults(&gateway.control, deadline, &splitter.table).await?;
        let length = body.size();
        let finish = |(chunks, noted)| {
            *notes.lock() = noted;
            reserve_encoded(gateway, reservation, length, chunks)
        };
        // A table that was missing may be another user's by now.
        let exists = control.view().meta.table_named(&table.qualified_name()).is_some();
        let checker = if exists { self.permit(control, &table, OnConflict::Fail)? } else { None };
        if table.has_expressions() || checker.is_some() {
            let (caller, room) =
                (reservation.caller(), gateway.bodies.growing(Caller::Anonymous, reservation.bytes())?);
            let read = move || Ok((body.read(&table, MESSAGE_BYTES, &room)?, room));
            let ((rows, noted), room) = gateway.run_blocking(caller, deadline, read).await?;
            let (statements, repeatable) =
                (&gateway.statements, self.key.zip(splitter.is_repeatable.then_some(self.digest)));
            let evaluator = Evaluator {
                control,
                statements,
                table: &splitter.table,
                caller,
                bearer: &self.session.bearer(),
                room: &room,
                deadline,
                repeatable,
            };
            let rows = evaluator.complete(rows).await?;
            self.check_rows(control, checker, &splitter.table, &rows).await?;
            return finish(gateway.run_blocking(caller, deadline, move || Ok((splitter.split(&rows)?, noted))).await?);
        }
        if length <= INLINE_BODY_BYTES && body.files.len() == 1 {
            let room: MemoryReserver =
                Arc::new(|bytes| if bytes > INLINE_ROWS_BYTES { Err(ReserveError::TooLarge) } else { Ok(()) });
            match body.read(&table, INLINE_ROWS_BYTES, &room) {
                // They are parsed on another thread, with more memory.
                Err(IngestError::TooLarge { .. }) => {}
                Err(error) => return Err(error.into()),
                Ok((rows, noted)) => return finish((splitter.split(&rows)?, noted)),
            }
        }
        // This does not count for the caller's share: a client can delay the end of its body, but not that of parsing.
        let room = gateway.bodies.growing(Caller::Anonymous, reservation.bytes())?;
        let read = move || {
            let (rows, noted) = body.read(&table, MESSAGE_BYTES, &room)?;
            Ok((splitter.split(&rows)?, noted))
        };
        finish(gateway.run_blocking(reservation.caller(), deadline, read).await?)
    }
}

/// Reserves memory for encoded rows until they are dropped, if they take far more than the body of this `length`: the
/// request has reserved as much as that. Each chunk of the widest tables takes 100 KB, even if it has only one row.
fn reserve_encoded(
    gateway: &Gateway,
    reservation: &Reservation,
    length: usize,
    chunks: Vec<Chunk>,
) -> Result<Vec<Chunk>, Problem> {
    let bytes = chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>().saturating_sub(length);
    if bytes <= INLINE_BODY_BYTES {
        return Ok(chunks);
    }
    let room = gateway.bodies.growing(reservation.caller(), reservation.bytes())?;
    room(bytes).map_err(|error| match error {
        ReserveError::Busy => Problem::busy("too many rows of other requests are in memory"),
        ReserveError::TooLarge => {
            Problem::new(Code::TooLarge, "the rows take more memory than one request may have: send them in several")
        }
    })?;
    let reserved = |chunk: Chunk| {
        let data = Bytes::from_owner(EncodedRows { data: chunk.data, _room: room.clone() });
        Chunk { data, ..chunk }
    };
    Ok(chunks.into_iter().map(reserved).collect())
}

struct EncodedRows {
    data: Bytes,
    _room: MemoryReserver,
}

impl AsRef<[u8]> for EncodedRows {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Whether the refusal may be caused by this gateway's outdated catalog.
fn staleness(problem: &Problem) -> CatalogStaleness {
    match problem.code() {
        Code::TableDropped => CatalogStaleness::Certain,
        Code::NoSuchTable => CatalogStaleness::Missing,
        Code::NoSuchColumn | Code::BadValue | Code::AmbiguousFile => CatalogStaleness::Possible,
        _ => CatalogStaleness::None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftduck_cluster::testkit;
    use raftduck_model::PartitionId;

    use super::*;

    #[tokio::test]
    async fn encoded_rows_are_counted_until_they_are_sent() {
        let mut control = catalog::testkit::behind(testkit::table(Vec::new())).await;
        control.shared_mut().limits.bodies_bytes = 1 << 20;
        let gateway = Gateway::without_tokens(Arc::new(control));
        let (body, reservation) = ("{}", gateway.bodies.reserve_none(Caller::Anonymous).unwrap());
        let encode = || {
            let data = vec![0_u8; 600 << 10].into();
            let chunk = Chunk { partition: PartitionId(1), ordinal: 0, count: 1, rows: 1, data };
            reserve_encoded(&gateway, &reservation, body.len(), vec![chunk])
        };
        let waiting = encode().unwrap();
        assert_eq!(encode().err().map(|problem| problem.code()), Some(Code::Busy));
        drop(waiting);
        assert!(encode().is_ok());
    }

    #[tokio::test]
    async fn rows_for_a_table_that_another_gateway_created_do_not_require_the_role_admin() {
        let gateway = Gateway::without_tokens(catalog::testkit::behind(testkit::table(Vec::new())).await.into());
        let upload = Upload {
            session: &gateway.session(gateway.auth.bearer(None).unwrap(), "test", Default::default()).unwrap(),
            body: Arc::new(Body::new(Vec::new(), None, Default::default())),
            reservation: &gateway.bodies.reserve_none(Caller::Anonymous).unwrap(),
            digest: BodyDigest(0),
            key: None,
            meter: Meter::default(),
            deadline: Instant::now() + Duration::from_secs(60),
        };
        let target = upload.target(&gateway.control, "t", &Options { create: true, ..Options::default() }).await;
        assert!(matches!(target.unwrap(), Target::Table(table) if table.name == "t"));
    }
}
