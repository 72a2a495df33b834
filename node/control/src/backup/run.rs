//! Runs an operation that this gateway has claimed.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_backup::{Backup, Point, Progress};
use raftduck_cluster::control::Control;
use raftduck_maintenance::archive;
use raftduck_objects::{Location, Purpose};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{OperationKind, OperationRequest, RestorePoint};
use tokio::time::sleep;
use tracing::{info, warn};

use super::record::Claim;
use super::restore;
use super::retry::retry;
use crate::gateway::Gateway;

/// How often the progress is stored, which also renews the lease.
const HEARTBEAT: Duration = Duration::from_secs(1);

pub(super) fn to_end(gateway: Gateway, claim: Claim) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (started, progress) = (claim.record().info, Arc::new(Progress::default()));
        let (id, kind) = (started.id, started.request.kind);
        info!(id, ?kind, backup = started.backup, "an operation starts");
        let heartbeat = async {
            loop {
                sleep(HEARTBEAT).await;
                if kind == OperationKind::Backup {
                    let done = (progress.rows.load(Relaxed), progress.bytes.load(Relaxed));
                    claim.update(|record| (record.info.rows, record.info.bytes) = done);
                }
                if let Err(lost) = claim.save().await {
                    break lost;
                }
            }
        };
        let outcome = tokio::select! {
            outcome = Box::pin(execute(&gateway, &claim, &progress)) => Some(outcome),
            lost = heartbeat => Some(Err(lost)),
            () = gateway.stop.cancelled() => None,
        };
        match &outcome {
            Some(Ok(())) => info!(id, "the operation is done"),
            Some(Err(error)) => warn!(id, %error, "the operation failed"),
            None => info!(id, "the operation is interrupted"),
        }
        if let Err(error) = claim.finish(outcome).await {
            warn!(id, %error, "the end of an operation was not recorded");
        }
    })
}

async fn execute(gateway: &Gateway, claim: &Claim, progress: &Arc<Progress>) -> Result<(), Problem> {
    let info = claim.record().info;
    let location = location(&gateway.control, &info.request)?;
    let (backup, number) = (Backup::open(&location, &info.backup)?, info.point.unwrap_or_default().number);
    let manifest = || retry(|| backup.manifest(number));
    let done = match info.request.kind {
        OperationKind::Delete => return retry(|| backup.delete()).await,
        OperationKind::Restore => return restore::run(gateway, claim, &backup, &manifest().await?).await,
        OperationKind::Backup => archive::create(&gateway.control, &location, backup.id(), progress.clone()).await?,
        OperationKind::Verify => {
            let manifest = manifest().await?;
            let faults: Vec<String> = backup.verify(&manifest).await?.iter().map(ToString::to_string).collect();
            if !faults.is_empty() {
                let detail = format!(
                    "{} of {} files cannot be used: {}",
                    faults.len(),
                    manifest.files().count(),
                    faults.join("; ")
                );
                return Err(Problem::new(Code::BackupDamaged, detail));
            }
            manifest.point
        }
    };
    claim.update(|record| {
        (record.info.point, record.info.rows, record.info.bytes) = (Some(point(&done)), done.rows, done.bytes)
    });
    Ok(())
}

pub(super) fn location(control: &Control, request: &OperationRequest) -> Result<Location, Problem> {
    let unnamed = || Problem::new(Code::BadRequest, "name a location: this cluster has no archive");
    let target = request.location.as_deref().or(control.archive.target()).ok_or_else(unnamed)?;
    let purpose = match request.kind {
        OperationKind::Backup | OperationKind::Delete => Purpose::Backup,
        OperationKind::Verify | OperationKind::Restore => Purpose::Restore,
    };
    Ok(control.locations.resolve(target, purpose)?)
}

pub(super) fn point(point: &Point) -> RestorePoint {
    RestorePoint { number: point.number, began: point.began.to_string(), ended: point.ended.to_string() }
}
