//! The messages of the extended query protocol.

use std::sync::Arc;

use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, TARGET_TYPE_BYTE_PORTAL,
    TARGET_TYPE_BYTE_STATEMENT,
};
use raftduck_control::{Param, Refused};
use raftduck_postgres_codec::command::{ALL_ROWS, Command, Destination, Local};
use raftduck_postgres_codec::parameter::{self, Parameter};
use raftduck_postgres_codec::types::Column;
use raftduck_postgres_codec::value::{Format, ROW_BYTES};

use super::Connection;
use super::portal::{Portal, Prepared, State};
use crate::backend::Description;
use crate::error::{Error, Result};

impl Connection {
    pub(super) async fn on_parse(&mut self, parse: Parse) -> Result<()> {
        let name = parse.name.unwrap_or_default();
        if name.is_empty() {
            self.statements.remove("");
        }
        // Some drivers parse and describe a statement again for each run of a batch.
        let types = || parse.type_oids.iter().map(|oid| parameter::declared(*oid));
        let prepared = match self
            .batch
            .statement()
            .filter(|own| own.sql == parse.query && own.declared.iter().cloned().eq(types()))
        {
            Some(own) => own.clone(),
            None => {
                self.prepare(&parse.query, &parse.type_oids).await.map_err(|error| error.located_in(&parse.query))?
            }
        };
        self.statements.insert(&name, prepared)?;
        self.client.socket.send(ParseComplete::new())
    }

    pub(super) async fn on_bind(&mut self, bind: Bind) -> Result<()> {
        let prepared = self.statements.get(bind.statement_name.as_deref().unwrap_or_default())?.clone();
        let failures = self.backend.session.logged_failures();
        let bound = self.bind(prepared.clone(), bind).await;
        bound.inspect_err(|error| self.backend.log_refusal(failures, Refused::Sql(&prepared.sql), error))
    }

    async fn bind(&mut self, prepared: Arc<Prepared>, bind: Bind) -> Result<()> {
        let (given, needed) = (bind.parameters.len(), prepared.declared.len());
        if given != needed {
            return Err(Error::protocol(format!(
                "the Bind message has {given} parameters, and the statement {needed}"
            )));
        }
        let known = prepared.parameters.lock().clone();
        let parameters = match known {
            Some(parameters) => parameters,
            None => self.describe_statement(&prepared).await?.0,
        };
        let (formats, zone) = (Format::expand(&bind.parameter_format_codes, given)?, self.backend.style().zone);
        let (mut params, mut bytes) = (Vec::with_capacity(given), 0);
        for ((parameter, value), format) in parameters.iter().zip(&bind.parameters).zip(formats) {
            let param = parameter.bind(value.as_deref(), format, &zone);
            let param = param.map_err(|error| error.context(format!("parameter ${}", params.len() + 1)))?;
            bytes += param.text.as_ref().map_or(0, String::len);
            if bytes > ROW_BYTES {
                return Err(Error::limit(format!("the parameters take more than {} MiB", ROW_BYTES >> 20)));
            }
            params.push(Param { text: param.text, kind: param.kind });
        }
        let portal = Portal::new(prepared, params, Some(bind.result_column_format_codes), &self.memory)?;
        self.portals.insert(&bind.portal_name.unwrap_or_default(), portal)?;
        self.client.socket.send(BindComplete::new())
    }

