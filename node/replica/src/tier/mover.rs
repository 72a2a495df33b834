//! The task that moves old rows to files, and keeps these in order. Each step begins with the partition's applied state, so
//! any leader can take the next.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;

use futures::{StreamExt, stream};
use raftduck_consensus::machine::ApplyWaiter;
use raftduck_model::meta::Meta;
use raftduck_model::tier::{self, FileName, OldRows, Slice, Slices, TierChange};
use raftduck_model::{CommandBody, PartitionId, RowIds, Table, TableId};
use raftduck_wire::http::Space;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::policy::{self, Upkeep};
use super::progress::Search;
use super::recall::unexpected_rows;
use super::{ENTRY_TIMEOUT, Led, TierError};
use crate::checks;
use crate::member::Member;
use crate::rows::{NewFile, decided};
use crate::watch::Watch;

/// So many partitions of a store move rows at a time. One uploads while the other encodes.
const CONCURRENCY: usize = 2;
/// A table with few old rows is searched after so many pauses.
const IDLE_PAUSES: u32 = 10;
/// Too few rows for a full file move so often within the table's `move_after`.
const REMAINDERS: u32 = 16;
/// On a crowded volume, the so manyth part of a file is enough. On a full one, only its ids fit into an entry.
const SMALL_FILE_DIVISOR: u64 = 64;

pub(crate) async fn run(member: Arc<Member>) {
    let mut watch = Watch::start(&member);
    let Some(tier) = member.rows.tier() else { return std::future::pending().await };
    loop {
        let (meta, replicas, began) = (watch.latest(), member.replicas(), Instant::now());
        let is_led =
            |partition: PartitionId| replicas.iter().any(|local| local.id().0 == partition.0 && local.is_ready());
        member.tiering.retain(is_led, |table| meta.tables.contains_key(&table));
        let tiered = BTreeSet::from_iter(meta.tables.values().filter(|it| it.tiering().is_some()).map(|it| it.id));
        let led = replicas.iter().filter(|local| local.is_ready()).filter_map(|local| Led::new(&member, local));
        let rounds = Vec::from_iter(led.map(|led| Box::pin(led.round(&meta, &tiered))));
        let steps = stream::iter(rounds).buffer_unordered(CONCURRENCY).filter(|is_busy| ready(*is_busy)).count().await;
        member.tiering.end_pass(began);
        if steps == 0 {
            watch.changed(Some(tier.pauses().search * if tiered.is_empty() { IDLE_PAUSES } else { 1 })).await;
        }
    }
}

