//! Manual recovery, after a majority of the cluster's stores is lost for good.
//!
//! No worker runs meanwhile. [`OfflineVolume::survey`] makes a [`Report`] of each remaining store. The pure function
//! [`plan()`] makes one [`RecoveryPlan`] from all reports, and [`OfflineVolume::apply`] does each store's part of it. The same
//! reports always give the same plan.
//!
//! For every group, whether it lost its quorum or not, the plan chooses the store with the newest log, and makes a new
//! replica there the group's only voter. When the stores are started again, the groups get more replicas, as in any
//! cluster with too few copies.

mod apply;
mod plan;
mod probe;
mod report;
mod survey;
mod transactions;

use std::path::Path;

use apply::ApplyError;
pub(crate) use plan::missed_recovery;
pub use plan::{GroupPlan, PlanError, RecoveryPlan, plan};
pub use probe::{StoreProbe, probe_stores};
pub use report::Report;
use survey::SurveyError;
pub use transactions::Incomplete;

use crate::volume::Volume;
pub use crate::volume::VolumeError;

/// A volume that is being recovered. It is locked, so no worker can open it.
pub struct OfflineVolume {
    volume: Volume,
}

impl OfflineVolume {
    /// Opens and locks the volume.
    ///
    /// # Errors
    /// If the folder holds no store, or if a worker has it open.
    pub fn open(folder: &Path, level: u32) -> Result<Self, VolumeError> {
        Ok(Self { volume: Volume::open_to_recover(folder, level)? })
    }

    /// The plan that was begun here and not finished. It has to be applied again before anything else.
    pub fn begun(&self) -> Result<Option<RecoveryPlan>, VolumeError> {
        self.volume.records().recovery()
    }

    /// The plan with this id, if it was finished here.
    pub fn done(&self, id: &str) -> Result<Option<RecoveryPlan>, VolumeError> {
        self.volume.records().recovered(id)
    }

    /// Reports what the volume holds. This changes nothing, except that the torn end of the log is dropped, as at every
    /// start.
    pub fn survey(&self) -> Result<Report, SurveyError> {
        survey::survey(&self.volume)
    }

    /// Does this volume's part of the plan. If the process is killed meanwhile, this can be repeated.
    pub fn apply(&self, plan: &RecoveryPlan) -> Result<(), ApplyError> {
        apply::apply(&self.volume, plan)
    }
}
