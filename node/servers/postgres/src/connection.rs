//! An authenticated connection: the loop over its messages, and what ends each exchange.

mod batch;
mod client;
mod copy_in;
mod execute;
mod extended;
mod idle;
mod portal;

use std::sync::Arc;

use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::response::{self, NoticeResponse, ReadyForQuery};
use pgwire::messages::startup::{BackendKeyData, ParameterStatus, SecretKey};
use raftduck_control::{Gateway, TransactionStatus};
use raftduck_postgres_codec::command::ALL_ROWS;
use raftduck_postgres_codec::parser::Parser;
use tokio_util::sync::CancellationToken;

use crate::backend::Backend;
use crate::error::{Error, Result, c_string, from_core, sqlstate, terminated};
use crate::memory::Memory;
use crate::socket::Socket;

use client::Client;
use idle::IdleLimit;
use portal::{Named, Portal, Prepared};

/// The settings of which clients are told at the start, and whenever they change.
const REPORTED: [&str; 12] = [
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "IntervalStyle",
    "is_superuser",
    "server_encoding",
    "server_version",
    "standard_conforming_strings",
    "TimeZone",
];

pub(crate) struct Connection {
    client: Client,
    backend: Backend,
    memory: Memory,
    /// For rows that cursors read ahead, so that those do not use up the allowance of `memory`.
    cursor_memory: Memory,
    statements: Named<Arc<Prepared>>,
    /// Portals of Bind messages, and cursors.
    portals: Named<Portal>,
    batch: batch::Batch,
    /// The values of [`REPORTED`] that the client knows.
    reported: [Option<String>; REPORTED.len()],
    phase: Phase,
    /// Whether the core holds rows until the next Sync, or the end of a script.
    in_implicit_transaction: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Nothing has begun since the last ReadyForQuery.
    Ready,
    Active,
    /// After an error in the extended protocol, all before the next Sync is ignored.
    Skipping,
}

impl Connection {
    pub(crate) fn new(socket: Socket, backend: Backend) -> Result<Self> {
        Ok(Self {
            client: Client { socket, key: backend.session.cancel_key(), session: backend.session.clone() },
            memory: Memory::new(backend.session.reserve().map_err(from_core)?),
            cursor_memory: Memory::new(backend.session.reserve().map_err(from_core)?),
            backend,
            statements: Named::statements(),
            portals: Named::portals(),
            batch: Default::default(),
            reported: Default::default(),
            phase: Phase::Ready,
            in_implicit_transaction: false,
        })
    }

    pub(crate) async fn run(mut self, gateway: &Gateway, stop: &CancellationToken) {
        let _counted = gateway.control.metrics.postgres_connection();
        let removed = gateway.until_removed((*self.backend.session.bearer()).clone());
        let termination = self.backend.session.terminated();
        let error = tokio::select! {
            biased;
            () = termination.cancelled() => Some(terminated()),
            () = removed => {
                Some(Error::new(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, "the user or token was removed or changed"))
            }
            ended = self.serve(stop) => ended.err(),
        };
        if let Some(error) = &error {
            gateway.control.metrics.postgres_error(error.sqlstate);
        }
        self.backend.session.cancel();
        self.into_socket().close(error).await;
    }

    /// Ends the session, whose locks must not wait for a client that does not read.
    fn into_socket(self) -> Socket {
        self.client.socket
    }

    async fn serve(&mut self, stop: &CancellationToken) -> Result<()> {
        self.client.socket.send(ParameterStatus::new(
            "session_authorization".to_owned(),
            self.backend.session.bearer().name().to_owned(),
        ))?;
        self.report_settings()?;
        self.client.socket.send(BackendKeyData::new(self.client.key.pid, SecretKey::I32(self.client.key.secret)))?;
        self.ready().await?;
        loop {
            self.wait_for_message(stop).await?;
            let is_query = self.client.socket.next_type() == Some(b'Q');
            let message = self.client.socket.receive(&self.memory).await;
            if self.ends_batch(&message)
                && let Err(error) = Box::pin(self.run_batch(matches!(message, Ok(Frontend::Sync(_))))).await
            {
                self.fail(error).await?;
            }
            let outcome = match message {
                Ok(Frontend::Terminate(_)) => return Ok(()),
                Ok(Frontend::Sync(_)) => self.ready().await,
                // The rest of a COPY that has failed.
                Ok(Frontend::CopyData(_) | Frontend::CopyDone(_) | Frontend::CopyFail(_)) => continue,
                Err(error) if error.is_fatal => return Err(error),
                _ if self.phase == Phase::Skipping => continue,
                Ok(message) => self.handle(message).await,
                Err(error) => Err(error),
            };
            if let Err(error) = outcome {
                let error = Box::pin(self.run_batch(false)).await.err().unwrap_or(error);
                self.fail(error).await?;
            }
            if is_query {
                self.ready().await?;
            }
            if self.batch.is_empty() {
                self.client.socket.flush_if_full().await?;
            }
        }
    }

