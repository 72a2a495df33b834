//! Prepares queries: DuckDB parses the text, which is then checked against the catalog and gets its parameters.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use raftduck_cluster::catalog::definitions::ScratchDialect;
use raftduck_duckdb::Scratch;
use raftduck_model::catalog::{NamePattern, QualifiedName, SearchPath};
use raftduck_model::meta::Meta;
use raftduck_model::{Column, Feature, ObjectId, Table, TableId};
use raftduck_request::meter::StoreTrace;
use raftduck_sql::ast::Visit;
use raftduck_sql::materialized::{Coverage, table_with_row_ids};
use raftduck_sql::token::{shape, without_comments};
use raftduck_sql::{
    Authority, BuiltInNames, Clock, Columns, Dialect, Environment, FileCall, HeapBytes, PromqlCall, Resolution,
    StatementInfo, Tree, aggregates, bind, check, has_early_subqueries, is_newest_first, keep_limits, keys, name,
    resolve, resolve_body, storage_path, truncates_to_hours, unnamed_expressions, without_states,
};

use self::files::FileColumns;
use crate::cache::MemorySize;
use crate::files::in_place::ListedFiles;
use crate::hidden_columns;
use crate::{Execution, StatementError, system_tables};

mod files;
mod pivot;
mod promql;
pub mod spliced;
mod stored;
pub mod time_travel;
mod wrong_aggregates;

/// The size limit of a statement's tree as JSON. Working on the tree takes about ten times as much memory.
pub(crate) const TREE_BYTES: usize = 8 << 20;
/// Statements with a longer tree are not reduced: comparing all parts of the tree would take longer than sending the
/// rows.
const MAX_TREE_BYTES: usize = 512 << 10;
/// The same limit for trees that consist mostly of constants in lists. The tree is copied several times, and each copy
/// takes ten times as much memory.
pub(crate) const MAX_LIST_TREE_BYTES: usize = 4 << 20;

/// The result of parsing and checking a query under one version of the catalog.
pub struct Parsed {
    facts: StatementInfo,
    resolution: Resolution,
    /// The query's tree, if something in it has to be bound for each run.
    tree: Option<String>,
    /// Otherwise, the text to run in place of the user's, if [`resolve`] or [`keep_limits`] has changed it.
    text: Option<String>,
    /// Whether the query can be planned, with any parameters.
    planned: AtomicBool,
    /// Whether each of [`Resolution::lateral_views`] can be planned alone.
    has_sound_views: AtomicBool,
}

/// What the names in a query's text mean.
#[derive(Clone, Debug)]
pub enum Names {
    Written(SearchPath),
    /// The same, and incremental views read these stored segments.
    Covered(SearchPath, BTreeMap<ObjectId, Coverage>),
    /// The text is the body of a new macro.
    Body(SearchPath),
    /// The text selects samples for PromQL.
    Authorized(Arc<Authority>),
    /// The text is made from the definition of an incremental view.
    Generated,
    /// The text is made from that of a [`Query`], and goes with its catalog.
    Resolved,
}

impl Parsed {
    pub fn has_parameters(&self) -> bool {
        !self.facts.parameters.is_empty()
    }

    /// See [`Resolution::is_guarded`].
    pub fn is_guarded(&self) -> bool {
        self.resolution.is_guarded
    }

    /// See [`Resolution::calls_timescale`].
    pub fn calls_timescale(&self) -> bool {
        self.resolution.calls_timescale
    }

    /// See [`Resolution::names`].
    pub fn relations(&self) -> &BTreeSet<String> {
        &self.resolution.names
    }

    pub fn columns_read(&self, table: TableId) -> Option<&Columns> {
        self.facts.tables.get(&table)
    }

    /// Whether the query reads this incremental view.
    pub fn reads(&self, view: ObjectId) -> bool {
        self.resolution.incremental_views.contains(&view)
    }
}

impl MemorySize for Parsed {
    fn bytes(&self) -> usize {
        let texts = self.tree.heap_bytes() + self.text.heap_bytes();
        size_of::<Self>() + self.facts.heap_bytes() + self.resolution.heap_bytes() + texts
    }
}

