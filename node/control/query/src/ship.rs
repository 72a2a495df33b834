//! Runs statements in a query process of the gateway, on rows that stores send or without any.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use raftduck_cluster::scratch::ScratchError;
use raftduck_duckdb::{ProcessAnswer, ProcessError, ProcessLimits, QueryProcess, Scratch};
use raftduck_model::{Column, Feature, PartitionId, StoreId, Table, TableId};
use raftduck_request::answer::{Answer, Coverage, ResultError, ResultItem, ResultStream};
use raftduck_request::meter::Stage;
use raftduck_rows::batch::value_bytes;
use raftduck_sql::token::shape;
use raftduck_sql::{
    Cut, Destination, GroupEstimate, Merge, Shipment, SplitContext, StorePartitions, Tree, cut, unsplit_reason,
};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::cache::MemorySize;
use crate::files::in_place::ListedFiles;
use crate::prepare::{MAX_LIST_TREE_BYTES, PlanCheck, is_reducible};
use crate::remote::size::Size;
use crate::remote::{QuarantineHandle, StoreRefusal};
use crate::{Execution, StatementError};

mod assumptions;
mod exchange;
mod fragment;
mod hedge;
mod in_place;
pub mod local;
mod merge;
mod routed;
mod slow_reader;
mod states;
mod transfer;
mod turns;

use slow_reader::end_if_unread;
use transfer::{Transfer, select_all};
use turns::Turn;

/// How long a statement runs as it is written after its reduction has failed.
const UNREDUCED_TIME: Duration = Duration::from_secs(600);

/// A query process, and the right to use it.
pub struct LeasedProcess {
    process: QueryProcess,
    turn: Turn,
    limits: ProcessLimits,
}

/// A statement for a query process, and the tables whose rows it needs.
pub(crate) struct ShippedStatement<'a> {
    pub sql: &'a str,
    pub tables: &'a [Shipment],
    /// The version of the catalog that has these tables.
    pub version: u64,
    /// The stores that send the rows, and for which partitions.
    pub from: &'a [(StoreId, Vec<PartitionId>)],
    pub quarantine: &'a QuarantineHandle,
    pub spread: Option<&'a Spread>,
    /// The tables whose rows the process reads from files.
    pub files: &'a BTreeMap<TableId, Arc<ListedFiles>>,
}

/// The terms on which a statement is spread over all replicas.
pub(crate) struct Spread {
    /// The stores that may be asked in place of a slow one.
    pub stores: Vec<StorePartitions>,
    /// The fewest of them that have all partitions of the statement. Only these are asked for its snapshot, and
    /// for broadcast tables.
    pub fewest: Vec<(StoreId, Vec<PartitionId>)>,
    /// Whether each of them has all partitions.
    pub in_place: bool,
    /// Whether the statement can also run without a query process. It then does not wait for one.
    pub is_optional: bool,
    /// The most bytes that the stores may send to that process.
    pub max_bytes: u64,
    pub effort: parking_lot::Mutex<Effort>,
}

/// What a spread statement has taken.
#[derive(Clone, Copy, Default)]
pub(crate) struct Effort {
    /// What the stores have sent to the query process.
    pub gathered_bytes: u64,
    pub gathered_rows: u64,
    /// The time that the process took to receive them, and to return its first rows.
    pub process_time: Duration,
}