    async fn wait_for_message(&mut self, stop: &CancellationToken) -> Result<()> {
        // Some drivers send no Sync after they have prepared a statement.
        let is_idle = self.status() == TransactionStatus::Idle
            && (self.phase == Phase::Ready
                || !self.in_implicit_transaction && self.client.socket.next_type().is_none());
        let limit = if is_idle { IdleLimit::SESSION } else { IdleLimit::TRANSACTION };
        tokio::select! {
            biased;
            () = stop.cancelled(), if is_idle => {
                return Err(Error::new(sqlstate::ADMIN_SHUTDOWN, "the gateway shuts down: connect again"));
            }
            readable = self.client.socket.readable() => readable?,
            error = limit.exceeded(&self.backend.session) => return Err(error),
        }
        if self.phase == Phase::Ready {
            self.client.key.reset();
        }
        Ok(())
    }

    async fn handle(&mut self, message: Frontend) -> Result<()> {
        self.phase = Phase::Active;
        match message {
            Frontend::Query(query) => self.script(&query.query).await.map_err(|error| error.located_in(&query.query)),
            Frontend::Parse(parse) => self.on_parse(parse).await,
            Frontend::Bind(bind) => self.on_bind(bind).await,
            Frontend::Describe(describe) => self.on_describe(describe).await,
            Frontend::Execute(execute) => self.on_execute(execute).await,
            Frontend::Close(close) => self.on_close(close),
            Frontend::Flush(_) => self.client.socket.flush().await,
            _ => Err(Error::protocol("this message is not expected after authentication").fatal()),
        }
    }

    /// The simple query protocol: runs statements until one fails.
    async fn script(&mut self, sql: &str) -> Result<()> {
        self.statements.remove("");
        self.portals.remove("");
        let mut parser = Parser::new(sql);
        let mut next = parser.statement().or(Some((0, "")));
        while let Some((offset, statement)) = next {
            next = parser.statement();
            self.simple_statement(statement, next.is_none()).await.map_err(|error| error.shifted(offset))?;
            self.client.socket.flush_if_full().await?;
        }
        Ok(())
    }

    async fn simple_statement(&mut self, sql: &str, is_last: bool) -> Result<()> {
        let mut portal = Portal::new(self.prepare(sql, &[]).await?, Vec::new(), None, &self.memory)?;
        self.describe_portal(&mut portal).await?;
        self.execute(&mut portal, ALL_ROWS, is_last).await
    }

    /// Reports an error, and fails the transaction.
    async fn fail(&mut self, mut error: Error) -> Result<()> {
        if error.is_fatal {
            return Err(error);
        }
        self.phase = Phase::Skipping;
        self.backend.session.fail();
        self.backend.session.gateway().control.metrics.postgres_error(error.sqlstate);
        self.send_notices()?;
        self.end_implicit_transaction().await?;
        // What could not be rolled back belongs in the error, since most drivers do not show notices.
        for notice in self.backend.session.take_notices() {
            error = error.detail(notice.message);
        }
        self.client.socket.send(error.into_response())?;
        self.client.socket.flush().await
    }

    /// Ends a simple query, or answers a Sync.
    async fn ready(&mut self) -> Result<()> {
        if let Err(error) = self.end_implicit_transaction().await {
            self.fail(error).await?;
        }
        let status = match self.status() {
            TransactionStatus::Idle => {
                self.portals.retain(|portal| portal.is_held);
                response::TransactionStatus::Idle
            }
            TransactionStatus::Open => response::TransactionStatus::Transaction,
            TransactionStatus::Failed => response::TransactionStatus::Error,
        };
        self.phase = Phase::Ready;
        self.send_notices()?;
        self.report_settings()?;
        self.client.socket.send(ReadyForQuery::new(status))?;
        self.client.socket.flush().await
    }

    fn begin_implicit_transaction(&mut self) {
        self.in_implicit_transaction = true;
        self.backend.session.begin_implicit();
    }

    async fn end_implicit_transaction(&mut self) -> Result<()> {
        if std::mem::take(&mut self.in_implicit_transaction) {
            self.backend.session.end_implicit().await.map_err(from_core)?;
        }
        Ok(())
    }

    fn send_notices(&mut self) -> Result<()> {
        for notice in self.backend.session.take_notices() {
            let (severity, code) = if notice.is_warning {
                ("WARNING", sqlstate::WARNING)
            } else {
                ("NOTICE", sqlstate::SUCCESSFUL_COMPLETION)
            };
            self.client.socket.send(NoticeResponse::new(Error::new(code, notice.message).into_fields(severity)))?;
        }
        Ok(())
    }

    fn report_settings(&mut self) -> Result<()> {
        for (name, known) in REPORTED.into_iter().zip(&mut self.reported) {
            if let Some(value) = self.backend.session.setting(name).filter(|value| known.as_ref() != Some(value)) {
                self.client.socket.send(ParameterStatus::new(name.to_owned(), c_string(&value)))?;
                *known = Some(value);
            }
        }
        Ok(())
    }

    fn status(&self) -> TransactionStatus {
        self.backend.session.transaction_status()
    }
}
