//! Sends a leader's heartbeats to one follower.
//!
//! They are most of an idle store's work, so every second one is skipped if it would tell the follower nothing new.
//! Openraft still has to get an answer, or a slightly late one to the next would end its lease. It gets the last one
//! again. No guarantee depends on that lease, but a read index needs real answers.

use std::sync::atomic::Ordering;

use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::Instant;

use super::link::CallError;
use super::{Network, pipeline};
use crate::codec;
use crate::frame::FrameKind;
use crate::types::{RaftLogId, Types, Vote};

/// What a heartbeat says: the leader's vote, the follower's last entry, and the commit index.
type Content = (Vote, Option<RaftLogId>, Option<RaftLogId>);

#[derive(Clone, Copy)]
pub(super) struct AcceptedHeartbeat {
    content: Content,
    sent: Instant,
    /// The follower's answer.
    matched: Option<RaftLogId>,
}

impl Network {
    /// Sends a heartbeat and waits for its answer for as long as the answer could renew the leader's lease. If it were
    /// given up when the next one is due, a leader would lose its quorum wherever answers often take longer than that,
    /// as between processes with little processor time. The next heartbeat is sent after the answer.
    pub(super) async fn send_heartbeat(
        &mut self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, CallError> {
        // A leader whose own disk hangs applies nothing more. Without its heartbeats, the others elect a new leader.
        if !self.links.may_send_heartbeat(self.peer) || self.disk_hangs.load(Ordering::Relaxed) {
            return Err(CallError::BackingOff);
        }
        let content = (request.vote, request.prev_log_id, request.leader_commit);
        if let Some(last) = self.accepted.take().filter(|last| self.may_skip(content, last)) {
            return Ok(Ok(last.matched));
        }
        let (range, sent) = (pipeline::RequestRange::of(&request), Instant::now());
        let (body, lease) = (codec::append_rope(&request), self.links.timing.election_max);
        let answer = range.check(self.ask(FrameKind::Heartbeat, body, lease, codec::decode_append_answer).await?)?;
        self.accepted = answer.as_ref().ok().map(|&matched| AcceptedHeartbeat { content, sent, matched });
        Ok(answer)
    }

    fn may_skip(&self, content: Content, last: &AcceptedHeartbeat) -> bool {
        content == last.content
            && !self.reads.any_waiting()
            && self.links.is_optional_round.load(Ordering::Relaxed)
            && self.links.timing.may_skip_heartbeat(last.sent.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::sync::watch;

    use super::super::Links;
    use super::super::tests::{NoAddresses, at, config, network, vote};
    use super::*;
    use crate::types::to_raft;

    /// Whether a heartbeat with this commit index succeeds, though the follower cannot be reached.
    async fn is_skipped(network: &mut Network, committed: u64) -> bool {
        let leader_commit = Some(to_raft(at(committed)));
        let request = AppendEntriesRequest { vote: vote(), prev_log_id: None, leader_commit, entries: Vec::new() };
        network.send_heartbeat(request).await.is_ok()
    }

    #[tokio::test]
    async fn only_a_repetition_is_skipped_never_twice_and_not_during_a_read() {
        let (_stop, stopped) = watch::channel(false);
        let mut config = config();
        (config.timing.heartbeat, config.timing.election_max) = (Duration::from_secs(10), Duration::from_secs(35));
        let links = Links::new(&config, Arc::new(NoAddresses), stopped);
        links.is_optional_round.store(true, Ordering::Relaxed);
        let accepted = |seconds_ago| {
            let sent = Instant::now() - Duration::from_secs(seconds_ago);
            let last = AcceptedHeartbeat { content: (vote(), None, Some(to_raft(at(1)))), sent, matched: None };
            Network { accepted: Some(last), ..network(links.clone()) }
        };
        let mut idle = accepted(10);
        assert_eq!([is_skipped(&mut idle, 1).await, is_skipped(&mut idle, 1).await], [true, false]);
        assert!(!is_skipped(&mut accepted(10), 2).await, "the commit index is new");
        assert!(!is_skipped(&mut accepted(20), 1).await, "the follower's lease ends soon");

        let mut read = accepted(10);
        let reads = read.reads.clone();
        let _waiting = reads.begin();
        assert!(!is_skipped(&mut read, 1).await);
    }
}
