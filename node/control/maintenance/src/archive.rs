//! Writes backups: single ones, and the continuous archive. `raftduck_backup` has the format and decides what to copy.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_backup::{Backup, Error, Point, Progress, Writer};
use raftduck_cluster::control::Control;
use raftduck_model::{ClusterId, Feature};
use raftduck_objects::{Error as StorageError, Location};
use tokio::time::{Instant, sleep};

mod archiver;
mod connection;
mod pace;
mod shared_state;
mod snapshot;

pub use archiver::run;
use connection::Failures;
pub use shared_state::{RESTORING, is_restoring};

/// For how long a single backup tries again without getting further.
const PATIENCE: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Writes a backup with one point. If this cluster has finished it already, returns its point.
pub fn create<'a>(
    control: &'a Control,
    location: &'a Location,
    id: &'a str,
    progress: Arc<Progress>,
) -> BoxFuture<'a, Result<Point, Error>> {
    Box::pin(async move {
        let (backup, cluster) = (Backup::open(location, id)?, cluster(control)?);
        let mut writer = Writer::single(backup.clone(), cluster, progress);
        let (failures, mut stuck) = (Failures::default(), None);
        loop {
            let error = match complete(control, &backup, &mut writer, &failures).await {
                Err(error @ (Error::Cluster(_) | Error::Storage(StorageError::Unavailable(_)))) => error,
                result => return result,
            };
            stuck.take_if(|(bytes, _)| *bytes < writer.copied_bytes());
            if stuck.get_or_insert((writer.copied_bytes(), Instant::now())).1.elapsed() >= PATIENCE {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
        }
    })
}

async fn complete(
    control: &Control,
    backup: &Backup,
    writer: &mut Writer,
    failures: &Failures,
) -> Result<Point, Error> {
    if let Some(manifest) = backup.latest().await? {
        if manifest.point.is_continuous || manifest.point.cluster != cluster(control)? {
            return Err(Error::Conflict(format!("there is another backup named {}: choose a new name", backup.id())));
        }
        backup.finish(&manifest).await?;
        return Ok(manifest.point);
    }
    let point = catch_up(control, writer, failures).await?;
    writer.commit(point.clone()).await?;
    Ok(point)
}

/// Copies from one snapshot after the other, until one is copied completely.
fn catch_up<'a>(
    control: &'a Control,
    writer: &'a mut Writer,
    failures: &'a Failures,
) -> BoxFuture<'a, Result<Point, Error>> {
    Box::pin(async move {
        loop {
            let snapshot = snapshot::open(control, &writer.since(), failures).await?;
            if let Some(point) = writer.copy(snapshot).await? {
                return Ok(point);
            }
        }
    })
}

/// The cluster's id, if it can be backed up.
fn cluster(control: &Control) -> Result<ClusterId, Error> {
    let meta = &control.view().meta;
    let cluster = meta.cluster.ok_or_else(|| Error::Cluster("there is no cluster yet".to_owned()))?;
    if !Feature::Backups.is_at(meta.level) {
        return Err(Error::Cluster("backups begin once `raftduck finalise` has ended the upgrade".to_owned()));
    }
    Ok(cluster)
}
