//! Passes messages between gateways, which do not know each other's addresses. Only gateways read what is in them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::ready;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use raftduck_wire::proto::store::{CancelQuery, GatewayAnswer, GatewayName, GatewayQuestion};
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::{BroadcastStream, ReceiverStream};
use tonic::Status;

/// How many cancellations, and how many questions, are buffered for a gateway that has not read them yet.
const BUFFER: usize = 64;
/// How long a gateway may take to answer. Those that ask give up earlier.
const ANSWER_TIME: Duration = Duration::from_secs(10);

pub(super) struct Relay {
    cancels: broadcast::Sender<CancelQuery>,
    /// Each gateway that takes no questions has a copy.
    older: Arc<()>,
    /// The oldest first. A gateway that knows this store by two addresses is here twice.
    listeners: Mutex<Vec<(GatewayName, mpsc::Sender<GatewayQuestion>)>>,
    unanswered: Mutex<HashMap<u64, oneshot::Sender<GatewayAnswer>>>,
    next_number: AtomicU64,
}

impl Relay {
    pub(super) fn new() -> Self {
        Self {
            cancels: broadcast::Sender::new(BUFFER),
            older: Arc::default(),
            listeners: Mutex::default(),
            unanswered: Mutex::default(),
            next_number: AtomicU64::new(1),
        }
    }

    pub(super) fn hear_cancels(&self, takes_questions: bool) -> impl Stream<Item = CancelQuery> + Send + use<> {
        let older = (!takes_questions).then(|| self.older.clone());
        // A gateway that is too slow misses some cancellations, and goes on with the next ones.
        BroadcastStream::new(self.cancels.subscribe()).filter_map(move |cancel| {
            let _held = &older;
            ready(cancel.ok())
        })
    }

    /// Returns the number of gateways that hear it.
    pub(super) fn tell_cancel(&self, cancel: CancelQuery) -> usize {
        self.cancels.send(cancel).unwrap_or_default()
    }

    pub(super) fn hear_questions(&self, gateway: GatewayName) -> ReceiverStream<GatewayQuestion> {
        let ((sender, questions), mut listeners) = (mpsc::channel(BUFFER), self.listeners.lock());
        listeners.retain(|(_, sender)| !sender.is_closed());
        listeners.push((gateway, sender));
        ReceiverStream::new(questions)
    }

    /// Those that can be asked.
    pub(super) fn gateways(&self) -> Vec<GatewayName> {
        let listeners = self.listeners.lock();
        let open = listeners.iter().filter(|(_, sender)| !sender.is_closed());
        BTreeMap::from_iter(open.map(|(gateway, _)| (gateway.id, gateway.clone()))).into_values().collect()
    }

    pub(super) fn has_older_gateways(&self) -> bool {
        Arc::strong_count(&self.older) > 1
    }

    pub(super) async fn ask(&self, question: GatewayQuestion) -> Result<GatewayAnswer, Status> {
        let answer = timeout(ANSWER_TIME, self.pass_on(question)?).await;
        answer.ok().and_then(Result::ok).ok_or_else(|| Status::deadline_exceeded("the gateway has not answered"))
    }

    fn pass_on(&self, question: GatewayQuestion) -> Result<oneshot::Receiver<GatewayAnswer>, Status> {
        let listeners = self.listeners.lock();
        let found = listeners.iter().rfind(|(gateway, sender)| gateway.id == question.gateway && !sender.is_closed());
        let (_, listener) = found.ok_or_else(|| Status::not_found("the gateway does not listen here"))?;
        let place = listener.try_reserve().map_err(|_| Status::unavailable("the gateway takes no more questions"))?;
        let (number, (sender, answer)) = (self.next_number.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        let mut unanswered = self.unanswered.lock();
        unanswered.retain(|_, sender| !sender.is_closed());
        unanswered.insert(number, sender);
        place.send(GatewayQuestion { number, ..question });
        Ok(answer)
    }

    /// An answer for which nobody waits any more is dropped.
    pub(super) fn answer(&self, answer: GatewayAnswer) {
        if let Some(sender) = self.unanswered.lock().remove(&answer.number) {
            let _ = sender.send(answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn gateway(id: u64) -> GatewayName {
        GatewayName { id, name: "a".to_owned() }
    }

    fn question(gateway: u64) -> GatewayQuestion {
        GatewayQuestion { gateway, number: 0, body: "who?".into() }
    }

    #[tokio::test]
    async fn a_question_reaches_only_its_gateway_and_only_once() {
        let relay = Relay::new();
        let [mut earlier, mut asked, mut other] = [1, 1, 2].map(|id| relay.hear_questions(gateway(id)));
        assert_eq!(relay.gateways(), [gateway(1), gateway(2)]);
        let reply = async {
            let GatewayQuestion { number, body, .. } = asked.next().await.unwrap();
            relay.answer(GatewayAnswer { number, body });
        };
        assert_eq!(tokio::join!(relay.ask(question(1)), reply).0.unwrap().body, "who?");
        assert!(earlier.next().now_or_never().is_none() && other.next().now_or_never().is_none());
        drop(other);
        assert_eq!(relay.gateways(), [gateway(1)]);
        assert!(relay.ask(question(2)).await.is_err());
    }

    #[test]
    fn nothing_piles_up_for_a_gateway_that_does_not_read() {
        let relay = Relay::new();
        let _unread = relay.hear_questions(gateway(1));
        assert_eq!((0..2 * BUFFER).filter(|_| relay.pass_on(question(1)).is_ok()).count(), BUFFER);
        assert_eq!(relay.unanswered.lock().len(), 1);
    }

    #[test]
    fn a_gateway_that_takes_no_questions_is_known_while_it_is_connected() {
        let relay = Relay::new();
        let (_new, old) = (relay.hear_cancels(true), relay.hear_cancels(false));
        assert!(relay.has_older_gateways());
        drop(old);
        assert!(!relay.has_older_gateways());
    }
}
