//! The call Multiplex: a stream of small calls.

use std::sync::Arc;

use futures::{Stream, StreamExt};
use raftduck_wire::multiplex::{Answer, Call, SMALL_BYTES, serve};
use raftduck_wire::proto::store::{KeysResponse, MultiplexRequest, MultiplexResponse};
use tonic::Status;

use super::{append, keys, queue, read_index};
use crate::member::Member;

/// Answers each call as soon as it is done. Takes no more calls once the store stops.
pub(crate) fn multiplex(
    member: Arc<Member>,
    requests: impl Stream<Item = Result<MultiplexRequest, Status>> + Send + 'static,
) -> impl Stream<Item = MultiplexResponse> + Send {
    let requests = requests.take_until(member.stop.clone().cancelled_owned());
    serve(requests, move |call| answer(member.clone(), call))
}

pub(crate) async fn answer(member: Arc<Member>, call: Option<Call>) -> Option<Answer> {
    Some(match call? {
        Call::Append(request) => Answer::Append(append(&member, request).await),
        Call::Keys(request) => Answer::Keys(keys(&member, request).await.ok().filter(is_short)?),
        Call::Queue(request) => Answer::Queue(queue(&member, request).await),
        Call::ReadIndex(request) => Answer::ReadIndex(read_index(&member, request).await),
    })
}

fn is_short(answer: &KeysResponse) -> bool {
    answer.keys.iter().map(|found| found.value.len()).sum::<usize>() <= SMALL_BYTES
}
