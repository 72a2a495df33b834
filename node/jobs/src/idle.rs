//! The times between which there is nothing to do, with an index for many of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::Now;
use crate::job::Due;

/// Nothing is due before this log time, while the wall clock is between these two times. It may be set back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdleWindow {
    pub log: u64,
    pub wall: (u64, u64),
}

impl IdleWindow {
    pub(crate) const FOREVER: Self = Self { log: u64::MAX, wall: (0, u64::MAX) };

    pub(crate) fn overlap(self, other: Self) -> Self {
        let ((since, until), (from, to)) = (self.wall, other.wall);
        Self { log: self.log.min(other.log), wall: (since.max(from), until.min(to)) }
    }

    /// The microseconds until the window ends. 0 if it has ended.
    pub(crate) fn remaining(self, now: Now) -> u64 {
        let (since, until) = self.wall;
        if (since..until).contains(&now.wall) { self.log.saturating_sub(now.log).min(until - now.wall) } else { 0 }
    }
}

impl From<Due> for IdleWindow {
    fn from(due: Due) -> Self {
        match due {
            Due::Log(log) => Self { log, ..Self::FOREVER },
            Due::Wall(until) => Self { wall: (0, until), ..Self::FOREVER },
        }
    }
}

/// The idle windows of many things by name, indexed by when they end.
#[derive(Debug, Default)]
pub(crate) struct IdleWindows {
    of: BTreeMap<String, IdleWindow>,
    logs: BTreeSet<(u64, String)>,
    sinces: BTreeSet<(u64, String)>,
    untils: BTreeSet<(u64, String)>,
}

impl IdleWindows {
    /// Sets a window. One that never ends is not stored.
    pub(crate) fn set(&mut self, name: &str, window: IdleWindow) {
        let (before, window) =
            (self.of.get(name).copied(), Some(window).filter(|window| *window != IdleWindow::FOREVER));
        if before == window {
            return;
        }
        let key = |at| (at, name.to_owned());
        if let Some(IdleWindow { log, wall: (since, until) }) = before {
            self.of.remove(name);
            self.logs.remove(&key(log));
            self.sinces.remove(&key(since));
            self.untils.remove(&key(until));
        }
        if let Some(window @ IdleWindow { log, wall: (since, until) }) = window {
            self.of.insert(name.to_owned(), window);
            self.logs.insert(key(log));
            self.sinces.insert(key(since));
            self.untils.insert(key(until));
        }
    }

    pub(crate) fn overlap(&self) -> IdleWindow {
        let first = |ends: &BTreeSet<(u64, String)>| ends.first().map_or(u64::MAX, |(at, _)| *at);
        let since = self.sinces.last().map_or(0, |(at, _)| *at);
        IdleWindow { log: first(&self.logs), wall: (since, first(&self.untils)) }
    }

    pub(crate) fn ended(&self, now: Now) -> BTreeSet<String> {
        // The first key after all keys with this time.
        let behind = |at: u64| (at.saturating_add(1), String::new());
        let (logs, untils) = (self.logs.range(..behind(now.log)), self.untils.range(..behind(now.wall)));
        let over = logs.chain(untils).chain(self.sinces.range(behind(now.wall)..));
        over.map(|(_, name)| name.clone()).collect()
    }
}