/// A query that is ready to run.
pub struct Query {
    pub facts: StatementInfo,
    /// The text to run. Parameters and the current time are replaced by constants.
    pub sql: String,
    /// The subqueries that have run already. Their results are constants in the text.
    pub early: Vec<EarlyStep>,
    /// The cluster's state, with the tables under the names that the text has for them.
    pub catalog: Arc<Meta>,
    /// Why it cannot run with its times or positions. It can be described with any, as with NULL for its parameters.
    pub unreadable: Option<StatementError>,
    pub promql_calls: Vec<PromqlCall>,
    pub files: BTreeMap<TableId, Arc<ListedFiles>>,
}

impl Query {
    /// Whether it reads this table of the catalog, by its name, as the source of a view, or through `promql()`.
    pub fn reads(&self, table: TableId) -> bool {
        [table, hidden_columns::view_source_id(table)].iter().any(|id| self.facts.tables.contains_key(id))
            || self.promql_calls.iter().any(|call| call.reads.contains(&table))
    }

    pub(crate) fn has_time_travel(&self) -> bool {
        self.facts.tables.keys().filter_map(|id| self.catalog.tables.get(id)).any(|table| table.time_travel.is_some())
    }

    pub fn tables(&self) -> Vec<Table> {
        self.facts.tables.keys().filter_map(|id| self.catalog.tables.get(id)).cloned().collect()
    }
}

/// A subquery that has run before its statement.
pub struct EarlyStep {
    pub sql: String,
    /// Each store's answer, for EXPLAIN ANALYZE.
    pub traced: Vec<StoreTrace>,
}

impl EarlyStep {
    /// The line of EXPLAIN.
    pub(crate) fn line(&self) -> String {
        format!("First: constants replace the result of {}", self.sql)
    }
}

/// How long a statement is refused after it could not be parsed or planned within its limits. The machine may only have
/// been busy.
const REFUSAL_TIME: Duration = Duration::from_secs(60);

/// The outcome of planning a statement of some shape.
pub(crate) enum PlanCheck {
    Passed,
    /// Planning exceeded a limit: the error's text, and when that was.
    Refused(String, Instant),
}

impl MemorySize for PlanCheck {
    fn bytes(&self) -> usize {
        match self {
            Self::Passed => 0,
            Self::Refused(detail, _) => detail.len(),
        }
    }
}

impl<'a> Execution<'a> {
    pub(crate) fn names(self) -> Names {
        if self.asked.is_generated { Names::Generated } else { Names::Written(self.search_path()) }
    }

    /// Parses and checks a query, or returns the result from the cache.
    pub async fn parse(self, text: &str, catalog: &Arc<Meta>) -> Result<Arc<Parsed>, StatementError> {
        self.parse_as(text, catalog, self.names()).await
    }

