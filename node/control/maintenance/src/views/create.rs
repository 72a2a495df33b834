//! CREATE MATERIALIZED VIEW.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_cluster::transaction::{Claim, wait_for_table};
use raftduck_cluster::write_error::WriteError;
use raftduck_duckdb::Scratch;
use raftduck_model::catalog::{
    CatalogOp, Definition, History, Incremental, Materialization, ObjectKind, ObjectName, QualifiedName, Refresh,
    Storage, View,
};
use raftduck_model::meta::Meta;
use raftduck_model::{Column, Feature};
use raftduck_query::prepare::Names;
use raftduck_query::ship::is_lost;
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_sql::head::{CreateMaterializedView, Existing, RefreshOption};
use raftduck_sql::materialized::partial;
use raftduck_sql::{Clock, IncrementalQuery, Tree, split_incremental, view_path};
use raftduck_wire::http::DdlAnswer;
use raftduck_write::ddl;
use raftduck_write::dml::insert_select::{InsertSelect, table_columns};
use uuid::Uuid;

use super::refresh;
use super::storage::{change, create_table, with_batch};

/// After this time, every reading of the clock has another value: 400 days, one hour, one minute and one second.
const LATER_MICROS: i64 = (400 * 86_400 + 3_661) * 1_000_000;

pub fn create(work: Execution<'_>, head: CreateMaterializedView) -> BoxFuture<'_, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        let meta = work.control.view().meta.clone();
        meta.require(Feature::MaterializedViews)?;
        let (name, view) = ddl::objects::new_view(work, &head.name, head.aliases.clone(), head.sql.clone()).await?;
        if name.schema.is_temporary() {
            return Err(StatementError::refused(
                "a materialized view cannot be temporary",
                "use CREATE TEMP TABLE … AS",
            ));
        }
        let key = format!("v{}", Uuid::new_v4().simple());
        let (refresh, history) =
            Definer { work, meta: &meta, name: &name, view: &view, key: &key }.refresh(&head).await?;
        let materialization =
            Materialization { key, time_zone: work.asked.call.settings.time_zone().to_owned(), refresh };

        let is_kept = head.existing == Existing::Keep && meta.occupant(ObjectKind::View, &name).is_some();
        let replaces = head.existing == Existing::Replace && meta.object(ObjectKind::View, &name).is_some();
        let history =
            history.filter(|_| !is_kept).map(|columns| create_table(&materialization, Storage::History, columns));
        let lock = match &materialization.refresh {
            Refresh::Incremental(it) if history.is_some() => guard_source(work, &meta, &it.source).await?,
            _ => None,
        };
        let key = materialization.key.clone();
        let view = View { materialization: Some(Box::new(materialization)), ..view };
        let mut ops = ddl::objects::creation(work, &meta, name.clone(), Definition::View(view.clone()), head.existing)?;
        ops.extend(history.into_iter().chain(lock));
        // A transaction's view runs its query until it is filled, after the commit.
        let is_filled = head.with_data && work.asked.call.transaction.is_none();
        if is_filled && replaces {
            ops.push(drop_view(stage(work, &key, &name, view).await?, false));
        }
        let done = DdlAnswer { table: None, ..ddl::apply(work, ops, "CREATE MATERIALIZED VIEW").await? };
        if is_filled && !replaces && work.control.view().meta.materialized_view(&key).is_some() {
            fill(work, &key, name).await?;
        }
        Ok(DdlAnswer { elapsed_ms: work.asked.call.meter.elapsed_ms(), ..done })
    })
}

/// A history restricts the changes of its table, but a transaction's view is hidden from others, and so are its changes.
/// So this waits for those, and returns the lock that a transaction needs.
async fn guard_source(
    work: Execution<'_>,
    meta: &Meta,
    source: &QualifiedName,
) -> Result<Option<CatalogOp>, WriteError> {
    let transaction = work.asked.call.transaction.as_deref();
    if let Some(table) = meta.table_named(source)
        && wait_for_table(work.control, transaction, table.id, Claim::Exclusive, work.asked.deadline).await?
    {
        return Err(WriteError::Outdated);
    }
    Ok(transaction.map(|_| CatalogOp::Lock { table: source.clone() }))
}

