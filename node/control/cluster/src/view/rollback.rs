//! Detects that the cluster has returned to an older state, as it does when all of its volumes are restored from
//! snapshots.
//!
//! A store that lags, or that runs on a copy of an old volume, reports an old state as well. So an old report means
//! nothing while any store reports the newest state. If none does, the catalog's voters in the newest state are asked.
//! The state is lost if most of them vote under one leader, and a new linearizable read through that leader returns an
//! older state. A single store is never a majority of several, and a leader knows everything that was committed before
//! the read.
//!
//! Then this process exits, and its supervisor restarts it. The new process begins with the older state.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use raftduck_model::meta::{Meta, Replica};
use raftduck_model::{Epoch, GroupId, StoreId};
use raftduck_wire::proto::store::{GroupStanding, ReadIndexOutcome, ReadIndexRequest};
use tokio::time::{sleep, timeout};

use super::Stores;

/// The timeout of one call to a store, which may have to ask its quorum.
const ATTEMPT: Duration = Duration::from_secs(2);
/// The pause between two rounds of calls. After a restart, the stores first have to elect a leader.
const PAUSE: Duration = Duration::from_secs(1);

/// Whether a state with this map epoch and catalog version lacks something that `known` has. Within one history,
/// neither number ever decreases. So a state in which one number is higher and the other is lower has another history.
pub(super) fn is_behind((epoch, catalog_version): (Epoch, u64), known: &Meta) -> bool {
    epoch < known.epoch || catalog_version < known.catalog_version
}

/// The cluster has lost the state that this process uses. Other things that the process remembers, such as cached
/// answers by log index, are then wrong, too. Only a new process is free of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the cluster has lost its state of epoch {epoch} and catalog version {catalog_version}, as if its volumes were \
     restored from snapshots"
)]
pub struct StateLost {
    pub epoch: Epoch,
    pub catalog_version: u64,
}

/// Returns once it is certain that the cluster has lost the state `known`.
pub(super) async fn until_lost(known: &Meta, stores: &Stores) {
    while !is_lost(known, stores).await {
        sleep(PAUSE).await;
    }
}

async fn is_lost(known: &Meta, stores: &Stores) -> bool {
    let asked = known.stores.keys().copied().map(|store| async move {
        let standing = ask(stores, store, true).await?.standing?;
        Some((store, standing))
    });
    let said: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
    let Some(leader) = leader(&known.replicas, &said) else { return false };
    let Some(told) = ask(stores, leader, false).await.filter(|told| told.leader) else { return false };
    let state = told.map_epoch.map(Epoch).zip(told.catalog_version);
    state.is_some_and(|state| is_behind(state, known))
}

/// The store whose replica most of these voters follow as their leader. Its own membership has to contain them: a copy
/// from before they became voters may lead alone, while they remember that they followed the original.
fn leader(voters: &[Replica], said: &BTreeMap<StoreId, GroupStanding>) -> Option<StoreId> {
    said.iter().find_map(|(store, lead)| {
        let votes = |voter: &&Replica| {
            let promised = said.get(&voter.store).map(|own| (own.replica, own.term, own.leader));
            let is_named = lead.voters.iter().any(|named| named.replica == voter.id.0);
            is_named && promised == Some((voter.id.0, lead.term, lead.replica))
        };
        (2 * voters.iter().filter(votes).count() > voters.len()).then_some(*store)
    })
}

/// The meta group's state on a store (`look`), or else the result of a linearizable read of the meta group there.
async fn ask(stores: &Stores, store: StoreId, look: bool) -> Option<ReadIndexOutcome> {
    let mut client = stores.client(store)?;
    let request = ReadIndexRequest { groups: vec![GroupId::META.0], look, ..Default::default() };
    let answer = timeout(ATTEMPT, client.read_index(request)).await.ok()?.ok()?;
    answer.into_inner().outcomes.into_iter().find(|outcome| outcome.group == GroupId::META.0)
}

#[cfg(test)]
mod tests {
    use raftduck_model::ReplicaId;
    use raftduck_model::meta::StoreInfo;
    use raftduck_wire::proto::store::store_server::Store;
    use raftduck_wire::proto::store::{ReadIndexResponse, Voter};
    use tonic::{Request, Response, Status};

    use super::*;
    use crate::testkit;

    /// A store with a replica of the meta group, and the epoch and catalog version that it returns as a leader.
    struct Votes {
        standing: GroupStanding,
        state: (u64, u64),
    }

    #[tonic::async_trait]
    impl Store for Votes {
        async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
            let mut outcome = ReadIndexOutcome::default();
            if request.into_inner().look {
                outcome.standing = Some(self.standing.clone());
            } else {
                outcome.leader = self.standing.leader == self.standing.replica;
                (outcome.map_epoch, outcome.catalog_version) = (Some(self.state.0), Some(self.state.1));
            }
            Ok(Response::new(ReadIndexResponse { outcomes: vec![outcome] }))
        }
    }

    /// Whether a state with epoch 5 and catalog version 5 counts as lost. Its three voters follow `leaders`, whose
    /// membership is `voters` and whose state is `state`.
    async fn is_lost_with(leaders: [u64; 3], voters: &[u64], state: (u64, u64)) -> bool {
        let mut known = Meta { epoch: Epoch(5), catalog_version: 5, ..Meta::default() };
        for (replica, leader) in (1_u64..).zip(leaders) {
            let store = testkit::store(u128::from(replica));
            let named = voters.iter().filter(|_| replica == leader);
            let voters = named.map(|voter| Voter { replica: *voter, ..Voter::default() }).collect();
            let standing = GroupStanding { replica, term: 4, leader, voters };
            let address = testkit::serve(Votes { standing, state }).await;
            known.stores.insert(store, StoreInfo::at(address));
            known.replicas.push(Replica { id: ReplicaId(replica), store });
        }
        let stores = testkit::stores();
        stores.set_addresses(known.stores.iter().map(|(store, info)| (*store, info.address.clone())).collect());
        is_lost(&known, &stores).await
    }

    #[tokio::test]
    async fn a_state_is_lost_if_most_of_its_voters_have_a_leader_that_does_not_know_it() {
        assert!(is_lost_with([1, 1, 1], &[1, 2, 3], (4, 5)).await);
        assert!(is_lost_with([1, 1, 9], &[1, 2, 4], (7, 4)).await, "the map has changed since it was restored");
        assert!(!is_lost_with([1, 1, 1], &[1, 2, 3], (5, 5)).await, "the stores had yet to tell it");
    }

    #[tokio::test]
    async fn one_store_with_an_old_volume_does_not_prove_that_a_state_is_lost() {
        assert!(!is_lost_with([1, 9, 9], &[1, 2, 3], (4, 5)).await);
        assert!(!is_lost_with([1, 1, 1], &[1], (4, 5)).await, "they followed the original");
    }
}
