//! Prepares and runs statements, for the simple and the extended protocol alike.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, NoticeResponse};
use raftduck_control::{Code, Problem, Refused, TransactionStatus};
use raftduck_postgres_codec::command::{self, Command, Destination, Direction, Local, forward_only};
use raftduck_postgres_codec::parameter::{self, Parameter};
use raftduck_postgres_codec::parser::Parser;
use raftduck_postgres_codec::types::Column;

use super::Connection;
use super::portal::{Portal, Prepared, State};
use crate::backend::{Executed, counted_tag};
use crate::cursor::Cursor;
use crate::error::{Error, Result, from_core, sqlstate};

/// An estimate of the memory of a parsed statement, per byte of its text.
const PARSED_BYTES: usize = 8;

impl Connection {
    /// Parses a text of at most one statement. `oids` are the types of its first parameters.
    pub(super) async fn prepare(&mut self, sql: &str, oids: &[u32]) -> Result<Arc<Prepared>> {
        let failures = self.backend.session.logged_failures();
        self.parse(sql, oids).await.inspect_err(|error| self.backend.log_refusal(failures, Refused::Sql(sql), error))
    }

    async fn parse(&mut self, sql: &str, oids: &[u32]) -> Result<Arc<Prepared>> {
        let mut parser = Parser::new(sql);
        let (start, text) = parser.statement().unwrap_or_default();
        if let Some((second, _)) = parser.statement() {
            return Err(
                Error::new(sqlstate::SYNTAX_ERROR, "a prepared statement cannot have several commands").at(second)
            );
        }
        let executed = OnceLock::new();
        let parsed = command::parse(text, |name| {
            self.statements.get(name).map(|it| executed.get_or_init(|| it.clone()).sql.clone())
        });
        // EXECUTE writes its arguments into the text, where they could not be told from constants.
        if let Some(Command::Query(query, _)) = executed.get().map(|prepared| &prepared.command) {
            self.backend.check_zone(query).await?;
        }
        let (command, offset, count) = match parsed.map_err(|error| error.shifted(start))? {
            Command::Local(local) => (Command::Local(local), None, 0),
            Command::Query(mut inner, destination) => {
                if let Some(table) = &inner.copied {
                    inner.text = inner.text.replacen('*', &self.backend.copied_columns(table).await?, 1);
                }
                let offset = inner.offset.map(|offset| start + offset);
                let query = self.backend.prepare(&inner.text).await.map_err(|error| error.shifted(offset))?;
                if matches!(destination, Destination::Copy(_) | Destination::Cursor { .. })
                    && !query.statement.returns_rows()
                {
                    return Err(no_rows());
                }
                let count = query.translation.parameters;
                (Command::Query(query, destination), offset, count)
            }
        };
        if count > u16::MAX.into() {
            return Err(Error::limit(format!("a statement has at most {} parameters", u16::MAX)));
        }
        let declared: Vec<_> = (0..count.max(oids.len())).map(|index| parameter::declared(*oids.get(index)?)).collect();
        let parameters = declared.iter().map(|ty| ty.is_some().then(|| Parameter::new(ty.clone(), None))).collect();
        let translated = if let Command::Query(query, _) = &command { query.statement.sql().len() } else { 0 };
        let length = sql.len().max(translated);
        let bytes = size_of::<Prepared>() + PARSED_BYTES * length + size_of::<Parameter>() * declared.len();
        Ok(Arc::new(Prepared {
            _memory: self.memory.reserve(bytes)?,
            bytes,
            sql: sql.to_owned(),
            command,
            offset,
            declared,
            parameters: Mutex::new(parameters),
            described: Mutex::default(),
        }))
    }

    /// Sends the description of a portal's rows, and returns whether it has any. The statement starts here, which saves
    /// planning it twice.
    pub(super) async fn describe_portal(&mut self, portal: &mut Portal) -> Result<bool> {
        let version = self.backend.session.catalog_version();
        match &portal.prepared.clone().command {
            Command::Query(query, Destination::Client) if query.statement.returns_rows() => self.start(portal).await?,
            Command::Local(Local::Fetch { cursor, .. }) => {
                let columns = self.cursor_columns(cursor).await?;
                let formats = portal.formats.as_deref().or(self.portals.get(cursor)?.formats.as_deref());
                self.client.describe_rows(&columns, formats.unwrap_or_default())?;
                portal.prepared.remember_columns(&columns, version);
                return Ok(true);
            }
            _ => {}
        }
        let State::Open(cursor) = &portal.state else { return Ok(false) };
        self.client.describe_rows(&cursor.columns, portal.formats.as_deref().unwrap_or_default())?;
        portal.prepared.remember_columns(&cursor.columns, version);
        Ok(true)
    }

