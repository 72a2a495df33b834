//! Options for the disk space of a gateway's statements.

use std::path::PathBuf;

use clap::Args;
use raftduck_control::SpillConfig;
use raftduck_model::ByteSize;

#[derive(Args, Clone, Debug)]
pub(crate) struct SpillOptions {
    /// Disk space for statements that exceed their memory: at most a tenth of the volume [default: eight times
    /// `--memory`, and at least 4GiB].
    #[arg(long, env = "RAFTDUCK_SPILL", value_name = "BYTES", help_heading = "Resources")]
    pub spill: Option<ByteSize>,
    /// The directory to which statements spill [default: the system's directory for temporary files].
    #[arg(long, env = "RAFTDUCK_SPILL_FOLDER", value_name = "DIR", help_heading = "Resources")]
    pub spill_folder: Option<PathBuf>,
}

impl SpillOptions {
    pub(crate) fn config(&self, memory_bytes: u64) -> Option<SpillConfig> {
        let folder = self.spill_folder.clone().unwrap_or_else(std::env::temp_dir);
        // The volume is mostly the node's, so its size says little about this process.
        let bytes = self.spill.map_or(memory_bytes.saturating_mul(8).max(4 << 30), |bytes| bytes.0);
        (bytes > 0).then_some(SpillConfig { folder, bytes })
    }
}
