//! Transfers the stores' answers for a statement's tables to the process that runs the statement, or to other stores.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raftduck_duckdb::QueryProcess;
use raftduck_model::ident::quote;
use raftduck_model::{Distribution, Feature, LogIndex, PartitionId, StoreId, Table};
use raftduck_request::answer::ResultError;
use raftduck_sql::{Destination, SemiJoin, Shipment};
use raftduck_wire::proto::store::{GivenTable, PartitionBound, QueryStart};
use raftduck_wire::rpc;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::ShippedStatement;
use super::assumptions::Assumptions;
use super::states::States;
use crate::error::internal;
use crate::remote::{CachedAnswer, Frame, OpenAnswer, StoreRefusal};
use crate::{Execution, Snapshot, StatementError, hidden_columns, system_tables};

/// The part of a message that is not for the tables that stores are given with a query.
const RESERVED_BYTES: usize = 4 << 20;
/// Stores are not asked to keep a smaller table. Sending it costs less than asking in vain for it.
const MIN_KEPT_BYTES: usize = 32 << 10;

/// The finished tables by name. Those that stores are given along with queries for other tables have their rows here.
type Fetched<'a> = HashMap<&'a str, Option<GivenTable>>;

/// Transfers the rows of all tables of a statement.
pub(super) struct Transfer<'a> {
    pub work: Execution<'a>,
    pub shipped: &'a ShippedStatement<'a>,
    /// The numbers by which the process knows the tables, by name. It does not have tables that are only given to
    /// stores.
    pub numbers: HashMap<&'a str, u32>,
    /// Locked for one message at a time, so that it can receive the answers of several stores at once. None if
    /// the gateway merges the answers.
    pub process: Option<&'a Mutex<QueryProcess>>,
    /// The start of each store's first answer, which says how far it had read its partitions. Like `states`, never
    /// locked across an `await`.
    pub first_starts: parking_lot::Mutex<BTreeMap<StoreId, Arc<QueryStart>>>,
    /// The partition of the replicated tables, which every store has.
    pub replicated: Option<PartitionId>,
    /// The states that the answers are based on, of rows that several of them read.
    pub states: parking_lot::Mutex<States>,
    pub assumptions: parking_lot::Mutex<Assumptions>,
    /// Locked during an exchange. Stores take part in few at a time, so those of one statement follow each other.
    pub exchanging: Mutex<()>,
}

impl<'a> Transfer<'a> {
    /// A transfer without a process.
    pub(super) fn new(work: Execution<'a>, shipped: &'a ShippedStatement<'a>) -> Self {
        let replicated = work.control.view().meta.everywhere.as_ref().map(|partition| partition.id);
        let (numbers, first_starts, states, exchanging) = Default::default();
        let assumptions = Assumptions::new(work.asked, shipped.tables).into();
        Self { work, shipped, numbers, process: None, first_starts, replicated, states, assumptions, exchanging }
    }

    /// The most bytes of tables that stores are given with one query. They have to fit into a message and into the cache.
    fn max_given_bytes(&self) -> usize {
        let is_current = self.work.control.view().meta.has(Feature::Transactions);
        let message = if is_current { rpc::QUERY_BYTES } else { rpc::MESSAGE_BYTES };
        message.min(self.work.statements.store_answers.limit_bytes) - RESERVED_BYTES
    }