    /// Runs a portal for up to `limit` rows. The last statement before a Sync, or of a script, is reported as complete
    /// only when the rows of all are stored.
    pub(super) async fn execute(&mut self, portal: &mut Portal, limit: u64, is_last: bool) -> Result<()> {
        if !is_last {
            self.begin_implicit_transaction();
        }
        let tag = match &portal.prepared.clone().command {
            Command::Local(Local::Empty) => return self.client.socket.send(EmptyQueryResponse::new()),
            Command::Local(local) => self.run_local(local, portal, limit).await?,
            Command::Query(query, _) => {
                let (version, writes) = (self.backend.session.catalog_version(), !query.statement.is_read_only());
                if writes && matches!(portal.state, State::Bound(_)) && portal.prepared.may_have_other_columns(version)
                {
                    // Drivers run a statement again if its columns have changed, so that error has to undo it.
                    self.begin_implicit_transaction();
                }
                self.start(portal).await?;
                match &mut portal.state {
                    State::Done(tag) => std::mem::take(tag),
                    State::Open(cursor) => {
                        self.check_not_failed()?;
                        let is_committed =
                            writes && self.status() == TransactionStatus::Idle && !self.in_implicit_transaction;
                        let conformed = portal.prepared.conform(&mut cursor.columns, version);
                        conformed.map_err(|error| if is_committed { not_returned() } else { error })?;
                        let (formats, style) = (portal.formats.as_deref().unwrap_or_default(), self.backend.style());
                        let rows = self.client.send_rows(cursor, limit, formats, &style).await?;
                        if rows == limit {
                            cursor.read_ahead(&self.cursor_memory);
                            return self.client.socket.send(PortalSuspended::new());
                        }
                        counted_tag(query.statement.result_tag(), rows)
                    }
                    State::Bound(_) => return Err(Error::internal("the statement has not started")),
                }
            }
        };
        if is_last {
            self.end_implicit_transaction().await?;
        }
        self.send_notices()?;
        self.client.socket.send(CommandComplete::new(tag))
    }

