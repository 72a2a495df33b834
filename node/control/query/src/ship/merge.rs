//! Merges the sorted answers of stores into one result. The last column of each has the keys, which compare as bytes.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use arrow::array::{Array, AsArray, BinaryArray, RecordBatch};
use arrow::compute::interleave;
use arrow::datatypes::{Field, Schema, SchemaRef};
use futures::{StreamExt, stream};
use raftduck_request::answer::{ResultError, ResultItem, ResultStream};
use raftduck_sql::Merge;

use crate::StatementError;

/// Returns the schema and the rows of the result, which ends after `max_rows`.
pub(super) fn merge(
    answers: Vec<(SchemaRef, ResultStream)>,
    merge: &Merge,
    max_rows: Option<u64>,
) -> Result<(SchemaRef, ResultStream), StatementError> {
    let sent = answers.first().map(|(schema, _)| schema.clone());
    let sent = sent.filter(|sent| answers.iter().all(|(schema, _)| schema == sent));
    let sent = sent.ok_or_else(|| StatementError::Internal("stores return columns of different types".to_owned()))?;
    let fields = sent.fields().iter().zip(&merge.names).map(|(field, name)| Field::clone(field).with_name(name));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let cursor = |(schema, pieces)| Cursor {
        pieces,
        rows: RecordBatch::new_empty(schema),
        keys: BinaryArray::new_null(0),
        next: 0,
        batches: 0,
    };
    let merger = Merger {
        cursors: answers.into_iter().map(cursor).collect(),
        schema: schema.clone(),
        offset: merge.offset,
        count: merge.count.unwrap_or(usize::MAX),
        wanted: max_rows.and_then(|rows| usize::try_from(rows).ok()).unwrap_or(usize::MAX),
    };
    let pieces = stream::unfold(Some(merger), |merger| async move {
        let mut merger = merger?;
        let next = merger.next().await;
        let goes_on = matches!(next, Ok(ResultItem::Rows(_)));
        Some((next, goes_on.then_some(merger)))
    });
    Ok((schema, pieces.boxed()))
}

/// A position in one answer.
struct Cursor {
    pieces: ResultStream,
    rows: RecordBatch,
    keys: BinaryArray,
    next: usize,
    /// The number of batches that were read.
    batches: usize,
}

impl Cursor {
    /// Reads on until there is a next row. Returns false at the end of the answer.
    async fn fill(&mut self) -> Result<bool, ResultError> {
        let lost = |why: &str| ResultError::Lost(why.to_owned());
        while self.next == self.keys.len() {
            match self.pieces.next().await.ok_or_else(|| lost("the result is cut off"))?? {
                ResultItem::End { .. } => return Ok(false),
                ResultItem::Rows(rows) => {
                    let keys = rows.columns().last().and_then(|keys| keys.as_binary_opt());
                    self.keys = keys.ok_or_else(|| lost("a store sent rows without keys"))?.clone();
                    (self.rows, self.next, self.batches) = (rows, 0, self.batches + 1);
                }
            }
        }
        Ok(true)
    }
}

struct Merger {
    /// Of the answers that have not ended.
    cursors: Vec<Cursor>,
    schema: SchemaRef,
    /// What is left of the OFFSET, of the LIMIT, and of the rows that the caller accepts.
    offset: usize,
    count: usize,
    wanted: usize,
}

impl Merger {
    async fn next(&mut self) -> Result<ResultItem, ResultError> {
        loop {
            for mut cursor in std::mem::take(&mut self.cursors) {
                if self.count > 0 && cursor.fill().await? {
                    self.cursors.push(cursor);
                }
            }
            if self.cursors.is_empty() || self.wanted == 0 {
                return Ok(ResultItem::End { truncated: !self.cursors.is_empty() });
            }
            if self.offset > 0 {
                self.offset -= self.take(self.offset).len();
                continue;
            }
            let places = self.take(self.count.min(self.wanted));
            (self.count, self.wanted) = (self.count - places.len(), self.wanted - places.len());
            let columns = (0..self.schema.fields().len()).map(|column| {
                let values = self.cursors.iter().filter_map(|cursor| Some(cursor.rows.columns().get(column)?.as_ref()));
                interleave(&values.collect::<Vec<_>>(), &places)
            });
            let rows = columns.collect::<Result<_, _>>().and_then(|all| RecordBatch::try_new(self.schema.clone(), all));
            return rows.map(ResultItem::Rows).map_err(|error| ResultError::Resources(error.to_string()));
        }
    }

