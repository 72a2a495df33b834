//! Counts what became of the rows that a gateway has accepted.

use anyhow::ensure;
use raftduck_wire::http::{EarlierRows, RowsAnswer};

use crate::client::shell::rows;

#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    /// Rows that this load has written, by any of its attempts.
    pub written: u64,
    /// Rows that an earlier load wrote, and that the table has.
    present: u64,
    /// Rows that an earlier load wrote, and that were deleted or changed since.
    missing: u64,
    /// Duplicates of which a gateway of an earlier release says no more.
    unverified: u64,
}

impl Tally {
    pub(super) fn add(&mut self, answer: &RowsAnswer) -> &Self {
        match answer.earlier {
            Some(EarlierRows { rows, missing }) => {
                self.written += answer.rows.saturating_sub(rows);
                self.present += rows.saturating_sub(missing);
                self.missing += missing;
            }
            None if answer.duplicate => self.unverified += answer.rows,
            None => self.written += answer.rows,
        }
        self
    }

    pub(super) fn accepted(&self) -> u64 {
        self.written + self.present + self.missing + self.unverified
    }

    /// Tells people of the rows that were skipped.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let reasons = [
            (self.present, "an earlier load wrote them, and the table has them"),
            (self.unverified, "an earlier load or attempt wrote them; if they were deleted since, set another --load"),
        ];
        let skipped = reasons.into_iter().filter(|(count, _)| *count > 0);
        skipped.map(|(count, why)| format!("{} not written again: {why}", rows(count)))
    }

    /// Fails if the table lacks rows of the files. Only the user knows whether it should have them.
    pub(super) fn check_complete(&self) -> anyhow::Result<()> {
        ensure!(
            self.missing == 0,
            "the table lacks {} that an earlier load wrote: deleted or changed since, and not written again. To load all \
             rows anew, empty the table and repeat the command, or delete the rest of them and set another --load",
            rows(self.missing)
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn tally(answers: &[(u64, bool, Value)]) -> Tally {
        let mut tally = Tally::default();
        for (rows, duplicate, earlier) in answers {
            let answer =
                json!({"table": "t", "rows": rows, "duplicate": duplicate, "earlier": earlier, "elapsed_ms": 1});
            tally.add(&serde_json::from_value(answer).unwrap());
        }
        tally
    }

    #[test]
    fn only_the_earlier_rows_of_a_completed_chunk_count_as_skipped() {
        let tally =
            tally(&[(10, true, json!({"rows": 4, "missing": 0})), (5, false, json!({"rows": 0, "missing": 0}))]);
        assert_eq!((tally.written, tally.accepted()), (11, 15));
        assert!(tally.notes().eq(["4 rows not written again: an earlier load wrote them, and the table has them"]));
        assert!(tally.check_complete().is_ok());
    }

    #[test]
    fn missing_rows_fail_the_load() {
        let error = tally(&[(10, true, json!({"rows": 10, "missing": 3}))]).check_complete().unwrap_err();
        assert!(error.to_string().starts_with("the table lacks 3 rows"), "{error}");
    }

    #[test]
    fn duplicates_of_an_older_gateway_are_not_said_to_be_in_the_table() {
        let tally = tally(&[(10, true, Value::Null), (5, false, Value::Null)]);
        assert_eq!((tally.written, tally.present, tally.unverified), (5, 0, 10));
    }
}
