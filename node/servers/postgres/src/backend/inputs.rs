//! What a translated statement needs from the session.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use raftduck_control::Param;
use serde_json::{Value, json};

use super::{Backend, Query, Source};
use crate::catalog::snapshot::Snapshot;
use crate::dialect::{Translation, has_word};
use crate::error::{Error, Result, from_core};

impl Backend {
    /// The types of the constants that `probe` has turned into parameters, by their offsets.
    pub(super) async fn literal_types(&self, probe: Translation, source: &Source) -> Result<BTreeMap<usize, String>> {
        let takes_parameters =
            |query: &Query| matches!(query.statement.tag(), "SELECT" | "INSERT" | "UPDATE" | "DELETE");
        let Some(query) = Query::new(probe, source.clone()).ok().filter(takes_parameters) else {
            return Ok(BTreeMap::new());
        };
        let described = self.session.describe(&query.statement, &[]).await;
        let types = described.map_err(|problem| query.error(problem))?.parameters;
        Ok(query
            .translation
            .probes
            .iter()
            .filter_map(|(offset, at)| Some((*offset, types.get(*at)?.clone()?)))
            .collect())
    }

    /// The parameters that follow the client's. All come from one version of the catalog.
    pub(super) async fn inputs(&self, translation: &Translation, given: &[Param]) -> Result<Vec<Param>> {
        let names = &translation.inputs;
        let mut texts: Vec<_> = names.iter().map(|name| self.session_input(name)).collect();
        if texts.contains(&None) {
            let meta = self.session.catalog().await.map_err(from_core)?;
            let (path, rights, names) = (self.session.search_path(), self.session.bearer().rights(), names.to_vec());
            let current = match names.iter().any(|name| name == "sequence_values") {
                true => Some(
                    self.session
                        .gateway()
                        .control
                        .with_current_sequences(meta.catalog.clone())
                        .await
                        .map_err(from_core)?,
                ),
                false => None,
            };
            let says = |name| {
                translation.schema_names.contains(&name)
                    || given.iter().filter_map(|it| it.text.as_deref()).any(|text| has_word(text, name))
            };
            // pg_dump empties the path, so that all names come with their schemas.
            let has_path = self.session.setting("search_path").is_some_and(|path| !path.is_empty());
            let prefers_public = !says("main") && (says("public") || !has_path || self.has_semantics());
            let style = self.style();
            let work = move || {
                let snapshot = Snapshot {
                    catalog: current.as_ref().unwrap_or(&meta.catalog),
                    path: &path,
                    rights: &rights,
                    role_oids: OnceCell::new(),
                    has_path,
                    prefers_public,
                    style,
                };
                texts.into_iter().zip(names).map(|(text, name)| text.or_else(|| snapshot.input(&name))).collect()
            };
            texts = tokio::task::spawn_blocking(work).await.map_err(Error::internal)?;
        }
        Ok(texts.into_iter().map(|text| Param { text, kind: None }).collect())
    }

    fn session_input(&self, name: &str) -> Option<String> {
        Some(match name {
            "user" => self.session.bearer().rights().user.clone(),
            "backend_pid" => self.session.pid().to_string(),
            "version" => {
                format!(
                    "PostgreSQL {} (Raftduck {})",
                    self.session.setting("server_version")?,
                    env!("CARGO_PKG_VERSION")
                )
            }
            "settings" => {
                let rows =
                    self.session.settings().into_iter().map(|(name, value)| json!({"name": name, "setting": value}));
                Value::from_iter(rows).to_string()
            }
            _ => return None,
        })
    }
}