    /// Advances by up to `most` rows, until a cursor needs a new batch. Returns each row's cursor and place there.
    fn take(&mut self, most: usize) -> Vec<(usize, usize)> {
        // A merged batch is about as large as the stores' are.
        let most = self.cursors.iter().map(|cursor| cursor.keys.len()).max().unwrap_or(0).min(most);
        // Of equal keys, the answer that was read least goes first, since a busy store ends one that stays unread.
        let heads = self.cursors.iter().enumerate();
        let heads = heads.map(|(at, it)| Reverse((it.keys.value(it.next), it.batches, at, it.next)));
        let (mut heads, mut places) = (heads.collect::<BinaryHeap<_>>(), Vec::with_capacity(most));
        while places.len() < most
            && let Some(mut head) = heads.peek_mut()
        {
            let Reverse((key, _, at, row)) = &mut *head;
            places.push((*at, *row));
            *row += 1;
            let Some(cursor) = self.cursors.get(*at).filter(|cursor| *row < cursor.keys.len()) else { break };
            *key = cursor.keys.value(*row);
        }
        for (at, _) in &places {
            if let Some(cursor) = self.cursors.get_mut(*at) {
                cursor.next += 1;
            }
        }
        places
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::ArrayRef;

    use super::*;

    /// An answer with a row for each letter, and a batch for each word. After a `!`, it breaks off.
    fn answer(words: &str) -> (SchemaRef, ResultStream) {
        let rows = |word: &str| {
            let keys: ArrayRef = Arc::new(BinaryArray::from_iter_values(word.as_bytes().chunks(1)));
            RecordBatch::try_from_iter([("c0", keys.clone()), ("sort_key", keys)]).unwrap()
        };
        let end = (!words.ends_with('!')).then_some(ResultItem::End { truncated: false });
        let pieces = words.trim_end_matches('!').split(' ').map(|word| ResultItem::Rows(rows(word))).chain(end);
        (rows("").schema(), stream::iter(pieces.map(Ok).collect::<Vec<_>>()).boxed())
    }

    /// The merged letters, and how the result ends.
    async fn merged(answers: [&str; 3], offset: usize, count: Option<usize>, max_rows: Option<u64>) -> String {
        let how = Merge { query: String::new(), names: vec!["letter".to_owned()], offset, count };
        let (_, pieces) = merge(answers.map(answer).into(), &how, max_rows).unwrap();
        let text = |piece| match piece {
            Ok(ResultItem::Rows(rows)) => String::from_utf8_lossy(rows["letter"].as_binary::<i32>().values()).into(),
            Ok(ResultItem::End { truncated }) => if truncated { "…" } else { "." }.to_owned(),
            Err(_) => "!".to_owned(),
        };
        pieces.map(text).collect().await
    }

    #[tokio::test]
    async fn the_result_ends_at_its_limit_or_is_truncated_at_the_callers() {
        for (offset, count, max_rows, expected) in [
            (0, None, None, "abccdefg."),
            (3, Some(4), None, "cdef."),
            (3, Some(4), Some(4), "cdef."),
            (3, Some(4), Some(3), "cde…"),
            (0, None, Some(8), "abccdefg."),
            (0, Some(8), Some(7), "abccdef…"),
            (9, None, Some(1), "."),
            (2, Some(0), None, "."),
        ] {
            assert_eq!(merged(["ac  fg", "", "b cde"], offset, count, max_rows).await, expected);
        }
    }

    #[tokio::test]
    async fn no_row_follows_the_last_one_of_an_answer_that_breaks_off() {
        assert_eq!(merged(["ad", "bc!", "e"], 0, None, None).await, "abc!");
    }
}
