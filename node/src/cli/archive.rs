//! Options of the continuous archive.

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use jiff::{Span, SpanRelativeTo};
use raftduck_control::ArchiveConfig;
use raftduck_objects::{Locations, Purpose};

const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Args, Clone, Debug)]
pub(crate) struct ArchiveOptions {
    /// Archives the cluster continuously to a location: its name, or NAME/FOLDER. Give all gateways the same.
    #[arg(long, env = "RAFTDUCK_ARCHIVE", value_name = "LOCATION", help_heading = "Archive")]
    pub archive: Option<String>,
    /// The time between two restore points, from 100ms to 24h.
    #[arg(long, env = "RAFTDUCK_ARCHIVE_INTERVAL", default_value = "10s", value_parser = interval)]
    #[arg(value_name = "TIME", help_heading = "Archive")]
    pub archive_interval: Duration,
    /// How far back the archive can be restored, such as 36h or 30d.
    #[arg(long, env = "RAFTDUCK_ARCHIVE_RETENTION", default_value = "7d", value_parser = duration)]
    #[arg(value_name = "TIME", help_heading = "Archive")]
    pub archive_retention: Duration,
}

impl ArchiveOptions {
    pub(crate) fn config(&self, locations: &Locations) -> anyhow::Result<Option<ArchiveConfig>> {
        let Some(mut target) = self.archive.clone().filter(|target| !target.is_empty()) else { return Ok(None) };
        if target.starts_with('.') {
            target = std::path::absolute(target)?.display().to_string();
        }
        locations.resolve(&target, Purpose::Backup).context("--archive cannot be used")?;
        Ok(Some(ArchiveConfig { target, interval: self.archive_interval, retention: self.archive_retention }))
    }

    /// The same options for a gateway that this process starts.
    pub(crate) fn flags(&self, locations: &Locations) -> anyhow::Result<Vec<String>> {
        let Some(ArchiveConfig { target, .. }) = self.config(locations)? else { return Ok(Vec::new()) };
        Ok(vec![
            format!("--archive={target}"),
            format!("--archive-interval={}ms", self.archive_interval.as_millis()),
            format!("--archive-retention={}ms", self.archive_retention.as_millis()),
        ])
    }
}

fn interval(text: &str) -> anyhow::Result<Duration> {
    let interval = duration(text)?;
    ensure!((MIN_INTERVAL..=MAX_INTERVAL).contains(&interval), "the interval is from 100ms to 24h");
    Ok(interval)
}

fn duration(text: &str) -> anyhow::Result<Duration> {
    let time = text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let time = time.ok().filter(|time| time.as_millis() > 0);
    Ok(time.context("a time is above 0 and has a unit up to weeks, such as 10s, 36h or 30d")?.unsigned_abs())
}
