//! Merges the keys of several partitions into one list.

use bytes::Bytes;
use raftduck_wire::proto::store::{KeyWithValue, KeysResponse};

use super::LISTED_BYTES;

/// The fewest keys that a partition is asked for. With many partitions, some have far more than the average by chance.
const LEAST_SHARE: u32 = 16;

/// How many keys each of these partitions is asked for at first, to find `limit` keys in total. Most partitions have a
/// similar number of keys, so twice the average is enough.
pub(super) fn share(limit: u32, partitions: usize) -> u32 {
    (limit.saturating_mul(2) / partitions.max(1) as u32).clamp(limit.min(LEAST_SHARE), limit)
}

/// The first keys of all partitions that have answered so far.
pub(super) struct Listing {
    pub keys: Vec<KeyWithValue>,
    /// The last key up to which the list is complete. `None` if there are no further keys.
    pub end: Option<Bytes>,
    pub limit: usize,
}

impl Listing {
    pub(crate) fn add(&mut self, answer: KeysResponse) {
        if let Some(last) = answer.keys.last().filter(|_| answer.more) {
            self.end_at(Bytes::copy_from_slice(&last.key));
        }
        // Copies the keys, since a slice would keep the whole answer in memory.
        let wanted = answer.keys.iter().filter(|found| self.end.as_ref().is_none_or(|end| found.key <= *end));
        self.keys.extend(wanted.map(|found| KeyWithValue {
            key: Bytes::copy_from_slice(&found.key),
            value: Bytes::copy_from_slice(&found.value),
            revision: found.revision,
            ttl_ms: found.ttl_ms,
            lease: found.lease.as_deref().map(Bytes::copy_from_slice),
        }));
        // Both parts are sorted, and only the stable sort takes advantage of that. There may be thousands of answers.
        self.keys.sort_by(|one, other| one.key.cmp(&other.key));
        let mut bytes = 0;
        let fits = |found: &&KeyWithValue| {
            bytes += found.key.len() + found.value.len() + found.lease.as_ref().map_or(0, Bytes::len);
            bytes <= LISTED_BYTES
        };
        let fitting = self.keys.iter().take(self.limit).take_while(fits).count().max(1);
        if fitting < self.keys.len() {
            self.keys.truncate(fitting);
            if let Some(last) = self.keys.last().map(|last| last.key.clone()) {
                self.end_at(last);
            }
        }
        if let Some(end) = &self.end {
            self.keys.retain(|found| found.key <= *end);
        }
    }

    fn end_at(&mut self, key: Bytes) {
        self.end = Some(self.end.take().map_or(key.clone(), |end| end.min(key)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(keys: &[&str], more: bool) -> KeysResponse {
        let key = |key: &&str| KeyWithValue { key: (*key).to_owned().into(), ..KeyWithValue::default() };
        KeysResponse { keys: keys.iter().map(key).collect(), more, staleness: None }
    }

    #[test]
    fn a_listed_key_does_not_keep_its_whole_answer_in_memory() {
        let whole = Bytes::from(vec![b'a'; 9]);
        let key = KeyWithValue { key: whole.slice(..1), value: whole.slice(1..2), ..KeyWithValue::default() };
        let mut listing = Listing { keys: Vec::new(), end: None, limit: 9 };
        listing.add(KeysResponse { keys: vec![key], more: true, staleness: None });
        assert!(listing.keys.len() == 1 && whole.is_unique());
    }

    #[test]
    fn a_listing_ends_where_the_first_partition_has_more() {
        for (answers, limit, expected, more) in [
            (vec![answer(&["a", "d"], false), answer(&["b", "c"], false)], 9, "abcd", false),
            (vec![answer(&["a", "d"], false), answer(&["b", "c"], true)], 9, "abc", true),
            (vec![answer(&["b", "c"], true), answer(&["a", "d"], true)], 9, "abc", true),
            (vec![answer(&["a", "d"], false), answer(&["b", "c"], false)], 3, "abc", true),
            (vec![answer(&["a", "d"], false), answer(&["b", "c"], false)], 4, "abcd", false),
            (vec![answer(&[], false)], 4, "", false),
        ] {
            let mut listing = Listing { keys: Vec::new(), end: None, limit };
            answers.into_iter().for_each(|answer| listing.add(answer));
            let keys: Vec<u8> = listing.keys.iter().flat_map(|found| found.key.to_vec()).collect();
            assert_eq!((String::from_utf8_lossy(&keys).as_ref(), listing.end.is_some()), (expected, more));
        }
    }
}
