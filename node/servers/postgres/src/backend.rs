//! The one way from a statement's text to the core.

mod block;
mod effects;
mod inputs;
mod renewal;

use std::sync::Arc;

use arrow::datatypes::Schema;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use raftduck_control::{
    BatchOutcome, Options, Outcome, Param, Params, Problem, Refused, Session, Statement, TransactionStatus,
};
use raftduck_formats::render::type_name;
use raftduck_model::catalog::ObjectName;
use raftduck_model::ident::quote;
use raftduck_postgres_codec::types::Column;
use raftduck_postgres_codec::value::Style;
use raftduck_sql::batch::Template;

use crate::cursor::Cursor;
use crate::dialect::{Context, Literals, Translation, translate};
use crate::error::{Error, Result, from_core, to_core};

#[derive(Clone)]
pub(crate) struct Backend {
    pub session: Session,
}

/// A statement for the core.
pub(crate) struct Query {
    pub statement: Statement,
    pub translation: Arc<Translation>,
    /// Whether several of its runs may become one statement.
    pub is_mergeable: bool,
    source: Source,
    /// The same for a later catalog.
    renewed: Mutex<Option<Arc<Self>>>,
}

/// What a [`Query`] was translated from.
#[derive(Clone)]
struct Source {
    original: Arc<str>,
    /// The same, perhaps with constants in place of parameters.
    sql: Arc<str>,
    has_semantics: bool,
    /// The session's time zone when the statement was prepared, and whether it had another at the translation.
    zone: TimeZone,
    has_left_zone: bool,
    catalog_version: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Description {
    /// DuckDB's names of the parameters' types, where the statement determines them.
    pub parameters: Vec<Option<String>>,
    pub columns: Option<Vec<Column>>,
}

pub(crate) enum Executed {
    Rows(Cursor),
    /// The command tag.
    Done(String),
}

impl Query {
    fn new(mut translation: Translation, source: Source) -> Result<Self> {
        let sql = std::mem::take(&mut translation.sql);
        let statement = Statement::parse(&sql).map_err(|problem| translation.locate(from_core(problem)))?;
        let statement = statement.translated_from(source.original.clone());
        let is_mergeable = translation.inputs.is_empty()
            && statement.head().is_some_and(|head| Template::of(statement.sql(), head).is_some());
        Ok(Self { statement, translation: Arc::new(translation), is_mergeable, source, renewed: Mutex::default() })
    }

    fn error(&self, problem: Problem) -> Error {
        let mut error = self.translation.locate(from_core(problem));
        // To PostgreSQL, such a table is missing like any other.
        if error.sqlstate == "3F000"
            && ["SELECT", "INSERT", "UPDATE", "DELETE", "MERGE"].contains(&self.statement.tag())
        {
            error.sqlstate = crate::error::sqlstate::UNDEFINED_TABLE;
        }
        error
    }

    fn columns(&self, schema: &Schema) -> Vec<Column> {
        self.translation.columns(schema.fields().iter().map(|field| (field.name().as_str(), type_name(field))))
    }
}

impl Backend {
    pub(crate) async fn prepare(&self, sql: &str) -> Result<Query> {
        let sql = Arc::<str>::from(sql);
        let (original, has_semantics, zone) = (sql.clone(), self.has_semantics(), self.zone());
        self.translate(&Source { original, sql, has_semantics, zone, has_left_zone: false, catalog_version: 0 }).await
    }

    /// For the present catalog.
    async fn translate(&self, source: &Source) -> Result<Query> {
        let (catalog_version, has_left_zone) = (self.session.catalog_version(), self.has_left_zone(source));
        let source = Source { catalog_version, has_left_zone, ..source.clone() };
        let (catalog, path) = (self.session.known_catalog(), &self.session.search_path());
        let (has_semantics, zone) = (source.has_semantics, &source.zone);
        let context = Context { catalog: &catalog, path, has_semantics, zone, has_left_zone };
        let mut translation = translate(&source.sql, Literals::Probe, context)?;
        if !translation.probes.is_empty() {
            let types = self.literal_types(translation, &source).await?;
            translation = translate(&source.sql, Literals::Typed(&types), context)?;
        }
        Query::new(translation, source)
    }

    pub(crate) fn style(&self) -> Style {
        Style {
            zone: self.zone(),
            has_iso_intervals: self.session.setting("IntervalStyle").is_some_and(|style| style == "iso_8601"),
        }
    }

    fn zone(&self) -> TimeZone {
        self.session.setting("TimeZone").and_then(|name| TimeZone::get(&name).ok()).unwrap_or(TimeZone::UTC)
    }

    fn has_left_zone(&self, source: &Source) -> bool {
        source.has_semantics && self.zone() != source.zone
    }

