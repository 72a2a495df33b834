//! Runs a driver's batch in few writes, with the result of running its statements in order.
//!
//! The first run with each key goes into the first statement, the second into the next, and so on.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_model::ident::quote;
use raftduck_model::{OnConflict, Table};
use raftduck_query::error::internal;
use raftduck_query::gather::for_each_batch;
use raftduck_query::ship::local::local_table;
use raftduck_query::{Execution, StatementError, StatementOutcome, StatementRequest};
use raftduck_rows::primary_key::PrimaryKeys;
use raftduck_sql::batch::{Merged, Run, Template};
use raftduck_sql::head::ConflictAction;
use raftduck_sql::{Params, ParsedStatement};

use crate::dml::columns::{conform, positions};
use crate::dml::insert::{target, with_rows};
use crate::dml::load::Conflicts;
use crate::dml::permit::sees_all;
use crate::dml::upsert::Insertion;
use crate::dml::{self, upsert};

pub struct Batch<'a> {
    work: Execution<'a>,
    template: Template<'a>,
    /// The columns of an INSERT's cells.
    inserted: Vec<String>,
    /// A table of the key's columns. It has none if the runs cannot affect each other.
    key: Arc<Table>,
    /// Where the template has the key's values.
    places: Vec<usize>,
    /// Whether each run counts one row, or fails.
    is_one_each: bool,
}

impl<'a> Batch<'a> {
    /// None if the statement's runs have to go one by one, or gain nothing.
    pub fn plan(work: Execution<'a>) -> Option<Self> {
        let (meta, template) = (work.control.view().meta.clone(), Template::of(&work.asked.sql, &work.asked.head)?);
        let (table, given, key, is_one_each) = match &*work.asked.head {
            ParsedStatement::InsertValues(head) => {
                let table = work.target(&meta, &head.table).ok()?;
                let given = positions(table, head.columns.as_deref()).ok()?;
                match &head.conflict {
                    // The session holds such rows, and writes them together.
                    None if table.primary_key.is_empty() && !table.has_unique_constraints() => return None,
                    None => (table, given, Vec::new(), true),
                    Some(conflict) => {
                        let [key] = <[_; 1]>::try_from(upsert::arbiters(table, conflict).ok()?).ok()?;
                        let may_skip = matches!(
                            conflict.action,
                            ConflictAction::Nothing | ConflictAction::Update { filter: Some(_), .. }
                        );
                        (table, given, key, !may_skip)
                    }
                }
            }
            ParsedStatement::Change(head) => {
                let table = work.target(&meta, &head.table).ok()?;
                let key = positions(table, Some(&template.key_columns())).ok()?;
                // Values of other types can be equal although their bytes differ.
                key.iter().all(|position| table.columns[*position].kind.is_key()).then_some(())?;
                (table, key.clone(), key, false)
            }
            _ => return None,
        };
        // The merged statement would read the keys, and so need more than each run.
        (is_one_each || sees_all(work, table)).then_some(())?;
        Some(Self {
            work,
            template,
            inserted: given.iter().map(|position| table.columns[*position].name.clone()).collect(),
            places: key.iter().map(|position| given.iter().position(|it| it == position)).collect::<Option<_>>()?,
            key: Arc::new(local_table(key.iter().map(|position| &table.columns[*position]))),
            is_one_each,
        })
    }

    /// The table and the rows of all runs, if each replaces a whole row and none can fail by what is stored. Any error is
    /// left for [`Self::run`] to report.
    pub fn replacing_rows<'b>(&'b self, runs: &'b [&Run]) -> BoxFuture<'b, Option<(Arc<Table>, Vec<RecordBatch>)>> {
        Box::pin(async move {
            let ParsedStatement::InsertValues(head) = &*self.work.asked.head else { return None };
            let table = target(self.work, &self.work.control.view().meta, head).ok()?;
            let is_whole =
                table.columns.iter().filter(|column| column.generated.is_none()).count() == self.inserted.len();
            (is_whole && self.is_one_each && !table.has_unique_constraints()).then_some(head.conflict.as_ref()?)?;
            let (columns, mut pieces) = (Vec::from_iter(self.inserted.iter().map(String::as_str)), Vec::new());
            for runs in runs.chunks(self.template.capacity()) {
                let asked = &self.request(self.template.merge(runs, &columns)?).ok()?;
                let ParsedStatement::InsertValues(head) = &*asked.head else { return None };
                let Insertion { values, conflicts, .. } =
                    Insertion::prepare(Execution { asked, ..self.work }, head, &table, true).await.ok()?;
                pieces.push(values.filter(|_| matches!(conflicts, Conflicts::AtApply(OnConflict::Replace)))?);
            }
            Some((table, pieces))
        })
    }

