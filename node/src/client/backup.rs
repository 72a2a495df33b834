//! `raftduck backup` and `raftduck restore`.

use anyhow::ensure;
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressFinish, ProgressStyle};
use raftduck_terminal::{cells, new_table, print};
use raftduck_wire::client::Client;
use raftduck_wire::http::{BackupsAnswer, OperationInfo, OperationKind, OperationRequest, OperationState};
use uuid::Uuid;

use crate::cli::backup::{BackupCommand, PointOptions, RestoreOptions};
use crate::exit;

pub(crate) async fn run(command: BackupCommand, client: Client) -> anyhow::Result<()> {
    let request = match command {
        BackupCommand::Create { to, backup } => {
            OperationRequest { backup, ..OperationRequest::new(OperationKind::Backup, to) }
        }
        BackupCommand::Verify(point) => of_point(OperationKind::Verify, point),
        BackupCommand::Delete { id, source } => {
            OperationRequest { backup: Some(id), ..OperationRequest::new(OperationKind::Delete, source.from) }
        }
        BackupCommand::List { source, json } => {
            let answer = client.backups(source.from.as_deref()).await?;
            return print(if json { serde_json::to_string_pretty(&answer)? } else { backups(answer) } + "\n");
        }
        BackupCommand::Status { json } => {
            let answer = client.operations().await?;
            return print(
                if json { serde_json::to_string_pretty(&answer)? } else { operations(answer.operations) } + "\n",
            );
        }
        BackupCommand::Cancel { operation } => {
            let is_done = client.cancel_operation(&operation).await?.state == OperationState::Done;
            return print(format!("{operation} {}\n", if is_done { "was done already" } else { "is cancelled" }));
        }
    };
    let done = follow(&client, &new_id(), &request).await?;
    print(match request.kind {
        OperationKind::Delete => format!("deleted backup {}\n", done.backup),
        OperationKind::Verify => format!("verified {}: {}\n", point(&done), amount(&done)),
        _ => format!("wrote {}: {}\n", point(&done), amount(&done)),
    })
}

pub(crate) async fn restore(options: RestoreOptions) -> anyhow::Result<()> {
    let RestoreOptions { point: wanted, table, new_name, resume, server } = options;
    let client = super::connect(&server).await?;
    let request = OperationRequest { table, new_name, ..of_point(OperationKind::Restore, wanted) };
    let is_same = |known: &OperationInfo| known.request == request && known.state != OperationState::Done;
    let known = match resume {
        Some(id) => Some(client.operation(&id).await?),
        None => client.operations().await?.operations.into_iter().find(is_same),
    };
    let (verb, started) = match known {
        Some(known) => ("resuming", known),
        None => ("restoring", client.start_operation(&new_id(), &request).await?),
    };
    let id = &started.id;
    ensure!(started.request.kind == OperationKind::Restore, "operation {id} is not a restore");
    eprint_line!("{verb} {} (operation {id})", point(&started));
    let advice = format!("`raftduck restore --resume {id}` continues, and `raftduck backup cancel {id}` gives up");
    let done = follow(&client, id, &started.request).await.map_err(|error| exit::advise(error, &advice, true))?;
    let notes: String = done.notes.iter().flat_map(|note| ["note: ", note, "\n"]).collect();
    print(format!("restored {}: {}\n{notes}", point(&done), amount(&done)))
}

fn new_id() -> String {
    format!("{:08x}", Uuid::new_v4().as_fields().0)
}

fn of_point(kind: OperationKind, PointOptions { source, backup, at }: PointOptions) -> OperationRequest {
    OperationRequest { backup, at: at.map(|at| at.to_string()), ..OperationRequest::new(kind, source.from) }
}

/// Shows the operation's progress until it ends. It continues in the cluster if this process does not.
async fn follow(client: &Client, id: &str, request: &OperationRequest) -> anyhow::Result<OperationInfo> {
    let template = match request.kind {
        OperationKind::Restore => "{wide_bar} {percent}% {msg}, {eta} left",
        OperationKind::Backup => "{spinner} {msg}, {elapsed}",
        OperationKind::Verify | OperationKind::Delete => "{spinner} {elapsed}",
    };
    let bar = ProgressBar::no_length()
        .with_style(ProgressStyle::with_template(template)?)
        .with_finish(ProgressFinish::AndClear);
    let show = |info: &OperationInfo| {
        bar.set_length(info.total_rows.unwrap_or_default());
        bar.set_position(info.rows);
        bar.set_message(amount(info));
    };
    Ok(client.run_operation(id, request, &show).await?)
}

fn point(info: &OperationInfo) -> String {
    format!("backup {} at {}", info.backup, info.point.as_ref().map_or("", |point| &point.ended))
}

fn amount(info: &OperationInfo) -> String {
    format!("{} rows, {}", HumanCount(info.rows), HumanBytes(info.bytes))
}

fn backups(BackupsAnswer { backups, unusable }: BackupsAnswer) -> String {
    let mut table = new_table(["backup", "kind", "from", "to", "rows", "size", "cluster"]);
    for backup in backups {
        let kind = if backup.is_continuous { "archive" } else { "single" }.to_owned();
        let (rows, size) = (HumanCount(backup.rows).to_string(), HumanBytes(backup.bytes).to_string());
        table.add_row(cells([backup.id, kind, backup.first, backup.last, rows, size, backup.cluster]));
    }
    unusable
        .iter()
        .fold(table.to_string(), |text, one| format!("{text}\n{} cannot be restored: {}", one.id, one.reason))
}

fn operations(all: Vec<OperationInfo>) -> String {
    let (mut table, mut errors) =
        (new_table(["operation", "kind", "state", "started", "backup", "done"]), String::new());
    for info in all {
        let [kind, state] =
            [format!("{:?}", info.request.kind), format!("{:?}", info.state)].map(|name| name.to_lowercase());
        table.add_row(cells([&info.id, &kind, &state, &info.started_at, &info.backup, &amount(&info)]));
        errors.extend(info.error.map(|error| format!("\n{}: {}", info.id, error.detail)));
    }
    format!("{table}{errors}")
}
