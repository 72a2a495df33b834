//! A call on a link: one request or a stream of them, and their answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftduck_wire::rope::Rope;
use raftduck_wire::rope::grpc::RopeFrame;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::link::{Answer, CallError, Link};
use crate::frame::{FrameAddress, FrameKind};

/// An open call. Dropping it ends the call: frames that still wait are not sent.
pub(crate) struct Call {
    link: Arc<Link>,
    address: FrameAddress,
    id: u64,
    answers: mpsc::Receiver<Answer>,
    /// Whether the peer keeps state for this call, which it has to release at the end.
    lasting: bool,
}

impl Call {
    pub(crate) fn open(link: Arc<Link>, address: FrameAddress) -> Self {
        let (id, answers) = link.open_call();
        Self { link, address, id, answers, lasting: false }
    }

    pub(crate) fn send(&mut self, kind: FrameKind, body: impl Into<Rope>) -> Result<(), CallError> {
        self.send_within(Duration::ZERO, kind, body.into())
    }

    /// Queues a frame. It may wait for up to `wait`, to be sent together with others.
    pub(crate) fn send_within(&mut self, wait: Duration, kind: FrameKind, body: Rope) -> Result<(), CallError> {
        self.lasting |= kind == FrameKind::Append || kind.is_of_snapshot();
        self.link.queue(self.frame(kind, body), wait)
    }

    fn frame(&self, kind: FrameKind, body: Rope) -> RopeFrame {
        (self.address.frame(self.id, kind, Bytes::new()), body)
    }

    pub(crate) async fn answer(&mut self) -> Result<Bytes, CallError> {
        self.answers.recv().await.ok_or(CallError::Broken)?.map_err(CallError::Refused)
    }

    pub(crate) async fn answer_within(&mut self, limit: Duration) -> Result<Bytes, CallError> {
        timeout(limit, self.answer()).await.map_err(|_| CallError::Timeout(limit))?
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let end = self.lasting.then(|| self.frame(FrameKind::End, Rope::default()));
        self.link.close_call(self.id, end);
    }
}