    /// Returns the number of rows of each run, or None if these cannot be merged. Unless it returns the numbers, the caller
    /// has to undo its writes.
    pub fn run<'b>(&'b self, runs: &'b [&Run]) -> BoxFuture<'b, Result<Option<Vec<u64>>, StatementError>> {
        Box::pin(async move {
            let mut counts = Vec::new();
            for runs in runs.chunks(self.template.capacity()) {
                let Some(more) = self.run_in_rounds(runs).await? else { return Ok(None) };
                counts.extend(more);
            }
            Ok(Some(counts))
        })
    }

    async fn run_in_rounds(&self, runs: &[&Run]) -> Result<Option<Vec<u64>>, StatementError> {
        let Some(keys) = self.keys(runs).await? else { return Ok(None) };
        let (mut rounds, mut seen) = (Vec::<Vec<usize>>::new(), HashMap::new());
        for (run, key) in keys.iter().enumerate() {
            let round = *seen.entry(key).and_modify(|round| *round += 1).or_insert(0);
            rounds.resize(rounds.len().max(round + 1), Vec::new());
            rounds[round].push(run);
        }
        let mut counts = vec![u64::from(self.is_one_each); runs.len()];
        let columns: Vec<&str> = self.inserted.iter().map(String::as_str).collect();
        for round in rounds {
            let own: Vec<&Run> = round.iter().map(|run| runs[*run]).collect();
            let Some(merged) = self.template.merge(&own, &columns) else { return Ok(None) };
            let by_key: HashMap<_, _> = round.into_iter().map(|run| (&keys[run], run)).collect();
            for (key, rows) in self.write(merged).await? {
                let Some(run) = by_key.get(&key) else { return Ok(None) };
                counts[*run] = rows;
            }
        }
        Ok(Some(counts))
    }

    async fn keys(&self, runs: &[&Run]) -> Result<Option<Vec<Vec<u8>>>, StatementError> {
        if self.places.is_empty() {
            return Ok(Some((0..runs.len()).map(|run| run.to_le_bytes().to_vec()).collect()));
        }
        let Some(Merged { sql, params }) = self.template.keys(&self.places, runs) else { return Ok(None) };
        let asked = &self.request(Merged { sql: format!("INSERT INTO keys {sql}"), params })?;
        let ParsedStatement::InsertValues(head) = &*asked.head else { return Ok(None) };
        let rows = with_rows(Execution { asked, ..self.work }, head, &self.key, Arc::default(), |rows| rows).await?;
        Ok(Some(PrimaryKeys::with_nulls(&rows).map_err(internal)?.iter().map(<[u8]>::to_vec).collect()))
    }

    /// Returns how many rows with each key it has changed, unless that is known.
    async fn write(&self, mut merged: Merged) -> Result<HashMap<Vec<u8>, u64>, StatementError> {
        if !self.is_one_each {
            let names: Vec<_> = self.key.columns.iter().map(|column| quote(&column.name)).collect();
            merged.sql.push_str(&format!("\nRETURNING {}", names.join(", ")));
        }
        let (asked, mut counts) = (&self.request(merged)?, HashMap::new());
        if let StatementOutcome::Answer(answer) = dml::run(Execution { asked, ..self.work }).await? {
            let count = |rows| {
                let keys = PrimaryKeys::with_nulls(&conform(&rows, &self.key)?).map_err(internal)?;
                keys.iter().for_each(|key| *counts.entry(key.to_vec()).or_default() += 1);
                Ok(())
            };
            for_each_batch(asked, answer.pieces, count).await?;
        }
        Ok(counts)
    }

    fn request(&self, Merged { sql, params }: Merged) -> Result<StatementRequest, StatementError> {
        Ok(StatementRequest { params: Params::typed(params), ..self.work.asked.for_statement(sql)? })
    }
}
