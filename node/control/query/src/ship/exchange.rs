//! Lets stores exchange the rows of tables, so that each can run a part of the statement on its share.

use std::time::Duration;

use futures::future::{join, join_all, try_join, try_join_all};
use raftduck_model::StoreId;
use raftduck_sql::{Destination, Shipment};
use raftduck_wire::proto::store::{Delivery, ExchangeRequest, ExchangedTable, GivenTable, QueryFrame};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Streaming};
use uuid::Uuid;

use super::transfer::{Transfer, select_all};
use crate::StatementError;
use crate::error::internal;
use crate::remote::{self, OpenAnswer, StoreQuery, StoreRefusal};

/// How long an exchange waits for stores that send no rows. It does not need them.
const OTHERS_PATIENCE: Duration = Duration::from_millis(500);

impl Transfer<'_> {
    /// The tables whose rows stores exchange for this query.
    pub(crate) fn exchanged_inputs(&self, shipment: &Shipment) -> Vec<&Shipment> {
        let is_input =
            |other: &&Shipment| other.destination.is_exchange() && shipment.inputs.contains(&other.table.name);
        self.shipped.tables.iter().filter(is_input).collect()
    }

    /// The names of the tables that a query reads, and of those that the stores need for the rows that they exchange.
    pub(crate) fn inputs_of<'s>(&'s self, shipment: &'s Shipment) -> Vec<&'s String> {
        self.exchanged_inputs(shipment).into_iter().chain([shipment]).flat_map(|sent| &sent.inputs).collect()
    }

    /// Has the stores exchange the inputs of a query and run it. The process gets the result, for the table that it
    /// knows by `number`.
    pub(crate) async fn exchange(
        &self,
        shipment: &Shipment,
        number: Option<u32>,
        given: &[GivenTable],
    ) -> Result<(), StoreRefusal> {
        let _turn = self.exchanging.lock().await;
        let receiving = self.open_exchanged(shipment, given).await?.into_iter().map(async |(store, answer)| {
            self.rows(number, store, answer).await.map_err(|refusal| self.of_receiver(store, refusal))
        });
        try_join_all(receiving).await.map(drop)
    }

    /// Has the stores exchange the inputs of a query and run it. Returns their answers unread.
    pub(super) async fn open_exchanged(
        &self,
        shipment: &Shipment,
        given: &[GivenTable],
    ) -> Result<Vec<(StoreId, OpenAnswer)>, StoreRefusal> {
        let (asked, inputs) = (self.work.asked, self.exchanged_inputs(shipment));
        let sql = shipment.query.clone().unwrap_or_else(|| select_all(shipment));
        let is_kept = |input: &&Shipment| input.destination == Destination::OwnProcess;
        let tables = inputs.iter().map(|input| {
            let table = input.table.to_json()?.into();
            let senders = if is_kept(input) { 1 } else { self.stores_for(input).len() as u32 };
            Ok::<_, serde_json::Error>(ExchangedTable { table, senders })
        });
        let request = ExchangeRequest {
            exchange: Uuid::new_v4().to_string(),
            sql: asked.zoned(&sql),
            tables: tables.collect::<Result<_, _>>().map_err(internal)?,
            timeout_ms: u32::try_from(asked.time_left().as_millis()).unwrap_or(u32::MAX),
            memory_bytes: asked.call.bounds.memory.map_or(0, |memory| memory.0),
            profile: asked.call.meter.is_traced(),
            statement: asked.call.meter.number(),
        };
        // All stores have to be ready before any of them sends rows.
        let (stores, opened): (Vec<StoreId>, Vec<_>) =
            self.open_all(&request, !inputs.iter().any(is_kept)).await?.into_iter().unzip();
        let sending = (0..).zip(&inputs).map(async |(table, input)| {
            let column = match input.destination {
                Destination::Exchange { column } => column.map(|column| column as u32),
                _ => None,
            };
            let stores = stores.iter().map(StoreId::to_string).collect();
            let delivery = Delivery { exchange: request.exchange.clone(), table, stores, column };
            self.ask_stores(input, None, given, Some(&delivery)).await
        });
        let receiving = stores.iter().zip(opened).map(async |(store, frames)| {
            let query = StoreQuery {
                store: *store,
                name: &shipment.table.name,
                sql: &sql,
                tables: &[],
                partitions: &[],
                read_bounds: None,
                given: &[],
                may_have_given: false,
                in_any_order: true,
                watched: &[],
                accepts_cached: false,
                cached: None,
                premises: &[],
                max_rows: None,
                delivery: None,
                quarantine: self.shipped.quarantine,
            };
            let first = remote::first_rows(asked, &query, frames, None, Instant::now());
            let first = timeout_at(asked.deadline, first).await.map_err(|_| asked.timeout_error())?;
            Ok((*store, first.map_err(|refusal| self.of_receiver(*store, refusal))?))
        });
        try_join(try_join_all(sending), try_join_all(receiving)).await.map(|(_, answers)| answers)
    }

    /// Interprets the refusal of a store that has received rows.
    fn of_receiver(&self, store: StoreId, refusal: StoreRefusal) -> StoreRefusal {
        match refusal {
            // The next attempt would try a store without partitions of the statement again.
            StoreRefusal::Elsewhere { why, .. } if !self.sends_rows(store) => StatementError::Resources(why).into(),
            refusal => refusal,
        }
    }

    fn sends_rows(&self, store: StoreId) -> bool {
        self.shipped.from.iter().any(|(sender, _)| *sender == store)
    }

    /// Begins an exchange on all stores that send rows, so that each is known to understand it; `with_others` also on
    /// all others that are ready for it.
    async fn open_all(
        &self,
        request: &ExchangeRequest,
        with_others: bool,
    ) -> Result<Vec<(StoreId, Streaming<QueryFrame>)>, StoreRefusal> {
        let view = self.work.control.view();
        // The senders have no address of a store that is not registered.
        let others = view.connected().filter(|store| view.meta.stores.contains_key(store) && !self.sends_rows(*store));
        let others = others.filter(|_| with_others);
        let open = async |store| Ok::<_, StoreRefusal>((store, self.open(store, request.clone()).await?));
        let others = others.map(|store| timeout(OTHERS_PATIENCE, open(store)));
        let senders = self.shipped.from.iter().map(|(store, _)| open(*store));
        let (senders, others) = join(try_join_all(senders), join_all(others)).await;
        let others = others.into_iter().filter_map(|opened| opened.ok()?.ok());
        Ok(senders?.into_iter().chain(others).collect())
    }

    /// Begins an exchange on a store.
    async fn open(&self, store: StoreId, request: ExchangeRequest) -> Result<Streaming<QueryFrame>, StoreRefusal> {
        let asked = self.work.asked;
        let elsewhere = |why: &str| StoreRefusal::Elsewhere { store, partitions: Vec::new(), why: why.to_owned() };
        let mut client = self.work.control.stores.client(store).ok_or_else(|| elsewhere("it has no address"))?;
        // A process starts within a fraction of a second.
        let patience = asked.deadline.min(Instant::now() + Duration::from_secs(10));
        match timeout_at(patience, client.exchange(request)).await {
            Ok(Ok(frames)) => Ok(frames.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unavailable => Err(elsewhere(status.message())),
            // The store is busy with other exchanges, or its release does not know them.
            Ok(Err(status)) => {
                let why = format!("store {store} cannot exchange rows now: {}", status.message());
                Err(StatementError::Resources(why).into())
            }
            Err(_) => Err(elsewhere("it did not start a process in time")),
        }
    }
}
