//! Collects the runs of one statement that a client sends without waiting, so that the core can merge them.

use std::sync::Arc;

use bytes::BytesMut;
use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::extendedquery::TARGET_TYPE_BYTE_PORTAL;
use pgwire::messages::response::CommandComplete;
use raftduck_control::BatchOutcome;
use raftduck_postgres_codec::command::{ALL_ROWS, Command, Destination};

use super::Connection;
use super::portal::{Portal, Prepared, State};
use crate::backend::{Query, counted_tag};
use crate::error::Result;
use crate::socket::BUFFER_BYTES;

const MOST_RUNS: usize = 4 << 10;
const MOST_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct Batch {
    /// Each with the responses that come before its own.
    runs: Vec<(BytesMut, Portal)>,
    bytes: usize,
}

impl Batch {
    pub(super) fn statement(&self) -> Option<&Arc<Prepared>> {
        self.runs.first().map(|(_, portal)| &portal.prepared)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }
}

impl Prepared {
    pub(super) fn mergeable(&self) -> Option<&Query> {
        let Command::Query(query, Destination::Client) = &self.command else { return None };
        query.is_mergeable.then_some(query)
    }
}

impl Connection {
    /// Whether the waiting runs have to be done before this message.
    pub(super) fn ends_batch(&self, message: &Result<Frontend>) -> bool {
        let Some(own) = self.batch.statement() else { return false };
        let of_statement =
            |name: &Option<String>| self.statements.get(name.as_deref().unwrap_or_default()).map(|it| &it.sql);
        let of_portal =
            |name: &Option<String>| self.portals.get(name.as_deref().unwrap_or_default()).map(|it| &it.prepared.sql);
        let sql = match message {
            Ok(Frontend::Parse(parse)) => Ok(&parse.query),
            Ok(Frontend::Bind(bind)) => of_statement(&bind.statement_name),
            Ok(Frontend::Describe(it)) if it.target_type == TARGET_TYPE_BYTE_PORTAL => of_portal(&it.name),
            Ok(Frontend::Describe(it)) => of_statement(&it.name),
            Ok(Frontend::Execute(execute)) => of_portal(&execute.name),
            _ => return true,
        };
        sql.ok() != Some(&own.sql)
            || self.batch.runs.len() >= MOST_RUNS
            || self.batch.bytes >= MOST_BYTES
            || self.client.socket.output.len() >= BUFFER_BYTES
    }

    pub(super) fn defer(&mut self, portal: Portal) {
        self.begin_implicit_transaction();
        let responses = self.client.socket.output.split();
        let is_parsed_anew =
            self.batch.runs.last().is_none_or(|(_, last)| !Arc::ptr_eq(&last.prepared, &portal.prepared));
        self.batch.bytes += responses.len() + portal.bytes + if is_parsed_anew { portal.prepared.bytes } else { 0 };
        self.batch.runs.push((responses, portal));
    }

    /// After an error, the responses end with those before the run that has failed. A batch that `is_last` before a
    /// Sync commits before its last response, since drivers expect no error after that.
    pub(super) async fn run_batch(&mut self, is_last: bool) -> Result<()> {
        let Some(prepared) = self.batch.statement().cloned() else { return Ok(()) };
        let (mut all, later) = (std::mem::take(&mut self.batch).runs, self.client.socket.output.split());
        let mut left = vec![all.as_mut_slice()];
        while let Some(runs) = left.pop() {
            self.client
                .socket
                .output
                .unsplit(runs.first_mut().map(|(responses, _)| responses.split()).unwrap_or_default());
            let (is_last, count) = (is_last && left.is_empty(), runs.len());
            match self.merge(&prepared, runs).await? {
                BatchOutcome::Done(counts) => {
                    if is_last {
                        self.end_implicit_transaction().await?;
                    }
                    let tag = prepared.mergeable().map_or("", |query| query.statement.tag());
                    for ((responses, _), rows) in runs.iter().zip(counts) {
                        self.client.socket.output.extend_from_slice(responses);
                        self.client.socket.send(CommandComplete::new(counted_tag(tag, rows)))?;
                    }
                }
                BatchOutcome::Refused => left.extend(runs.chunks_mut(runs.len().div_ceil(2)).rev()),
                BatchOutcome::Unsuited => {
                    for ((responses, portal), number) in runs.iter_mut().zip(1..) {
                        self.client.socket.output.extend_from_slice(responses);
                        self.execute(portal, ALL_ROWS, is_last && number == count)
                            .await
                            .map_err(|error| error.located_in(&prepared.sql))?;
                    }
                }
            }
        }
        self.client.socket.output.unsplit(later);
        Ok(())
    }

    async fn merge(&mut self, prepared: &Prepared, runs: &[(BytesMut, Portal)]) -> Result<BatchOutcome> {
        let Some(query) = prepared.mergeable().filter(|_| runs.len() > 1) else { return Ok(BatchOutcome::Unsuited) };
        let params = |(_, portal): &(_, Portal)| {
            if let State::Bound(params) = &portal.state { params.clone() } else { Vec::new() }
        };
        self.client.writing(self.backend.execute_batch(query, runs.iter().map(params).collect())).await
    }
}
