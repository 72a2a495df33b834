//! Some rows of a file, few enough for one request. Refused rows can be removed from them.

use std::collections::{HashMap, HashSet};

use arrow::array::RecordBatch;
use arrow::compute::filter_record_batch;
use raftduck_formats::{Format, Records, TextFormat};
use raftduck_wire::client;
use raftduck_wire::http::Problem;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

/// The rows of one request, in the file's format.
#[derive(Clone, Debug)]
pub(super) enum Chunk {
    Text(Records),
    /// `first` is the number of its first row in the file, from 0.
    Batch {
        batch: RecordBatch,
        first: u64,
    },
}

impl Chunk {
    pub(super) fn body(&self) -> anyhow::Result<client::Rows> {
        let (format, body) = match self {
            Self::Text(records) => records.body(),
            Self::Batch { batch, .. } => (Format::Arrow, raftduck_terminal::encode_ipc(batch)?),
        };
        Ok(client::Rows { body, content_type: format.media_type() })
    }

    /// The chunk's idempotency key within `load`. It is derived from the first row, and from how many chunks before it
    /// began with an equal row, which `seen_rows` counts. If other rows of the chunk have changed since the last load,
    /// the server refuses the key, so no row is written twice.
    pub(super) fn key(&self, load: &str, seen_rows: &mut HashMap<u128, u64>) -> anyhow::Result<String> {
        let first = match self {
            Self::Text(records) => records.identifying_record(),
            Self::Batch { batch, first } => {
                let row = Self::Batch { batch: batch.slice(0, batch.num_rows().min(1)), first: *first };
                row.body()?.body
            }
        };
        // The last row of a growing file may have had no line end when it was loaded before.
        let first = first.trim_ascii_end();
        let occurrences = seen_rows.entry(xxh3_128(first)).or_default();
        let mut hash = Xxh3Default::new();
        hash.update(&(load.len() as u64).to_le_bytes());
        hash.update(load.as_bytes());
        hash.update(&occurrences.to_le_bytes());
        hash.update(first);
        *occurrences += 1;
        Ok(format!("load-{:032x}", hash.digest128()))
    }

    /// Splits the chunk into refused rows and all others. None if the server names no row of this chunk. If some rows
    /// are not UTF-8, the server has refused these and read no others. An older gateway never names more than one row.
    pub(super) fn without(&self, refused: &Problem) -> Option<(Self, Self)> {
        let rows: HashSet<u64> = refused.row.iter().chain(&refused.refused_rows).copied().collect();
        match self {
            // The server counts the rows within this single line.
            Self::Text(records) if records.text == TextFormat::Answer => None,
            Self::Text(records) => {
                let is_text = !refused.detail.contains("is not UTF-8") || std::str::from_utf8(&records.data).is_ok();
                let (mut bad, mut others) = (Vec::new(), Vec::new());
                let (mut first, mut end) = (None, 0);
                for (row, place) in (1..).zip(records.record_ranges()) {
                    let record = records.data.get(place.clone())?;
                    let is_bad = if is_text { rows.contains(&row) } else { std::str::from_utf8(record).is_err() };
                    if is_bad {
                        first.get_or_insert(place.start);
                        bad.extend_from_slice(record);
                        others.extend_from_slice(records.data.get(end..place.start)?);
                        end = place.end;
                    }
                }
                others.extend_from_slice(records.data.get(end..)?);
                let line = records.slice(first?..records.data.len()).line;
                let with = |data: Vec<u8>, line| Self::Text(Records { data: data.into(), line, ..records.clone() });
                Some((with(bad, line), with(others, records.line)))
            }
            Self::Batch { batch, first } => {
                let numbers = 1..=batch.num_rows() as u64;
                let before = numbers.clone().position(|row| rows.contains(&row))?;
                let only = |bad: bool| {
                    let chosen: Vec<bool> = numbers.clone().map(|row| rows.contains(&row) == bad).collect();
                    filter_record_batch(batch, &chosen.into()).ok()
                };
                let bad = Self::Batch { batch: only(true)?, first: first + before as u64 };
                Some((bad, Self::Batch { batch: only(false)?, first: *first }))
            }
        }
    }

