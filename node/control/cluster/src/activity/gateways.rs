//! How a gateway asks the others, whose addresses it does not know.
//!
//! Each gateway listens for questions on every store. One that wants to ask has all stores name their listeners, and
//! then asks each of these once, through one of its stores.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use raftduck_wire::proto::store::{ActivityRequest, GatewayName, GatewayQuestion, QueryActivity};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::control::Control;
use crate::running::report::{PATIENCE, Question, Route};

/// What the stores have said.
pub(super) struct Gateways {
    /// With their names.
    all: Vec<(Route, String)>,
    /// What the stores run.
    pub queries: Vec<QueryActivity>,
    /// Tells the user what is missing.
    pub gaps: Vec<String>,
}

impl Gateways {
    pub(super) async fn find(control: &Control) -> Self {
        let ask = |store| async move {
            let answer = timeout(PATIENCE, control.stores.client(store)?.activity(ActivityRequest {})).await.ok()?;
            Some((store, answer.ok()?.into_inner()))
        };
        let calls = join_all(control.view().connected().map(ask));
        let answers: Vec<_> = calls.await.into_iter().flatten().collect();
        let mut gaps = Vec::new();
        if answers.is_empty() {
            gaps.push("other gateways are missing: no worker of this release has answered".to_owned());
        } else if answers.iter().any(|(_, answer)| answer.has_older_gateways) {
            gaps.push("gateways of an earlier release are missing".to_owned());
        }
        let (mut all, mut queries) = (BTreeMap::new(), Vec::new());
        for (store, answer) in answers {
            let route = |GatewayName { id, name }| (id, (Route::Through { store, gateway: id }, name));
            all.extend(answer.gateways.into_iter().map(route));
            queries.extend(answer.queries);
        }
        all.insert(control.running.id, (Route::Here, control.running.name.clone()));
        Self { all: all.into_values().collect(), queries, gaps }
    }

    /// The answers that come in time. The other gateways are noted as gaps.
    pub(super) async fn ask<T: DeserializeOwned>(&mut self, control: &Control, question: Question) -> Vec<(Route, T)> {
        let calls: Vec<_> = self.all.iter().map(|(route, _)| route.ask::<T>(control, question)).collect();
        let (answers, mut found) = (join_all(calls).await, Vec::new());
        for ((route, name), answer) in self.all.iter().zip(answers) {
            match answer {
                Some(answer) => found.push((*route, answer)),
                None => self.gaps.push(format!("the gateway {name} is missing: it has not answered")),
            }
        }
        found
    }
}

impl Route {
    pub(super) async fn ask<T: DeserializeOwned>(self, control: &Control, question: Question) -> Option<T> {
        let answer: Bytes = match self {
            Self::Here => control.running.answer(question).ok()?.into(),
            Self::Through { store, gateway } => {
                let asked = GatewayQuestion { gateway, number: 0, body: serde_json::to_vec(&question).ok()?.into() };
                let mut store = control.stores.client(store)?;
                timeout(PATIENCE, store.ask_gateway(asked)).await.ok()?.ok()?.into_inner().body
            }
        };
        serde_json::from_slice(&answer).ok()
    }
}
