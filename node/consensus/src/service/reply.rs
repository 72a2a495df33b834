//! Answers one frame of a peer.

use bytes::Bytes;
use raftduck_wire::proto::peer::Frame;
use tokio::sync::mpsc;

use crate::codec::{self, Refusal};
use crate::frame::{FrameAddress, FrameKind};

/// Sends the answer to a frame.
#[derive(Clone)]
pub(super) struct Responder {
    pub(super) answers: mpsc::Sender<Frame>,
    pub(super) address: FrameAddress,
    pub(super) call: u64,
}

impl Responder {
    /// Sends an answer. Returns false if the peer has disconnected.
    pub(super) async fn answer(&self, body: Bytes) -> bool {
        self.send(FrameKind::Answer, body).await
    }

    /// Sends a refusal. Returns false if the peer has disconnected.
    pub(super) async fn refuse(&self, refusal: Refusal) -> bool {
        tracing::debug!(group = %self.address.group, ?refusal, "a peer's frame was refused");
        self.send(FrameKind::Refusal, codec::encode_refusal(&refusal)).await
    }

    async fn send(&self, kind: FrameKind, body: Bytes) -> bool {
        self.answers.send(self.address.frame(self.call, kind, body)).await.is_ok()
    }
}
