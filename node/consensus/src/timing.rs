//! Raft's timeouts and intervals, and how they add up.
//!
//! When a leader fails, writes stop for `election_max` (a follower does not vote while the dead leader's lease may be
//! valid) + a random part of `election_min..election_max` + one round of votes (a sync). With the defaults that is 0.6
//! to 0.7 s plus the vote, which waits for any sync in progress. If only the leader's process ended, and not its
//! machine, the random part is skipped (`service/failover.rs`): 0.35 to 0.45 s. An idle follower gets only every second
//! heartbeat, and still misses two in a row before it stands for election. So a busy core that stalls for 200 ms causes
//! no election. Longer pauses of the whole process hardly count (`runtime/clock.rs`).

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// How long a follower may take for the inventory or a piece of a streamed snapshot. It may have to scan or delete
/// rows.
pub(crate) const STAGE_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout for installing a small snapshot.
pub(crate) const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
/// See [`Timing::round`].
const ROUNDS_PER_HEARTBEAT: u32 = 4;

/// The timeouts and intervals of a store's groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Timing {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The shortest random delay before an election, and the timeout of a vote.
    pub election_min: Duration,
    /// The longest random delay before an election, and the duration of the leader's lease.
    pub election_max: Duration,
    /// How long a leader without a quorum stays silent, so that others can elect a leader, before it tries again. At
    /// least twice `election_max`.
    pub quorum_loss_probe: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        let election_max = Duration::from_millis(350);
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(250),
            election_max,
            quorum_loss_probe: 4 * election_max,
        }
    }
}

/// Intervals that contradict each other.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Raft's timeouts contradict each other: {0}")]
pub struct TimingError(String);

impl Timing {
    /// The interval at which a store's timer reads the clock. Heartbeats may be late by that.
    pub(crate) fn round(&self) -> Duration {
        (self.heartbeat / ROUNDS_PER_HEARTBEAT).max(Duration::from_millis(1))
    }

    /// Whether to send the next heartbeats, this long after the last ones. Counting rounds would add up their delays: a
    /// processor quota may leave time for only one round between two pauses.
    pub(crate) fn is_heartbeat_due(&self, since_last: Duration) -> bool {
        since_last + self.round() / 2 >= self.heartbeat
    }

    /// For how long a follower still refuses votes after a heartbeat, whether that was sent or skipped.
    pub fn min_lease(&self) -> Duration {
        2 * self.heartbeat
    }

    /// Whether a follower can do without a heartbeat, this long after it was sent the last one.
    pub(crate) fn may_skip_heartbeat(&self, since_last: Duration) -> bool {
        since_last + self.min_lease() <= self.election_max
    }

    pub(crate) fn config(&self, cluster: &str) -> Result<Config, TimingError> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Config {
            cluster_name: cluster.to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            // A follower that has just confirmed entries needs none.
            heartbeat_min_interval: Some(millis(
                self.election_min.saturating_sub(self.heartbeat).min(self.heartbeat) / 2,
            )),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            quorum_loss_probe_interval: Some(millis(self.quorum_loss_probe)),
            enable_pre_vote: Some(true),
            // See `host/timer.rs`.
            enable_tick: false,
            // A restarted leader would stand for election without a pre-vote, and depose one that was elected meanwhile.
            enable_leader_restore: Some(false),
            install_snapshot_timeout: millis(INSTALL_TIMEOUT),
            // Snapshots are made when a follower needs one, and the log is purged only by `Group::purge`.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            replication_lag_threshold: u64::MAX,
            // Frames are limited by bytes (see `storage`), and hardly ever by this number of entries.
            max_payload_entries: 4096,
            // An item is a range of indexes, so a long queue costs nothing. A state machine that lags must not block
            // openraft's task, which would stop the heartbeats.
            state_machine_channel_size: Some(1 << 20),
            // Space for timestamps of a feature that is not compiled in.
            log_stage_capacity: Some(1),
            backoff: Some("30ms 60ms 120ms 240ms ...500ms".to_owned()),
            ..Config::default()
        }
        .validate()
        .map_err(|error| TimingError(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_rounds_do_not_add_up_to_a_late_heartbeat() {
        let timing = Timing::default();
        // The time between two rounds: as planned, on a busy processor, and under a quota.
        for (between, expected) in [(25, 100), (45, 90), (100, 100)] {
            let mut rounds = (1_u32..).map(|round| round * Duration::from_millis(between));
            let sent = rounds.find(|since_last| timing.is_heartbeat_due(*since_last));
            assert_eq!(sent, Some(Duration::from_millis(expected)));
        }
    }
}
