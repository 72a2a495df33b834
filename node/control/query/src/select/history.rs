//! What earlier queries have shown. Statistics do not say how selective a query's conditions are, and so how many groups
//! it has, but a run does. Queries that differ only in their constants count as one.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::StoreId;
use tokio::time::Instant;

use crate::cache::{ANY_CATALOG, Cache, MemorySize};

const SHAPES_BYTES: usize = 2 << 20;
/// How long a store gets no share after others have answered in its place.
const SLOW_TIME: Duration = Duration::from_secs(10);
/// How long a query is run in another way after one has not worked.
const STRATEGY_TIME: Duration = Duration::from_secs(300);

/// How a large query is run. Each is tried if the one before does not work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Strategy {
    /// All replicas scan, and the gateway merges their groups.
    Gather,
    /// The stores merge the groups too.
    Divide,
    /// The fewest stores run it, for this reason.
    Fewest(&'static str),
}

#[derive(Clone, Copy, Default)]
pub(super) struct Experience {
    /// The rows that the last run has scanned.
    pub rows_read: Option<u64>,
    /// A strategy other than the first, and until when it is used.
    strategy: Option<(Strategy, Instant)>,
}

impl Experience {
    pub(crate) fn strategy(self) -> Strategy {
        self.strategy.filter(|(_, until)| Instant::now() < *until).map_or(Strategy::Gather, |(strategy, _)| strategy)
    }
}

impl MemorySize for Experience {
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

pub(crate) struct History {
    shapes: Cache<Experience>,
    /// When each store was last found to be slow.
    slow: Mutex<HashMap<StoreId, Instant>>,
}

impl Default for History {
    fn default() -> Self {
        Self { shapes: Cache::new(SHAPES_BYTES), slow: Mutex::default() }
    }
}

impl History {
    pub(super) fn of(&self, shape: &str) -> Experience {
        self.shapes.get(shape, ANY_CATALOG).map(|known| *known).unwrap_or_default()
    }

    pub(super) fn note_rows(&self, shape: &str, rows: u64) {
        let known = self.of(shape);
        // A cached result scans no rows, however large the query is.
        if rows > 0 || known.rows_read.is_none() {
            self.shapes.put(shape, ANY_CATALOG, Arc::new(Experience { rows_read: Some(rows), ..known }));
        }
    }

    pub(super) fn note_strategy(&self, shape: &str, strategy: Strategy) {
        let strategy = Some((strategy, Instant::now() + STRATEGY_TIME));
        self.shapes.put(shape, ANY_CATALOG, Arc::new(Experience { strategy, ..self.of(shape) }));
    }

    pub(crate) fn note_slow(&self, store: StoreId) {
        let mut slow = self.slow.lock();
        slow.retain(|_, since| since.elapsed() < SLOW_TIME);
        slow.insert(store, Instant::now());
    }

    pub(super) fn is_slow(&self, store: StoreId) -> bool {
        self.slow.lock().get(&store).is_some_and(|since| since.elapsed() < SLOW_TIME)
    }
}
