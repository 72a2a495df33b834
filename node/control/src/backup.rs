//! What an admin does with backups: lists them, and runs operations that write, verify, delete and restore them.
//!
//! An operation outlasts its request. Its `record` is in the cluster, so any gateway can show, cancel or resume it.

use futures::future::BoxFuture;
use jiff::Timestamp;
use raftduck_backup::{Backup, Summary, Target};
use raftduck_cluster::control::Control;
use raftduck_cluster::keys;
use raftduck_model::Feature;
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{
    BackupInfo, BackupsAnswer, OperationInfo, OperationKind, OperationRequest, OperationState, OperationsAnswer,
    UnusableBackup,
};

use crate::session::Session;

mod record;
mod restore;
mod retry;
mod run;

use record::{Claim, Record};

const ID_BYTES: usize = 200;

impl Session {
    pub fn backups(&self, location: Option<String>) -> BoxFuture<'_, Result<BackupsAnswer, Problem>> {
        Box::pin(async move {
            let request = OperationRequest::new(OperationKind::Verify, location);
            let listing = raftduck_backup::list(&run::location(self.for_backups()?, &request)?).await?;
            let unusable =
                listing.unusable.into_iter().map(|(id, error)| UnusableBackup { id, reason: error.to_string() });
            Ok(BackupsAnswer { backups: listing.backups.into_iter().map(info).collect(), unusable: unusable.collect() })
        })
    }

    /// Starts an operation, or resumes the one with this id.
    pub fn start_operation(
        &self,
        id: String,
        request: OperationRequest,
    ) -> BoxFuture<'_, Result<OperationInfo, Problem>> {
        Box::pin(async move {
            let control = self.for_backups()?;
            check(&id, &request)?;
            let record = match Record::read(control, &id).await? {
                Some(known) if known.info.request != request => {
                    let detail = format!("operation {id:?} was started with another request");
                    return Err(Problem::new(Code::KeyReused, detail).hint("take another id, or cancel it first"));
                }
                Some(known) if matches!(known.info.state, OperationState::Running | OperationState::Done) => {
                    return Ok(known.info);
                }
                Some(known) => known,
                None => match prepare(control, id.clone(), request.clone()).await {
                    Ok(record) => record,
                    Err(problem) => {
                        self.audit_operation(&id, &request, "is refused", Some(&problem)).await;
                        return Err(problem);
                    }
                },
            };
            let claim = Claim::take(control, record).await?;
            let info = claim.record().info;
            self.audit_operation(&info.id, &info.request, "begins", None).await;
            let (session, id) = (self.clone(), info.id.clone());
            self.gateway().writes.spawn(async move {
                run::to_end(session.gateway().clone(), claim).await;
                if let Ok(Record { info, .. }) = existing(&session.gateway().control, &id).await {
                    let error = (info.state != OperationState::Done)
                        .then(|| Problem::new(Code::Cancelled, "it has not finished: its record says why"));
                    session.audit_operation(&id, &info.request, "ends", error.as_ref()).await;
                }
            });
            Ok(info)
        })
    }

    pub fn operation(&self, id: String) -> BoxFuture<'_, Result<OperationInfo, Problem>> {
        Box::pin(async move { Ok(existing(self.for_backups()?, &id).await?.info) })
    }

    pub fn operations(&self) -> BoxFuture<'_, Result<OperationsAnswer, Problem>> {
        Box::pin(async move {
            let records = Record::all(self.for_backups()?).await?;
            Ok(OperationsAnswer { operations: records.into_iter().map(|record| record.info).collect() })
        })
    }

    /// Stops and forgets an operation. Returns it as it was.
    pub fn cancel_operation(&self, id: String) -> BoxFuture<'_, Result<OperationInfo, Problem>> {
        Box::pin(async move {
            let control = self.for_backups()?;
            let record = existing(control, &id).await?;
            if record.is_unfinished_restore() {
                record.revoke(control).await?;
                restore::discard(control, &record).await?;
            }
            record.delete(control).await?;
            self.audit_operation(&id, &record.info.request, "is cancelled or forgotten", None).await;
            Ok(record.info)
        })
    }

    async fn audit_operation(&self, id: &str, request: &OperationRequest, event: &str, error: Option<&Problem>) {
        let action = if request.kind == OperationKind::Restore { "RESTORE" } else { "BACKUP" };
        // A location that is refused may have credentials.
        let location = request
            .location
            .clone()
            .filter(|it| !it.contains('@'))
            .and_then(|it| Some(it.split('?').next()?.to_owned()));
        let request = serde_json::json!(OperationRequest { location, ..request.clone() });
        self.audit(action, id, format!("-- the operation {event}: {request}"), error).await;
    }

    fn for_backups(&self) -> Result<&Control, Problem> {
        self.require(Role::Admin)?;
        self.bearer().check_unlimited(Role::Admin, "use backups")?;
        keys::require(&self.gateway().control, "backups", Feature::Backups.level())?;
        Ok(&self.gateway().control)
    }
}

