//! Takes parts past the splits of their partitions.
//!
//! All pieces of a part keep its key and digest. A child inherits what its parent remembers, so if the whole part was
//! written before the cut, each piece counts as a repetition.

use arrow::array::UInt32Array;
use arrow::compute::take_record_batch;
use arrow::error::ArrowError;
use raftduck_model::{Partitioning, Table};
use raftduck_rows::{arrow_schema, batch};
use tokio::time::Instant;

use super::{PendingPart, State};
use crate::route::outcome::{NotWrittenReason, PermanentFailure};
use crate::route::split::{Part, SplitError, by_key};

/// Divides the waiting parts that the map has outdated. Without a table, they fail once a store has confirmed that.
pub(super) fn follow(tracks: &mut Vec<PendingPart>, table: Option<&Table>, map: Partitioning) {
    let mut further = Vec::new();
    for (position, track) in tracks.iter_mut().enumerate().filter(|(_, track)| matches!(track.state, State::Due(_))) {
        let Some(splits) = track.splits.filter(|splits| *splits < map.generation(track.part.partition)) else {
            continue;
        };
        match table.filter(|_| track.part.gone.is_empty()).map(|table| pieces(&track.part, table, splits, map)) {
            Some(Ok(pieces)) => {
                (track.splits, track.state, track.hint) = (Some(map.splits), State::Due(Instant::now()), None);
                let (mut pieces, piece_of) = (pieces.into_iter(), track.piece_of.or(Some(position)));
                track.part = pieces.next().unwrap_or_else(|| track.part.clone());
                further.extend(pieces.map(|part| PendingPart { part, piece_of, ..track.clone() }));
            }
            Some(Err(error)) => track.state = State::Failed(PermanentFailure::Invalid(error.to_string())),
            None if track.why == NotWrittenReason::Split => track.state = State::Failed(PermanentFailure::Moved),
            None => {}
        }
    }
    tracks.extend(further);
}

fn pieces(part: &Part, table: &Table, splits: u32, map: Partitioning) -> Result<Vec<Part>, SplitError> {
    let Some(key) = table.key() else {
        return Ok(vec![Part { partition: map.descendant(part.partition, splits, part.key.0 as u64), ..part.clone() }]);
    };
    let rows = batch::decode(part.data.clone(), &arrow_schema::of_table(table));
    let rows = rows.map_err(|error| ArrowError::ExternalError(error.into()))?;
    let piece = |(partition, members): (_, Vec<u32>)| {
        let rows = take_record_batch(&rows, &UInt32Array::from(members))?;
        Ok(Part { partition, rows: rows.num_rows() as u32, data: batch::encode(&rows)?, ..part.clone() })
    };
    by_key(&rows, table, key, map)?.into_iter().map(piece).collect()
}

/// Gives each of the caller's parts the outcome of all its pieces.
pub(super) fn merge(mut tracks: Vec<PendingPart>) -> Vec<PendingPart> {
    while let Some(piece) = tracks.pop_if(|last| last.piece_of.is_some()) {
        let Some(whole) = piece.piece_of.and_then(|position| tracks.get_mut(position)) else { continue };
        let may_be_written = [&*whole, &piece].iter().any(|it| it.may_be_written() || it.state == State::InFlight);
        whole.part.rows += piece.part.rows;
        match (&mut whole.state, piece.state) {
            (State::Written(first), State::Written(other)) => {
                first.duplicate &= other.duplicate;
                first.ignored += other.ignored;
            }
            // A refusal stands for the whole part: its sender undoes that, or sends it again under its key.
            (State::Failed(_), _) => {}
            (state, failed @ State::Failed(_)) => *state = failed,
            (state, _) if may_be_written => *state = State::InFlight,
            _ => {}
        }
    }
    tracks
}
