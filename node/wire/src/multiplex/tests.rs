//! Both sides of the stream, over a real connection.

use std::future::pending;

use futures::future::{join_all, poll_immediate};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::unconstrained;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::codegen::BoxStream;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Streaming};

use super::*;
use crate::credential::Credential;
use crate::proto::store::store_server::Store;
use crate::proto::store::{KeyWithValue, KeysRequest, KeysResponse};

/// A store that has every key. The call for `slow` never ends, and the one for `long` has to be sent alone.
#[derive(Clone, Default)]
struct Fake {
    /// How many calls each message had.
    messages: watch::Sender<Vec<usize>>,
    /// Breaks the streams that are open now.
    cut: Arc<Mutex<CancellationToken>>,
    /// Ends the taking of calls, as a new credential does.
    refuse: CancellationToken,
    /// How often a stream was asked for.
    opened: watch::Sender<usize>,
    is_older: bool,
}

#[tonic::async_trait]
impl Store for Fake {
    async fn multiplex(
        &self,
        request: Request<Streaming<MultiplexRequest>>,
    ) -> Result<Response<BoxStream<MultiplexResponse>>, Status> {
        self.opened.send_modify(|opened| *opened += 1);
        if self.is_older {
            return Err(Status::unimplemented("an older release"));
        }
        let messages = self.messages.clone();
        let requests = request.into_inner().take_until(self.refuse.clone().cancelled_owned());
        let requests = requests.inspect(move |request| {
            messages.send_modify(|messages| messages.extend(request.as_ref().map(|request| request.calls.len())));
        });
        let answers = serve(requests, async |call| match call? {
            Call::Keys(request) if request.prefix == "slow" => pending().await,
            Call::Keys(request) if request.prefix != "long" => Some(found(&request.prefix)),
            _ => None,
        });
        let cut = self.cut.lock().clone().cancelled_owned();
        Ok(Response::new(answers.map(Ok).take_until(cut).boxed()))
    }
}

fn get(key: &str) -> Call {
    Call::Keys(KeysRequest { prefix: key.to_owned().into(), ..KeysRequest::default() })
}

fn found(key: &[u8]) -> Answer {
    let key = KeyWithValue { key: key.to_vec().into(), ..KeyWithValue::default() };
    Answer::Keys(KeysResponse { keys: vec![key], ..KeysResponse::default() })
}

async fn connect(store: &Fake) -> Multiplexer {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = Server::builder().add_service(rpc::server(store.clone()));
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    Multiplexer::new(rpc::store(&address, &Credential::new("secret")).unwrap())
}

/// Waits until the stream carries a call.
async fn opened(connection: &Multiplexer, store: &Fake) {
    let carried = async {
        while connection.call(get("a")).await.unwrap().is_none() {
            yield_now().await;
        }
    };
    timeout(Duration::from_secs(30), carried).await.unwrap();
    store.messages.send_modify(Vec::clear);
}

async fn open() -> (Multiplexer, Fake) {
    let store = Fake::default();
    let connection = connect(&store).await;
    opened(&connection, &store).await;
    (connection, store)
}

#[tokio::test]
async fn calls_at_the_same_time_share_a_message_and_none_waits_for_another() {
    let (connection, store) = open().await;
    // This caller is gone before its call leaves.
    assert!(connection.call(get("gone")).now_or_never().is_none());
    let mut slow = pin!(connection.call(get("slow")));
    assert!(poll_immediate(&mut slow).await.is_none());
    let answers = join_all(["a", "long", "b"].map(async |key| connection.call(get(key)).await.unwrap())).await;
    assert_eq!(answers, [Some(found(b"a")), None, Some(found(b"b"))]);
    assert_eq!(*store.messages.borrow(), [4]);
    assert!(poll_immediate(&mut slow).await.is_none());
}

#[tokio::test]
async fn a_long_call_is_left_to_its_caller() {
    let (connection, store) = open().await;
    assert_eq!(connection.call(get(&"x".repeat(SMALL_BYTES))).await.unwrap(), None);
    assert!(store.messages.borrow().is_empty());
}

#[tokio::test]
async fn calls_without_an_answer_are_bounded_although_their_callers_are_gone() {
    let (connection, store) = open().await;
    let mut calls = Box::pin(unconstrained(join_all((0..MAX_OPEN_CALLS).map(|_| connection.call(get("slow"))))));
    let mut messages = store.messages.subscribe();
    tokio::select! {
        _ = &mut calls => panic!("the calls were answered"),
        _ = messages.wait_for(|messages| messages.iter().sum::<usize>() == MAX_OPEN_CALLS) => {}
    }
    drop(calls);
    assert_eq!(connection.call(get("a")).await.unwrap(), None);
    assert!(store.messages.borrow().iter().all(|calls| *calls <= MAX_PER_MESSAGE));
}

#[tokio::test]
async fn a_broken_stream_fails_its_open_calls_and_is_opened_again() {
    let (connection, store) = open().await;
    let cut = async {
        store.messages.subscribe().wait_for(|messages| !messages.is_empty()).await.unwrap();
        std::mem::take(&mut *store.cut.lock()).cancel();
    };
    let (answer, ()) = tokio::join!(connection.call(get("slow")), cut);
    // The store has received this call, so it must not be reported as one without an effect.
    assert_eq!(answer.unwrap_err().code(), tonic::Code::Unavailable);
    opened(&connection, &store).await;
    assert_eq!((*store.opened.borrow(), connection.calls.lock().callers.len()), (2, 0));
}

#[tokio::test]
async fn calls_that_a_store_no_longer_takes_neither_fail_nor_wait() {
    let (connection, store) = open().await;
    let mut slow = pin!(connection.call(get("slow")));
    assert!(poll_immediate(&mut slow).await.is_none());
    store.messages.subscribe().wait_for(|messages| !messages.is_empty()).await.unwrap();
    store.refuse.cancel();
    // The first call is sent before the store's notice arrives, and the second one after it.
    for _ in 0..2 {
        assert_eq!(timeout(Duration::from_secs(30), connection.call(get("a"))).await.unwrap().unwrap(), None);
    }
    assert!(poll_immediate(&mut slow).await.is_none());
}

#[tokio::test]
async fn no_call_fails_because_a_store_is_older_or_down() {
    let store = Fake { is_older: true, ..Fake::default() };
    let older = connect(&store).await;
    let down = Multiplexer::new(rpc::store("127.0.0.1:1", &Credential::new("secret")).unwrap());
    // Until the store has refused a stream, and is asked again.
    while *store.opened.borrow() < 2 {
        assert_eq!((older.call(get("a")).await.unwrap(), down.call(get("a")).await.unwrap()), (None, None));
        yield_now().await;
    }
}

#[tokio::test]
async fn calls_go_on_while_their_answers_are_not_read() {
    let calls = (1..=3).map(|number| NumberedCall { number, call: Some(get("a")) }).collect();
    let done = watch::Sender::new(0);
    let count = done.clone();
    let _answers = serve(stream::iter([Ok(MultiplexRequest { calls })]), move |_| {
        let count = count.clone();
        async move {
            yield_now().await;
            count.send_modify(|done| *done += 1);
            None
        }
    });
    timeout(Duration::from_secs(30), done.subscribe().wait_for(|done| *done == 3)).await.unwrap().unwrap();
}
