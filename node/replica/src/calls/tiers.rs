//! The call Tiers: what a partition has in files.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_consensus::machine::ApplyWaiter;
use raftduck_model::tier::{FileName, OldRows, UPLOAD};
use raftduck_model::{GroupId, TableId};
use raftduck_wire::proto::store::{MovedFile, MovedRows, TiersRequest, TiersResponse};

use crate::member::Member;
use crate::tier::Led;

/// None unless this store leads the partition.
pub(super) async fn tiers(member: &Member, request: TiersRequest) -> Option<TiersResponse> {
    let local = member.group(GroupId(request.partition))?;
    let (led, index) = (Led::new(member, &local)?, local.read_index().await?);
    let waiter = ApplyWaiter::new(led.rows);
    local.group.wait_applied(index).await.ok()?;
    drop(waiter);
    let mut answer = TiersResponse::default();
    if request.lists_files {
        answer.files = files(led);
    } else {
        answer.tables = tables(led, request.counts_pending).await;
    }
    // Read last, so that it tells of any cut after which slices are missing here.
    answer.generation = led.rows.lineage().generation();
    local.is_ready().then_some(answer)
}

/// The upload comes first, since its file may become a slice meanwhile.
fn files(led: Led<'_>) -> Vec<MovedFile> {
    let mut names = BTreeSet::from_iter(led.rows.value(UPLOAD).as_ref().and_then(FileName::decode));
    for table in led.tables() {
        names.extend(led.slices(table).iter().map(|slice| slice.file.name.clone()));
    }
    names.into_iter().map(|FileName { location, path }| MovedFile { location, path }).collect()
}

async fn tables(led: Led<'_>, counts_pending: bool) -> Vec<MovedRows> {
    let (meta, mut all) = (led.member.meta.borrow().clone(), BTreeMap::<(TableId, String), MovedRows>::new());
    // These first, so that rows which move meanwhile are not missed.
    for (table, tiering) in meta.tables.values().filter_map(|table| Some((table, table.tiering()?))) {
        let mut counted = Ok(0);
        if let Some(old) = led.old_rows(table).filter(|_| counts_pending) {
            // Also those of transactions that the partition has not settled yet.
            counted = led.tier.count(&OldRows { settled: u64::MAX, ..old }, i64::MAX as u64).await;
        }
        let sum = all.entry((table.id, tiering.location.to_owned())).or_default();
        sum.pending_rows += counted.as_ref().copied().unwrap_or_default();
        sum.error = counted.err().unwrap_or_default();
    }
    for table in led.tables().iter().filter_map(|id| meta.tables.get(id)) {
        for slice in led.slices(table.id).iter().filter(|slice| slice.deleted_by.is_none()) {
            let (sum, rows) = (all.entry((table.id, slice.file.name.location.clone())).or_default(), slice.rows.into());
            (sum.files, sum.rows, sum.bytes) =
                (sum.files + 1, sum.rows + rows, sum.bytes + slice.share(slice.file.bytes));
            sum.pending_rows += if led.is_misplaced(table, slice) { rows } else { 0 };
        }
    }
    let named = |((table, location), sum): ((TableId, String), MovedRows)| {
        let error = led.member.tiering.error(table).unwrap_or_else(|| sum.error.clone());
        MovedRows { table: table.0, location, error, ..sum }
    };
    all.into_iter().map(named).collect()
}
