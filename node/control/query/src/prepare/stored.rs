//! Prepared statements: texts that the cluster stores, each under an id that is derived from the text.
//!
//! So an id always means the same text. A gateway can cache it for ever, and a client that may write keys cannot
//! replace a text that others run.

use std::sync::Arc;

use bytes::Bytes;
use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::{self, KeyTransaction};
use raftduck_model::kv::Change;
use raftduck_request::caller::reserved_keys::STATEMENT_KEYS;
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::ParsedStatement;
use raftduck_wire::http::Consistency;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::cache::ANY_CATALOG;
use crate::{Execution, StatementError, StatementRequest, Statements};

impl Statements {
    /// Stores a statement's text after checking that it can be parsed, and returns its id.
    ///
    /// # Errors
    /// If the statement cannot be parsed or stored.
    pub async fn keep(&self, control: &Control, asked: &StatementRequest) -> Result<String, Problem> {
        let work = Execution { statements: self, control, asked };
        let read = || async {
            match ParsedStatement::clone(&asked.head) {
                ParsedStatement::Select { text, .. } => work.parse(&text, &work.view_for(&text).meta).await.map(|_| ()),
                _ => Ok(()),
            }
        };
        catalog::with_current_catalog(control, asked.deadline, false, StatementError::staleness, read).await?;
        let id = id(&asked.sql);
        let kept = Change { key: format!("{STATEMENT_KEYS}{id}").into(), value: Some(Bytes::from(asked.sql.clone())) };
        keys::transact(control, KeyTransaction { then: vec![kept], ..KeyTransaction::default() }, None, asked.deadline)
            .await?;
        Ok(id)
    }

    /// Returns the text of a prepared statement.
    ///
    /// # Errors
    /// If there is none with this id, or if it cannot be read in time.
    pub async fn text(&self, control: &Control, id: &str, deadline: Instant) -> Result<String, Problem> {
        if let Some(text) = self.texts.get(id, ANY_CATALOG) {
            return Ok(String::clone(&text));
        }
        let unknown = || {
            Problem::new(Code::NoSuchStatement, format!("there is no prepared statement {id:?}"))
                .hint("POST /v1/statements returns the id of a statement's text")
        };
        // Checked before it becomes part of a key.
        let is_id = id.len() == ID_LENGTH && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let name = is_id.then(|| format!("{STATEMENT_KEYS}{id}")).ok_or_else(unknown)?;
        // Texts never change, so a stale read is enough if it finds one. Otherwise the text may be new.
        for consistency in [Consistency::Stale, Consistency::Linearizable] {
            let (found, _) = keys::KeyReader { control, consistency, deadline }.get(&name).await?;
            let text = found.and_then(|found| String::from_utf8(found.value.to_vec()).ok());
            if let Some(text) = text.filter(|text| self::id(text) == id) {
                self.texts.put(id, ANY_CATALOG, Arc::new(text.clone()));
                return Ok(text);
            }
        }
        Err(unknown())
    }
}

const ID_LENGTH: usize = 64;

/// The SHA-256 of a text, so nobody can find another text with the same id.
fn id(sql: &str) -> String {
    format!("{:x}", Sha256::digest(sql))
}
