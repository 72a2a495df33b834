//! Options for Raft's timing, and how servers' options give a time.

use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use raftduck_worker::Timing;

/// A time with its unit, such as `500ms`, or `0`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Time(pub Duration);

impl FromStr for Time {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Duration::try_from(text.parse::<SignedTime>()?.0).map(Self).map_err(|_| "a time is not negative")
    }
}

/// A [`Time`] whose sign is ignored, as the first release did for `--replace-after`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignedTime(jiff::SignedDuration);

impl FromStr for SignedTime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let signed = if text == "0" { Ok(jiff::SignedDuration::ZERO) } else { text.parse() };
        signed.map(Self).map_err(|_| "a time has a unit up to hours, such as 500ms, 5s, 10m or 2h")
    }
}

impl SignedTime {
    pub(crate) fn without_sign(self, flag: &str) -> Duration {
        if self.0.is_negative() {
            tracing::warn!(flag, "the sign of a negative time is ignored");
        }
        self.0.unsigned_abs()
    }
}

/// Raft's timeouts. All workers of a cluster need the same.
#[derive(Args, Clone, Debug)]
pub(crate) struct Clocks {
    /// How often a leader sends heartbeats.
    #[arg(long, env = "RAFTDUCK_HEARTBEAT", default_value = "100ms", value_name = "TIME", help_heading = "Raft")]
    pub heartbeat: Time,
    /// The shortest time without a heartbeat before followers elect another leader; more for slow networks.
    #[arg(long, env = "RAFTDUCK_ELECTION_MIN", default_value = "250ms", value_name = "TIME", help_heading = "Raft")]
    pub election_min: Time,
    /// The longest such time.
    #[arg(long, env = "RAFTDUCK_ELECTION_MAX", default_value = "350ms", value_name = "TIME", help_heading = "Raft")]
    pub election_max: Time,
}

impl Clocks {
    /// The checked timing.
    pub(crate) fn timing(&self) -> anyhow::Result<Timing> {
        let [heartbeat, election_min, election_max] =
            [self.heartbeat, self.election_min, self.election_max].map(|time| time.0);
        let is_sound = !heartbeat.is_zero() && 2 * heartbeat <= election_min && election_min < election_max;
        anyhow::ensure!(is_sound, "--election-min is twice --heartbeat or more, and --election-max is above it");
        Ok(Timing { heartbeat, election_min, election_max, quorum_loss_probe: 4 * election_max })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_a_unit_unless_it_is_zero_and_is_never_negative() {
        let millis = |text: &str| text.parse::<Time>().ok().map(|time| time.0.as_millis());
        assert_eq!(["0", "0s", "30000ms", "1m 30s"].map(millis), [Some(0), Some(0), Some(30_000), Some(90_000)]);
        assert_eq!(["5", "-1s", "1s ago", "1d", ""].map(millis), [None; 5]);
    }

    #[test]
    fn a_signed_time_loses_its_sign() {
        let seconds = |text: &str| text.parse::<SignedTime>().unwrap().without_sign("--flag").as_secs();
        assert_eq!(["1m", "-1m", "1m ago"].map(seconds), [60; 3]);
    }
}
