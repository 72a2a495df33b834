//! What transactions have written and read. Once all outcomes are known, each read has exactly one right result.
//!
//! The tables of transactions hold *coins*: rows with a unique number and an amount. The amounts always add up to 0.

use crate::slices::{row_hash, slices_of};
use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::{KeyDigest, PartitionId, Partitioning, Stamp, TableId};

/// A row's value, and where it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Coin {
    pub value: u64,
    pub table: TableId,
}

impl Coin {
    pub fn new(number: u64, amount: i32, table: TableId) -> Self {
        Self { value: number << 32 | u64::from(amount.cast_unsigned()), table }
    }

    pub fn partition(self, map: Partitioning) -> PartitionId {
        map.of_hash(row_hash(self.value))
    }

    pub fn amount(self) -> i32 {
        self.value as i32
    }
}

pub fn sum(coins: impl IntoIterator<Item = Coin>) -> i32 {
    coins.into_iter().map(Coin::amount).fold(0, i32::wrapping_add)
}

/// The writes of a transaction that were not rolled back.
#[derive(Clone, Default)]
pub struct Writes {
    pub inserted: Vec<Coin>,
    pub deleted: Vec<Coin>,
}

pub struct Read {
    /// None for a stale read.
    pub stamp: Option<Stamp>,
    pub tables: Vec<TableId>,
    pub map: Partitioning,
    /// Each with the last entry that was read.
    pub partitions: BTreeMap<PartitionId, u64>,
    /// It has to see so many of the acknowledged commits.
    pub acknowledged: usize,
    /// The reader's transaction, and what that has written so far.
    pub own: Option<(u64, Writes)>,
    pub coins: Vec<Coin>,
}

/// Transactions are known by their numbers, and writes that commit by themselves by their keys.
#[derive(Default)]
pub struct History {
    writes: BTreeMap<u64, Writes>,
    /// As the logs have them.
    commits: BTreeMap<u64, Stamp>,
    by_key: BTreeMap<u128, BTreeSet<(u64, Stamp)>>,
    acknowledged: Vec<u64>,
    /// Those whose clients were told that they have not committed.
    refused: Vec<u64>,
    reads: Vec<Read>,
    /// The first stamp of each entry that has one, by its index.
    entries: BTreeMap<(PartitionId, u64), Stamp>,
}

/// The stamps of the commits that have inserted and deleted each coin.
type Lives = BTreeMap<Coin, (Stamp, Option<Stamp>)>;

impl History {
    /// Call it before the commit is sent.
    pub fn committing(&mut self, txn: u64, writes: Writes) {
        self.writes.insert(txn, writes);
    }

    pub fn stamped(&mut self, partition: PartitionId, index: u64, stamp: Stamp) {
        self.entries.insert((partition, index), stamp);
    }

    /// A replica has applied the commit.
    pub fn committed(&mut self, txn: u64, key: KeyDigest, stamp: Stamp) {
        if self.writes.contains_key(&txn) {
            self.commits.insert(txn, stamp);
            self.by_key.entry(key.0).or_default().insert((txn, stamp));
        }
    }

    pub fn answered(&mut self, txn: u64, has_committed: bool) {
        if has_committed { &mut self.acknowledged } else { &mut self.refused }.push(txn);
    }

    pub fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    pub fn read(&mut self, read: Read) {
        self.reads.push(read);
    }

    /// The stamps of all reads so far.
    pub fn stamps(&self) -> impl DoubleEndedIterator<Item = Stamp> {
        self.reads.iter().filter_map(|read| read.stamp)
    }

    /// The numbers of commits, of transactions that were refused one, and of reads.
    pub fn counts(&self) -> (u64, u64, u64) {
        (self.commits.len() as u64, self.refused.len() as u64, self.reads.len() as u64)
    }

