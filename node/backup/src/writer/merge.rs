//! When small segments and layers are merged. To merge them, the writer forgets them and copies their range again.

const MIN_MERGED: usize = 16;
/// A merge makes its oldest input this many times larger, so that a row is copied only a few times.
const GROWTH: u64 = 8;

/// The place from which all are to be merged, given their sizes and the limit for the result.
pub(super) fn start(sizes: &[u64], limit: u64) -> Option<usize> {
    let (mut total, mut start) = (0, None);
    for (place, size) in sizes.iter().enumerate().rev() {
        total += size;
        if total <= limit && sizes.len() - place >= MIN_MERGED && size * GROWTH <= total {
            start = Some(place);
        }
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_week_of_small_rounds_leaves_few_segments_and_copies_rows_few_times() {
        let (rounds, mut sizes, mut copied) = (60_000, Vec::new(), 0);
        for _ in 0..rounds {
            let merged: u64 = start(&sizes, 1_000_000).map_or(0, |start| sizes.drain(start..).sum());
            sizes.push(merged + 100);
            copied += merged + 100;
            assert!(sizes.len() < 80 && merged <= 1_000_000, "{sizes:?}");
        }
        assert!(copied < 6 * 100 * rounds, "{copied}");
    }
}
