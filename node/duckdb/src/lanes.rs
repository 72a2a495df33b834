//! Lets short queries pass long ones, without knowing in advance which are short.
//!
//! A query that finds no regular slot free is tried in an express lane, for a limited time. If that is too little, it
//! starts again in the next lane, and at last in a regular slot, for which it has been waiting all along. This is a
//! multilevel feedback queue, with restarts because DuckDB cannot suspend a query.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::fair_queue::{FairQueue, QueuePermit};

/// How long a query may run in each express lane.
const EXPRESS_TIMES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(2)];

/// The slots of all lanes. Clones share them.
#[derive(Clone)]
pub struct Lanes {
    pub regular: FairQueue,
    express: Vec<(FairQueue, Duration)>,
}

impl Lanes {
    /// Adds express lanes to a queue, each with `express_slots`.
    pub fn new(regular: FairQueue, express_slots: usize) -> Self {
        let lanes = EXPRESS_TIMES.into_iter().filter(|_| express_slots > 0);
        Self { regular, express: lanes.map(|time| (FairQueue::newest_first(express_slots), time)).collect() }
    }

    /// The slots of all express lanes together, if each has so many.
    pub fn express_total(express_slots: usize) -> usize {
        express_slots * EXPRESS_TIMES.len()
    }

    pub fn ticket(&self, caller: Option<u64>) -> Ticket {
        let queue = self.regular.clone();
        let regular = Box::pin(async move { queue.take(caller).await });
        Ticket { lanes: self.clone(), caller, regular: Some(regular), next_lane: 0 }
    }
}

/// A query's place in the queue, from when it first asks for a slot.
pub struct Ticket {
    lanes: Lanes,
    caller: Option<u64>,
    /// None once it has a regular slot, or was refused.
    regular: Option<Pin<Box<dyn Future<Output = Option<QueuePermit>> + Send + Sync>>>,
    next_lane: usize,
}

/// The right to run. It is passed on when all of its clones are dropped.
#[derive(Clone)]
pub struct Slot(Arc<Mutex<(QueuePermit, Option<Instant>)>>);

impl Slot {
    pub fn regular(permit: QueuePermit) -> Self {
        Self(Arc::new(Mutex::new((permit, None))))
    }

    /// When its query has to give way. None for a regular slot.
    pub fn expires(&self) -> Option<Instant> {
        self.0.lock().1
    }
}

impl Ticket {
    /// Waits for a regular slot, or for one in the next express lane. None if the queue refuses the query.
    pub async fn slot(&mut self) -> Option<Slot> {
        let express = async {
            let Some((lane, time)) = self.lanes.express.get(self.next_lane) else { return pending().await };
            Some(Slot(Arc::new(Mutex::new((lane.take(self.caller).await?, Some(Instant::now() + *time))))))
        };
        tokio::select! {
            biased;
            permit = self.regular.as_mut()? => {
                self.regular = None;
                permit.map(Slot::regular)
            }
            slot = express => {
                self.next_lane += 1;
                slot
            }
        }
    }

    /// Waits until an express slot has become a regular one, or has expired. Returns whether its query may go on.
    pub async fn promote(&mut self, slot: &Slot) -> bool {
        let (Some(expires), Some(regular)) = (slot.expires(), &mut self.regular) else {
            return slot.expires().is_none();
        };
        let permit = tokio::select! {
            biased;
            permit = regular => permit,
            () = sleep_until(expires) => return false,
        };
        self.regular = None;
        permit.map(|permit| std::mem::replace(&mut *slot.0.lock(), (permit, None))).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_query_tries_each_lane_once_and_keeps_its_place_in_the_queue() {
        let lanes = Lanes::new(FairQueue::new(1, 0), 1);
        let [mut first, mut second, mut third] = [(); 3].map(|()| lanes.ticket(Some(1)));
        let long = first.slot().await.unwrap();
        assert_eq!(long.expires(), None);

        let quick = second.slot().await.unwrap();
        assert!(!second.promote(&quick).await);
        drop(quick);
        let (slower, passing) = (second.slot().await.unwrap(), third.slot().await.unwrap());
        assert!(passing.expires().is_some() && slower.expires() > passing.expires());

        drop(long);
        assert!(second.promote(&slower).await && slower.expires().is_none());
        drop((slower, passing));
        assert_eq!(third.slot().await.unwrap().expires(), None);
    }

    #[tokio::test]
    async fn a_full_queue_refuses_a_query_although_an_express_lane_is_free() {
        let lanes = Lanes::new(FairQueue::bounded(1, 0, 0), 1);
        let _held = lanes.ticket(None).slot().await.unwrap();
        assert!(lanes.ticket(None).slot().await.is_none());
    }
}