impl Execution<'_> {
    /// Runs the statement in a query process, on the stores' answers for its tables. If a store cannot answer, the
    /// process may already have rows of others, so the caller has to begin again with a new process.
    pub(crate) async fn ship(self, shipped: ShippedStatement<'_>, coverage: Coverage) -> Result<Answer, StoreRefusal> {
        let is_optional = shipped.spread.is_some_and(|spread| spread.is_optional);
        match Box::pin(self.merged(&shipped, &coverage)).await {
            Ok(Some(answer)) => return Ok(answer),
            Ok(None) => {}
            Err(StoreRefusal::Final(error)) if error.may_be_due_to_plan() && !is_optional => {
                tracing::info!(error = error.to_string(), "stores failed to sort their rows, a query process does it");
            }
            Err(refusal) => return Err(refusal),
        }
        self.try_plans(shipped.tables, shipped.version).await?;
        let run = |turn| Box::pin(self.run_shipped(turn, &shipped, coverage.clone()));
        if is_optional { run(self.free_turn()?).await } else { self.in_turn(run).await }
    }

    async fn run_shipped(
        self,
        turn: Turn,
        shipped: &ShippedStatement<'_>,
        coverage: Coverage,
    ) -> Result<Answer, StoreRefusal> {
        if let Some(spread) = shipped.spread {
            *spread.effort.lock() = Effort::default();
        }
        let LeasedProcess { mut process, turn, limits } = self.spawn_with(turn, shipped.sql).await?;
        let numbers = declare_tables(&mut process, shipped).await.map_err(|error| self.asked.process_error(error))?;
        let process = Mutex::new(process);
        let transfer = Transfer { numbers, process: Some(&process), ..Transfer::new(self, shipped) };
        transfer.fetch_tables(shipped.tables).await?;
        transfer.check_same_state()?;
        drop(transfer);
        let began = Instant::now();
        let answer = self.answer(LeasedProcess { process: process.into_inner(), turn, limits }, coverage).await?;
        if let Some(spread) = shipped.spread {
            spread.effort.lock().process_time += began.elapsed();
        }
        Ok(answer)
    }

    /// Merges the stores' sorted answers, once the first rows of each have arrived. None if a query process has to run
    /// the statement.
    async fn merged(self, shipped: &ShippedStatement<'_>, coverage: &Coverage) -> Result<Option<Answer>, StoreRefusal> {
        let Some((last @ Shipment { merge: Some(how), .. }, inputs)) = shipped.tables.split_last() else {
            return Ok(None);
        };
        // Such answers keep their places on the stores until they are read, as those of a pushdown do.
        let turn = self.statements.pushdowns.clone().try_acquire_owned().ok();
        let Some(turn) = turn.filter(|_| self.control.view().meta.has(Feature::TypedAnswers)) else {
            let is_optional = shipped.spread.is_some_and(|spread| spread.is_optional);
            return if is_optional { Err(StatementError::Busy.into()) } else { Ok(None) };
        };
        let sorted = Shipment { query: Some(how.query.clone()), ..last.clone() };
        self.try_plans(&[inputs, std::slice::from_ref(&sorted)].concat(), shipped.version).await?;
        self.asked.call.meter.enter(Stage::Run);
        let transfer = Transfer::new(self, shipped);
        let given = transfer.given_for(&sorted, &transfer.fetch_tables(inputs).await?);
        let answers = if transfer.exchanged_inputs(&sorted).is_empty() {
            transfer.open_sorted(&sorted, &given).await
        } else {
            transfer.open_exchanged(&sorted, &given).await
        };
        let answers = answers.map_err(|refusal| transfer.assumptions.lock().suspect(refusal))?;
        transfer.check_same_state()?;
        if let Some((store, _)) = answers.iter().find(|(_, answer)| answer.start.build != raftduck_duckdb::build()) {
            return Err(StatementError::Internal(format!("store {store} may make other sort keys")).into());
        }
        let answers = answers.into_iter().map(|(_, answer)| answer.pieces(self.asked.deadline));
        let (schema, pieces) = merge::merge(answers.collect::<Result<_, _>>()?, how, self.asked.max_rows)?;
        let pieces = pieces
            .inspect(move |_| {
                let _held = &turn;
            })
            .boxed();
        Ok(Some(Answer { schema, coverage: coverage.clone(), pieces }))
    }

    /// Plans the stores' queries in a process without data, because planning may end the process. This is done once for
    /// all queries of the same shape, as it takes as long as some queries run. It leaves the meter in another stage.
    async fn try_plans(self, tables: &[Shipment], version: u64) -> Result<(), StatementError> {
        let (planned, mut new) = (&self.statements.planned, Vec::new());
        for sent in tables {
            let Some(query) = &sent.query else { continue };
            let shape = shape(query);
            if !matches!(planned.get(&shape, version).as_deref(), Some(PlanCheck::Passed)) {
                let given = tables.iter().filter(|other| sent.inputs.contains(&other.table.name));
                let tables: Vec<Table> = sent.reads.iter().chain(given.map(|other| &other.table)).cloned().collect();
                new.push((shape, query.clone(), tables));
            }
        }
        if new.is_empty() {
            return Ok(());
        }
        self.asked.call.meter.enter(Stage::Plan);
        let plan = move |scratch: &Scratch| {
            new.iter().try_for_each(|(_, query, tables)| scratch.try_plan(query, tables))?;
            Ok::<_, ScratchError>(new)
        };
        for (shape, ..) in self.scratch(plan).await?? {
            planned.put(&shape, version, Arc::new(PlanCheck::Passed));
        }
        Ok(())
    }

    /// A process for rows that the gateway has already. They are few enough for any lane.
    pub async fn spawn(self, sql: &str) -> Result<LeasedProcess, StatementError> {
        self.spawn_with(self.any_turn().await?, sql).await
    }

    async fn spawn_with(self, turn: Turn, sql: &str) -> Result<LeasedProcess, StatementError> {
        let Self { statements, control, asked } = self;
        asked.call.meter.enter(Stage::Run);
        let limits =
            turn.memory.limits(asked.call.bounds.memory.map(|own| own.0), asked.time_left(), control.spill.clone());
        let taken = statements.process_pool.take(&limits, &asked.zoned(sql), asked.max_rows).await;
        let mut process = taken.map_err(|error| asked.process_error(error))?;
        asked.call.meter.add_process(process.gauge());
        if asked.call.meter.is_traced() {
            process.profile().await.map_err(|error| asked.process_error(error))?;
        }
        Ok(LeasedProcess { process, turn, limits })
    }

    /// Runs the statement, and returns once its first rows have arrived and its turn lets them go.
    async fn answer(self, leased: LeasedProcess, coverage: Coverage) -> Result<Answer, StatementError> {
        let asked = self.asked;
        let LeasedProcess { process, turn, limits } = leased;
        let mut running = process.run().await.map_err(|error| asked.process_error(error))?;
        let (schema, waiters) = (running.schema.clone(), turn.memory.waiters());
        let (process_pool, meter) = (self.statements.process_pool.clone(), asked.call.meter.clone());
        let finish = move |running: ProcessAnswer| {
            meter.set_profile(running.profile());
            process_pool.keep(running, limits);
        };
        let (mut first, mut bytes) = (Vec::new(), 0);
        loop {
            let Some(rows) = running.next().await.map_err(|error| asked.process_error(error))? else {
                first.push(Ok(ResultItem::End { truncated: running.truncated() }));
                finish(running);
                return Ok(Answer { schema, coverage, pieces: stream::iter(first).boxed() });
            };
            bytes += value_bytes(&rows);
            first.push(Ok(ResultItem::Rows(rows)));
            if !turn.holds_back(bytes).await {
                break;
            }
        }
        let rest = stream::unfold(Some((running, turn, finish)), |state| async move {
            let (mut running, turn, finish) = state?;
            let next = next(&mut running).await;
            if matches!(next, Ok(ResultItem::Rows(_))) {
                return Some((next, Some((running, turn, finish))));
            }
            if next.is_ok() {
                finish(running);
            }
            Some((next, None))
        });
        let pieces: ResultStream = stream::iter(first).chain(rest).boxed();
        let (turns, caller) = (self.statements.process_turns.regular.clone(), asked.call.caller.number());
        let pieces = end_if_unread(pieces, move || turns.crowd(caller).max(waiters()));
        Ok(Answer { schema, coverage, pieces })
    }
}