impl Led<'_> {
    /// Takes a step for each table. Returns whether any has changed something.
    async fn round(self, meta: &Meta, tiered: &BTreeSet<TableId>) -> bool {
        let (progress, mut is_busy) = (&self.member.tiering, false);
        let tables = BTreeSet::from_iter(self.tables().into_iter().chain(tiered.iter().copied()));
        let is_uploading = || self.rows.value(tier::UPLOAD).is_some();
        if tables.is_empty() && !is_uploading() {
            return false;
        }
        let Some(caught_up) = self.local.leadership().map(|leadership| leadership.caught_up()) else { return false };
        if timeout(self.tier.pauses().search, caught_up).await != Ok(true) {
            return false;
        }
        // A transaction may still undo the version that it has made.
        for table in tables.iter().filter(|id| meta.holder(**id).is_none()).filter_map(|id| meta.tables.get(id)) {
            if progress.is_paused(table.id) {
                continue;
            }
            match self.step(table).await {
                Ok(has_changed) => is_busy |= has_changed,
                Err(TierError::Overtaken) => {}
                // It was altered or dropped meanwhile.
                Err(_) if self.member.meta.borrow().tables.get(&table.id) != Some(table) => {}
                Err(error) => {
                    tracing::warn!(table = table.name, partition = %self.partition(), %error, "rows are not moved yet");
                    progress.fail(table.id, error.to_string(), self.tier.pauses().search);
                }
            }
        }
        // Nothing will complete this upload, so its file may be deleted.
        if is_uploading() {
            let _ = self.change(TierChange::uploading(None)).await;
        }
        is_busy
    }

    async fn step(self, table: &Table) -> Result<bool, TierError> {
        let has_offloaded = self.offload_due(table).await?;
        let upkeep = policy::upkeep(table, &self.slices(table.id), self.tier.sizes(), self.now());
        match &upkeep {
            Some(Upkeep::Recall(_)) if self.space() != Space::Enough => return Err(TierError::Full),
            Some(Upkeep::Recall(slice)) => _ = self.recall(slice, &|_| true).await?,
            // Rows that wait on a crowded volume come first.
            Some(Upkeep::Rewrite(_)) if has_offloaded && self.tier.is_crowded() => {}
            Some(Upkeep::Rewrite(slices)) => self.rewrite(table, slices).await?,
            None => {}
        }
        Ok(has_offloaded || upkeep.is_some())
    }

    /// Those that are due and committed. None if the table keeps all its rows, or has none here.
    pub(crate) fn old_rows(self, table: &Table) -> Option<OldRows> {
        let before = i64::try_from(self.now()).ok()? - i64::try_from(table.tiering()?.age.as_micros()).ok()?;
        let settled = self.tier.settled(self.partition(), table.id)?;
        Some(OldRows { partition: self.partition(), table: Arc::new(table.at(table.version)), before, settled })
    }

    /// Whether a slice's rows are yet to return, or to go to another location.
    pub(crate) fn is_misplaced(self, table: &Table, slice: &Slice) -> bool {
        policy::is_too_young(table, slice, self.now()) || policy::is_elsewhere(table, slice)
    }

    /// Returns whether rows have moved.
    async fn offload_due(self, table: &Table) -> Result<bool, TierError> {
        let update = |change: &dyn Fn(&mut Search)| self.member.tiering.update(self.partition(), table.id, change);
        let search = self.member.tiering.update(self.partition(), table.id, |search| {
            if search.options != table.options {
                *search = Search { options: table.options.clone(), ..Search::default() };
            }
            search.clone()
        });
        let (now, pause, is_crowded) = (Instant::now(), self.tier.pauses().search, self.tier.is_crowded());
        let Some(tiering) = table.tiering().filter(|_| search.is_due(now, is_crowded)) else { return Ok(false) };
        let is_held = self.member.tiering.is_held(self.partition(), table.id);
        let Some(old) = self.old_rows(table).filter(|_| !is_held) else {
            update(&|search| search.is_resting = false);
            return Ok(false);
        };
        let (full, wait) =
            (self.tier.sizes().rows, (tiering.age / REMAINDERS).clamp(pause, self.tier.pauses().remainder));
        let (found, small) = (self.tier.count(&old, full).await?, full.div_ceil(SMALL_FILE_DIVISOR));
        let is_behind = found >= if is_crowded { small } else { full };
        if !is_behind && (found == 0 || search.next_remainder.is_some_and(|next| now < next)) {
            let next = now + if found >= small || is_crowded { pause } else { wait.min(IDLE_PAUSES * pause) };
            update(&|search| (search.next, search.allowance, search.is_resting) = (Some(next), None, !is_crowded));
            return Ok(false);
        }
        update(&|search| {
            (search.next, search.is_resting) = (None, false);
            search.allowance = is_behind.then(|| search.allowance.unwrap_or(found as i64 / 2));
            search.behind_at = is_behind.then_some(now).or(search.behind_at);
        });
        self.announce(&old.table).await?;
        let most = if self.space() >= Space::Full { small } else { full };
        let Some(new) = self.tier.encode_old(&old, most, self.new_name(table)?).await? else { return Ok(false) };
        let (rows, ids) = (new.file.rows, new.ids.clone());
        self.publish(new, &[], ids).await?;
        update(&|search| {
            // Less than has left, so that the volume empties.
            search.allowance = search.allowance.map(|left| left.min(0) + i64::from(rows - rows / 4));
            if u64::from(rows) >= found && !is_behind {
                search.next_remainder = Some(now + wait);
            }
        });
        Ok(true)
    }

    /// Replaces slices with one file that has only their rows.
    async fn rewrite(self, table: &Table, slices: &Slices) -> Result<(), TierError> {
        let (version, name) = (Arc::new(table.at(table.version)), self.new_name(table)?);
        self.announce(&version).await?;
        let new = self.tier.encode_slices(self.partition(), &version, Arc::clone(slices), name).await?;
        let (old, found) =
            (Vec::from_iter(slices.iter().map(|it| Slice::clone(it))), new.as_ref().map_or(0, |it| it.file.rows));
        if old.iter().all(|slice| slice.is_counted) && old.iter().map(|slice| slice.rows).sum::<u32>() != found {
            return Err(unexpected_rows(&old[0]));
        }
        match new {
            Some(new) => self.publish(new, &old, RowIds::default()).await,
            None => self.change(TierChange::replacing(table.id, &old, &[])).await.map(drop),
        }
    }

    async fn publish(self, new: NewFile, replaced: &[Slice], offloaded: RowIds) -> Result<(), TierError> {
        let (NewFile { content, .. }, table, name) = (&new, new.file.table, new.file.name.clone());
        self.change(TierChange::uploading(Some(&name))).await?;
        self.tier.upload(&name, content.clone()).await?;
        let change = TierChange::replacing(table, replaced, &[Slice::whole(new.file)]).of_upload(&name);
        self.change(TierChange { offloaded, ..change }).await.map(drop)
    }

    /// Every replica then has the version of a file by the time that it has the file's slice.
    async fn announce(self, table: &Arc<Table>) -> Result<(), TierError> {
        if self.rows.has_schema(table.id, table.version) {
            return Ok(());
        }
        let checked = checks::set_schema(&*self.member.rows, table, self.space(), Instant::now() + ENTRY_TIMEOUT);
        checked.await.map_err(|refused| refused.detail)?;
        let proposal =
            self.local.leadership().ok_or(TierError::Overtaken)?.propose(CommandBody::SetSchema(Table::clone(table)));
        let _waiter = ApplyWaiter::new(self.rows);
        let _ = timeout(ENTRY_TIMEOUT, decided(proposal)).await;
        self.rows.has_schema(table.id, table.version).then_some(()).ok_or(TierError::Overtaken)
    }

    fn new_name(self, table: &Table) -> Result<FileName, TierError> {
        let location = table.tiering().ok_or(TierError::Overtaken)?.location.to_owned();
        let folder = tier::folder(self.member.membership.cluster);
        Ok(FileName { location, path: format!("{folder}/t{}/{}.parquet", table.id, Uuid::new_v4().simple()) })
    }

    pub(super) fn now(self) -> u64 {
        (self.member.config.wall_clock)()
    }
}