    fn has_semantics(&self) -> bool {
        self.session.setting("postgres_semantics").is_some_and(|value| value == "on")
    }

    /// Logs the error of work that began when the session had logged `failures`, unless the core has.
    pub(crate) fn log_refusal(&self, failures: u64, refused: Refused<'_>, error: &Error) {
        if self.session.logged_failures() == failures {
            self.session.log_refusal(refused, &to_core(error));
        }
    }

    /// The select list of `COPY table TO`. It has no generated columns, since `COPY FROM` takes none.
    pub(crate) async fn copied_columns(&self, name: &[String]) -> Result<String> {
        let (catalog, path) = (self.session.catalog().await.map_err(from_core)?, self.session.search_path());
        let table = ObjectName::from_parts(name).and_then(|name| catalog.find_table(&name, &path));
        let generated = table.into_iter().flat_map(|table| &table.columns).filter(|column| column.generated.is_some());
        let names: Vec<_> = generated.map(|column| quote(&column.name)).collect();
        Ok(if names.is_empty() { "*".to_owned() } else { format!("* EXCLUDE ({})", names.join(", ")) })
    }

    pub(crate) async fn describe(&self, query: &Query, declared: &[Option<String>]) -> Result<Description> {
        let renewed = self.renewed(query).await?;
        let query = renewed.as_deref().unwrap_or(query);
        let translation = &query.translation;
        let known =
            |at: usize| declared.get(at).and_then(Option::as_ref).or(translation.parameter_types.get(&at)).cloned();
        let inputs = translation.inputs.iter().map(|_| Some("VARCHAR".to_owned()));
        let all: Vec<_> = (0..translation.parameters).map(known).chain(inputs).collect();
        let described = self.session.describe(&query.statement, &all).await.map_err(|problem| query.error(problem))?;
        let used = described.parameters.into_iter().take(translation.parameters);
        let used = used.map(|kind| Some(translation.type_name(kind?)));
        let parameters = used.chain(declared.iter().skip(translation.parameters).cloned()).collect();
        Ok(Description { parameters, columns: described.schema.map(|schema| query.columns(&schema)) })
    }

    fn options(&self, query: &Query) -> Options {
        Options {
            column_types: query.translation.column_types.clone(),
            original_query: query.translation.original_query.clone(),
            translator: self.translator(query),
            ..Options::default()
        }
    }

    pub(crate) async fn execute_batch(&self, query: &Query, runs: Vec<Vec<Param>>) -> Result<BatchOutcome> {
        let renewed = self.renewed(query).await?;
        let query = renewed.as_deref().unwrap_or(query);
        if !query.is_mergeable {
            return Ok(BatchOutcome::Unsuited);
        }
        self.session.execute_batch(&query.statement, runs, self.options(query)).await.map_err(from_core)
    }

    pub(crate) async fn execute(&self, query: &Query, mut params: Vec<Param>) -> Result<Executed> {
        let renewed = self.renewed(query).await?;
        let query = renewed.as_deref().unwrap_or(query);
        let special = self.with_constants(query, &params).await;
        let query = special.as_ref().unwrap_or(query);
        let Query { statement, translation, .. } = query;
        // A client may declare more parameters than the statement uses, and the translation may drop some.
        params.truncate(translation.parameters);
        params.extend(self.inputs(translation, &params).await?);
        let params = Params::typed(params).only(&translation.used_parameters);
        for (name, value, is_local) in &translation.assignments {
            self.set_config(name, value, *is_local).await?;
        }
        let has_failed = self.session.transaction_status() == TransactionStatus::Failed;
        let outcome = self.session.execute(statement, params, self.options(query)).await;
        let outcome = outcome.map_err(|problem| query.error(problem))?;
        Ok(match outcome {
            Outcome::Answer(answer) if translation.effects.iter().any(Option::is_some) => {
                Executed::Rows(Box::pin(self.run_effects(query, answer)).await?)
            }
            Outcome::Answer(answer) => Executed::Rows(Cursor::new(query.columns(&answer.schema), answer.batches())),
            Outcome::Written(written) => Executed::Done(counted_tag(statement.tag(), written.rows)),
            Outcome::Done(_) if has_failed => Executed::Done("ROLLBACK".to_owned()),
            Outcome::Done(_) => Executed::Done(statement.tag().to_owned()),
        })
    }
}

/// The command tag of a statement that has returned or written `rows`.
pub(crate) fn counted_tag(command: &str, rows: u64) -> String {
    match command {
        "INSERT" => format!("INSERT 0 {rows}"),
        "CREATE TABLE" => format!("SELECT {rows}"),
        "SELECT" | "UPDATE" | "DELETE" | "MERGE" | "COPY" => format!("{command} {rows}"),
        _ => command.to_owned(),
    }
}
