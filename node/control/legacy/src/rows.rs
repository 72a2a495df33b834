//! Sends a request's rows to their partitions, each of which recognises its own part of a retry.

mod fingerprint;
mod key;
mod send;

use std::sync::Arc;

use arrow::array::RecordBatch;
use raftduck_cluster::control::Control;
use raftduck_cluster::route::split::split;
use raftduck_cluster::route::{DuplicatePart, Spread, WriteMode};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{BodyDigest, Table};
use raftduck_query::WrittenRows;
use raftduck_request::meter::Stage;
use raftduck_rows::draft;
use raftduck_wire::http::RowsAnswer;
use raftduck_write::key::{home, name};
use raftduck_write::rows::{SplitResult, Splitter, Target, Write, affects_split};

pub(crate) use self::fingerprint::Fingerprint;
use self::key::KeyedRequest;
pub(crate) use self::key::partition_of_key;
pub(crate) use self::key::registering_entry;
use self::send::{Sender, Sent};

/// Checks that the rows' primary keys are free. Writes nothing.
pub async fn probe(control: &Control, table: &Table, rows: &RecordBatch) -> Result<(), WriteError> {
    let (name, partitions) = (name(None), control.view().meta.bucket_count().ok_or(WriteError::NotReady)?);
    let chunks = split(rows, table, Spread::of(&name, partitions))?.into_iter();
    let parts: Vec<_> = chunks.map(|chunk| chunk.part_of(&name, BodyDigest(0), table.id)).collect();
    control.router.probe(table, &parts, control.deadline()).await.map_err(WriteError::Unwritten)
}

/// See [`raftduck_write::rows::write`].
pub(crate) async fn write<E, F>(
    control: &Control,
    request: Write<'_>,
    mode: WriteMode,
    read: impl Fn(Splitter) -> F,
) -> Result<(RowsAnswer, Vec<WrittenRows>), E>
where
    E: From<WriteError>,
    F: Future<Output = SplitResult<E>>,
{
    let (Write { target, key, digest, meter, deadline, .. }, on_conflict) = (request, mode.on_conflict);
    let partitions = control.view().meta.bucket_count().ok_or(WriteError::NotReady)?;
    let name = name(key);
    let spread = Spread::of(home(&name), partitions);
    let read = |table: &Arc<Table>| read(Splitter { table: table.clone(), spread, on_conflict, is_repeatable: true });

    let created = matches!(target, Target::New { .. });
    let (table, chunks) = target.read(control, &meter, deadline, &read).await?;
    meter.enter(Stage::Run);
    let keyed = key.map(|key| KeyedRequest { control, home: spread.home, key, body: digest, deadline });
    let (table, chunks) = match &keyed {
        Some(keyed) => keyed.original_split(table, chunks, &read).await?,
        None => (table, chunks?),
    };

    let sender = Sender {
        router: &control.router.with(mode),
        keyed: keyed.as_ref(),
        name: &name,
        digest,
        meter: &meter,
        deadline,
    };
    let mut sent = sender.send(&table, chunks).await.map_err(WriteError::from)?;
    let registered = match (&keyed, &sent.outcome) {
        (Some(keyed), Err(refused)) => keyed.registered_before(&table, refused),
        _ => None,
    };
    if let (Some(keyed), Some(registered)) = (&keyed, registered) {
        // The first rows were refused, and no others were sent. A repetition has to split its rows as at first.
        let (then, chunks) = keyed.split_as_registered(&table, registered, &read).await?;
        sent = sender.send(&then, chunks).await.map_err(WriteError::from)?;
    }

    let Sent { key: sent_as, outcome } = sent;
    let is_outdated = outcome.as_ref().is_err_and(|error| error.is_outdated() && !error.may_have_rows());
    if is_outdated && key.and_then(Fingerprint::of_key).is_some() {
        return Err(WriteError::Altered.into());
    }
    // What volatile defaults have drawn is recorded only under a client's key.
    let is_repeatable = || key.is_some() || !draft::positions(&table).any(|position| affects_split(&table, position));
    let appended =
        outcome.map_err(|error| WriteError::Append { error, key: is_repeatable().then_some(sent_as), created })?;
    // A key that was generated here is new, so only an earlier attempt of this very request can have used it.
    let duplicate = appended.duplicate && key.is_some();
    control.metrics.rows(appended.rows, duplicate);
    let answer = RowsAnswer {
        table: table.qualified_name().to_string(),
        rows: appended.rows,
        change: None,
        duplicate,
        earlier: None,
        created,
        notes: Vec::new(),
        elapsed_ms: meter.elapsed_ms(),
    };
    let written = |DuplicatePart { partition, index, rows, ignored }| WrittenRows {
        splits: 0,
        partition,
        first: index.0,
        last: index.0,
        rows: rows.into(),
        ignored: ignored.into(),
    };
    Ok((answer, appended.duplicates.into_iter().map(written).collect()))
}

#[cfg(test)]
mod tests;
