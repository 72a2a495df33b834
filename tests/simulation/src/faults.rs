//! Random faults. Each ends after a while, and all of them at the end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use turmoil::Sim;

use crate::check::Checker;
use crate::clock;
use crate::machine::Machine;
use crate::random::Random;

/// The time between the starts of two faults.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(900));
const FAULT_DURATION: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(2500));
/// The longest outage of a process that is restarted at once. A leader's lease is not longer than this.
const SHORT_OUTAGE: Duration = Duration::from_millis(350);
/// The maximum offset of a wall clock, in hours: within a day, a few days, or eleven years. Keys are remembered for a
/// day.
const MAX_OFFSET_HOURS: [usize; 3] = [10, 100, 100_000];
/// How far clocks differ without a fault.
const MAX_SKEW: Duration = Duration::from_millis(1500);

/// The maximum latency of messages without a fault.
pub const MAX_LATENCY: Duration = Duration::from_millis(8);

/// How to end a fault.
enum Undo {
    Repair(usize, usize),
    RepairOneWay(usize, usize),
    Release(usize, usize),
    Latency(usize, usize),
    Start(usize),
    FreeSpace(usize),
}

pub struct Faults {
    machines: Vec<Arc<Machine>>,
    check: Arc<Checker>,
    random: Random,
    next: Duration,
    undo: Vec<(Duration, Undo)>,
    /// Whether a process should run on each machine. After a crash, this is false until the restart.
    up: Vec<bool>,
    /// Whether every fault also sets a clock, so that most of them are wrong.
    has_wild_clocks: bool,
}

impl Faults {
    /// Starts without faults, and without any process.
    pub fn new(seed: u64, machines: &[Arc<Machine>], check: Arc<Checker>) -> Self {
        let up = vec![false; machines.len()];
        let (machines, random) = (machines.to_vec(), Random::new(seed, 2));
        for machine in &machines {
            machine.clock.store(random.up_to(MAX_SKEW).as_micros() as i64, Ordering::Relaxed);
        }
        let has_wild_clocks = random.percent(30);
        Self { machines, check, random, next: Duration::ZERO, undo: Vec::new(), up, has_wild_clocks }
    }

    pub fn all_running(&self) -> bool {
        self.up.iter().all(|up| *up)
    }

    pub fn start(&mut self, sim: &mut Sim<'_>, number: usize) {
        if !std::mem::replace(&mut self.up[number], true) {
            sim.bounce(self.machines[number].name.as_str());
        }
    }

    /// Starts a machine's process at this time, unless that happens earlier.
    pub fn start_at(&mut self, at: Duration, number: usize) {
        self.undo.push((at, Undo::Start(number)));
    }

    /// Ends the faults that are over, and starts a new one if it is time.
    pub fn step(&mut self, sim: &mut Sim<'_>) {
        let now = clock::elapsed();
        self.end(sim, now);
        if now >= self.next {
            self.next = now + self.random.between(PAUSE.0, PAUSE.1);
            self.begin(sim, now);
        }
    }

    /// Ends all faults that are over by `now`.
    pub fn end(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let (over, lasting) = std::mem::take(&mut self.undo).into_iter().partition(|(end, _)| *end <= now);
        self.undo = lasting;
        let over: Vec<(Duration, Undo)> = over;
        for (_, undo) in over {
            let name = |number: usize| self.machines[number].name.as_str();
            match undo {
                Undo::Repair(a, b) => sim.repair(name(a), name(b)),
                Undo::RepairOneWay(a, b) => sim.repair_oneway(name(a), name(b)),
                Undo::Release(a, b) => sim.release(name(a), name(b)),
                Undo::Latency(a, b) => sim.set_link_max_message_latency(name(a), name(b), MAX_LATENCY),
                Undo::Start(number) => self.start(sim, number),
                Undo::FreeSpace(number) => self.machines[number].full.store(false, Ordering::Relaxed),
            }
        }
    }

