//! Keeps the volume's record of the cluster up to date: the addresses that this store tries when it restarts. Those
//! from bootstrap may all be outdated by then.

use std::sync::Arc;
use std::time::Duration;

use raftduck_consensus::blocking;

use crate::member::Member;
use crate::records::Membership;

/// The pause after a failed write. The volume may be full.
const RETRY: Duration = Duration::from_secs(10);

pub(crate) async fn run(member: Arc<Member>) {
    let mut meta = member.meta.clone();
    let mut written = member.membership.clone();
    loop {
        let now = meta.borrow_and_update().clone();
        if let Some(membership) = Membership::of(&now).filter(|membership| *membership != written) {
            let records = member.records.clone();
            match blocking(move || records.set_membership(&membership).map(|()| membership)).await.flatten() {
                Ok(membership) => written = membership,
                Err(error) => {
                    tracing::error!(
                        error = raftduck_model::error_chain(&error),
                        "the stores' addresses could not be recorded"
                    );
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
            }
        }
        if meta.changed().await.is_err() {
            return;
        }
    }
}
