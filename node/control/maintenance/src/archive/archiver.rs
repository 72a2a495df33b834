//! The continuous archive. The gateway with the lease adds a restore point in each round, and the others stand by.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use raftduck_backup::{Backup, Error, Expiry, Point, Progress, Writer, expire, new_id};
use raftduck_cluster::archive_status::ArchiveRecord;
use raftduck_cluster::control::Control;
use raftduck_cluster::lease::Lease;
use raftduck_objects::{Location, Purpose};
use raftduck_request::config::ArchiveConfig;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

use super::connection::Failures;
use super::pace::Pace;
use super::{RETRY_PAUSE, catch_up, cluster, shared_state};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often an idle cluster gets a point, which shows that the archive is alive and can be written.
const IDLE_INTERVAL: SignedDuration = SignedDuration::from_mins(5);
/// Expiry lists all files, so it runs rarely.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60 * 60);
const MAX_CLOCK_ERROR: SignedDuration = SignedDuration::from_mins(5);
/// How long a gateway that stops may take for its last point. With the time for draining, it fits into a pod's 60 s.
const LAST_ROUND_TIME: Duration = Duration::from_secs(5);
const REMEMBERED_ATTEMPTS: usize = 4;

/// Takes part in archiving if the gateway has the setting. After `stop`, it adds a last point and ends.
pub fn run(control: Arc<Control>, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(run_until(control, stop))
}

async fn run_until(control: Arc<Control>, stop: CancellationToken) {
    let Some(config) = &control.archive.config else { return };
    let (lease, progress) = (shared_state::lease(&control), Arc::new(Progress::default()));
    let take_turns = async {
        let mut view = control.watch();
        if stop.run_until_cancelled(view.wait_for(|view| view.reaches_all_leaders())).await.is_none() {
            return;
        }
        loop {
            if let Err(error) = take_turn(&control, config, &lease, &progress, &stop).boxed().await {
                control.archive.record.lock().error = Some(error.to_string());
            }
            if stop.is_cancelled() {
                return;
            }
            stop.run_until_cancelled(sleep(POLL_INTERVAL.min(config.interval))).await;
        }
    };
    let measure = async {
        loop {
            let is_failing = control.archive.record.lock().error.is_some();
            control.metrics.archive(
                control.archive.lag(),
                config.interval,
                is_failing,
                progress.bytes.swap(0, Relaxed),
            );
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = take_turns => {}
        () = stop.cancelled().then(|()| sleep(LAST_ROUND_TIME)) => warn!("there is no time for a last restore point"),
        never = measure => never,
    }
    lease.release().await;
}

/// Reads the archive's state. If the lease is free, archives until it is lost, or until `stop`.
async fn take_turn(
    control: &Control,
    config: &ArchiveConfig,
    lease: &Lease,
    progress: &Arc<Progress>,
    stop: &CancellationToken,
) -> Result<(), Error> {
    cluster(control)?;
    let location = control.locations.resolve(&config.target, Purpose::Backup)?;
    let has_lease = shared_state::acquire(control, lease).await?;
    let name = location.to_string();
    let record = tokio::select! {
        record = shared_state::record(control, &name) => record?,
        () = lease.keep(), if has_lease => return Ok(()),
    };
    *control.archive.record.lock() = record.clone();
    if has_lease {
        info!(%location, "this gateway writes the archive");
        let archiver = Archiver {
            control,
            config,
            lease,
            progress,
            record: ArchiveRecord { gateway: Some(control.name.clone()), ..record },
            writer: None,
            failures: Failures::default(),
            expiry: JoinSet::new(),
            next_expiry: Instant::now(),
        };
        tokio::select! {
            () = lease.keep() => {}
            () = archiver.run(stop) => {}
        }
    }
    Ok(())
}

struct Archiver<'a> {
    control: &'a Control,
    config: &'a ArchiveConfig,
    lease: &'a Lease,
    progress: &'a Arc<Progress>,
    record: ArchiveRecord,
    writer: Option<Writer>,
    failures: Failures,
    /// At most one task.
    expiry: JoinSet<Result<Expiry, Error>>,
    next_expiry: Instant,
}