async fn existing(control: &Control, id: &str) -> Result<Record, Problem> {
    let missing = || Problem::new(Code::NoSuchOperation, format!("there is no operation {id:?}"));
    Record::read(control, id).await?.ok_or_else(missing)
}

fn check(id: &str, request: &OperationRequest) -> Result<(), Problem> {
    use OperationKind::{Delete, Restore, Verify};
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let wrong: &str = if id.len() > ID_BYTES || !id.bytes().all(is_allowed) {
        &format!("an operation's id has 1 to {ID_BYTES} letters, digits, dots, dashes and underscores")
    } else if request.at.is_some() && !matches!(request.kind, Restore | Verify) {
        "`at` is only for restore and verify"
    } else if request.table.is_some() && request.kind != Restore {
        "`table` is only for restore"
    } else if request.new_name.is_some() && request.table.is_none() {
        "`as` needs `table`"
    } else if request.kind == Delete && request.backup.is_none() {
        "delete needs `backup`"
    } else {
        return Ok(());
    };
    Err(Problem::new(Code::BadRequest, wrong))
}

/// Decides what a new operation works on, so that it resumes with the same, and refuses what cannot succeed.
async fn prepare(control: &Control, id: String, request: OperationRequest) -> Result<Record, Problem> {
    let (location, others) = (run::location(control, &request)?, Record::all(control).await?);
    let mut record = Record::new(id, request.clone());
    let conflict = |other: &Record, what: &str| {
        Problem::new(Code::BackupConflict, format!("operation {} {what}", other.info.id))
            .hint("wait for it, repeat its request to resume it, or cancel it")
    };
    if let Some(other) = others.iter().find(|other| other.holds_cluster())
        && matches!(request.kind, OperationKind::Backup | OperationKind::Restore)
    {
        return Err(conflict(other, "has not finished restoring this cluster"));
    }
    match request.kind {
        OperationKind::Backup | OperationKind::Delete => {
            let is_named = request.backup.is_some();
            let id = request.backup.unwrap_or_else(raftduck_backup::new_id);
            let backup = Backup::open(&location, &id)?;
            let uses = |other: &&Record| other.info.state == OperationState::Running && other.info.backup == id;
            if let Some(other) = others.iter().find(uses) {
                return Err(conflict(other, "is using this backup"));
            }
            if control.archive.status().is_some_and(|archive| archive.backup.as_ref() == Some(&id)) {
                return Err(Problem::new(Code::BackupConflict, format!("this cluster is archiving to backup {id}")));
            }
            if request.kind == OperationKind::Delete {
                let all = raftduck_backup::list(&location).await?;
                if all.backups.iter().all(|one| one.id != id) && all.unusable.iter().all(|(one, _)| *one != id) {
                    return Err(Problem::new(Code::NoSuchBackup, format!("{location} has no backup {id}")));
                }
            } else if is_named && backup.is_finished().await? {
                // It would pass for the work of an earlier attempt, and a nightly job would report it for ever.
                return Err(Problem::new(Code::BackupConflict, format!("backup {id} exists already"))
                    .hint("choose another id, or leave it out"));
            }
            record.info.backup = id;
        }
        OperationKind::Verify | OperationKind::Restore => {
            let at = request.at.as_deref().map(time).transpose()?;
            if record.holds_cluster() {
                restore::check_empty(control).await?;
            }
            // A new cluster may already archive its own, empty state to the same location.
            let except = control.view().meta.cluster.filter(|_| record.holds_cluster());
            let (backup, manifest) =
                raftduck_backup::find(&location, &Target { backup: request.backup, at, except }).await?;
            (record.info.backup, record.info.point) = (backup.id().to_owned(), Some(run::point(&manifest.point)));
            if request.kind == OperationKind::Restore {
                record.info.total_rows = Some(restore::check(control, &record, &manifest).await?);
            }
        }
    }
    Record::make_room(control, &others).await?;
    Ok(record)
}

fn time(text: &str) -> Result<Timestamp, Problem> {
    let detail = || format!("{text:?} is not a time with an offset, such as 2026-03-01T09:30:00Z");
    text.parse().map_err(|_| Problem::new(Code::BadRequest, detail()))
}

fn info(Summary { id, first, last, .. }: Summary) -> BackupInfo {
    BackupInfo {
        id,
        cluster: last.cluster.to_string(),
        is_continuous: last.is_continuous,
        first: first.ended.to_string(),
        last: last.ended.to_string(),
        rows: last.rows,
        bytes: last.bytes,
    }
}
