//! A cache in memory for parsed statements and similar values, by text and catalog version.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The catalog version of values that do not depend on the catalog.
pub(crate) const ANY_CATALOG: u64 = 0;
/// The memory that an entry takes besides its text and value: two map entries, counters and pointers.
const ENTRY_OVERHEAD: usize = 256;
/// A value that is asked for less often than this saves next to no time.
const MAX_IDLE: Duration = Duration::from_secs(2 * 60);
/// After a pause all values are idle. Evicting them at once would hold up every statement, since it takes the lock.
const MAX_IDLE_EVICTIONS: usize = 64;

pub(crate) trait MemorySize {
    fn bytes(&self) -> usize;
}

impl MemorySize for String {
    fn bytes(&self) -> usize {
        self.len()
    }
}

impl<T: MemorySize> MemorySize for Option<T> {
    fn bytes(&self) -> usize {
        self.as_ref().map_or(0, T::bytes)
    }
}

/// A cache with a limit in bytes. If it is exceeded, the least recently used values are evicted.
pub(crate) struct Cache<V> {
    pub limit_bytes: usize,
    max_idle: Duration,
    inner: Mutex<Inner<V>>,
}

struct Inner<V> {
    entries: HashMap<Arc<str>, Entry<V>>,
    /// The texts by the time of their last use.
    order: BTreeMap<u64, Arc<str>>,
    clock: u64,
    bytes: usize,
}

struct Entry<V> {
    catalog_version: u64,
    value: Arc<V>,
    bytes: usize,
    used: u64,
    used_at: Instant,
}

impl<V: MemorySize> Cache<V> {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let inner = Inner { entries: HashMap::new(), order: BTreeMap::new(), clock: 0, bytes: 0 };
        Self { limit_bytes, max_idle: Duration::MAX, inner: Mutex::new(inner) }
    }

    /// For texts with their constants, most of which never come again. New values also evict those that have been idle.
    pub(crate) fn expiring(limit_bytes: usize) -> Self {
        Self { max_idle: MAX_IDLE, ..Self::new(limit_bytes) }
    }

    /// Returns the value for the text, if it was cached for this version of the catalog.
    pub(crate) fn get(&self, text: &str, catalog_version: u64) -> Option<Arc<V>> {
        let inner = &mut *self.inner.lock();
        let entry = inner.entries.get_mut(text).filter(|entry| entry.catalog_version == catalog_version)?;
        let key = inner.order.remove(&entry.used)?;
        inner.clock += 1;
        (entry.used, entry.used_at) = (inner.clock, Instant::now());
        inner.order.insert(entry.used, key);
        Some(entry.value.clone())
    }

    /// Caches a value, unless it alone exceeds the limit.
    pub(crate) fn put(&self, text: &str, catalog_version: u64, value: Arc<V>) {
        let bytes = ENTRY_OVERHEAD + text.len() + value.bytes();
        let mut inner = self.inner.lock();
        inner.remove(text);
        if bytes > self.limit_bytes {
            return;
        }
        let is_idle = |entry: &Entry<V>| entry.used_at.elapsed() > self.max_idle;
        let min_entries = inner.entries.len().saturating_sub(MAX_IDLE_EVICTIONS);
        while let Some(oldest) = inner.order.values().next().cloned()
            && (inner.bytes + bytes > self.limit_bytes
                || (inner.entries.len() > min_entries && inner.entries.get(&oldest).is_some_and(is_idle)))
        {
            inner.remove(&oldest);
        }
        inner.clock += 1;
        let (key, used): (Arc<str>, u64) = (text.into(), inner.clock);
        inner.order.insert(used, key.clone());
        inner.entries.insert(key, Entry { catalog_version, value, bytes, used, used_at: Instant::now() });
        inner.bytes += bytes;
    }
}

impl<V> Inner<V> {
    fn remove(&mut self, text: &str) {
        if let Some(entry) = self.entries.remove(text) {
            self.order.remove(&entry.used);
            self.bytes -= entry.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(bytes: usize) -> Arc<String> {
        Arc::new("v".repeat(bytes))
    }

    #[test]
    fn the_cache_respects_its_limit_and_evicts_the_least_recently_used() {
        let cache = Cache::new(4 * (ENTRY_OVERHEAD + 101));
        for name in ["a", "b", "c", "d"] {
            cache.put(name, 1, value(100));
        }
        assert!(cache.get("a", 1).is_some());
        cache.put("e", 1, value(100));
        assert!(cache.get("b", 1).is_none(), "it was the least recently used");
        assert!(["a", "c", "d", "e"].iter().all(|name| cache.get(name, 1).is_some()));
        for number in 0..1_000 {
            cache.put(&number.to_string(), 1, value(number));
            let inner = cache.inner.lock();
            assert!(inner.bytes <= cache.limit_bytes);
            assert_eq!(inner.entries.len(), inner.order.len());
            assert_eq!(inner.entries.values().map(|entry| entry.bytes).sum::<usize>(), inner.bytes);
        }
    }

    #[test]
    fn texts_that_never_come_again_do_not_fill_an_expiring_cache() {
        for (cache, kept) in [(Cache::expiring(1 << 20), 3), (Cache::new(1 << 20), 101)] {
            cache.put("repeated", 1, value(1));
            for number in 0..100 {
                cache.inner.lock().entries.values_mut().for_each(|entry| entry.used_at -= MAX_IDLE * 2 / 3);
                cache.put(&number.to_string(), 1, value(1));
                assert!(cache.get("repeated", 1).is_some());
            }
            assert_eq!(cache.inner.lock().entries.len(), kept);
        }
    }

    #[test]
    fn idle_values_are_evicted_in_steps() {
        let cache = Cache::expiring(1 << 20);
        for number in 0..2 * MAX_IDLE_EVICTIONS {
            cache.put(&number.to_string(), 1, value(1));
        }
        cache.inner.lock().entries.values_mut().for_each(|entry| entry.used_at -= MAX_IDLE * 4 / 3);
        for (text, kept) in [("a", MAX_IDLE_EVICTIONS + 1), ("b", 2)] {
            cache.put(text, 1, value(1));
            assert_eq!(cache.inner.lock().entries.len(), kept);
        }
    }

    #[test]
    fn entries_of_another_catalog_version_are_not_found_and_are_replaced() {
        let cache = Cache::new(10_000);
        cache.put("a", 1, value(1));
        assert!(cache.get("a", 2).is_none());
        cache.put("a", 2, value(2));
        assert!(cache.get("a", 1).is_none());
        assert_eq!(cache.get("a", 2).map(|value| value.len()), Some(2));
        assert_eq!(cache.inner.lock().bytes, ENTRY_OVERHEAD + 3);
    }

    #[test]
    fn a_value_above_the_limit_is_not_cached_and_evicts_nothing() {
        let cache = Cache::new(1_000);
        cache.put("a", 1, value(10));
        cache.put("b", 1, value(2_000));
        assert!(cache.get("a", 1).is_some() && cache.get("b", 1).is_none());
    }
}
