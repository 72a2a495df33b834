//! Options for the disk space of a gateway's statements.

use std::path::PathBuf;

use clap::Args;
use raftduck_control::SpillConfig;
use raftduck_model::ByteSize;

#[derive(Args, Clone, Debug)]
pub(crate) struct SpillOptions {
    /// Disk space for statements that exceed their memory: at most a tenth of the volume.
    #[arg(long, env = "RAFTDUCK_SPILL", default_value = "4GiB", value_name = "BYTES", help_heading = "Resources")]
    pub spill: ByteSize,
    /// The directory to which statements spill [default: the system's directory for temporary files].
    #[arg(long, env = "RAFTDUCK_SPILL_FOLDER", value_name = "DIR", help_heading = "Resources")]
    pub spill_folder: Option<PathBuf>,
}

impl SpillOptions {
    pub(crate) fn config(&self) -> Option<SpillConfig> {
        let folder = self.spill_folder.clone().unwrap_or_else(std::env::temp_dir);
        (self.spill.0 > 0).then_some(SpillConfig { folder, bytes: self.spill.0 })
    }
}
