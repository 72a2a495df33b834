//! Replicas that are disconnected, state machines that are ahead of their log, and failed leadership transfers.

use crate::common::cluster::{Cluster, GROUP, TIMEOUT, open_log, replica, slow_timing, until, very_slow_timing};
use raftduck_consensus::{ProposeError, Role};
use raftduck_model::GroupId;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_store_that_hears_nobody_and_is_heard_unseats_no_leader() {
    let (cluster, proxies) = Cluster::start_behind_proxies(1, very_slow_timing()).await;
    cluster.write(GROUP, b"before").await;
    cluster.settled(GROUP).await;
    let (leader, handle) = cluster.leading(GROUP).await;
    let deaf = 1 + leader % 3;
    let term = cluster.group(leader, GROUP).status().borrow().term;
    proxies[&deaf].forwards.send_replace(false);
    // Long enough for the store to ask for votes a few times, which it still can.
    cluster.until_silent(&handle, deaf, 4 * very_slow_timing().election_max.as_millis() as u64).await;
    let terms = |cluster: &Cluster| cluster.statuses(GROUP).iter().map(|status| status.term).collect::<Vec<_>>();
    assert_eq!(terms(&cluster), [term; 3], "it did not even raise its own term");
    proxies[&deaf].forwards.send_replace(true);
    let wrote = cluster.write(GROUP, b"after").await;
    timeout(TIMEOUT, cluster.group(deaf, GROUP).wait_applied(wrote)).await.expect("it catches up").unwrap();
    cluster.settled(GROUP).await;
    assert_eq!(cluster.leader(GROUP).await, leader);
    assert_eq!(terms(&cluster), [term; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn all_groups_share_one_connection_per_peer_and_class() {
    const GROUPS: u32 = 24;
    let (cluster, proxies) = Cluster::start_behind_proxies(GROUPS, slow_timing()).await;
    for group in (1..=GROUPS).map(GroupId) {
        cluster.write(group, b"something").await;
        cluster.settled(group).await;
    }
    for (number, proxy) in &proxies {
        // One connection for votes and heartbeats and one for entries, from each of two peers. If a busy machine broke
        // one, another replaces it.
        let few = async {
            while proxy.connections() > 4 {
                tokio::task::yield_now().await;
            }
        };
        let few = timeout(TIMEOUT, few).await;
        assert!(few.is_ok(), "store {number} has {} connections", proxy.connections());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_that_is_told_to_hand_over_to_itself_goes_on() {
    let cluster = Cluster::start(1).await;
    cluster.write(GROUP, b"before").await;
    let (_, handle) = cluster.leading(GROUP).await;
    let term = handle.status().borrow().term;
    handle.transfer_leader(handle.replica()).await.unwrap();
    handle.propose(b"at once").applied().await.unwrap();
    let status = handle.status().borrow().clone();
    assert_eq!((status.role, status.term), (Role::Leader, term));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_that_hands_over_to_a_dead_store_is_followed_by_another_one() {
    let mut cluster = Cluster::start(1).await;
    cluster.write(GROUP, b"before").await;
    let (leader, handle) = cluster.leading(GROUP).await;
    let dead = 1 + leader % 3;
    cluster.stop(dead).await;
    let term = handle.status().borrow().term;
    handle.transfer_leader(replica(GROUP, dead).id).await.unwrap();
    cluster.write(GROUP, b"after").await;
    until(&handle, "there was an election", |status| status.term > term).await;
}

/// Replicas without its newest entries could elect no other leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_whose_successor_never_comes_stands_for_election_again() {
    let mut cluster = Cluster::start(1).await;
    cluster.write(GROUP, b"before").await;
    cluster.settled(GROUP).await;
    let (leader, handle) = cluster.leading(GROUP).await;
    let (dead, behind) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.stop(dead).await;
    let kept = cluster.stop(behind).await;
    let _alone = handle.propose(b"in its log only");
    handle.transfer_leader(replica(GROUP, dead).id).await.unwrap();
    let term = handle.status().borrow().term;
    cluster.open_with(behind, 1, kept).await;
    until(&handle, "it is elected again", |status| status.term > term && status.role == Role::Leader).await;
    cluster.write(GROUP, b"after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_state_machine_that_is_ahead_of_its_log_goes_on_from_there() {
    let mut cluster = Cluster::start(1).await;
    for number in 0..20 {
        cluster.write(GROUP, format!("{number}").as_bytes()).await;
    }
    cluster.settled(GROUP).await;
    let behind = 1 + cluster.leader(GROUP).await % 3;
    let kept = cluster.stop(behind).await;
    // A power failure may remove the log's last entries, although they were applied here, and other replicas have them.
    let wal = open_log(&cluster.path(behind, "log"));
    let log = wal.group(GROUP);
    let last = log.state().last.unwrap();
    let earlier = log.read(0, last.index - 4, usize::MAX).unwrap().pop().unwrap().id;
    log.truncate_after(Some(earlier));
    wal.close();
    drop(log);
    cluster.open_with(behind, 1, kept).await;
    cluster.write(GROUP, b"after").await;
    assert_eq!(cluster.settled(GROUP).await.commands, 21);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nobody_is_told_that_a_command_was_not_proposed_which_may_yet_be_committed() {
    let (cluster, proxies) = Cluster::start_behind_proxies(1, very_slow_timing()).await;
    cluster.write(GROUP, b"before").await;
    let (leader, handle) = cluster.leading(GROUP).await;
    let before = handle.status().borrow().last;
    proxies.iter().filter(|(number, _)| **number != leader).for_each(|(_, proxy)| {
        proxy.forwards.send_replace(false);
    });
    let mut proposal = handle.propose(b"in its log only");
    until(&handle, "it is in the leader's log", |status| status.last > before).await;
    cluster.nodes[&leader].host.close(GROUP).await;
    let outcome = timeout(TIMEOUT, proposal.committed()).await.expect("an outcome");
    assert_eq!(outcome, Err(ProposeError::Unknown));
    assert_eq!(proposal.applied().await, Err(ProposeError::Unknown), "also when asked again");
}