/// Creates and fills a temporary copy of the view, and returns its name. The view gets its rows, which go with the key.
/// So the one that it replaces serves until then, and stays as it is after a failure.
async fn stage(
    work: Execution<'_>,
    key: &str,
    name: &QualifiedName,
    mut view: View,
) -> Result<QualifiedName, StatementError> {
    view.path.insert(0, name.schema.clone());
    if let Some(Refresh::Incremental(incremental)) = view.materialization.as_mut().map(|it| &mut it.refresh) {
        incremental.history = None;
    }
    let staged = work.new_name(&ObjectName { schema: Some("temp".to_owned()), name: key.to_owned() }).await?;
    let definition = Definition::View(view);
    change(work, vec![CatalogOp::Create { name: staged.clone(), definition, if_not_exists: false }]).await?;
    let refreshed = refresh::now(work, key).await;
    if refreshed.is_err() {
        // If this fails, it is dropped with its session.
        let _ = change(work, vec![drop_view(staged.clone(), true)]).await;
    }
    refreshed.map(|()| staged)
}

/// Refreshes a new view, and drops it if its query fails.
async fn fill(work: Execution<'_>, key: &str, name: QualifiedName) -> Result<(), StatementError> {
    use StatementError::{Cancelled, Refused, Statement, Value};
    let error = match refresh::now(work, key).await {
        Ok(()) => return Ok(()),
        Err(error @ (Statement { .. } | Value { .. } | Refused { .. } | Cancelled)) => error,
        Err(error) => {
            let warning = format!("the view is created, but it runs its query until a refresh succeeds: {error}");
            work.asked.call.notices.warn(warning);
            return Ok(());
        }
    };
    if work.control.view().meta.materialized_view(key).is_some() {
        change(work, vec![drop_view(name, true)]).await?;
    }
    Err(error)
}

fn drop_view(name: QualifiedName, if_exists: bool) -> CatalogOp {
    CatalogOp::Drop { kind: ObjectKind::View, name, if_exists, keep_until: None }
}

struct Definer<'a> {
    work: Execution<'a>,
    meta: &'a Arc<Meta>,
    name: &'a QualifiedName,
    view: &'a View,
    key: &'a str,
}