    pub fn parse_as(
        self,
        text: &'a str,
        catalog: &'a Arc<Meta>,
        mut names: Names,
    ) -> BoxFuture<'a, Result<Arc<Parsed>, StatementError>> {
        Box::pin(async move {
            // Sessions without temporary objects share their entries in the cache.
            if let Names::Written(path) | Names::Covered(path, _) | Names::Body(path) = &mut names {
                path.temporary.take_if(|schema| !catalog.has_schema(schema));
                // The tables that a statement has added to its own copy of the catalog need no right.
                let own = catalog.tables.range(TableId::FIRST_STAND_IN..);
                let own = own.map(|(_, table)| NamePattern { name: table.qualified_name(), is_prefix: false });
                path.visible = path.visible.take().map(|visible| visible.iter().cloned().chain(own).collect());
            }
            let parsed = self.parse_with(text, catalog, &names, Vec::new()).await?;
            // A macro's files need not exist before it is called.
            if !parsed.reads_files() || matches!(names, Names::Body(_)) {
                return Ok(parsed);
            }
            let columns = Box::pin(self.file_columns(&parsed)).await?;
            self.parse_with(text, catalog, &names, columns).await
        })
    }

    /// Without the columns of the query's files, the result only names those.
    async fn parse_with(
        self,
        text: &str,
        catalog: &Arc<Meta>,
        names: &Names,
        files: FileColumns,
    ) -> Result<Arc<Parsed>, StatementError> {
        let is_zoned = self.asked.clock.offset.is_some();
        let (version, key) =
            (catalog.catalog_version, format!("{names:?} {is_zoned} {files:?} {}", without_comments(text)));
        if let Some(parsed) = self.statements.parsed.get(&key, version) {
            return Ok(self.noted(parsed));
        }
        let (sql, catalog, objects) = (text.to_owned(), catalog.clone(), self.asked.call.objects.clone());
        let names = names.clone();
        let parse = move |scratch: &Scratch| {
            let parsed = parse(scratch, &sql, &catalog, &names, is_zoned, &files);
            if let (Err(StatementError::Forbidden(_)), Names::Written(path) | Names::Body(path)) = (&parsed, names) {
                // The audit log names all that it would have read.
                let names = Names::Written(SearchPath { visible: None, rights: Arc::default(), ..path });
                parse(scratch, &sql, &catalog, &names, is_zoned, &files)
                    .iter()
                    .flat_map(Parsed::relations)
                    .for_each(|name| objects.add(name));
            }
            parsed
        };
        let parsed = Arc::new(self.within_bounds(shape(text), version, parse).await?);
        self.statements.parsed.put(&key, version, parsed.clone());
        Ok(self.noted(parsed))
    }

    fn noted(self, parsed: Arc<Parsed>) -> Arc<Parsed> {
        parsed.resolution.names.iter().for_each(|name| self.asked.call.objects.add(name));
        parsed
    }

    /// Binds the query's parameters and the current time, and makes sure that it can be planned. So an invalid query
    /// fails before any store sends rows.
    pub async fn prepare(self, text: &str, catalog: &Arc<Meta>) -> Result<Query, StatementError> {
        self.prepare_as(text, catalog, self.names()).await
    }

    pub fn prepare_as(
        self,
        text: &'a str,
        catalog: &'a Arc<Meta>,
        names: Names,
    ) -> BoxFuture<'a, Result<Query, StatementError>> {
        Box::pin(async move {
            let parsed = self.parse_as(text, catalog, names).await?;
            let catalog = flat_catalog(catalog, &parsed.resolution).map_or_else(|| catalog.clone(), Arc::new);
            let prepared = async {
                if !parsed.has_sound_views.load(Ordering::Relaxed) {
                    let planned = Box::pin(self.plan_lateral_views(&parsed, &catalog)).await;
                    planned.map_err(|error| error.map_offset(|_| None))?;
                }
                let query = self.prepare_parsed(text, &parsed, &catalog).await?;
                let files =
                    if parsed.reads_files() { Box::pin(self.files_of(&parsed)).await? } else { BTreeMap::new() };
                Ok::<_, StatementError>(Query { promql_calls: parsed.resolution.promql_calls.clone(), files, ..query })
            };
            // Through a view, DuckDB could suggest the columns of a table that a limited token may not see.
            let is_limited = || self.search_path().visible.is_some();
            prepared.await.map_err(|error| if is_limited() { error.without_suggestions() } else { error })
        })
    }

    async fn plan_lateral_views(self, parsed: &Parsed, catalog: &Arc<Meta>) -> Result<(), StatementError> {
        for sql in &parsed.resolution.lateral_views {
            let asked = self.asked.for_part(sql);
            let work = Execution { asked: &asked, ..self };
            let view = work.parse_as(sql, catalog, Names::Resolved).await?;
            work.prepare_parsed(sql, &view, catalog).await?;
        }
        parsed.has_sound_views.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// `catalog` has the tables under the names that the resolved query has for them.
    async fn prepare_parsed(self, text: &str, parsed: &Parsed, catalog: &Arc<Meta>) -> Result<Query, StatementError> {
        let asked = self.asked;
        let mut facts = parsed.facts.clone();
        if asked.clock.offset.is_some() {
            // An older store would ignore the time zone.
            catalog.require(Feature::SessionSettings)?;
        }
        if facts.has_sketches {
            catalog.require(Feature::Sketches)?;
        }
        facts.process = facts.needs_process(&asked.params);
        let sql = match parsed.tree.clone() {
            None => {
                // There is nothing to bind, but this reports unused parameters as an error.
                bind(&mut Tree::default(), &facts, asked.clock, &asked.params)?;
                parsed.text.clone().unwrap_or_else(|| text.to_owned())
            }
            Some(json) if facts.has_time_travel => return self.prepare_time_travel(json, facts, catalog.clone()).await,
            Some(json) => {
                let (bound_facts, params, clock) = (facts.clone(), asked.params.clone(), asked.clock);
                let catalog = catalog.clone();
                let bound = move |scratch: &Scratch| {
                    let mut tree = Tree::parse(&json)?;
                    bind(&mut tree, &bound_facts, clock, &params)?;
                    if !bound_facts.parameters.is_empty() {
                        wrong_aggregates::correct(scratch, &mut tree, &bound_facts, &catalog)?;
                    }
                    Ok::<_, StatementError>((scratch.unparse(&tree.to_json())?, searched(&tree, json.len(), &catalog)))
                };
                let (sql, found) = self.scratch(bound).await??;
                (facts.keys, facts.has_early_subqueries) = found;
                sql
            }
        };
        // With `led_by`, the catalog has only some of the partitions that the keys are spread over.
        facts.keys = facts.keys.filter(|_| asked.led_by.is_none());
        if !facts.tables.is_empty() && !parsed.planned.load(Ordering::Relaxed) {
            // Errors quote the text, so the user's is planned if only its limits differ.
            self.try_plan(
                if parsed.text.is_some() && !parsed.resolution.is_changed { text } else { &sql },
                &facts,
                catalog,
            )
            .await?;
            // With other parameters, the query may have another shape.
            parsed.planned.store(parsed.facts.parameters.is_empty(), Ordering::Relaxed);
        }
        Ok(Query {
            facts,
            sql,
            early: Vec::new(),
            catalog: catalog.clone(),
            unreadable: None,
            promql_calls: Vec::new(),
            files: BTreeMap::new(),
        })
    }

    /// The names and types of the query's columns; none if DuckDB refuses the query.
    pub async fn result_columns(self, query: Query) -> Result<Option<Vec<(String, String)>>, StatementError> {
        Ok(self.scratch(move |scratch| scratch.result_columns(&query.sql, &query.tables())).await??)
    }

    /// Plans a query in a process without data, because planning may end the process. This is done once for all queries
    /// of the same shape.
    async fn try_plan(self, sql: &str, facts: &StatementInfo, catalog: &Meta) -> Result<(), StatementError> {
        let (shape, version, planned) = (shape(sql), catalog.catalog_version, &self.statements.planned);
        if matches!(planned.get(&shape, version).as_deref(), Some(PlanCheck::Passed)) {
            return Ok(());
        }
        let tables: Vec<Table> = facts.tables.keys().filter_map(|id| catalog.tables.get(id)).cloned().collect();
        let sql = sql.to_owned();
        let plan = move |scratch: &Scratch| Ok(scratch.try_plan(&sql, &tables)?);
        if facts.process.is_none() && !system_tables::are_read(facts) {
            self.within_bounds(shape.clone(), version, plan).await?;
        } else if let Err(error) = self.scratch(plan).await? {
            // The query process has more time and memory to evaluate constant expressions.
            return if matches!(error, StatementError::TooLarge { .. }) { Ok(()) } else { Err(error) };
        }
        planned.put(&shape, version, Arc::new(PlanCheck::Passed));
        Ok(())
    }

    /// Runs work that may end its process. If it exceeds the limits, statements of this shape are refused for a while.
    async fn within_bounds<T: Send + 'static>(
        self,
        shape: String,
        version: u64,
        work: impl FnOnce(&Scratch) -> Result<T, StatementError> + Send + 'static,
    ) -> Result<T, StatementError> {
        let planned = &self.statements.planned;
        if let Some(PlanCheck::Refused(detail, since)) = planned.get(&shape, version).as_deref()
            && since.elapsed() < REFUSAL_TIME
        {
            return Err(StatementError::TooLarge { detail: detail.clone(), offset: None });
        }
        let done = self.scratch(work).await?;
        if let Err(StatementError::TooLarge { detail, .. }) = &done {
            planned.put(&shape, version, Arc::new(PlanCheck::Refused(detail.clone(), Instant::now())));
        }
        done
    }
}

