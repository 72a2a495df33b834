//! One simulation: a cluster is created, faults happen for a while, everything is repaired, and then the cluster must
//! recover by itself with every row in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use raftduck_model::meta::{LEVEL, Meta, PartitionState, Replica};
use raftduck_model::placement::{StoreObservations, plan};
use raftduck_model::{Feature, GroupId, LogIndex, ReplicaId, StoreId, tier};
use raftduck_replica::{Member, RowStore};
use raftduck_txn::HomeRecord;
use tempfile::TempDir;
use turmoil::Sim;

use crate::bug::InjectedBug;
use crate::check::{Checker, EventCounts};
use crate::clients::Clients;
use crate::faults::{Faults, MAX_LATENCY};
use crate::gateway::COIN_TABLES;
use crate::machine::Machine;
use crate::random::Random;
use crate::rows::Partition;
use crate::slices::{SLICES, slices_of};
use crate::{clock, process};

/// The number of stores that create the cluster, and of replicas of each partition.
const INITIAL_STORES: usize = 3;
/// The time limit for creating the cluster.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long faults happen.
const FAULT_PERIOD: Duration = Duration::from_secs(8);
/// In some runs they last until transactions have been given up, and commits forgotten.
const LONG_FAULT_PERIOD: Duration = Duration::from_secs(20);
const LONG_PERCENT: u32 = 20;
/// The share of the runs that begin at the last level without transactions.
const UPGRADE_PERCENT: u32 = 20;
/// The time limit for ending all transactions, once their gateways are silent.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(15);
/// The further time limit for forgetting their commits, and purging deleted rows.
const FORGET_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for recovering after the last fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit for the calls of [`Clients::bystander`].
/// It includes the minute for which a leader refuses rows after its followers' volumes were full.
const BYSTANDER_TIMEOUT: Duration = Duration::from_secs(80);
/// The time between two checks of the whole cluster.
const TICK: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Determines everything that happens.
    pub seed: u64,
    pub bug: Option<InjectedBug>,
}

#[derive(Clone, Debug)]
pub struct Outcome {
    /// The rules that were violated.
    pub violations: Vec<String>,
    /// A hash of everything that happened, which is always the same for the same seed.
    pub trace: u64,
    pub counts: EventCounts,
    /// The duration in simulated time.
    pub simulated: Duration,
}

/// Runs one simulation, on a thread of its own.
pub fn run(settings: Settings) -> anyhow::Result<Outcome> {
    // Before the seed is set: if names are taken by other simulations, this draws random numbers.
    let folder = tempfile::Builder::new().prefix("simulation-").tempdir().context("making a folder")?;
    mad_turmoil::rand::set_rng(rand::SeedableRng::seed_from_u64(settings.seed));
    // Hash maps choose their keys once per thread, so this needs a new thread.
    let running = std::thread::Builder::new().name("simulation".into()).spawn(move || simulate(settings, &folder))?;
    running.join().map_err(|_| anyhow!("the simulation panicked"))?
}

fn simulate(Settings { seed, bug }: Settings, folder: &TempDir) -> anyhow::Result<Outcome> {
    let check = Arc::new(Checker::default());
    let count = INITIAL_STORES + (seed % 3) as usize;
    let machines =
        (1..=count).map(|number| Machine::new(number, seed, folder.path(), check.clone(), bug).map(Arc::new));
    let machines: Vec<Arc<Machine>> = machines.collect::<Result<_, _>>()?;
    let stores: Vec<(StoreId, String)> = machines.iter().map(|machine| (machine.store, machine.address())).collect();
    let random = Random::new(seed, 3);
    let level = if random.percent(UPGRADE_PERCENT) { Feature::Transactions.level() - 1 } else { LEVEL };
    let fault_period = if random.percent(LONG_PERCENT) { LONG_FAULT_PERIOD } else { FAULT_PERIOD };
    let membership = process::membership(&stores, INITIAL_STORES, level);
    let mut sim = turmoil::Builder::new()
        .simulation_duration(Duration::from_secs(3600))
        .tick_duration(TICK)
        .epoch(SystemTime::UNIX_EPOCH)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(MAX_LATENCY)
        .tcp_capacity(1 << 16)
        .rng_seed(seed)
        .build();
    let mut faults = Faults::new(seed, &machines, check.clone());
    for machine in &machines {
        let (name, machine, membership) = (machine.name.clone(), machine.clone(), membership.clone());
        sim.host(name.as_str(), move || {
            let (machine, membership) = (machine.clone(), membership.clone());
            async move { process::run(machine, membership).await.map_err(Into::into) }
        });
        sim.crash(name.as_str());
    }
    let clients = Arc::new(Clients::new(seed, &membership, check.clone(), bug));
    let running = clients.clone();
    sim.host("clients", move || {
        let (clients, membership) = (running.clone(), membership.clone());
        async move { clients.run(membership).await.map_err(Into::into) }
    });
    let mut simulation = Simulation { sim, machines, check, known: BTreeMap::new(), cutting: Duration::ZERO };
    if let Err(error) = simulation.run_phases(&mut faults, fault_period, &clients) {
        simulation.check.fail(format!("{error:#}"));
    }
    let Simulation { sim, check, machines, .. } = simulation;
    let simulated = clock::elapsed();
    // The machines hold handles of the processes, which `sim` owns. So drop these handles first.
    machines.iter().for_each(|machine| drop(machine.process.lock().take()));
    drop(sim);
    Ok(Outcome { violations: check.violations(), trace: check.trace(), counts: check.counts(), simulated })
}

