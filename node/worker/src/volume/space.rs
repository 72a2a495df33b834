//! How full the volume is, and what the store still accepts. New rows are refused early, so that acknowledged ones can
//! still be applied and checkpointed. Requests that free space are accepted for longer. In the end, nothing is
//! acknowledged.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use raftduck_model::LogThrottle;
use raftduck_wire::http::Space;
use tokio::sync::watch;

/// The used share of the volume, in percent, at which each level begins.
const TIGHT_PERCENT: u64 = 85;
const FULL_PERCENT: u64 = 92;
const SPENT_PERCENT: u64 = 96;
/// With this many free bytes, a level does not apply, whatever the used share is: a laptop's disk is large, and shared.
const TIGHT_FREE: u64 = 16 << 30;
const FULL_FREE: u64 = 4 << 30;
const SPENT_FREE: u64 = 2 << 30;
/// With less room than this, and than so small a part of the volume, old rows must not come faster than they move out.
const CROWDED_FREE: u64 = 32 << 30;
const CROWDED_DIVISOR: u64 = 2;
/// The time between two checks. In that time, 4 clients that write 50 MB/s each use no more than the levels leave.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What the store's own files mean for the room on the volume, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct FileSpace {
    /// Free in the file, for new rows.
    pub reusable: u64,
    /// Acknowledged rows that the file has yet to take.
    pub unwritten: u64,
    /// The used part of the log's reserve. The log replaces it a whole segment at a time, and may leave too little for a
    /// checkpoint then.
    pub owed_to_log: u64,
}

/// Checks the volume's free space again and again, and sends the level to `sender`. Calls `changed` when the level
/// changes.
pub(crate) async fn watch(
    folder: std::path::PathBuf,
    file: impl Fn() -> FileSpace,
    sender: watch::Sender<Space>,
    is_crowded: &AtomicBool,
    changed: impl Fn(),
) {
    let folder = Arc::new(folder);
    let (mut unknown, mut shortage) = (LogThrottle::default(), LogThrottle::default());
    loop {
        let asked = folder.clone();
        // The file system may answer slowly, and must not block Raft's threads.
        match tokio::task::spawn_blocking(move || bytes(&asked)).await.unwrap_or(Err(rustix::io::Errno::CANCELED)) {
            Ok((total, free)) => {
                if unknown.end() {
                    tracing::info!("the volume's free space is known again");
                }
                let file = file();
                let (now, room) = (level(total, free, file), (free + file.reusable).saturating_sub(file.unwritten));
                is_crowded.store(now != Space::Enough || room < CROWDED_FREE.min(total / CROWDED_DIVISOR), Relaxed);
                match now {
                    Space::Enough => {
                        if shortage.end() {
                            tracing::info!("the volume has room again");
                        }
                    }
                    _ if !shortage.is_due(&format!("{now:?}"), Instant::now()) => {}
                    Space::Tight => tracing::warn!("the volume is 85 % full: rows are refused until it has room"),
                    Space::Full => tracing::error!("the volume is 92 % full: only small requests are accepted here"),
                    Space::Spent => tracing::error!("the volume is 96 % full: nothing is acknowledged here"),
                }
                if sender.send_replace(now) != now {
                    changed();
                }
            }
            Err(error) => {
                if unknown.is_due(&error.to_string(), Instant::now()) {
                    tracing::warn!(%error, "the volume's free space is not known");
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The total and the free bytes of the file system that has the folder.
pub(crate) fn bytes(folder: &Path) -> rustix::io::Result<(u64, u64)> {
    let found = rustix::fs::statvfs(folder)?;
    Ok((found.f_blocks.saturating_mul(found.f_frsize), found.f_bavail.saturating_mul(found.f_frsize)))
}

fn level(total: u64, free: u64, FileSpace { reusable, unwritten, owed_to_log }: FileSpace) -> Space {
    let used_percent = |free| total.saturating_sub(free).saturating_mul(100).checked_div(total).unwrap_or_default();
    // What the log and the next checkpoint leave. The store halts if that finds no room.
    let (left, reusable) =
        (free.saturating_sub(owed_to_log + unwritten.saturating_sub(reusable)), reusable.saturating_sub(unwritten));
    // New rows reuse the space of dropped tables, but the log cannot. So at least two thirds of the room have to be
    // free on the volume itself.
    let room = left + reusable.min(left / 2);
    if used_percent(free) >= SPENT_PERCENT && free < SPENT_FREE {
        Space::Spent
    } else if used_percent(left) >= FULL_PERCENT && left < FULL_FREE {
        Space::Full
    } else if used_percent(room) >= TIGHT_PERCENT && room < TIGHT_FREE {
        Space::Tight
    } else {
        Space::Enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_shares_except_where_much_is_free() {
        const GB: u64 = 1 << 30;
        for (total, free, reusable, wanted) in [
            (100, 16, 0, Space::Enough),
            (100, 15, 0, Space::Tight),
            (100, 15, 1, Space::Enough),
            (100, 11, 50, Space::Enough),
            (100, 10, 50, Space::Tight),
            (100, 9, 0, Space::Tight),
            (100, 8, 50, Space::Full),
            (100, 5, 0, Space::Full),
            (100, 4, 50, Space::Spent),
            (100, 0, 0, Space::Spent),
            (0, 0, 0, Space::Enough),
            (1_000 * GB, 20 * GB, 0, Space::Enough),
            (1_000 * GB, 15 * GB, 0, Space::Tight),
            (1_000 * GB, 15 * GB, GB, Space::Enough),
            (1_000 * GB, 3 * GB, 50 * GB, Space::Full),
            (1_000 * GB, GB, 0, Space::Spent),
        ] {
            let file = FileSpace { reusable, unwritten: 0, owed_to_log: 0 };
            assert_eq!(level(total, free, file), wanted, "{free} and {reusable} of {total}");
        }
    }

    #[test]
    fn rows_that_await_a_checkpoint_count_as_written() {
        for (reusable, unwritten, wanted) in [
            (0, 4, Space::Enough),
            (0, 5, Space::Tight),
            (10, 14, Space::Enough),
            (10, 15, Space::Tight),
            // Small entries still fit, and may free space.
            (0, 50, Space::Full),
        ] {
            let file = FileSpace { reusable, unwritten, owed_to_log: 0 };
            assert_eq!(level(100, 20, file), wanted, "{reusable}, {unwritten}");
        }
    }

    #[test]
    fn the_level_stays_when_the_log_takes_its_next_segment() {
        const SEGMENT: u64 = 12;
        for (free, reusable, wanted) in [(28, 0, Space::Enough), (27, 0, Space::Tight), (20, 50, Space::Full)] {
            let before = level(100, free, FileSpace { reusable, unwritten: 0, owed_to_log: SEGMENT });
            let after = level(100, free - SEGMENT, FileSpace { reusable, unwritten: 0, owed_to_log: 0 });
            assert_eq!((before, after), (wanted, wanted), "{free}, {reusable}");
        }
    }
}
