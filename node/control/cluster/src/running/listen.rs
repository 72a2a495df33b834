//! Hears what other gateways ask of this one, through a store.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_request::caller::Caller;
use raftduck_wire::proto::store::{GatewayAnswer, GatewayName, GatewayQuestion, HearCancelsRequest};
use raftduck_wire::rpc;
use tokio::time::timeout;

use super::Running;
use super::report::PATIENCE;

impl Running {
    /// The store knows this process as a gateway for as long as this runs.
    pub(crate) fn listen(self: Arc<Self>, store: rpc::Store) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(answer_questions(store.clone(), &self), hear_cancels(store, &self));
        })
    }
}

/// Answers the questions that come through a store. Stores of earlier releases have none.
async fn answer_questions(mut store: rpc::Store, running: &Running) {
    let own = GatewayName { id: running.id, name: running.name.clone() };
    let Ok(questions) = store.hear_questions(own).await else { return };
    let mut questions = questions.into_inner();
    while let Ok(Some(GatewayQuestion { number, body, .. })) = questions.message().await {
        // A question of a later release gets an empty answer, which its sender takes for none.
        let body = serde_json::from_slice(&body).and_then(|question| running.answer(question)).unwrap_or_default();
        // If this fails, the sender tells its user.
        let _ = timeout(PATIENCE, store.answer_question(GatewayAnswer { number, body: body.into() })).await;
    }
}

/// Cancels queries on this gateway that another gateway was asked to cancel. Stores of earlier releases do not forward
/// such requests.
async fn hear_cancels(mut store: rpc::Store, running: &Running) {
    let Ok(cancels) = store.hear_cancels(HearCancelsRequest { takes_questions: true }).await else { return };
    let mut cancels = cancels.into_inner();
    while let Ok(Some(query)) = cancels.message().await {
        running.cancel_keys.receive(&query);
        running.cancel(&query.id, query.caller.map(Caller::Token));
    }
}