fn parse(
    scratch: &Scratch,
    sql: &str,
    catalog: &Meta,
    names: &Names,
    is_zoned: bool,
    files: &[(FileCall, Vec<Column>)],
) -> Result<Parsed, StatementError> {
    let mut json = ScratchDialect(scratch).parse(sql)?;
    let environment = |coverages| ScratchEnvironment { dialect: ScratchDialect(scratch), catalog, coverages, files };
    let (mut tree, mut resolution) = match names {
        Names::Written(path) => resolved_in(&environment(None), &mut json, path)?,
        Names::Covered(path, coverages) => resolved_in(&environment(Some(coverages)), &mut json, path)?,
        Names::Body(path) => resolved_by(&mut json, path.visible.is_some(), |tree| {
            resolve_body(tree, catalog, path, &environment(None))
        })?,
        Names::Authorized(authority) => {
            resolved_by(&mut json, false, |tree| authority.resolve(tree, catalog, &environment(None)))?
        }
        Names::Generated => resolved_in(&environment(None), &mut json, &storage_path(Default::default()))?,
        Names::Resolved => (read_tree(&json)?, Resolution::default()),
    };
    if files.len() < resolution.file_tables.len() && !matches!(names, Names::Body(_)) {
        let (facts, tree, text, planned, has_sound_views) = Default::default();
        return Ok(Parsed { facts, resolution, tree, text, planned, has_sound_views });
    }
    let flat = flat_catalog(catalog, &resolution);
    let (stored, catalog) = (catalog, flat.as_ref().unwrap_or(catalog));
    let has_trusted_states = resolution.has_trusted_states || matches!(names, Names::Generated | Names::Resolved);
    let checked =
        |tree: &Tree| if has_trusted_states { check(&without_states(tree), catalog) } else { check(tree, catalog) };
    let mut facts = checked(&tree)?;
    let is_narrowed = hidden_columns::narrow_whole_rows(&mut tree, &facts, catalog, stored);
    if is_narrowed {
        facts = checked(&tree)?;
    }
    promql::check_calls(scratch, &mut resolution, &mut facts, catalog)?;
    facts.has_zoned_hours = is_zoned && truncates_to_hours(&tree);
    facts.is_newest_first = is_newest_first(&tree, &facts);
    facts.has_suspect_aggregates = !aggregates::suspects(&tree, &facts).is_empty();
    if let Some(select) = unnamed_expressions(&tree, &facts) {
        name(&mut tree, &facts, &scratch.unparse(&select.to_json())?);
    }
    // With parameters, the types are known only for each run.
    let is_corrected = facts.parameters.is_empty()
        && !facts.has_time_travel
        && wrong_aggregates::correct(scratch, &mut tree, &facts, catalog)?;
    let is_rewritten = keep_limits(&mut tree) || is_corrected || is_narrowed || resolution.is_changed;
    let mut bound = tree.clone();
    let needs_tree = if facts.parameters.is_empty() && !facts.has_time_travel {
        bind(&mut bound, &facts, clock(), &raftduck_sql::Params::default())?;
        bound != tree || facts.has_zoned_hours
    } else {
        true
    };
    if !needs_tree {
        (facts.keys, facts.has_early_subqueries) = searched(&tree, json.len(), catalog);
    }
    if needs_tree && matches!(without_comments(sql), Cow::Owned(_)) {
        // Queries with longer or shorter comments use the same tree. Errors would have wrong positions there.
        tree.forget_positions();
    }
    let text = (is_rewritten && !needs_tree).then(|| scratch.unparse(&tree.to_json())).transpose()?;
    let (tree, has_sound_views) = (needs_tree.then(|| tree.to_json()), resolution.lateral_views.is_empty().into());
    Ok(Parsed { facts, resolution, tree, text, planned: AtomicBool::new(false), has_sound_views })
}