    pub(super) async fn on_describe(&mut self, describe: Describe) -> Result<()> {
        let name = describe.name.unwrap_or_default();
        let has_rows = if is_portal(describe.target_type)? {
            let mut portal = self.portals.take(&name)?;
            let has_rows = if portal.would_signal() {
                self.describe_without_start(&portal).await?
            } else {
                self.describe_portal(&mut portal).await.map_err(|error| error.located_in(&portal.prepared.sql))?
            };
            self.portals.insert(&name, portal)?;
            has_rows
        } else {
            let prepared = self.statements.get(&name)?.clone();
            let version = self.backend.session.catalog_version();
            let known = prepared.parameters.lock().clone().filter(|_| !self.batch.is_empty());
            let (parameters, columns) = match known {
                Some(parameters) => (parameters, None),
                None => self.describe_statement(&prepared).await?,
            };
            let oids = parameters.iter().map(|parameter| parameter.ty.oid());
            self.client.socket.send(ParameterDescription::new(oids.collect()))?;
            if let Some(columns) = &columns {
                prepared.remember_columns(columns, version);
                self.client.describe_rows(columns, &[])?;
            }
            columns.is_some()
        };
        if has_rows { Ok(()) } else { self.client.socket.send(NoData::new()) }
    }

    /// Like [`Self::describe_portal`], for a statement that must not run unless an Execute follows.
    async fn describe_without_start(&mut self, portal: &Portal) -> Result<bool> {
        let version = self.backend.session.catalog_version();
        let (_, Some(columns)) = self.describe_statement(&portal.prepared).await? else { return Ok(false) };
        self.client.describe_rows(&columns, portal.formats.as_deref().unwrap_or_default())?;
        portal.prepared.remember_columns(&columns, version);
        Ok(true)
    }

    pub(super) async fn on_execute(&mut self, execute: Execute) -> Result<()> {
        let name = execute.name.unwrap_or_default();
        let limit = if execute.max_rows > 0 { execute.max_rows as u64 } else { ALL_ROWS };
        let is_last = self.client.socket.next_type() == Some(b'S');
        // A portal that fails is dropped, so that the rest of a broken result cannot pass for complete.
        let mut portal = self.portals.take(&name)?;
        if portal.prepared.mergeable().is_some() && !(is_last && self.batch.is_empty()) {
            self.defer(portal);
            return Ok(());
        }
        self.execute(&mut portal, limit, is_last).await.map_err(|error| error.located_in(&portal.prepared.sql))?;
        // Some drivers name a portal for each statement, and leave it to the transaction's end to close them.
        if matches!(portal.state, State::Open(_)) { self.portals.insert(&name, portal) } else { Ok(()) }
    }

    pub(super) fn on_close(&mut self, close: Close) -> Result<()> {
        let name = close.name.unwrap_or_default();
        if is_portal(close.target_type)? {
            self.portals.remove(&name);
        } else {
            self.statements.remove(&name);
        }
        self.client.socket.send(CloseComplete::new())
    }

    async fn describe_statement(&mut self, prepared: &Prepared) -> Result<(Arc<[Parameter]>, Option<Vec<Column>>)> {
        let Description { parameters, columns } = match &prepared.command {
            Command::Query(query, destination) => {
                let declared: Vec<_> =
                    prepared.declared.iter().map(|ty| parameter::placeholder(ty.as_ref()?)).collect();
                let described = self.client.reading(self.backend.describe(query, &declared)).await;
                let described = described.map_err(|error| error.shifted(prepared.offset).located_in(&prepared.sql))?;
                Description {
                    columns: described.columns.filter(|_| matches!(destination, Destination::Client)),
                    ..described
                }
            }
            Command::Local(Local::Fetch { cursor, .. }) => {
                Description { parameters: Vec::new(), columns: Some(self.cursor_columns(cursor).await?) }
            }
            Command::Local(_) => Description::default(),
        };
        let mut inferred = parameters.into_iter();
        let parameters = prepared.declared.iter().map(|ty| Parameter::new(ty.clone(), inferred.next().flatten()));
        Ok((prepared.parameters.lock().insert(parameters.collect()).clone(), columns))
    }
}

fn is_portal(target: u8) -> Result<bool> {
    match target {
        TARGET_TYPE_BYTE_PORTAL => Ok(true),
        TARGET_TYPE_BYTE_STATEMENT => Ok(false),
        _ => Err(Error::protocol("the message names neither a statement nor a portal")),
    }
}
