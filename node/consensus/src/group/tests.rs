use std::pin::pin;
use std::task::{Context, Wake, Waker};

use super::*;
use crate::transport::tests::single_replica_group;

/// Proposes a command when it is woken.
struct Proposer(Group);

impl Wake for Proposer {
    fn wake(self: Arc<Self>) {
        drop(self.0.propose(b"too late"));
    }
}

#[tokio::test]
async fn a_proposal_while_openraft_ends_does_no_harm_to_later_calls() {
    let (host, leader) = single_replica_group().await;
    let last = leader.read_index().await.unwrap().index;
    leader.wait_applied(LogIndex(last)).await.unwrap();

    // Openraft's task closes this channel after the one for proposals, and before it ends.
    let mut metrics = leader.0.raft.server_metrics();
    metrics.changed().await.unwrap();
    let mut closed = pin!(metrics.changed());
    let proposer = Waker::from(Arc::new(Proposer(leader.clone())));
    assert!(closed.as_mut().poll(&mut Context::from_waker(&proposer)).is_pending());

    // This payload cannot be decoded, which ends openraft.
    leader.0.raft.write(Command::from_payload(Bytes::from_static(b"?"))).await.unwrap();
    leader.status().wait_for(|status| status.halted.is_some()).await.unwrap();
    assert_eq!(leader.read_index().await, Err(ReadError::Stopped(Stopped)));
    host.shutdown().await;
}