struct Simulation<'a> {
    sim: Sim<'a>,
    machines: Vec<Arc<Machine>>,
    check: Arc<Checker>,
    /// The newest cluster state that each store knows.
    known: BTreeMap<StoreId, Arc<Meta>>,
    /// The total time in which a cut was under way.
    cutting: Duration,
}

impl Simulation<'_> {
    fn run_phases(&mut self, faults: &mut Faults, fault_period: Duration, clients: &Clients) -> anyhow::Result<()> {
        (0..INITIAL_STORES).for_each(|number| faults.start(&mut self.sim, number));
        self.step_until(CREATION_TIMEOUT, "creating the cluster", |simulation| simulation.is_created())?;
        let begun = clock::elapsed();
        // The other stores join while faults happen.
        (INITIAL_STORES..self.machines.len())
            .for_each(|number| faults.start_at(begun + Duration::from_millis(700 * number as u64), number));
        while clock::elapsed() < begun + fault_period && self.check.has_passed() {
            faults.step(&mut self.sim);
            self.step()?;
        }
        self.check.split_under_faults(self.meta().splits());
        faults.heal(&mut self.sim);
        clients.finishing.store(true, Ordering::Relaxed);
        self.check.fault("healed", &[]);
        let are_silent = |_: &Self| clients.transactions.load(Ordering::Relaxed) == 0;
        self.step_until(RECOVERY_TIMEOUT, "finishing the clients' transactions", are_silent)?;
        self.abandon_transactions()?;
        let is_settled = |simulation: &Self| {
            clients.pending.load(Ordering::Relaxed) == 0
                && faults.all_running()
                && simulation.unfinished_work().is_empty()
        };
        self.step_until(RECOVERY_TIMEOUT, "recovering from the faults", is_settled)?;

        self.machines.iter().for_each(|machine| machine.rows.set_stuck(true));
        clients.bystander.begin.notify_one();
        self.step_until(BYSTANDER_TIMEOUT, "using keys and a table while no rows are applied", |_| {
            clients.bystander.is_done.load(Ordering::Relaxed)
        })?;
        self.machines.iter().for_each(|machine| machine.rows.set_stuck(false));
        self.step_until(RECOVERY_TIMEOUT, "applying these rows", is_settled)?;
        self.step_until(FORGET_TIMEOUT, "forgetting transactions", |it| !it.has_traces() && is_settled(it))?;
        self.step_until(RECOVERY_TIMEOUT, "deleting dead files", |it| it.has_only_named_files() && is_settled(it))?;
        // After a violation, differences between replicas would only be its consequences.
        if self.check.has_passed() {
            self.compare_replicas();
            self.check.history().verify().map_err(|violation| anyhow!(violation))?;
        }
        Ok(())
    }

    /// Cuts do not count: a store may stall in one, and log time stands still until the halves have leaders.
    fn abandon_transactions(&mut self) -> anyhow::Result<()> {
        let begun = clock::elapsed() - self.cutting;
        self.step_until(RECOVERY_TIMEOUT, "ending all transactions", |simulation| !simulation.has_transactions())?;
        let taken = clock::elapsed() - self.cutting - begun;
        anyhow::ensure!(taken <= ABANDON_TIMEOUT, "6: ending all transactions takes {taken:?}");
        Ok(())
    }

    /// Steps until `reached`, or until a rule is violated.
    fn step_until(&mut self, at_most: Duration, what: &str, reached: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let deadline = clock::elapsed() + at_most;
        let mut steps = 0u32;
        while self.check.has_passed() && !(steps.is_multiple_of(50) && reached(self)) {
            anyhow::ensure!(
                clock::elapsed() < deadline,
                "6: {what} takes longer than {at_most:?}: {}",
                self.unfinished_work()
            );
            self.step()?;
            steps += 1;
        }
        Ok(())
    }

    fn step(&mut self) -> anyhow::Result<()> {
        self.sim.step().map_err(|error| anyhow!("7: a process ended: {error}"))?;
        if self.meta().open_split().is_some() {
            self.cutting += self.sim.elapsed().saturating_sub(clock::elapsed());
        }
        clock::set_elapsed(self.sim.elapsed());
        for machine in &self.machines {
            let Some(member) = machine.member() else { continue };
            let meta = member.meta.borrow().clone();
            if self.known.get(&machine.store).is_none_or(|known| !Arc::ptr_eq(known, &meta)) {
                self.check.meta(machine.store, &meta);
                self.known.insert(machine.store, meta);
            }
        }
        for (store, group, replica) in self.check.take_removals() {
            self.check_removal(store, group, replica);
        }
        Ok(())
    }

    /// The newest cluster state that any store knows.
    fn meta(&self) -> Arc<Meta> {
        let newest = self.known.values().max_by_key(|meta| (meta.epoch, meta.catalog_version));
        newest.cloned().unwrap_or_default()
    }

    /// Rule 5: a deleted replica is not a voter any more, and a majority of the current voters has its data.
    fn check_removal(&self, store: StoreId, group: GroupId, replica: ReplicaId) {
        let meta = self.meta();
        let Some((voters, change)) = meta.group(group) else { return };
        if voters.iter().any(|voter| voter.id == replica) {
            self.check.fail(format!("5: {store} deletes replica {replica} of group {group}, which still votes"));
        }
        let newest = group.partition().map_or(0, |partition| self.check.newest(partition));
        let has = |replica: &Replica| {
            let machine = self.machines.iter().find(|machine| machine.store == replica.store);
            machine.and_then(|machine| machine.holds(group)).map_or(0, |last| last.index) >= newest
        };
        let most = |voters: &[Replica]| 2 * voters.iter().filter(|voter| has(voter)).count() > voters.len();
        // The membership may already have changed while the map still has that change as planned. Then the voters after
        // the change count.
        let next = change.map(|change| {
            let stay = voters.iter().filter(|voter| Some(voter.id) != change.remove).copied();
            stay.chain(change.add).collect::<Vec<_>>()
        });
        if !most(voters) && !next.is_some_and(|next| most(&next)) {
            let text = format!("5: {store} deletes a replica of group {group}, whose entry {newest} few voters have");
            self.check.fail(text);
        }
    }

    fn is_created(&self) -> bool {
        let meta = self.meta();
        let created = meta.partitions.iter().all(|partition| partition.state == PartitionState::Created);
        created && meta.table(COIN_TABLES[1]).is_some()
    }

    fn running(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.machines.iter().filter(|machine| machine.member().is_some())
    }

    /// Whether a partition's most advanced replica has an intent, or the record of an open transaction.
    fn has_transactions(&self) -> bool {
        self.meta().partitions.iter().any(|partition| {
            let of = |state: &Partition| {
                let ledger = state.ledger(partition.id);
                let is_open = |record: &HomeRecord| matches!(record, HomeRecord::Open { .. });
                (
                    state.last.map(|last| last.index),
                    !ledger.intents().is_empty() || ledger.home_records().iter().any(is_open),
                )
            };
            self.running().map(|machine| machine.rows.read_partition(partition.id, of)).max().is_some_and(|it| it.1)
        })
    }

    /// Whether a replica has an intent or a home's record, or a deleted row of the table with the short history.
    fn has_traces(&self) -> bool {
        let meta = self.meta();
        let short = meta.table(COIN_TABLES[1]).filter(|table| table.history_time() < FORGET_TIMEOUT);
        meta.partitions.iter().any(|partition| {
            let has = |state: &Partition| {
                let (ledger, rows) = (state.ledger(partition.id), short.and_then(|it| state.rows.get(&it.id)));
                ledger.intents().len() + ledger.home_records().len() > 0
                    || rows.is_some_and(|rows| rows.values().any(|row| row.deleted_by.is_some()))
            };
            self.running().any(|machine| machine.rows.read_partition(partition.id, has))
        })
    }

    /// Whether the bucket has just the files of the partitions' slices.
    fn has_only_named_files(&self) -> bool {
        let files = |id| self.running().flat_map(move |machine| machine.rows.read_partition(id, Partition::files));
        let named = BTreeSet::from_iter(self.meta().partitions.iter().flat_map(|partition| files(partition.id)));
        named == self.check.bucket().list()
    }

    /// What the cluster still has to do before it is at rest, as text: planned moves, and replicas that differ in what
    /// they have applied.
    fn unfinished_work(&self) -> String {
        let meta = self.meta();
        let members: BTreeMap<StoreId, Arc<Member>> =
            self.machines.iter().filter_map(|machine| Some((machine.store, machine.member()?))).collect();
        let reachable: BTreeSet<StoreId> = members.keys().copied().collect();
        let mut unfinished_work = meta.resize_progress(&[]);
        if meta.stores.len() < self.machines.len() {
            unfinished_work.push(format!("{} of {} stores have registered", meta.stores.len(), self.machines.len()));
        }
        for command in plan(&meta, &StoreObservations { reachable, ..StoreObservations::default() }) {
            unfinished_work.push(format!("{command:?} is still planned"));
        }
        for group in meta.groups() {
            let Some((voters, change)) = meta.group(group) else { continue };
            if let Some(change) = change {
                unfinished_work.push(format!("group {group} changes: {change:?}"));
            }
            let applied = |replica: &Replica| {
                let local = members.get(&replica.store)?.group(group)?;
                local.group.applied().filter(|_| local.replica == *replica)
            };
            let far: BTreeSet<Option<LogIndex>> = voters.iter().map(applied).collect();
            // Entries that were acknowledged a moment ago may not be applied everywhere yet.
            let newest = group.partition().map_or(0, |partition| self.check.newest(partition));
            if far.len() > 1 || far.first().is_none_or(|far| far.is_none_or(|far| far.0 < newest)) {
                unfinished_work.push(format!("group {group} is applied up to {far:?}"));
            }
            if let Some(partition) = group.partition() {
                let orphans =
                    self.running().filter(|it| it.rows.has(partition) && meta.replica_on(group, it.store).is_none());
                unfinished_work
                    .extend(orphans.map(|it| format!("{} still has rows of partition {partition}", it.store)));
                let named =
                    self.running().flat_map(|machine| machine.rows.read_partition(partition, |state| state.tables()));
                named.filter(|table| !meta.tables.contains_key(table)).for_each(|table| {
                    unfinished_work.push(format!("partition {partition} still has the dropped table {table}"))
                });
            }
            let extra = members
                .values()
                .filter(|member| member.group(group).is_some_and(|local| !voters.contains(&local.replica)));
            extra.for_each(|member| {
                unfinished_work.push(format!("{} still has a replica of group {group}", member.store))
            });
        }
        unfinished_work.join("; ")
    }

    /// Rules 1, 2 and 3: every replica has every acknowledged row once, and all replicas of a partition are equal.
    fn compare_replicas(&self) {
        let meta = self.meta();
        for partition in &meta.partitions {
            let mut first = None;
            for replica in &partition.replicas {
                let Some(machine) = self.running().find(|machine| machine.store == replica.store) else { continue };
                let rows = machine.rows.read_partition(partition.id, |state| state.rows.clone());
                for table in meta.tables.keys() {
                    let slices = slices_of(SLICES.at(meta.splits()), partition.id).into_iter();
                    let expected = Vec::from_iter(slices.flat_map(|slice| self.check.expected_rows(*table, slice)));
                    let held = BTreeMap::from_iter(machine.rows.read_partition(partition.id, |state| {
                        state.with_moved_rows(*table, &tier::slices(state.view(), *table), &self.check.bucket())
                    }));
                    let lost = expected.iter().filter(|row| !held.contains_key(row)).count();
                    if lost > 0 {
                        let (store, id, of) = (replica.store, partition.id, expected.len());
                        self.check.fail(format!("1: {lost} of {of} rows of partition {id} are lost on {store}"));
                    }
                }
                if *first.get_or_insert_with(|| rows.clone()) != rows {
                    self.check.fail(format!("3: {} holds other rows of partition {}", replica.store, partition.id));
                }
            }
        }
    }
}
