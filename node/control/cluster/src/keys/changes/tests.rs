//! Tests watchers of a partition whose only store no longer has the first changes.

use raftduck_model::LogIndex;
use raftduck_model::kv::{History, KeyEvent};
use raftduck_model::meta::{Meta, Partition, Replica};
use raftduck_request::caller::Caller;

use super::testkit::*;
use super::*;
use crate::testkit;
use crate::view::ClusterView;

/// The error with which the watch ends.
async fn end(watcher: &mut Watcher) -> Code {
    let end = async {
        loop {
            if let Err(problem) = watcher.next().await {
                break problem.code();
            }
        }
    };
    timeout(Duration::from_secs(30), end).await.unwrap()
}

#[tokio::test]
async fn a_watch_ends_with_an_error_if_its_partition_returns_to_an_older_state() {
    let (only, control) = cluster().await;
    only.change(5, "a/1");
    let streams = Streams::default();
    let begin = async || {
        let what = ("a", Kind::Keys);
        Watcher::begin(&streams, &control, Caller::Anonymous, what, KeyFilter::prefix("a/"), None).await.unwrap().0
    };
    let mut watcher = begin().await;
    // The store was recovered from one that did not have the last change.
    only.0.send_replace((History::since(LogIndex(3)), 3));
    assert_eq!(end(&mut watcher).await, Code::RevisionGone);
    // New watchers begin with the current state, although the old one still exists.
    let mut next = begin().await;
    only.change(4, "a/2");
    let told = next.next().await.unwrap();
    assert_eq!(told.iter().map(|change| change.revision.0).collect::<Vec<_>>(), [4]);
}

#[tokio::test]
async fn a_recovery_ends_watches_even_if_the_log_is_longer_than_before() {
    let (only, control, known) = cluster_in_view().await;
    let of_replica = |id| {
        let replicas = vec![Replica { id: ReplicaId(id), store: testkit::store(1) }];
        let partition = Partition { replicas, ..testkit::partition(1) };
        let meta = Arc::new(Meta { partitions: vec![partition], ..Meta::default() });
        known.send_modify(|view| *view = Arc::new(ClusterView { meta, ..ClusterView::clone(view) }));
    };
    of_replica(3);
    let (streams, what) = (Streams::default(), ("a", Kind::Keys));
    let (mut watcher, _) =
        Watcher::begin(&streams, &control, Caller::Anonymous, what, KeyFilter::prefix("a/"), None).await.unwrap();
    // When the partition's replicas change, their ids have no gaps.
    of_replica(4);
    only.change(5, "a/1");
    assert_eq!(watcher.next().await.unwrap().len(), 1);
    of_replica(1_000_005);
    only.change(6, "a/1");
    assert_eq!(end(&mut watcher).await, Code::RevisionGone);
}

#[tokio::test]
async fn a_watcher_that_starts_behind_the_shared_stream_gets_each_change_once() {
    let (only, control) = cluster().await;
    for (revision, key) in [(2, "a/1"), (3, "b/1"), (4, "a/2"), (5, "b/2")] {
        only.change(revision, key);
    }
    let streams = Streams::default();
    let what = ("a", Kind::Keys);
    let begin =
        async |after| Watcher::begin(&streams, &control, Caller::Anonymous, what, KeyFilter::prefix("a/"), after).await;
    let revisions = |changes: Vec<KeyEvent>| changes.iter().map(|change| change.revision.0).collect::<Vec<_>>();
    let (mut late, first) = begin(Some(2)).await.unwrap();
    assert_eq!((revisions(first), late.after()), (vec![4], 5));
    let (mut new, first) = begin(None).await.unwrap();
    assert_eq!((revisions(first), new.after()), (vec![], 5));
    for (revision, key) in [(6, "b/1"), (7, "a/1")] {
        only.change(revision, key);
    }
    for watcher in [&mut late, &mut new] {
        assert_eq!((revisions(watcher.next().await.unwrap()), watcher.after()), (vec![7], 7));
    }
    // One revision is no longer in the history, and the other is from another cluster.
    for after in [0, 8] {
        assert_eq!(begin(Some(after)).await.err().map(|problem| problem.code()), Some(Code::RevisionGone), "{after}");
    }
}

#[tokio::test]
async fn missing_history_is_reported_however_short_the_timeout_of_each_call_is() {
    let (_only, control) = cluster().await;
    let mut changes = Changes::new(control, (PARTITION, 0), Bytes::new(), Some(0));
    let told = async {
        loop {
            match changes.next(Some(Instant::now() + PAUSE / 5)).await {
                Err(problem) if problem.code() == Code::NoLeader => {}
                told => break told.err().map(|problem| problem.code()),
            }
        }
    };
    assert_eq!(timeout(Duration::from_secs(30), told).await.unwrap(), Some(Code::RevisionGone));
}
