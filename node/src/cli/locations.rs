//! The buckets and directories that a process may use.

use clap::Args;
use raftduck_objects::Locations;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct LocationOptions {
    /// Names a bucket or directory for backups, files and moved rows, such as
    /// lake=s3://bucket/folder?region=eu-west-1. Repeat it, or separate several by commas.
    // Parsed later, since clap would quote a wrong value, which may have a key in it.
    #[arg(
        long,
        env = "RAFTDUCK_LOCATIONS",
        hide_env_values = true,
        value_delimiter = ',',
        value_name = "NAME=URL",
        help_heading = "Object storage"
    )]
    pub location: Vec<String>,
}

impl LocationOptions {
    pub(crate) fn locations(&self, backup_anywhere: bool) -> raftduck_objects::Result<Locations> {
        let settings = self.location.iter().map(|setting| setting.trim()).filter(|setting| !setting.is_empty());
        Locations::new(settings.map(str::parse).collect::<Result<_, _>>()?, backup_anywhere)
    }

    /// The same options, for the command line of a local cluster's processes.
    pub(crate) fn flags(&self) -> raftduck_objects::Result<Vec<String>> {
        self.locations(false)?;
        Ok(self.location.iter().map(|setting| format!("--location={setting}")).collect())
    }
}
