use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_model::Feature;
use raftduck_wire::proto::store::refused;
use raftduck_wire::proto::store::store_server::Store;
use tonic::{Request, Status};

use super::*;
use crate::route::testkit::{Fault, cluster};
use crate::testkit;

/// A store that leads all partitions, each of which has these keys.
#[derive(Clone, Default)]
struct Keys {
    held: Vec<Vec<String>>,
    /// The partitions that were read, with the number of requested keys. Retries on a slow machine count once.
    asked: Arc<Mutex<BTreeSet<(u32, u32)>>>,
}

#[tonic::async_trait]
impl Store for Keys {
    async fn keys(&self, request: Request<KeysRequest>) -> Result<Response<KeysResponse>, Status> {
        let KeysRequest { partition, limit, .. } = request.into_inner();
        self.asked.lock().insert((partition, limit));
        let held = &self.held[partition as usize - 1];
        let key = |key: &String| KeyWithValue { key: key.clone().into(), ..KeyWithValue::default() };
        let keys = held.iter().take(limit as usize).map(key).collect();
        Ok(Response::new(KeysResponse { keys, more: held.len() > limit as usize, staleness: None }))
    }
}

/// Lists the first 200 of 800 keys. Returns them, and how many keys the partitions were asked for. `home` returns each
/// key's partition.
async fn listed(home: impl Fn(usize) -> usize) -> (KeysResponse, u32) {
    let mut keys = Keys { held: vec![Vec::new(); 8], ..Keys::default() };
    (0..800).for_each(|number| keys.held[home(number)].push(format!("{number:03}")));
    let control = testkit::control_of((1..=8).map(testkit::partition).collect(), keys.clone()).await;
    let deadline = Instant::now() + Duration::from_secs(30);
    let reader = KeyReader { control: &control, consistency: Consistency::Linearizable, deadline };
    let found = reader.list("", "", 200, false).await.unwrap();
    let asked = keys.asked.lock().iter().map(|(_, limit)| limit).sum();
    (found, asked)
}

#[tokio::test]
async fn a_listing_reads_few_more_keys_than_it_has_unless_they_lie_in_one_partition() {
    let (spread, together) = tokio::join!(listed(|number| number % 8), listed(|_| 3));
    for (found, asked, expected) in [(spread.0, spread.1, 400), (together.0, together.1, 400 + 1_600)] {
        let last = found.keys.last().map(|last| last.key.clone());
        assert_eq!((found.keys.len(), last, found.more), (200, Some("199".into()), true));
        assert_eq!(asked, expected);
    }
}

#[tokio::test]
async fn a_change_that_may_be_made_can_be_repeated_under_the_key_that_was_made_for_it() {
    let cluster = cluster().await;
    cluster.publish.send_modify(|view| Arc::make_mut(&mut Arc::make_mut(view).meta).level = Feature::KeyValues.level());
    let control = cluster.control();
    let leader = kv::bucket_of("a", control.view().meta.bucket_count().unwrap()).0 as usize - 1;
    cluster.inject(leader, [Fault::LoseReply, Fault::Refuse(refused::Code::DiskFull)]);
    let put = async |key: Option<&str>| {
        let then = vec![Change { key: "a".into(), value: Some("1".into()) }];
        let wanted = KeyTransaction { then, ..KeyTransaction::default() };
        transact(&control, wanted, key, Instant::now() + Duration::from_secs(30)).await
    };
    let problem = put(None).await.unwrap_err();
    assert_eq!(problem.code(), Code::OutcomeUnknown);
    let key = problem.body().idempotency_key.clone().unwrap();
    assert!(put(Some(key.as_str())).await.unwrap().duplicate);
}

#[test]
fn a_slow_store_gets_more_time_than_at_first() {
    assert_eq!(attempt_time(Duration::ZERO), ATTEMPT);
    assert!(attempt_time(3 * ATTEMPT) > ATTEMPT);
}

#[test]
fn a_listing_is_as_old_as_its_oldest_part() {
    let stale = |leader_heard_ms, applied| Some(Staleness { leader_heard_ms, applied });
    for (parts, expected) in [
        (vec![stale(7, Some(3))], stale(7, Some(3))),
        (vec![stale(0, Some(9)), stale(7, Some(3)), stale(1, Some(5))], stale(7, None)),
        // From a store of the previous release.
        (vec![stale(7, Some(3)), None], None),
    ] {
        assert_eq!(combined_staleness(parts), expected);
    }
}

#[tokio::test]
async fn a_long_value_takes_one_call_or_two_if_memory_is_short() {
    let store = testkit::Long::default();
    let control = testkit::control(store.clone()).await;
    let calls = || store.0.load(std::sync::atomic::Ordering::Relaxed);
    let reader = KeyReader { control: &control, consistency: Consistency::Linearizable, deadline: control.deadline() };
    assert!(reader.get("long").await.is_ok());
    assert_eq!(calls(), 1);

    let half = control.answers.most_for_reads() / 2;
    let _reserved = control.answers.try_reserve(half).unwrap();
    assert!(reader.get("long").await.is_ok());
    assert_eq!(calls(), 3);

    let _rest = control.answers.reserve_for_read(half).await.unwrap();
    assert!(reader.get("short").await.is_ok());
}
