//! Reads the wall clocks of the meta group's stores, for [`crate::cluster_clock`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftduck_model::StoreId;
use raftduck_wire::proto::store::AppliedRequest;
use tokio::time::{Instant, sleep, timeout};

use crate::member::Member;

/// The pause between two rounds. While there is no median, it doubles from the first of these to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) async fn run(member: Arc<Member>) {
    let (mut meta, mut pause) = (member.meta.clone(), PAUSES.0);
    loop {
        let Ok(known) = meta.wait_for(|meta| !meta.replicas.is_empty()).await.map(|meta| meta.clone()) else { return };
        let stores: Vec<_> = known.replicas.iter().map(|replica| replica.store).collect();
        let answers = join_all(stores.iter().map(|store| timeout(ANSWER_TIMEOUT, read(&member, *store)))).await;
        member.cluster_clock.update(stores.into_iter().zip(answers.into_iter().map(Result::unwrap_or_default)));
        sleep(if member.cluster_clock.median().is_some() { PAUSES.1 } else { pause }).await;
        pause = PAUSES.1.min(2 * pause);
    }
}

async fn read(member: &Member, store: StoreId) -> Option<(u64, Instant)> {
    if store == member.store {
        return Some(((member.config.wall_clock)(), Instant::now()));
    }
    let answer = member.directory.client(store).ok()?.applied(AppliedRequest::default()).await.ok()?;
    Some((answer.into_inner().wall_clock?, Instant::now()))
}
