//! Streamed snapshots: what is sent, what outlasts an interruption, and what others see meanwhile.

use std::time::Duration;

use raftduck_engine::{InstallError, Store};
use raftduck_model::{CommandBody, PartitionId, Payload, Split};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::support::snapshot::{ONE, Streamed, digest, files, fill, source, state, wider};
use crate::support::*;

async fn stored_rows(store: &Store) -> i64 {
    number(store, "SELECT count(*) FROM store.main.t1", &[]).await
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_copy_takes_no_files_and_goes_on_after_both_sides_have_restarted() {
    let ((sender, from), (receiver, to)) = (fresh(), fresh());
    fill(&from, 1, 25, 0).await;
    let first = Streamed::between(&from, &to).await;
    assert_eq!(files(&first.folder), ["manifest", "stream"]);
    first.stage(&to, first.pieces.len() - 2).await;
    assert_eq!(files(&receiver.path().join("rows/exports/1-0")), ["keys-0.parquet"]);
    assert!(stored_rows(&to).await > 600_000);

    let (from, to) = (reopen(from, sender.path()), reopen(to, receiver.path()));
    apply(&to, 2, 1, set_schema(&events())).await;
    apply(&to, 2, 2, insert(&events(), 1, &rows(0, 10))).await;
    assert_eq!((to.inconsistent(ONE), number(&to, "SELECT count(*) FROM events", &[events()]).await), (None, 10));
    apply(&to, 2, 3, command(3, CommandBody::DropTable(events().id))).await;
    apply(&from, 1, 27, command(27, rewrite(part(7, &rows(0, 5)), vec![(3, 0)]))).await;
    let second = Streamed::between(&from, &to).await;
    assert!(second.bytes() < first.bytes() / 2, "{} of {} bytes are sent again", second.bytes(), first.bytes());
    second.install(&to).await;
    assert_eq!(digest(&to, 1).await, digest(&from, 1).await);
    assert!(files(&receiver.path().join("rows/exports")).is_empty());
}

#[tokio::test]
async fn a_replica_that_is_behind_gets_only_the_ranges_that_differ() {
    let ((_from, from), (_to, to), (_empty, empty)) = (fresh(), fresh(), fresh());
    fill(&from, 1, 9, 0).await;
    fill(&to, 1, 9, 0).await;
    apply(&from, 1, 11, command(11, rewrite(part(7, &rows(0, 5)), vec![(3, 0)]))).await;
    let streamed = Streamed::between(&from, &to).await;
    assert!(streamed.bytes() < Streamed::between(&from, &empty).await.bytes() / 4);
    streamed.install(&to).await;
    assert_eq!(digest(&to, 1).await, digest(&from, 1).await);
}

#[tokio::test]
async fn an_entry_or_a_removal_ends_a_stream_and_deletes_its_rows() {
    let ((_from, from, _), (_to, to, _)) = (source().await, source().await);
    apply_all(&from, 1, 11, vec![Payload::Blank, insert(&events(), 77, &rows(9_000, 50))]).await;
    let (before, streamed) = (stored_rows(&to).await, Streamed::between(&from, &to).await);
    let visible = async || number(&to, "SELECT count(*) FROM events", &[wider()]).await;
    streamed.stage(&to, usize::MAX).await;
    assert_eq!((stored_rows(&to).await, visible().await), (before + 50, 10));
    assert!(to.export(ONE).await.is_err());
    apply(&to, 1, 11, Payload::Blank).await;
    assert_eq!((stored_rows(&to).await, visible().await), (before, before));
    assert!(matches!(to.verify(ONE, &streamed.folder).await, Err(InstallError::Superseded)));

    let later = Streamed::between(&from, &to).await;
    for stray in [&streamed.pieces[0], &later.pieces[1]] {
        assert!(matches!(to.stage(ONE, stray.clone()).await, Err(InstallError::Superseded)));
    }
    later.stage(&to, usize::MAX).await;
    to.remove(ONE).await.unwrap();
    let tables = "SELECT count(*) FROM duckdb_tables() WHERE regexp_full_match(table_name, 't[0-9]+')";
    assert_eq!((stored_rows(&to).await, number(&to, tables, &[]).await), (10, 1));
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_split_that_is_prepared_before_or_during_a_stream_loses_no_row() {
    let (split, (_from, from, _)) = (Split { number: 1, parent: ONE, child: PartitionId(4), bit: 0 }, source().await);
    for is_before in [true, false] {
        let (_to, to, _) = source().await;
        if is_before {
            to.prepare_split(split).await.unwrap();
        }
        let streamed = Streamed::between(&from, &to).await;
        to.prepare_split(split).await.unwrap();
        streamed.install(&to).await;
        assert_eq!((state(&to, 1).await, stored_rows(&to).await), (state(&from, 1).await, stored_rows(&from).await));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_has_no_time_limit_unless_it_blocks_a_checkpoint() {
    const LONGEST: Duration = Duration::from_millis(100);
    let ((_from, from), (_to, to)) = (fresh_with(|options| options.longest_copy = LONGEST), fresh());
    fill(&from, 1, 2, 0).await;
    let (sender, mut pieces) = mpsc::channel(1);
    let stream = tokio::spawn({
        let (from, inventory) = (from.clone(), to.inventory(ONE).await.unwrap());
        async move { from.stream(ONE, inventory, sender).await }
    });
    pieces.recv().await.unwrap();
    tokio::time::sleep(3 * LONGEST).await;
    from.checkpoint().await.unwrap();
    assert!(!stream.is_finished());
    apply(&from, 1, 4, set_schema(&wider())).await;
    from.checkpoint().await.unwrap();
    assert!(timeout(Duration::from_secs(60), stream).await.unwrap().unwrap().is_err());
}