impl Definer<'_> {
    /// How the view is refreshed, and the columns of its history if it keeps one.
    async fn refresh(&self, head: &CreateMaterializedView) -> Result<(Refresh, Option<Vec<Column>>), StatementError> {
        let interval = match &head.refresh {
            Some(RefreshOption::Manual | RefreshOption::Every(_)) if head.keeps_history => {
                return Err(StatementError::refused("keep_history needs an incremental view", "leave refresh out"));
            }
            Some(RefreshOption::Manual) => None,
            Some(RefreshOption::Every(interval)) => Some(interval.clone()),
            Some(RefreshOption::Incremental) | None => match self.incremental().await? {
                Ok((incremental, columns)) => {
                    if head.keeps_history {
                        // The table cannot be dropped or altered freely afterwards.
                        self.work.authorize_definition(&incremental.source)?;
                    }
                    let history = head.keeps_history.then(History::default);
                    let columns = head.keeps_history.then(|| with_batch(columns));
                    return Ok((Refresh::Incremental(Incremental { history, ..incremental }), columns));
                }
                Err(reason) if head.keeps_history || head.refresh.is_some() => {
                    let advice = "change the query, or refresh it completely: WITH (refresh = '1 hour')";
                    return Err(StatementError::refused(format!("the view cannot be incremental: {reason}"), advice));
                }
                Err(reason) => {
                    self.work.asked.call.notices.add(format!(
                        "only REFRESH MATERIALIZED VIEW updates this view, because {reason}; WITH (refresh = '1 hour') \
                         gives it a schedule"
                    ));
                    None
                }
            },
        };
        table_columns(
            self.view.columns.iter().map(|column| (column.name.clone(), column.kind.clone())).collect(),
            true,
        )?;
        Ok((Refresh::Complete { interval }, None))
    }

    /// The query in two steps and the columns of its partial results, or the reason why there are none.
    async fn incremental(&self) -> Result<Result<(Incremental, Vec<Column>), String>, StatementError> {
        let Self { work, meta, name, view, key } = *self;
        let names = Names::Written(view_path(&name.schema, &view.path, &work.search_path()));
        let parsed = work.parse_as(&view.sql, meta, names.clone()).await?;
        if meta.materialized_views().any(|other| parsed.reads(other.object.id)) {
            return Ok(Err("it reads an incremental view, over which a plain VIEW is current and fast".to_owned()));
        }
        if parsed.is_guarded() {
            return Ok(Err("its owner may read only a part of its table".to_owned()));
        }
        let query = work.prepare_as(&view.sql, meta, names.clone()).await?;
        let clock = Clock { micros: work.asked.clock.micros + LATER_MICROS, ..work.asked.clock };
        let later = StatementRequest { clock, ..work.asked.clone() };
        if (Execution { asked: &later, ..work }).prepare_as(&view.sql, meta, names).await?.sql != query.sql {
            return Ok(Err("it reads the current time".to_owned()));
        }
        let source = query.facts.tables.keys().next().and_then(|id| meta.tables.get(id));
        let Some(source) = source.filter(|_| query.facts.tables.len() == 1) else {
            return Ok(Err("it does not read exactly one table".to_owned()));
        };
        if source.schema.is_storage() {
            return Ok(Err("it reads a materialized view".to_owned()));
        }
        let (sql, facts, catalog, input) =
            (query.sql.clone(), query.facts.clone(), query.catalog.clone(), key.to_owned());
        let result = work.result_columns(query).await?.unwrap_or_default();
        let (names, source_name): (Vec<String>, _) =
            (result.iter().map(|(name, _)| name.clone()).collect(), source.qualified_name());
        let split = move |scratch: &Scratch| {
            let mut tree = Tree::parse(&scratch.parse(&sql)?)?;
            tree.forget_positions();
            let IncrementalQuery { columns, partial, merge, is_zoned } =
                match split_incremental(tree, &facts, &catalog, &names, &input) {
                    Ok(split) => split,
                    Err(reason) => return Ok(Err(reason)),
                };
            Ok::<_, StatementError>(Ok(Incremental {
                source: source_name,
                columns: columns.into_iter().map(|column| (column.name, column.kind)).collect(),
                partial: scratch.unparse(&partial.to_json())?,
                merge: scratch.unparse(&merge.to_json())?,
                is_zoned,
                history: None,
            }))
        };
        let incremental = match work.scratch(split).await?? {
            Ok(incremental) => incremental,
            Err(reason) => return Ok(Err(reason)),
        };
        let partial = partial(key, &incremental, source, "true");
        let is_same = self.describe(&incremental.merge.replace(key, &format!("({partial})"))).await? == Some(result);
        let columns =
            self.describe(&partial).await?.filter(|columns| is_same && !columns.iter().any(|(_, kind)| is_lost(kind)));
        let columns = columns.and_then(|columns| table_columns(columns, true).ok());
        Ok(columns.map(|columns| (incremental, columns)).ok_or_else(|| "its types allow no partial results".to_owned()))
    }

    /// The columns of a generated query. None if DuckDB refuses it.
    async fn describe(&self, query: &str) -> Result<Option<Vec<(String, String)>>, StatementError> {
        let asked = StatementRequest { is_generated: true, ..self.work.asked.clone() };
        match (InsertSelect { work: Execution { asked: &asked, ..self.work }, query }).columns().await {
            Err(StatementError::Statement { .. }) => Ok(None),
            columns => columns,
        }
    }
}