/// Whether a tree is small enough to search it for the rows that the statement needs. `bytes` is the size of its JSON.
pub(crate) fn is_reducible(tree: &Tree, bytes: usize) -> bool {
    // The time grows with the parts to compare, and with the size of the tree in which each part is searched.
    let is_quick = || {
        let compared = bytes.saturating_sub(tree.listed_bytes());
        compared.saturating_mul(bytes) <= MAX_TREE_BYTES.pow(2)
    };
    bytes <= MAX_TREE_BYTES || bytes <= MAX_LIST_TREE_BYTES && is_quick()
}

/// The partition keys that a statement needs, and whether it has subqueries that may run first. The statement is not
/// searched if that would take longer than asking all partitions.
fn searched(tree: &Tree, bytes: usize, catalog: &Meta) -> (Option<BTreeSet<u64>>, bool) {
    if is_reducible(tree, bytes) { (keys(tree, catalog), has_early_subqueries(tree, catalog)) } else { (None, false) }
}

/// Parses DuckDB's JSON into a tree that is small enough to work on, and returns it with what the statement reads and
/// where it may run.
pub fn checked(json: &str, catalog: &Meta) -> Result<(Tree, StatementInfo), StatementError> {
    let tree = read_tree(json)?;
    let facts = check(&tree, catalog)?;
    Ok((tree, facts))
}