    pub fn heal(&mut self, sim: &mut Sim<'_>) {
        self.end(sim, Duration::MAX);
        self.machines.iter().for_each(|machine| *machine.stalled_until.lock() = Duration::ZERO);
        (0..self.machines.len()).for_each(|number| self.start(sim, number));
    }

    fn begin(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let machines = self.machines.clone();
        let end = now + self.random.between(FAULT_DURATION.0, FAULT_DURATION.1);
        let (a, b) = self.pair();
        let name = |number: usize| machines[number].name.as_str();
        let others = (0..machines.len()).filter(|other| *other != a);
        let kind = self.random.below(100);
        self.check.fault("fault", &[kind as u64, a as u64, b as u64, end.as_millis() as u64]);
        if self.has_wild_clocks {
            self.set_clock(b);
        }
        match kind {
            0..15 => self.crash(sim, a, end),
            // The process is back before the others notice.
            15..25 => self.crash(sim, a, now + self.random.up_to(SHORT_OUTAGE)),
            // A power cut of all machines.
            25..29 => (0..machines.len()).for_each(|number| self.crash(sim, number, end)),
            29..32 => {
                (0..machines.len()).for_each(|number| self.crash(sim, number, now + self.random.up_to(SHORT_OUTAGE)))
            }
            // The others elect a new leader while clients can still reach the old one.
            32..36 => others.for_each(|other| {
                sim.partition(name(a), name(other));
                self.undo.push((end, Undo::Repair(a, other)));
                *machines[other].suspension.lock() = self.random.between(SHORT_OUTAGE, 3 * SHORT_OUTAGE);
            }),
            36..40 => {
                sim.partition(name(a), name(b));
                self.undo.push((end, Undo::Repair(a, b)));
            }
            40..50 => others.for_each(|other| {
                sim.partition(name(a), name(other));
                self.undo.push((end, Undo::Repair(a, other)));
            }),
            50..60 => {
                sim.partition_oneway(name(a), name(b));
                self.undo.push((end, Undo::RepairOneWay(a, b)));
            }
            60..65 => others.for_each(|other| {
                sim.partition_oneway(name(a), name(other));
                self.undo.push((end, Undo::RepairOneWay(a, other)));
            }),
            // Messages are delayed, but none is lost.
            65..73 => {
                sim.hold(name(a), name(b));
                self.undo.push((end, Undo::Release(a, b)));
            }
            73..81 => {
                sim.set_link_max_message_latency(
                    name(a),
                    name(b),
                    self.random.up_to(Duration::from_millis(300)) + MAX_LATENCY,
                );
                self.undo.push((end, Undo::Latency(a, b)));
            }
            81..87 => self.set_clock(a),
            87..93 => *machines[a].suspension.lock() = self.random.between(FAULT_DURATION.0, FAULT_DURATION.1),
            93..97 => *machines[a].stalled_until.lock() = end,
            _ => {
                machines[a].full.store(true, Ordering::Relaxed);
                self.undo.push((end, Undo::FreeSpace(a)));
            }
        }
    }

    fn set_clock(&self, number: usize) {
        let most = MAX_OFFSET_HOURS[self.random.below(MAX_OFFSET_HOURS.len())];
        let (machine, hours) = (&self.machines[number], self.random.below(2 * most + 1) as i64 - most as i64);
        if hours > 0 {
            self.check.clock_is_fast(machine.store);
        }
        machine.clock.store(hours * 3_600_000_000, Ordering::Relaxed);
    }

    fn pair(&self) -> (usize, usize) {
        let (count, a) = (self.machines.len(), self.random.below(self.machines.len()));
        (a, (a + 1 + self.random.below(count - 1)) % count)
    }

    fn crash(&mut self, sim: &mut Sim<'_>, number: usize, end: Duration) {
        if !std::mem::replace(&mut self.up[number], false) {
            return;
        }
        self.machines[number].power_cut(self.random.percent(70));
        sim.crash(self.machines[number].name.as_str());
        self.undo.push((end, Undo::Start(number)));
    }
}