    fn process(&self) -> Result<&'a Mutex<QueryProcess>, StatementError> {
        self.process.ok_or_else(|| StatementError::Internal("a table has no query process to go to".to_owned()))
    }

    pub(super) async fn fetch_tables(&self, tables: &'a [Shipment]) -> Result<Fetched<'a>, StoreRefusal> {
        // Tables that stores exchange or read in place are handled together with the query that reads them.
        let (exchanged, mut waiting): (Vec<_>, Vec<_>) = tables.iter().partition(|sent| {
            sent.destination.is_exchange() || matches!(sent.destination, Destination::InPlace { .. })
        });
        let mut done: Fetched<'a> = exchanged.into_iter().map(|sent| (sent.table.name.as_str(), None)).collect();
        let mut transfers = FuturesUnordered::new();
        loop {
            // A table is requested as soon as the tables that its query needs are complete.
            let is_done = |name: &String| done.contains_key(name.as_str());
            let is_ready = |shipment: &&Shipment| {
                let met = shipment.semi_joins.iter().map(|meeting| &meeting.table);
                self.inputs_of(shipment).into_iter().chain(met).all(is_done)
            };
            let (mut ready, others): (Vec<_>, Vec<_>) = waiting.into_iter().partition(is_ready);
            waiting = others;
            // A cached table needs no call if one for another follows.
            ready.sort_by_key(|shipment| !shipment.is_cached());
            for shipment in ready {
                let (name, given) = (shipment.table.name.as_str(), self.given_for(shipment, &done));
                transfers.push(async move { Ok::<_, StoreRefusal>((name, self.fetch_table(shipment, given).await?)) });
            }
            let Some(transferred) = transfers.next().await else { break };
            let (name, table) = transferred.map_err(|refusal| self.assumptions.lock().suspect(refusal))?;
            done.insert(name, table);
            if done.values().flatten().flat_map(|table| &table.rows).map(Bytes::len).sum::<usize>()
                > self.max_given_bytes()
            {
                return Err(StoreRefusal::TooMuchGiven);
            }
        }
        if !waiting.is_empty() {
            return Err(StatementError::Internal("the queries for the tables depend on each other".to_owned()).into());
        }
        Ok(done)
    }

    /// The tables that stores are given along with a shipment's query.
    pub(super) fn given_for(&self, shipment: &Shipment, done: &Fetched<'_>) -> Vec<GivenTable> {
        self.inputs_of(shipment).into_iter().filter_map(|name| done.get(name.as_str())?.clone()).collect()
    }

    /// The stores to ask for a table. One store has all rows of a replicated table.
    pub(super) fn stores_for(&self, shipment: &Shipment) -> Vec<&'a (StoreId, Vec<PartitionId>)> {
        // Mostly, stores only confirm the gateway's copy of a broadcast table.
        let spread = self.shipped.spread.filter(|_| shipment.is_cached() && self.all_keep_given());
        let from = spread.map_or(self.shipped.from, |spread| &spread.fewest).iter();
        if shipment.is_everywhere() {
            from.filter(|one| self.has_replicated(one)).take(1).collect()
        } else {
            from.collect()
        }
    }

    /// Whether all stores are known to keep given tables. Below this level, each has to say so in an answer.
    pub(super) fn all_keep_given(&self) -> bool {
        self.work.control.view().meta.has(Feature::KeptBroadcastTables)
    }

    /// Whether the store is asked for replicated tables.
    fn has_replicated(&self, (_, partitions): &(StoreId, Vec<PartitionId>)) -> bool {
        self.replicated.is_some_and(|replicated| partitions.contains(&replicated))
    }

    /// Records the states of these tables that a store's answer is based on.
    pub(super) fn record_states(
        &self,
        tables: &[Table],
        store: StoreId,
        applied: &[PartitionBound],
        changed: &[PartitionBound],
    ) {
        for bound in applied {
            let partition = PartitionId(bound.partition);
            for table in tables.iter().filter(|table| table.is_replicated() == (Some(partition) == self.replicated)) {
                let changed = changed.iter().find(|it| it.partition == partition.0);
                let [changed, applied] = [changed.unwrap_or(bound), bound].map(|it| LogIndex(it.least_index));
                self.states.lock().add((hidden_columns::stored_id(table), partition), store, changed, applied);
            }
        }
    }

    /// Makes sure that all answers are based on the same state of the rows that several of them read.
    pub(crate) fn check_same_state(&self) -> Result<(), StoreRefusal> {
        let has_snapshot = matches!(self.work.asked.snapshot, Snapshot::At(_));
        let Some((store, partition)) = self.states.lock().behind().filter(|_| !has_snapshot) else { return Ok(()) };
        let why = "a table that every store has was changed between their results".to_owned();
        let stores = self.shipped.from.iter().filter(|one| self.has_replicated(one)).count();
        Err(match (stores > 1 || self.shipped.spread.is_some()).then_some(partition) {
            // If this repeats, one store finally sends the table for all.
            Some(partition) => StoreRefusal::Behind { store, partition },
            // The only store was asked for several parts of the statement, which then runs without being reduced.
            None if self.shipped.tables.iter().any(|sent| sent.is_reduced) => StatementError::Internal(why).into(),
            // An UPDATE may read the table under two names. It then searches again.
            None => StatementError::NoQuorum(why).into(),
        })
    }

    /// The query that the stores are asked for a table. If tables that the process already has contain only few join
    /// keys, it leaves out rows without a match, and the keys are added to `given`. `tables` are all that stores see.
    pub(super) async fn query_of(
        &self,
        shipment: &Shipment,
        tables: &[Table],
        given: &mut Vec<GivenTable>,
    ) -> Result<String, StatementError> {
        let query = shipment.query.clone().unwrap_or_else(|| select_all(shipment));
        let can_give = self.work.control.view().meta.has(Feature::BroadcastTables);
        let used = || tables.iter().map(|table| &table.name).chain(&shipment.inputs);
        let mut names =
            (1..).map(|n| format!("keys_{n}")).filter(|new| !used().any(|old| old.eq_ignore_ascii_case(new)));
        let mut conditions = Vec::new();
        for SemiJoin { column, table, with } in shipment.semi_joins.iter().filter(|_| can_give) {
            let keys = self.process()?.lock().await.distinct_values(table, &with.name).await;
            let keys = keys.map_err(|error| self.work.asked.process_error(error))?;
            let Some((keys, name)) = keys.zip(names.next()) else { continue };
            conditions.push(format!("{} IN (FROM {name})", quote(column)));
            let table = Table {
                name,
                columns: vec![with.clone()],
                distribution: Distribution::Random,
                ..shipment.table.clone()
            };
            let table = table.to_json().map_err(internal)?.into();
            given.push(GivenTable { table, rows: vec![keys], id: Bytes::new() });
        }
        let items = if shipment.is_distinct { "DISTINCT *" } else { "*" };
        Ok(match conditions.as_slice() {
            [] if !shipment.is_distinct => query,
            [] => format!("SELECT {items} FROM ({query})"),
            _ => format!("SELECT {items} FROM ({query}) WHERE {}", conditions.join(" AND ")),
        })
    }

    /// Sends all stores' answers for one table to the process. If the table is to be given to other stores, returns it
    /// instead.
    async fn fetch_table(
        &self,
        shipment: &Shipment,
        given: Vec<GivenTable>,
    ) -> Result<Option<GivenTable>, StoreRefusal> {
        if self.shipped.files.contains_key(&shipment.table.id) {
            return Ok(None);
        }
        let number = self.numbers.get(shipment.table.name.as_str()).copied();
        if let Some(number) = number.filter(|_| system_tables::contains(shipment.table.id)) {
            system_tables::send_rows(self.work, self.process()?, &shipment.table, number).await?;
            return Ok(None);
        }
        if !self.exchanged_inputs(shipment).is_empty() {
            return self.exchange(shipment, number, &given).await.map(|()| None);
        }
        let definition = shipment.table.to_json().map_err(internal)?;
        // Rows that are to be cached are collected first.
        let answers = self.ask_stores(shipment, number.filter(|_| !shipment.is_cached()), &given, None).await?;
        let rows: Vec<Bytes> = answers.iter().flatten().flat_map(|answer| answer.rows.iter().cloned()).collect();
        if let Some(number) = number {
            for rows in &rows {
                self.send_to_process(number, rows).await?;
            }
            return Ok(None);
        }
        let is_kept = shipment.is_cached() && rows.iter().map(Bytes::len).sum::<usize>() >= MIN_KEPT_BYTES;
        let id = answers.iter().flatten().filter(|_| is_kept).flat_map(|answer| answer.id.into_bytes()).collect();
        Ok(Some(GivenTable { table: definition.into(), rows, id }))
    }

    /// Receives one store's rows and passes them to the process, which knows their table by `number`. Without a number,
    /// they are collected in the answer. Returns the answer if it is new.
    pub(super) async fn rows(
        &self,
        number: Option<u32>,
        store: StoreId,
        opened: OpenAnswer,
    ) -> Result<Option<CachedAnswer>, StoreRefusal> {
        let asked = self.work.asked;
        let elsewhere = |why| Err(StoreRefusal::Elsewhere { store, partitions: Vec::new(), why });
        let (start, mut received) = (opened.start.clone(), Vec::new());
        let mut frames = opened.frames();
        loop {
            match timeout_at(asked.deadline, frames.next()).await {
                Err(_) => return Err(StoreRefusal::Final(asked.timeout_error())),
                Ok(Some(Ok(Frame::Rows(rows)))) => self.take(number, rows, &mut received).await?,
                Ok(Some(Ok(Frame::End { rows: count, .. }))) => {
                    if let Some(spread) = self.shipped.spread.filter(|_| number.is_some()) {
                        spread.effort.lock().gathered_rows += count;
                    }
                    return Ok((!start.unchanged).then(|| CachedAnswer::new(&start, received, count)));
                }
                Ok(Some(Err(ResultError::Lost(why)))) => return elsewhere(why),
                Ok(Some(Err(broken))) => return Err(StoreRefusal::Final(broken.into())),
                Ok(None) => return elsewhere("the result has no end".to_owned()),
            }
        }
    }

    async fn take(&self, number: Option<u32>, rows: Bytes, received: &mut Vec<Bytes>) -> Result<(), StoreRefusal> {
        if let Some(number) = number {
            return self.send_to_process(number, &rows).await;
        }
        received.push(rows);
        if received.iter().map(Bytes::len).sum::<usize>() > self.max_given_bytes() {
            Err(StoreRefusal::TooMuchGiven)
        } else {
            Ok(())
        }
    }

    async fn send_to_process(&self, number: u32, rows: &Bytes) -> Result<(), StoreRefusal> {
        let mut process = self.process()?.lock().await;
        let began = Instant::now();
        process.rows(number, rows).await.map_err(|error| self.work.asked.process_error(error))?;
        let Some(spread) = self.shipped.spread else { return Ok(()) };
        let mut effort = spread.effort.lock();
        effort.gathered_bytes += rows.len() as u64;
        effort.process_time += began.elapsed();
        if effort.gathered_bytes > spread.max_bytes { Err(StoreRefusal::TooMuchGathered) } else { Ok(()) }
    }
}

/// The query for all rows of a table. Stores return UUIDs as text, which the process accepts like the log does.
pub(super) fn select_all(shipment: &Shipment) -> String {
    let columns: Vec<_> = shipment.table.columns.iter().map(|column| quote(&column.name)).collect();
    format!("SELECT {} FROM {}", columns.join(", "), quote(&shipment.table.name))
}
