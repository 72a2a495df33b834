//! Remembers the requests that changed the catalog, by their ids. If a request arrives again, because its answer was
//! lost or late, it gets the result of its first change and does not make a second one.
//!
//! Names are not sufficient for that. Between a DROP and its repetition, another table with this name may have been
//! created. And a table that a repeated CREATE finds may belong to another client.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::ids::{SchemaVersion, TableId};
use crate::meta::{Meta, MetaCommand, MetaError, MetaReply};
use crate::stamp::Stamp;

/// How many requests are remembered. The whole state is sent whenever it changes, so they are few. A request is
/// forgotten after this many others have changed the catalog, and is refused then.
const MAX_REMEMBERED: usize = 64;

/// The latest requests that changed the catalog.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Requests {
    /// The catalog's version after the last change that was forgotten.
    forgotten: u64,
    /// Oldest first.
    done: VecDeque<CompletedRequest>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct CompletedRequest {
    request: Uuid,
    /// The catalog's version after the change.
    catalog_version: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    table: Option<TableId>,
    /// The table's version after the change. None if the table was dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<SchemaVersion>,
}

impl Requests {
    /// Whether the catalog was recently changed under this id.
    pub fn contains(&self, request: Uuid) -> bool {
        self.done.iter().any(|done| done.request == request)
    }

    fn remember(&mut self, done: CompletedRequest) {
        self.done.push_back(done);
        while self.done.len() > MAX_REMEMBERED {
            self.forgotten = self.done.pop_front().map_or(self.forgotten, |oldest| oldest.catalog_version);
        }
    }
}

impl Meta {
    /// Changes the catalog unless `request` already did. `since` is a version of the catalog from before the request
    /// was first sent.
    pub(super) fn change_once(
        &mut self,
        request: Uuid,
        since: u64,
        change: MetaCommand,
        at: Option<Stamp>,
    ) -> Result<MetaReply, MetaError> {
        if let Some(done) = self.requests.done.iter().find(|done| done.request == request) {
            return Ok(self.reply_again(*done));
        }
        if since < self.requests.forgotten {
            return Err(MetaError::RequestTooOld { catalog_version: self.catalog_version });
        }
        let before = self.catalog_version;
        let (reply, table) = self.change_catalog(change, at)?;
        // Requests that changed nothing are not remembered, since they may be repeated.
        if self.catalog_version > before {
            let version = table.and_then(|id| self.stored_table(id)).map(|table| table.version);
            self.requests.remember(CompletedRequest { request, catalog_version: self.catalog_version, table, version });
        }
        Ok(reply)
    }

    fn reply_again(&self, done: CompletedRequest) -> MetaReply {
        match (done.table.and_then(|id| self.stored_table(id)), done.version) {
            (Some(table), Some(version)) => MetaReply::Table { table: table.at(version) },
            // The table was dropped, by this request or by a later one.
            _ => MetaReply::Done,
        }
    }
}
