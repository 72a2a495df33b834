//! Decides how a new view is refreshed.

use std::sync::Arc;

use raftduck_duckdb::Scratch;
use raftduck_model::catalog::{History, Incremental, QualifiedName, Refresh, View};
use raftduck_model::meta::Meta;
use raftduck_model::{Column, Feature};
use raftduck_query::materialized::joins::names_and_rows;
use raftduck_query::prepare::Names;
use raftduck_query::ship::is_lost;
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_sql::head::{CreateMaterializedView, RefreshOption};
use raftduck_sql::materialized::{Rows, partial};
use raftduck_sql::{Clock, Tree, ViewContext, split_incremental, view_path};
use raftduck_write::dml::insert_select::{InsertSelect, table_columns};

use super::storage::with_batch;

/// After this time, every reading of the clock has another value: 400 days, one hour, one minute and one second.
const LATER_MICROS: i64 = (400 * 86_400 + 3_661) * 1_000_000;

pub(super) struct Definer<'a> {
    pub work: Execution<'a>,
    pub meta: &'a Arc<Meta>,
    pub name: &'a QualifiedName,
    pub view: &'a View,
    pub key: &'a str,
}

impl Definer<'_> {
    /// How the view is refreshed, and the columns of its history if it keeps one.
    pub(super) async fn refresh(
        &self,
        head: &CreateMaterializedView,
    ) -> Result<(Refresh, Option<Vec<Column>>), StatementError> {
        let needs_incremental = head.keeps_history || head.large_table.is_some();
        let interval = match &head.refresh {
            Some(RefreshOption::Manual | RefreshOption::Every(_)) if needs_incremental => {
                let option = if head.keeps_history { "keep_history" } else { "large_table" };
                return Err(StatementError::refused(
                    format!("{option} needs an incremental view"),
                    "leave refresh out",
                ));
            }
            Some(RefreshOption::Manual) => None,
            Some(RefreshOption::Every(interval)) => Some(interval.clone()),
            Some(RefreshOption::Incremental) | None => match self.incremental(head.large_table.clone()).await? {
                Ok((incremental, columns)) => {
                    self.check_join(head, &incremental)?;
                    let keeps_history = head.keeps_history || head.prefers_history && self.offer_history(&incremental);
                    if keeps_history {
                        // The table cannot be dropped or altered freely afterwards.
                        self.work.authorize_definition(&incremental.source)?;
                    }
                    let history = keeps_history.then(History::default);
                    let columns = keeps_history.then(|| with_batch(columns));
                    return Ok((Refresh::Incremental(Incremental { history, ..incremental }), columns));
                }
                Err(reason) if needs_incremental || head.refresh.is_some() => {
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

    /// Whether a continuous aggregate can keep a history. Its creator learns what follows from that.
    fn offer_history(&self, incremental: &Incremental) -> bool {
        let (notices, is_possible) = (&self.work.asked.call.notices, incremental.joined.is_empty());
        if is_possible {
            notices.add(
                "the view goes on counting the rows that its table's retention deletes, so that table cannot be dropped \
                 before it; WITH (keep_history = false) turns that off",
            );
        } else {
            notices.warn(
                "unlike in TimescaleDB, a view of a join loses the rows that a table's retention deletes: to keep them, \
                 roll the large table up by its join keys, and join that view in a plain one",
            );
        }
        is_possible
    }

    /// Refuses the history of a join, and tells which table was taken for the large one.
    fn check_join(&self, head: &CreateMaterializedView, incremental: &Incremental) -> Result<(), StatementError> {
        if incremental.joined.is_empty() {
            return Ok(());
        }
        if head.keeps_history {
            return Err(StatementError::refused(
                "keep_history needs a query of one table, since expired rows cannot be joined again",
                "roll the large table up by its join keys, and join that view in a plain one",
            ));
        }
        if head.large_table.is_none() {
            self.work.asked.call.notices.add(format!(
                "the view's large table is {:?}: an UPDATE or DELETE of another table makes it read all rows again; \
                 WITH (large_table = '…') names another",
                incremental.source.to_string()
            ));
        }
        Ok(())
    }

    /// The query in two steps and the columns of its partial results, or the reason why there are none.
    async fn incremental(
        &self,
        large_table: Option<String>,
    ) -> Result<Result<(Incremental, Vec<Column>), String>, StatementError> {
        let Self { work, meta, name, view, key } = *self;
        let names = Names::Written(view_path(&name.schema, &view.path, &work.search_path()));
        let parsed = work.parse_as(&view.sql, meta, names.clone()).await?;
        if meta.materialized_views().any(|other| parsed.reads(other.object.id)) {
            return Ok(Err("it reads an incremental view, over which a plain VIEW is current and fast".to_owned()));
        }
        if meta.views().any(|(other, _)| parsed.relations().contains(&other.name.to_string())) {
            return Ok(Err("it reads a view, not only tables".to_owned()));
        }
        if parsed.is_guarded() {
            return Ok(Err("its owner may read only a part of a table".to_owned()));
        }
        let query = work.prepare_as(&view.sql, meta, names.clone()).await?;
        let clock = Clock { micros: work.asked.clock.micros + LATER_MICROS, ..work.asked.clock };
        let later = StatementRequest { clock, ..work.asked.clone() };
        if (Execution { asked: &later, ..work }).prepare_as(&view.sql, meta, names).await?.sql != query.sql {
            return Ok(Err("it reads the current time".to_owned()));
        }
        let read: Option<Vec<_>> = query.facts.tables.keys().map(|id| meta.tables.get(id)).collect();
        let Some(read) = read.filter(|read| !read.is_empty()) else {
            return Ok(Err("it does not read only the current rows of tables".to_owned()));
        };
        let tables = names_and_rows(work, &read).await;
        let (sql, facts, catalog, input) =
            (query.sql.clone(), query.facts.clone(), query.catalog.clone(), key.to_owned());
        let result = work.result_columns(query).await?.unwrap_or_default();
        let names: Vec<String> = result.iter().map(|(name, _)| name.clone()).collect();
        let split = move |scratch: &Scratch| {
            let mut tree = Tree::parse(&scratch.parse(&sql)?)?;
            tree.forget_positions();
            let context =
                ViewContext { key: &input, names: &names, tables: &tables, large_table: large_table.as_deref() };
            Ok::<_, StatementError>(match split_incremental(tree, &facts, &catalog, &context) {
                Ok(split) => Ok(split.into_definition(|tree| scratch.unparse(&tree.to_json()))?),
                Err(reason) => Err(reason),
            })
        };
        let incremental = match work.scratch(split).await?? {
            Ok(incremental) => incremental,
            Err(reason) => return Ok(Err(reason)),
        };
        if !incremental.joined.is_empty() && !meta.has(Feature::JoinedRollups) {
            return Ok(Err(format!("a join needs feature level {}", Feature::JoinedRollups.level())));
        }
        let inputs = Vec::from_iter(incremental.inputs().filter_map(|(name, _)| meta.table_named(name)).map(Rows::all));
        let partial = partial(key, &incremental, &inputs);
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
