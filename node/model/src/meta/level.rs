//! Levels decide which releases can work on a cluster together, and how far a cluster can be downgraded.
//!
//! A release reads and writes the formats of all levels up to its own, and uses those of the cluster's level. So the
//! stores can be upgraded one by one, and downgraded again, until the cluster's level is raised.

use crate::feature::Feature;
use crate::ids::StoreId;
use crate::meta::{Meta, MetaError, MetaReply, StoreInfo};
use crate::stamp::Stamp;

/// This build's level: the newest formats that it can write on disk and on the wire. If you raise it, keep all earlier
/// levels working.
pub const LEVEL: u32 = 10;

/// The default level of a store, if none is recorded.
pub(super) fn first() -> u32 {
    1
}

pub(super) fn is_first(level: &u32) -> bool {
    *level == first()
}

impl StoreInfo {
    /// A store that runs this build.
    pub fn at(address: impl Into<String>) -> Self {
        Self { address: address.into(), level: LEVEL }
    }
}

impl Meta {
    /// Whether the cluster's level allows the feature.
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_at(self.level)
    }

    /// Like [`Meta::has`], with an error that says what to do.
    pub fn require(&self, feature: Feature) -> Result<(), MetaError> {
        feature.require(self.level)
    }

    /// Checks whether a release of this level can work on the cluster.
    ///
    /// # Errors
    /// If the release is too old or too new.
    pub fn check_level(&self, level: u32) -> Result<(), MetaError> {
        if (self.level..=self.level.saturating_add(1)).contains(&level) || self.cluster.is_none() {
            Ok(())
        } else {
            Err(MetaError::WrongLevel { level, cluster: self.level })
        }
    }

    /// The partition key of a table that was created without one: none from level 2 on, and the first column before
    /// that.
    pub fn default_key(&self) -> Option<usize> {
        (!self.has(Feature::RandomDistribution)).then_some(0)
    }

    pub(super) fn raise_level(&mut self, to: u32, at: Option<Stamp>) -> Result<MetaReply, MetaError> {
        self.cluster.ok_or(MetaError::NotBootstrapped)?;
        if to <= self.level {
            return Ok(MetaReply::Done);
        }
        let next = self.level.saturating_add(1);
        if to > next {
            let reason = format!("a level is raised by one: the next is {next}, not {to}");
            return Err(MetaError::Invalid { reason });
        }
        let behind = self.stores.iter().filter(|(_, info)| info.level < to);
        let stores: Vec<StoreId> = behind.map(|(store, _)| *store).collect();
        if !stores.is_empty() {
            return Err(MetaError::StoresBehind { level: to, stores });
        }
        self.level = to;
        if to == Feature::Transactions.level() {
            self.history_since = at.unwrap_or_default();
        }
        self.epoch.0 += 1;
        Ok(MetaReply::Done)
    }
}