    pub(super) fn count(&self) -> u64 {
        match self {
            Self::Text(records) => records.record_ranges().count() as u64,
            Self::Batch { batch, .. } => batch.num_rows() as u64,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Text(records) => records.record_ranges().next().is_none(),
            Self::Batch { batch, .. } => batch.num_rows() == 0,
        }
    }

    /// The position of the first row in the file, for people.
    pub(super) fn place(&self) -> String {
        match self {
            Self::Text(records) => records.place(1),
            Self::Batch { first, .. } => format!("row {}", first + 1),
        }
    }

    /// The rows as text that can be corrected and loaded: in the file's format, or as NDJSON.
    pub(super) fn to_text(&self) -> anyhow::Result<Vec<u8>> {
        match self {
            Self::Text(records) => {
                let mut text = records.data.to_vec();
                if !text.ends_with(b"\n") {
                    text.push(b'\n');
                }
                Ok(text)
            }
            Self::Batch { batch, .. } => Ok(raftduck_formats::render::ndjson(batch)?),
        }
    }

    /// The header of a file with such rows.
    pub(super) fn header(&self) -> &[u8] {
        match self {
            Self::Text(records) => &records.header,
            Self::Batch { .. } => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, BooleanArray, StringArray};

    use super::*;

    fn refused(rows: &[u64]) -> Problem {
        Problem { row: rows.first().copied(), refused_rows: rows.to_vec(), ..Problem::default() }
    }

    fn text(data: &'static [u8]) -> Chunk {
        Chunk::Text(Records {
            text: TextFormat::Csv(raftduck_formats::Syntax::standard(b',')),
            has_one_column: false,
            skips_headers: true,
            header: "n,name\n".into(),
            data: data.into(),
            line: 2,
        })
    }

    #[test]
    fn all_refused_rows_are_taken_out_at_once() {
        let chunk = text(b"1,a\n\n2,b\n3,c\n4,d");
        let (bad, others) = chunk.without(&refused(&[2, 4])).unwrap();
        assert_eq!(bad.to_text().unwrap(), b"2,b\n4,d\n");
        assert_eq!((bad.count(), bad.place()), (2, "line 4".to_owned()));
        assert_eq!(others.body().unwrap().body, "n,name\n1,a\n\n3,c\n");
        assert!(others.without(&refused(&[3])).is_none());
    }

    #[test]
    fn a_repeated_header_has_no_row_number() {
        let (bad, _) = text(b"1,a\n\xef\xbb\xbf\"n\",\"name\"\r\nx,b\n").without(&refused(&[2])).unwrap();
        assert_eq!((bad.to_text().unwrap(), bad.place()), (b"x,b\n".to_vec(), "line 4".to_owned()));
    }

    #[test]
    fn where_rows_are_not_text_only_those_are_taken_out() {
        let problem = Problem { detail: "row 1: the body is not UTF-8".to_owned(), ..refused(&[1]) };
        let (bad, others) = text(b"1,a\n2,M\xfcller\n3,c\n4,M\xf6ller\n").without(&problem).unwrap();
        assert_eq!(bad.to_text().unwrap(), b"2,M\xfcller\n4,M\xf6ller\n");
        assert_eq!(others.body().unwrap().body, "n,name\n1,a\n3,c\n");
    }

    /// A chunk's key belongs to one body, and the load may be repeated through a gateway that names only one row at a
    /// time.
    #[test]
    fn what_is_left_of_a_piece_is_the_same_however_its_rows_were_taken_out() {
        let names: ArrayRef = Arc::new(StringArray::from(vec![Some("a"), None, Some("c"), Some("d")]));
        let flags: ArrayRef = Arc::new(BooleanArray::from(vec![true, false, true, true]));
        let batch = RecordBatch::try_from_iter_with_nullable([("name", names, true), ("flag", flags, true)]).unwrap();
        for chunk in [text(b"1,a\n2,b\n3,c\n4,d\n"), Chunk::Batch { batch, first: 7 }] {
            let (bad, at_once) = chunk.without(&refused(&[2, 3])).unwrap();
            let (_, first) = chunk.without(&refused(&[2])).unwrap();
            let (_, one_by_one) = first.without(&refused(&[2])).unwrap();
            assert_eq!((bad.count(), at_once.count()), (2, 2));
            assert_eq!(at_once.body().unwrap().body, one_by_one.body().unwrap().body);
        }
    }
}