impl Archiver<'_> {
    /// Ends with a round that began after `stop`.
    async fn run(mut self, stop: &CancellationToken) {
        let (mut pace, mut retry_pause) = (Pace::new(self.config.interval), RETRY_PAUSE);
        loop {
            let (began, is_last) = (Instant::now(), stop.is_cancelled());
            let error = self.round().boxed().await.err().map(|error| error.to_string());
            match (&error, &self.record.error) {
                (Some(error), None) => warn!(%error, "archiving fails, and is tried again"),
                (None, Some(_)) => info!("archiving works again"),
                _ => {}
            }
            let has_failed = error.is_some();
            self.record.error = error;
            *self.control.archive.record.lock() = self.record.clone();
            // If this fails, other gateways show an older state.
            let _ = shared_state::save(self.lease, &self.record).await;
            if is_last {
                return;
            }
            if has_failed {
                let pause = retry_pause.min(self.config.interval);
                stop.run_until_cancelled(sleep_until(began + pause)).await;
                retry_pause = 2 * pause;
            } else {
                stop.run_until_cancelled(pace.wait(self.control, began)).await;
                retry_pause = RETRY_PAUSE;
            }
        }
    }

    async fn round(&mut self) -> Result<(), Error> {
        // Credentials may have changed.
        let location = self.control.locations.resolve(&self.config.target, Purpose::Backup)?;
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => self.resume(&location).await?,
        };
        let added = self.add_point(&mut writer, &location).await;
        self.record.committed = writer.last().map(|last| last.id);
        match added {
            Err(Error::Conflict(_)) => {}
            Err(Error::ScriptLocked(_)) => self.record.backup = None,
            _ => self.writer = Some(writer),
        }
        added?;
        self.expire(&location)
    }

    /// Continues the recorded archive if its last point is ours, and otherwise begins a new one.
    async fn resume(&mut self, location: &Location) -> Result<Writer, Error> {
        let (cluster, progress) = (cluster(self.control)?, self.progress.clone());
        if self.record.backup.is_some() {
            let backup = self.backup(location)?;
            let ArchiveRecord { committed, attempted, .. } = &self.record;
            let is_ours = |id: Option<Uuid>| id == *committed || id.is_some_and(|id| attempted.contains(&id));
            match backup.latest().await {
                Ok(last) if is_ours(last.as_ref().map(|last| last.point.id)) => {
                    self.record.committed = last.as_ref().map(|last| last.point.id);
                    return Ok(Writer::continuous(backup, cluster, last, progress));
                }
                Err(error @ Error::Storage(_)) => return Err(error),
                _ => warn!(backup = backup.id(), "the archive is deleted, damaged or in other use: a new one begins"),
            }
        }
        let ArchiveRecord { location: name, gateway, error, .. } = self.record.clone();
        self.record = ArchiveRecord { location: name, gateway, error, ..ArchiveRecord::default() };
        self.expiry = JoinSet::new();
        let backup = self.backup(location)?;
        shared_state::save(self.lease, &self.record).await?;
        Ok(Writer::continuous(backup, cluster, None, progress))
    }

    fn backup(&mut self, location: &Location) -> Result<Backup, Error> {
        Backup::open(location, self.record.backup.get_or_insert_with(|| format!("archive-{}", new_id())))
    }

    async fn add_point(&mut self, writer: &mut Writer, location: &Location) -> Result<(), Error> {
        // While the storage is down, the stores are not asked for anything.
        writer.reconnect(self.backup(location)?).await?;
        let point = catch_up(self.control, writer, &self.failures).await?;
        let ended = point.ended;
        if ended.duration_since(Timestamp::now()) > MAX_CLOCK_ERROR {
            // Otherwise, all further points would get that time.
            self.record.backup = None;
            return Err(Error::Conflict(format!("the last restore point is from {ended}: a gateway's clock is wrong")));
        }
        let is_recent = |last: &Point| ended.duration_since(last.ended) < IDLE_INTERVAL;
        if !(writer.is_unchanged() && writer.last().is_some_and(is_recent)) {
            self.record.attempted.insert(0, point.id);
            self.record.attempted.truncate(REMEMBERED_ATTEMPTS);
            shared_state::save(self.lease, &self.record).await?;
            writer.commit(point).await?;
            self.record.attempted.clear();
        }
        self.record.restorable_from.get_or_insert(ended);
        self.record.restorable_to = Some(ended);
        Ok(())
    }

    /// Deletes old points in the background, when that is due.
    fn expire(&mut self, location: &Location) -> Result<(), Error> {
        match self.expiry.try_join_next() {
            Some(Ok(Ok(Expiry { oldest, refusal }))) => {
                self.record.restorable_from = oldest.or(self.record.restorable_from);
                if let Some(error) = refusal {
                    warn!(%error, "the storage keeps old restore points");
                }
            }
            Some(Ok(Err(error))) => warn!(%error, "old restore points cannot be deleted"),
            _ => {}
        }
        if self.expiry.is_empty() && Instant::now() >= self.next_expiry {
            self.next_expiry = Instant::now() + EXPIRY_INTERVAL.min(self.config.retention / 4);
            let cutoff = Timestamp::now().checked_sub(self.config.retention).unwrap_or(Timestamp::MIN);
            let backup = self.backup(location)?;
            self.expiry.spawn(async move { expire(&backup, cutoff).await });
        }
        Ok(())
    }
}