/// Declares the tables to the process, and lets it plan the statement while the stores answer. Returns the tables'
/// numbers by name.
async fn declare_tables<'t>(
    process: &mut QueryProcess,
    ShippedStatement { tables, files, .. }: &ShippedStatement<'t>,
) -> Result<HashMap<&'t str, u32>, ProcessError> {
    let mut numbers = HashMap::new();
    for Shipment { table, .. } in tables.iter().filter(|shipment| shipment.destination == Destination::Process) {
        match files.get(&table.id) {
            Some(files) => process.file_table(table, &files.set, files.fetcher()).await?,
            None => _ = numbers.insert(table.name.as_str(), process.table(table).await?),
        }
    }
    // Without tables, the statement runs at once.
    if !numbers.is_empty() {
        process.plan().await?;
    }
    Ok(numbers)
}

/// What the stores send for a statement, and the statement that runs on it.
#[derive(Clone, Debug)]
pub(crate) struct Reduction {
    pub tables: Vec<Shipment>,
    /// None if the original statement runs.
    pub statement: Option<String>,
    /// Why the stores cannot do more of the statement.
    pub refused: Vec<String>,
    /// See [`SplitContext::everywhere`].
    pub everywhere: bool,
    /// See [`SplitContext::is_by_store`]. If stores may run the statement in full, the rest of this is not needed.
    pub is_by_store: bool,
    /// See [`Cut::gathered_bytes`].
    pub gathered_bytes: u64,
    /// See [`Cut::gathered_groups`].
    pub gathered_groups: GroupEstimate,
    /// See [`Cut::can_divide`].
    pub can_divide: bool,
    pub validity: Validity,
}