    /// The first violation. All commits must be applied.
    pub fn verify(&self) -> Result<(), String> {
        if let Some((key, commits)) = self.by_key.iter().find(|(_, commits)| commits.len() > 1) {
            return Err(format!("2: key {key} has several commits: {commits:?}"));
        }
        if let Some(txn) = self.acknowledged.iter().find(|txn| !self.commits.contains_key(txn)) {
            return Err(format!("1: transaction {txn} was acknowledged, and is in no log"));
        }
        if let Some(txn) = self.refused.iter().find(|txn| self.commits.contains_key(txn)) {
            return Err(format!("2: transaction {txn} was refused, and has committed"));
        }
        let lives = self.lives()?;
        self.reads.iter().try_for_each(|read| self.verify_read(read, &lives))
    }

    /// Replays the commits in the order of their stamps.
    fn lives(&self) -> Result<Lives, String> {
        let mut lives = Lives::new();
        for (stamp, txn) in BTreeSet::from_iter(self.commits.iter().map(|(txn, stamp)| (*stamp, txn))) {
            let Writes { inserted, deleted } = &self.writes[txn];
            lives.extend(inserted.iter().map(|coin| (*coin, (stamp, None))));
            for coin in deleted {
                if lives.get_mut(coin).is_none_or(|(_, deleted)| deleted.replace(stamp).is_some()) {
                    return Err(format!("4: transaction {txn} deletes {coin:?}, which does not exist at {stamp}"));
                }
            }
        }
        Ok(lives)
    }

    fn verify_read(&self, read: &Read, lives: &Lives) -> Result<(), String> {
        let Some(stamp) = read.stamp else {
            let dirty = read.coins.iter().find(|coin| !lives.contains_key(coin));
            return dirty.map_or(Ok(()), |coin| Err(format!("4: a stale read has {coin:?}, which never committed")));
        };
        for (partition, index) in read
            .partitions
            .iter()
            .flat_map(|(id, index)| slices_of(read.map, *id).into_iter().map(move |slice| (slice, index)))
        {
            let mut later = self.entries.range((partition, index + 1)..=(partition, u64::MAX));
            if let Some(((_, index), low)) = later.next().filter(|(_, next)| **next <= stamp) {
                return Err(format!(
                    "4: entry {index} of partition {partition} has the stamp {low} after a read at {stamp}"
                ));
            }
        }
        let is_read =
            |coin: &Coin| read.tables.contains(&coin.table) && read.partitions.contains_key(&coin.partition(read.map));
        let newest = stamp.max(Stamp::FIRST.previous());
        for txn in self.acknowledged.iter().take(read.acknowledged).filter(|txn| self.commits[txn] > newest) {
            let Writes { inserted, deleted } = &self.writes[txn];
            if inserted.iter().chain(deleted).any(is_read) {
                return Err(format!("4: the snapshot {stamp} lacks transaction {txn}, which was acknowledged before"));
            }
        }
        let exists =
            |(inserted, deleted): &(Stamp, Option<Stamp>)| *inserted <= stamp && deleted.is_none_or(|it| it > stamp);
        let mut expected = BTreeSet::from_iter(lives.iter().filter(|(_, life)| exists(life)).map(|(coin, _)| *coin));
        match &read.own {
            // The writes of a transaction that is given up may be undone at any time.
            Some((txn, _)) if !self.commits.contains_key(txn) => return Ok(()),
            Some((_, Writes { inserted, deleted })) => {
                expected.extend(inserted);
                expected.retain(|coin| !deleted.contains(coin));
            }
            None => {}
        }
        let mut found = BTreeSet::from_iter(read.coins.iter().copied());
        let has_repeats = found.len() < read.coins.len();
        // A snapshot from before stamps closes no partition, so it has whichever writes without stamps are applied.
        let is_decided = |coin: &Coin| stamp >= Stamp::FIRST || lives.get(coin).is_none_or(|life| life.0 > newest);
        expected.retain(|coin| is_read(coin) && is_decided(coin));
        found.retain(is_decided);
        if found != expected || has_repeats {
            let wrong: Vec<_> = found.symmetric_difference(&expected).map(|it| (it, lives.get(it))).collect();
            let (count, of, own) = (read.coins.len(), expected.len(), read.own.as_ref().map(|own| own.0));
            return Err(format!("4: a read at {stamp} by {own:?} has {count} rows for {of}, and differs in {wrong:?}"));
        }
        Ok(())
    }
}