    /// Has the core run the portal's statement, unless it has.
    async fn start(&mut self, portal: &mut Portal) -> Result<()> {
        let prepared = portal.prepared.clone();
        let (Command::Query(query, destination), State::Bound(params)) = (&prepared.command, &mut portal.state) else {
            return Ok(());
        };
        let in_transaction = self.status() != TransactionStatus::Idle;
        if matches!(destination, Destination::Cursor { is_held: false, .. })
            && !in_transaction
            && !self.in_implicit_transaction
        {
            let message = "DECLARE CURSOR needs a transaction, or WITH HOLD";
            return Err(Error::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        for warning in &query.translation.warnings {
            self.client
                .socket
                .send(NoticeResponse::new(Error::new(sqlstate::WARNING, warning).into_fields("WARNING")))?;
        }
        let work = Box::pin(self.backend.execute(query, std::mem::take(params)));
        let executed = if query.statement.returns_rows() && query.statement.is_read_only() {
            self.client.reading(work).await
        } else {
            self.client.writing(work).await
        };
        let has_chained = executed.is_ok() && raftduck_control::is_chain(&query.statement);
        if has_chained || in_transaction && self.status() == TransactionStatus::Idle {
            self.portals.retain(|portal| portal.is_held);
        }
        portal.state = match (executed.map_err(|error| error.shifted(prepared.offset))?, destination) {
            (Executed::Rows(cursor), Destination::Copy(options)) => {
                let style = self.backend.style();
                State::Done(format!("COPY {}", self.client.copy_out(cursor, options, &style).await?))
            }
            (Executed::Rows(mut cursor), Destination::Cursor { name, format, is_held }) => {
                cursor.read_ahead(&self.cursor_memory);
                let mut declared = Portal::new(prepared.clone(), Vec::new(), Some(vec![*format as i16]), &self.memory)?;
                (declared.state, declared.is_held) = (State::Open(cursor), *is_held);
                self.portals.insert(name, declared)?;
                State::Done("DECLARE CURSOR".to_owned())
            }
            (Executed::Rows(cursor), _) => State::Open(cursor),
            (Executed::Done(_), Destination::Reset) => {
                self.statements.clear();
                self.portals.clear();
                State::Done("DISCARD ALL".to_owned())
            }
            (Executed::Done(tag), _) => State::Done(tag),
        };
        Ok(())
    }

    /// Returns the command tag.
    async fn run_local(&mut self, local: &Local, portal: &Portal, limit: u64) -> Result<String> {
        self.check_not_failed()?;
        let tag = match local {
            Local::Empty => "",
            Local::Do(block) => {
                self.begin_implicit_transaction();
                self.client
                    .writing(Box::pin(self.backend.run_block(block)))
                    .await
                    .map_err(|error| error.shifted(None))?;
                "DO"
            }
            Local::CopyFrom(copy) => return Ok(format!("COPY {}", self.copy_in(copy).await?)),
            Local::Fetch { direction: Direction::Forward(count), .. } if *count > limit => {
                return Err(Error::unsupported(format!(
                    "the FETCH asks for more than the driver's fetch size of {limit} rows"
                )));
            }
            Local::Fetch { cursor, direction } => {
                return Ok(format!("FETCH {}", self.advance(cursor, *direction, Some(portal)).await?));
            }
            Local::Move { cursor, direction } => {
                return Ok(format!("MOVE {}", self.advance(cursor, *direction, None).await?));
            }
            Local::Close(Some(name)) => self.portals.take(name).map(|_| "CLOSE CURSOR")?,
            Local::Close(None) => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Local::Prepare { name, sql } => {
                let prepared = self.prepare(sql, &[]).await.map_err(|error| error.shifted(None))?;
                self.statements.insert(name, prepared)?;
                "PREPARE"
            }
            Local::Deallocate(Some(name)) => self.statements.take(name).map(|_| "DEALLOCATE")?,
            Local::Deallocate(None) => {
                self.statements.clear();
                "DEALLOCATE ALL"
            }
            Local::Unlisten => "UNLISTEN",
        };
        Ok(tag.to_owned())
    }

    /// Moves a cursor, and sends the rows if there is a `fetch` for them. Returns their number.
    async fn advance(&mut self, name: &str, direction: Direction, fetch: Option<&Portal>) -> Result<u64> {
        let position = if let State::Open(cursor) = &self.portals.get(name)?.state { cursor.position } else { 0 };
        let (distance, count) = match direction {
            Direction::Forward(count) => (count, count),
            Direction::Relative(distance) => (distance, 1),
            Direction::Absolute(row) => (row.checked_sub(position).ok_or_else(forward_only)?, 1),
        };
        if distance == 0 {
            // This asks for the current row again.
            return if position > 0 && fetch.is_some() { Err(forward_only()) } else { Ok(position.min(1)) };
        }
        let mut portal = self.portals.take(name)?;
        let formats =
            fetch.and_then(|fetch| fetch.formats.clone()).or_else(|| portal.formats.clone()).unwrap_or_default();
        let (cursor, style) = (self.open(&mut portal).await?, self.backend.style());
        self.client.skip_rows(cursor, distance - count).await?;
        let rows = match fetch {
            Some(fetch) => {
                let version = self.backend.session.catalog_version();
                fetch.prepared.conform(&mut cursor.columns, version)?;
                self.client.send_rows(cursor, count, &formats, &style).await?
            }
            None => self.client.skip_rows(cursor, count).await?,
        };
        self.portals.insert(name, portal)?;
        Ok(rows)
    }

    pub(super) async fn cursor_columns(&mut self, name: &str) -> Result<Vec<Column>> {
        let mut portal = self.portals.take(name)?;
        let columns = self.open(&mut portal).await?.columns.clone();
        self.portals.insert(name, portal)?;
        Ok(columns)
    }

    /// The rows of a cursor, or of a portal that is used as one.
    async fn open<'a>(&mut self, portal: &'a mut Portal) -> Result<&'a mut Cursor> {
        if matches!(&portal.prepared.command, Command::Query(query, Destination::Client) if query.statement.returns_rows())
        {
            self.start(portal).await.map_err(|error| error.shifted(None))?;
        }
        if let State::Open(cursor) = &mut portal.state { Ok(cursor) } else { Err(no_rows()) }
    }

    fn check_not_failed(&self) -> Result<()> {
        if self.status() == TransactionStatus::Failed {
            let message = "the transaction has failed: statements are ignored until ROLLBACK";
            return Err(Error::new(sqlstate::IN_FAILED_SQL_TRANSACTION, message));
        }
        Ok(())
    }
}

fn no_rows() -> Error {
    Error::unsupported("COPY TO and cursors need a statement that returns rows")
}

fn not_returned() -> Error {
    let detail = "the statement has taken effect, but its result no longer has the columns with which it was prepared";
    from_core(Problem::new(Code::NotReturned, detail).hint("do not send it again: query the rows"))
}