/// For how long later runs use a reduction.
#[derive(Clone, Debug)]
pub(crate) enum Validity {
    /// While its tables have these sizes.
    Sizes(BTreeMap<TableId, Size>),
    Until(Instant),
}

impl Validity {
    pub(crate) fn holds(&self, sizes: &BTreeMap<TableId, Size>) -> bool {
        match self {
            Self::Sizes(then) => then == sizes,
            Self::Until(end) => Instant::now() < *end,
        }
    }
}

impl Reduction {
    /// Keeps the original statement, and has the stores send all rows of its tables.
    pub(crate) fn none(tables: Vec<Shipment>, everywhere: bool, why: Option<String>) -> Self {
        let refused = why.into_iter().collect();
        Self {
            tables,
            statement: None,
            refused,
            everywhere,
            is_by_store: false,
            gathered_bytes: 0,
            gathered_groups: GroupEstimate::default(),
            can_divide: false,
            validity: Validity::Until(Instant::now() + UNREDUCED_TIME),
        }
    }
}

impl MemorySize for Reduction {
    fn bytes(&self) -> usize {
        format!("{self:?}").len()
    }
}

/// Has the stores do as much of a statement as they can, and leave out rows that it does not need. `sql` is the
/// statement, whose answer ends after `max_rows`.
pub(crate) fn reduce(
    scratch: &Scratch,
    sql: &str,
    tables: Vec<Shipment>,
    known: &SplitContext<'_>,
    max_rows: Option<u64>,
) -> Result<Reduction, StatementError> {
    let json = scratch.parse(sql)?;
    let tree = (json.len() <= MAX_LIST_TREE_BYTES).then(|| Tree::parse(&json)).transpose()?;
    let Some(mut tree) = tree.filter(|tree| is_reducible(tree, json.len())) else {
        return Ok(Reduction::none(tables, known.everywhere, Some("it is too long".to_owned())));
    };
    tree.forget_positions();
    let (is_description, is_by_store) = (tree.is_description(), known.is_by_store(&tree));
    if let Some(rows) = max_rows.and_then(|rows| usize::try_from(rows).ok()) {
        // One more row shows that the answer is truncated.
        tree.limit_rows(rows.saturating_add(1));
    }
    let (whole, mut failed, mut texts) = (tree.clone(), None, HashMap::new());
    let is_known = |column: &Column| !column.kind.is_extended() || known.catalog.has(Feature::ExtendedTypes);
    let mut describe = |query: &Tree, tables: &[Table]| {
        // Columns can be named after the text of a subquery, and DuckDB does not print every text as it has read it.
        let text = if *query == whole { Ok(sql.to_owned()) } else { text_of(scratch, query, &mut texts) };
        text.and_then(|text| columns_of(scratch, &text, tables))
            .map(|columns| columns.filter(|columns| columns.iter().all(is_known)))
            .unwrap_or_else(|error| {
                failed = Some(error);
                None
            })
    };
    let cut = cut(tree, known, &mut describe);
    if let Some(error) = failed {
        return Err(error);
    }
    let Some(Cut { steps, statement, merge, refused, gathered_bytes, gathered_groups, can_divide }) = cut else {
        let without_rows = |sent: Shipment| Shipment { query: Some(format!("{} LIMIT 0", select_all(&sent))), ..sent };
        if is_description {
            let tables = tables.into_iter().map(without_rows).collect();
            return Ok(Reduction::none(tables, known.everywhere, None));
        }
        let why = unsplit_reason(&Tree::parse(&json)?, known.catalog);
        return Ok(Reduction { is_by_store, ..Reduction::none(tables, known.everywhere, Some(why)) });
    };
    let mut tables: Vec<Shipment> = Vec::new();
    for (shipment, query) in steps {
        tables.push(Shipment { query: Some(text_of(scratch, &query, &mut texts)?), ..shipment });
    }
    if let Some((last, (merge, query))) = tables.last_mut().zip(merge) {
        last.merge = Some(Merge { query: text_of(scratch, &query, &mut texts)?, ..merge });
    }
    let statement = Some(scratch.unparse(&statement.to_json())?);
    Ok(Reduction {
        statement,
        refused,
        is_by_store,
        gathered_bytes,
        gathered_groups,
        can_divide,
        ..Reduction::none(tables, known.everywhere, None)
    })
}

