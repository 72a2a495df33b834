//! Translates a statement again if the catalog has changed, since it was prepared or while it has waited. The same text
//! may mean something else then: `v / 2` rounds only if `v` is an integer.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_control::{Code, Problem, Statement, Translator};
use raftduck_sql::ParsedStatement;

use super::{Backend, Query, Source};
use crate::dialect::Translation;
use crate::error::{Result, to_core};

impl Backend {
    /// None if the query is still current.
    pub(super) async fn renewed(&self, query: &Query) -> Result<Option<Arc<Query>>> {
        let version = self.session.catalog_version();
        if query.source.catalog_version == version || query.statement.head().is_none() {
            return Ok(None);
        }
        if let Some(renewed) = query.renewed.lock().clone().filter(|it| it.source.catalog_version == version) {
            return Ok(Some(renewed));
        }
        let renewed = self.translate_again(&query.source).await?;
        Ok(Some(query.renewed.lock().insert(Arc::new(renewed)).clone()))
    }

    /// None for a statement that waits for no table.
    pub(super) fn translator(&self, query: &Query) -> Option<Arc<dyn Translator>> {
        let head = &**query.statement.head()?;
        if head.written_table().or(head.locked_table()).is_none() && !matches!(head, ParsedStatement::WithWrites(_)) {
            return None;
        }
        Some(Arc::new(Running {
            backend: self.clone(),
            source: query.source.clone(),
            translation: query.translation.clone(),
        }))
    }

    fn translate_again(&self, source: &Source) -> BoxFuture<'_, Result<Query>> {
        Box::pin(self.translate(source.sql.clone(), source.has_semantics))
    }
}

/// A statement whose parameters the core has already.
struct Running {
    backend: Backend,
    source: Source,
    translation: Arc<Translation>,
}

impl Translator for Running {
    fn catalog_version(&self) -> u64 {
        self.source.catalog_version
    }

    fn translate(&self) -> BoxFuture<'_, std::result::Result<Statement, Problem>> {
        Box::pin(async move {
            let query = self
                .backend
                .translate_again(&self.source)
                .await
                .map_err(|error| to_core(&error).with_sqlstate(error.sqlstate))?;
            let (old, new) = (&self.translation, &query.translation);
            if (&old.inputs, &old.used_parameters) != (&new.inputs, &new.used_parameters) {
                return Err(Problem::new(Code::Conflict, "a column got another type while the statement waited")
                    .hint("run the transaction again"));
            }
            Ok(query.statement)
        })
    }
}
