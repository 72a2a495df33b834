//! Faults that tests inject into processes, links and clocks, and revert.

use std::fmt;

use anyhow::Result;

use crate::cluster::{Cluster, Role};

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// A fault, and what it hits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// SIGKILL.
    Kill(Role),
    /// SIGSTOP.
    Freeze(Role),
    /// SIGKILL to all processes at once.
    KillAll,
    /// All traffic between this worker and the other processes is held back.
    Isolate(usize),
    /// Traffic to this worker is held back, but not from it.
    CutInbound(usize),
    /// Traffic from this worker is held back, but not to it.
    CutOutbound(usize),
    /// Large messages from this worker to others are lost: heartbeats arrive, but log entries do not.
    LoseLarge(usize),
    /// This process' wall clock jumps ahead by this many days.
    ShiftClock(Role, i64),
}

impl Fault {
    pub fn inject(self, cluster: &mut Cluster) -> Result<()> {
        match self {
            Self::Kill(role) => cluster.process(role)?.kill(),
            Self::Freeze(role) => cluster.process(role)?.freeze(),
            Self::KillAll => cluster.kill_all(),
            Self::Isolate(_) | Self::CutInbound(_) | Self::CutOutbound(_) => self.cut(cluster, true),
            Self::LoseLarge(worker) => Self::lose_large(worker, cluster, true),
            Self::ShiftClock(role, days) => cluster.shift_clock(role, days * SECONDS_PER_DAY),
        }
    }

    pub(crate) fn revert(self, cluster: &mut Cluster) -> Result<()> {
        match self {
            Self::Kill(role) => cluster.process(role)?.restart(),
            Self::Freeze(role) => cluster.process(role)?.thaw(),
            Self::KillAll => cluster.restart_ended(),
            Self::Isolate(_) | Self::CutInbound(_) | Self::CutOutbound(_) => self.cut(cluster, false),
            Self::LoseLarge(worker) => Self::lose_large(worker, cluster, false),
            Self::ShiftClock(role, _) => cluster.shift_clock(role, 0),
        }
    }

    /// The worker that stops leading partitions because of the fault.
    pub fn victim(self) -> Option<usize> {
        match self {
            Self::Kill(Role::Worker(number)) | Self::Freeze(Role::Worker(number)) => Some(number),
            Self::Isolate(number) | Self::CutInbound(number) | Self::CutOutbound(number) | Self::LoseLarge(number) => {
                Some(number)
            }
            _ => None,
        }
    }

    fn lose_large(worker: usize, cluster: &Cluster, lost: bool) -> Result<()> {
        let (worker, network) = (Role::Worker(worker), cluster.network()?);
        let others = cluster.roles().filter(|other| *other != worker && matches!(other, Role::Worker(_)));
        others.for_each(|other| network.lose_large(worker, other, lost));
        Ok(())
    }

    fn cut(self, cluster: &Cluster, cut: bool) -> Result<()> {
        let Some(victim) = self.victim() else { return Ok(()) };
        let (victim, network) = (Role::Worker(victim), cluster.network()?);
        for other in cluster.roles().filter(|other| *other != victim) {
            if !matches!(self, Self::CutOutbound(_)) {
                network.cut(other, victim, cut);
            }
            if !matches!(self, Self::CutInbound(_)) {
                network.cut(victim, other, cut);
            }
        }
        Ok(())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(role) => write!(f, "kill -9 {role}"),
            Self::Freeze(role) => write!(f, "freeze {role}"),
            Self::KillAll => write!(f, "kill -9 everything"),
            Self::Isolate(worker) => write!(f, "isolate worker-{worker}"),
            Self::CutInbound(worker) => write!(f, "cut all to worker-{worker}"),
            Self::CutOutbound(worker) => write!(f, "cut all from worker-{worker}"),
            Self::LoseLarge(worker) => write!(f, "lose large from worker-{worker}"),
            Self::ShiftClock(role, days) => write!(f, "{role}'s clock {days:+} days"),
        }
    }
}