fn read_tree(json: &str) -> Result<Tree, StatementError> {
    if json.len() > TREE_BYTES {
        let bytes = json.len();
        return Err(StatementError::refused(
            format!("the statement has too many parts: its tree takes {bytes} bytes, at most {TREE_BYTES}"),
            "send many rows to /v1/tables/<table>/rows, and write fewer values in one statement",
        ));
    }
    Ok(Tree::parse(json)?)
}

/// Reads DuckDB's JSON and resolves its names. If that changes the tree, `json` becomes that of the new one.
pub fn resolved(
    scratch: &Scratch,
    json: &mut String,
    catalog: &Meta,
    path: &SearchPath,
) -> Result<(Tree, Resolution), StatementError> {
    resolved_in(
        &ScratchEnvironment { dialect: ScratchDialect(scratch), catalog, coverages: None, files: &[] },
        json,
        path,
    )
}

fn resolved_in(
    environment: &ScratchEnvironment<'_>,
    json: &mut String,
    path: &SearchPath,
) -> Result<(Tree, Resolution), StatementError> {
    resolved_by(json, path.visible.is_some(), |tree| resolve(tree, environment.catalog, path, environment))
}

/// `is_limited` says that some names are hidden from the text's author.
fn resolved_by(
    json: &mut String,
    is_limited: bool,
    resolve: impl FnOnce(&mut Tree) -> Result<Resolution, StatementError>,
) -> Result<(Tree, Resolution), StatementError> {
    let mut tree = read_tree(json)?;
    let resolution = resolve(&mut tree)?;
    if (is_limited || resolution.is_guarded)
        && tree.has(|expr| expr.as_call().is_some_and(|call| call.name.eq_ignore_ascii_case("stats")))
    {
        // It would show the extreme values of rows that a view leaves out.
        return Err(StatementError::refused("stats() is not supported with limited rights", "use min() and max()"));
    }
    if resolution.is_changed {
        // The limits of size and depth hold for the new tree too.
        *json = std::mem::take(&mut tree).to_json();
        tree = read_tree(json)?;
    }
    Ok((tree, resolution))
}

/// The state with only a resolved query's tables. None if all tables may stay.
pub fn flat_catalog(catalog: &Meta, resolution: &Resolution) -> Option<Meta> {
    let tables = resolution.tables.as_ref()?;
    let mut flat = catalog.with_tables(|_| false);
    flat.catalog.tables.extend(tables.iter().map(|table| (table.id, table.clone())));
    Some(flat)
}

struct ScratchEnvironment<'a> {
    dialect: ScratchDialect<'a>,
    catalog: &'a Meta,
    coverages: Option<&'a BTreeMap<ObjectId, Coverage>>,
    files: &'a [(FileCall, Vec<Column>)],
}

impl Dialect for ScratchEnvironment<'_> {
    type Error = StatementError;

    fn parse(&self, sql: &str) -> Result<String, StatementError> {
        Ok(self.dialect.parse(sql)?)
    }

    fn unparse(&self, json: &str) -> Result<String, StatementError> {
        Ok(self.dialect.unparse(json)?)
    }

    fn built_in_names(&self) -> Result<&BuiltInNames, StatementError> {
        Ok(self.dialect.built_in_names()?)
    }
}

impl Environment for ScratchEnvironment<'_> {
    fn target_of(&self, stand_in: &Table) -> Option<&Table> {
        let id = hidden_columns::stored_id(stand_in);
        self.catalog.tables.get(&id).filter(|_| id != stand_in.id)
    }

    fn system_table(&self, name: &QualifiedName) -> Option<Table> {
        match table_with_row_ids(name) {
            Some(id) => Some(hidden_columns::of_view_source(self.catalog.tables.get(&id)?, name)),
            None => system_tables::find(name),
        }
    }

    fn coverage(&self, view: ObjectId) -> Option<&Coverage> {
        self.coverages?.get(&view)
    }

    fn file_columns(&self, call: &FileCall) -> Option<&[Column]> {
        self.files.iter().find(|(known, _)| known == call).map(|(_, columns)| columns.as_slice())
    }
}

/// The current time, for `now()`.
pub fn clock() -> Clock {
    Clock::utc(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| i64::try_from(since.as_micros()).unwrap_or(0)))
}

#[cfg(test)]
mod tests;