/// A query's text. `texts` remembers it under the tree.
fn text_of(scratch: &Scratch, query: &Tree, texts: &mut HashMap<String, String>) -> Result<String, StatementError> {
    Ok(match texts.entry(query.to_json()) {
        Entry::Occupied(known) => known.get().clone(),
        Entry::Vacant(unknown) => {
            let text = scratch.unparse(unknown.key())?;
            unknown.insert(text).clone()
        }
    })
}

/// The columns of a query's result. Returns none if DuckDB refuses the query, or if a type cannot be sent, such as a
/// UNION.
fn columns_of(scratch: &Scratch, sql: &str, tables: &[Table]) -> Result<Option<Vec<Column>>, StatementError> {
    let columns = scratch.result_columns(sql, tables)?;
    let column = |(name, kind): (String, String)| {
        let kind = (!is_lost(&kind)).then(|| kind.parse().ok()).flatten()?;
        Some(Column::new(name, kind))
    };
    Ok(columns.and_then(|columns| columns.into_iter().map(column).collect()))
}

/// Whether tables have no columns of this type, so that its values would come back from one with another.
pub fn is_lost(kind: &str) -> bool {
    ["TIMESTAMP_S", "TIMESTAMP_MS"].iter().any(|lost| kind.contains(lost))
}

async fn next(running: &mut ProcessAnswer) -> Result<ResultItem, ResultError> {
    match running.next().await {
        Ok(Some(rows)) => Ok(ResultItem::Rows(rows)),
        Ok(None) => Ok(ResultItem::End { truncated: running.truncated() }),
        Err(ProcessError::Statement(why)) => Err(ResultError::Statement(why)),
        Err(error @ (ProcessError::Killed(_) | ProcessError::Timeout)) => {
            Err(ResultError::Resources(error.to_string()))
        }
        Err(error) => Err(ResultError::Lost(error.to_string())),
    }
}

#[cfg(test)]
mod tests;
