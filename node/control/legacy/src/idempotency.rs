//! Makes a statement write its rows only once under a client's idempotency key, although a query finds these rows.
//!
//! Rows that a client sends are the same at each attempt, so partitions recognise them by their key. A query may find
//! other rows the second time. So one partition, which is chosen by the key, remembers the statement's progress: that
//! it has begun, and then either that it is done, with the number of its rows, or that it wrote nothing and may begin
//! again. A repetition asks this partition first. If all rows fit into one log entry, the same entry also says that the
//! statement is done, so no crash can come between the two.

use std::num::NonZeroU32;
use std::time::Duration;

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::future::try_join;
use raftduck_cluster::route::{AppendError, Appended, Failure, Order, Part, PermanentFailure};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::hash::key_digest;
use raftduck_model::{BodyDigest, KeyDigest, Table};
use raftduck_query::error::internal;
use raftduck_query::{Execution, StatementError};
use raftduck_rows::{arrow_schema, batch};
use tokio::time::{Instant, sleep, timeout};

use crate::rows::partition_of_key;

/// A partition remembers a mark of 64 bits under each key. The lowest 32 bits are the number of rows, the next bit says
/// whether the statement is done, and the others identify the statement. Until it is done, a random number takes the
/// place of the number of rows. By this number, an attempt that got no answer can tell its own mark from another's.
/// If the rows are stored, the number identifies them, and all attempts have the same mark.
const ROWS_BITS: u32 = 32;
const DONE: u64 = 1 << ROWS_BITS;
/// How often a statement that wrote nothing may begin again under its key.
const MAX_RESTARTS: u32 = 32;
/// How long a failed statement tries to report that it wrote nothing, and how long an attempt waits for another.
const REPORT_TIME: Duration = Duration::from_secs(2);
/// How often an attempt checks whether another one has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A statement's progress under the client's key, as a partition remembers it. Without a key, nothing is remembered.
pub(crate) struct IdempotencyRecord<'a> {
    work: Execution<'a>,
    table: &'a Table,
    partitions: NonZeroU32,
    /// The number of earlier attempts that wrote nothing.
    failed_attempts: u32,
    /// The random number in this attempt's mark; none if the partition cannot have this mark.
    own_mark: Option<u64>,
}

/// The outcome of earlier attempts under the same key.
pub(crate) enum PriorAttempt {
    None,
    /// An attempt has begun, but has not reported its end.
    Begun,
    /// An attempt has begun, but the partition has forgotten it. Others may have forgotten which rows of it they have.
    Forgotten,
    /// An attempt has written this number of rows.
    Done(u64),
}

impl<'a> IdempotencyRecord<'a> {
    pub(crate) fn new(work: Execution<'a>, table: &'a Table, partitions: NonZeroU32) -> Self {
        Self { work, table, partitions, failed_attempts: 0, own_mark: None }
    }

    /// The same record, for the statement under another request.
    pub(crate) fn with(&self, work: Execution<'a>) -> Self {
        Self { work, ..*self }
    }

    /// Remembers a number of 32 bits under a name. Returns the first number that any attempt has noted.
    pub(crate) async fn note(&self, name: &str, number: u64) -> Result<u64, StatementError> {
        let Some(key) = self.work.asked.call.key.as_deref() else { return Ok(number) };
        let sent = self.send(self.derived_key(key, name), number.min(u32::MAX.into()), 0, self.no_rows()?).await;
        let Err(error) = sent else { return Ok(number) };
        let known = error.remembered().ok_or_else(|| WriteError::Unwritten(error.nothing_written()))?;
        Ok(rows_of(known.0))
    }

    pub(crate) async fn noted(&self, name: &str) -> Result<Option<u64>, StatementError> {
        let Some(key) = self.work.asked.call.key.as_deref() else { return Ok(None) };
        Ok(self.remembered(self.derived_key(key, name)).await?.map(rows_of))
    }

    /// Asks the partition for the outcome of earlier attempts.
    ///
    /// # Errors
    /// If the key belongs to another request, or if no leader answers.
    pub(crate) async fn prior_attempt(&mut self) -> Result<PriorAttempt, StatementError> {
        let Some(key) = self.work.asked.call.key.as_deref() else { return Ok(PriorAttempt::None) };
        loop {
            let (mark, end) =
                try_join(self.remembered(self.begun_key(key)), self.remembered(self.done_key(key))).await?;
            // A partition forgets the oldest keys first. After a long statement, it may remember only the end.
            if let Some(end) = end {
                return Ok(PriorAttempt::Done(rows_of(end)));
            }
            let mark = match mark {
                None if self.work.asked.call.cut_short && self.failed_attempts == 0 => {
                    return Ok(PriorAttempt::Forgotten);
                }
                None => return Ok(PriorAttempt::None),
                Some(mark) if mark & DONE != 0 => return Ok(PriorAttempt::Done(rows_of(mark))),
                Some(mark) => mark,
            };
            if self.failed_attempts >= MAX_RESTARTS
                || self.remembered(self.failed_key(key, rows_of(mark))).await?.is_none()
            {
                return Ok(PriorAttempt::Begun);
            }
            self.failed_attempts += 1;
        }
    }

    /// Checks that a statement whose rows are the same at each attempt may send them. The partitions recognise them
    /// while the key is remembered, whatever an earlier attempt has written.
    ///
    /// # Errors
    /// [`WriteError::Unfinished`] if an earlier attempt was cut short and is forgotten. There is also an error if no
    /// leader answers.
    pub(crate) async fn check_not_forgotten(&mut self) -> Result<(), StatementError> {
        match self.prior_attempt().await {
            Ok(PriorAttempt::Forgotten) => Err(WriteError::Unfinished.into()),
            // Rows register the key in another way than a statement that finds its rows.
            Ok(_) | Err(StatementError::Write(WriteError::KeyReused)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The number of rows that an earlier attempt wrote, for a statement that is refused now. A table that it names may
    /// have been dropped since then.
    ///
    /// # Errors
    /// Returns `error`, the reason for the refusal, if no earlier attempt has completed the statement.
    pub(crate) async fn rows_if_done(&mut self, error: StatementError) -> Result<u64, StatementError> {
        match self.prior_attempt().await? {
            PriorAttempt::Done(rows) => Ok(rows),
            PriorAttempt::Begun | PriorAttempt::Forgotten | PriorAttempt::None => Err(error),
        }
    }

    /// Marks the statement as begun. Only one attempt can do this, because another one would write other rows.
    ///
    /// # Errors
    /// [`WriteError::Unfinished`] if an earlier attempt has begun. There is also an error if the key belongs to another
    /// request, or if no leader answers. In all of these cases, the statement has written nothing.
    pub(crate) async fn begin(&mut self) -> Result<(), StatementError> {
        let own = u64::from(rand::random::<u32>());
        match self.mark_begun(own).await {
            Ok(Some(_)) => {
                self.own_mark = Some(own);
                Ok(())
            }
            Ok(None) => Err(WriteError::Unfinished.into()),
            Err(error) => {
                if matches!(error, StatementError::Write(WriteError::Unwritten(_))) {
                    // The partition may have the mark although it has not confirmed it. This attempt writes nothing, so
                    // it takes the mark back.
                    self.own_mark = Some(own);
                    self.mark_failed(&error).await;
                    self.own_mark = None;
                }
                Err(error)
            }
        }
    }

    /// Like [`IdempotencyRecord::begin`], for a statement that decides about each row independently. It may continue an
    /// earlier attempt, also while that one still runs. Returns whether there is such an attempt.
    ///
    /// # Errors
    /// If the key belongs to another request, or if no leader answers.
    pub(crate) async fn begin_or_resume(&self) -> Result<bool, StatementError> {
        // All attempts use the same mark, also those of older gateways.
        Ok(self.mark_begun(0).await?.is_none_or(|marked| marked.duplicate))
    }

    /// Like [`IdempotencyRecord::begin`], for stored rows, which `rows` identifies. Every attempt that writes the same
    /// rows may begin, also while another one runs. Returns whether one has begun before.
    ///
    /// # Errors
    /// [`WriteError::Unfinished`] if an attempt has begun to write other rows. Otherwise as for `begin`.
    pub(crate) async fn begin_stored(&self, rows: BodyDigest) -> Result<bool, StatementError> {
        let marked = self.mark_begun(rows_of(rows.0)).await?;
        marked.map(|marked| marked.duplicate).ok_or_else(|| WriteError::Unfinished.into())
    }

    /// Stores the mark of an attempt that begins. Returns none if the partition remembers another attempt's mark.
    async fn mark_begun(&self, attempt: u64) -> Result<Option<Appended>, StatementError> {
        let Some(key) = self.work.asked.call.key.as_deref() else { return Ok(Some(Appended::default())) };
        let error = match self.send(self.begun_key(key), attempt, 0, self.no_rows()?).await {
            Ok(marked) => return Ok(Some(marked)),
            Err(error) => error,
        };
        match error.remembered() {
            Some(known) if self.is_this_statement(known) => Ok(None),
            Some(_) => Err(WriteError::KeyReused.into()),
            None => Err(WriteError::Unwritten(error.nothing_written()).into()),
        }
    }

    /// Reports that the statement failed. If it certainly wrote nothing, it may begin again under its key.
    pub(crate) async fn mark_failed(&self, error: &StatementError) {
        let (Some(key), Some(own)) = (self.work.asked.call.key.as_deref(), self.own_mark) else { return };
        let may_have_rows = matches!(error, StatementError::Write(WriteError::Append { error, .. }) if error.may_have_rows())
            || matches!(error, StatementError::Write(WriteError::Interrupted { .. }));
        if let (false, Ok(no_rows)) = (may_have_rows, self.no_rows()) {
            // If no leader receives this, a repetition fails with the error that the statement was cut short.
            let _ = self.send_by(Instant::now() + REPORT_TIME, self.failed_key(key, own), 0, 0, no_rows).await;
        }
    }

    /// Writes all of the statement's rows in one log entry, which also marks the statement as done. If another attempt
    /// has already done that, writes nothing and returns that attempt's number of rows.
    ///
    /// # Errors
    /// If it is unknown whether the rows were written.
    pub(crate) async fn write_in_one_entry(&self, rows: u32, data: Bytes) -> Result<Option<u64>, StatementError> {
        let Some(key) = self.work.asked.call.key.as_deref() else { return Ok(None) };
        let error = match self.send(self.begun_key(key), DONE | u64::from(rows), rows, data).await {
            // Another attempt that found the same number of rows has the same mark.
            Ok(appended) => return Ok(appended.duplicate.then_some(rows.into())),
            Err(error) => error,
        };
        if !error.remembered().is_some_and(|known| self.is_this_statement(known)) {
            return Err(WriteError::Append { error, key: Some(key.to_owned()), created: false }.into());
        }
        // Another attempt runs at the same time. Its mark may still be on its way, or may only say that it has begun.
        match self.remembered(self.begun_key(key)).await? {
            Some(mark) if mark & DONE != 0 => Ok(Some(rows_of(mark))),
            _ => Err(WriteError::Unfinished.into()),
        }
    }

    /// Marks the statement as done with this number of rows. If another attempt has already done that, returns its
    /// number of rows. `is_repeatable` says whether a repetition under the key would find the changed rows.
    ///
    /// # Errors
    /// If no leader confirms it.
    pub(crate) async fn mark_done(&self, rows: u64, is_repeatable: bool) -> Result<Option<u64>, StatementError> {
        let Some(key) = self.work.asked.call.key.as_deref() else { return Ok(None) };
        let mark = DONE | rows.min(u32::MAX.into());
        let Err(error) = self.send(self.done_key(key), mark, 0, self.no_rows()?).await else { return Ok(None) };
        if let Some(known) = error.remembered() {
            return Ok(Some(rows_of(known.0)));
        }
        let failed = error.failed.into_keys().map(|partition| (partition, Failure::Unknown)).collect();
        let error = AppendError { failed, ..AppendError::default() };
        let key = is_repeatable.then(|| key.to_owned());
        Err(WriteError::Append { error, key, created: false }.into())
    }

    /// Waits for another attempt that may be about to end, and returns its number of rows. Returns none after
    /// [`REPORT_TIME`], or earlier if this attempt needs the time to report its own changes.
    pub(crate) async fn wait_for_other_attempt(&self) -> Option<u64> {
        let key = self.work.asked.call.key.as_deref()?;
        let ended = async {
            loop {
                if let Ok(Some(known)) = self.remembered(self.done_key(key)).await {
                    return rows_of(known);
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(REPORT_TIME.min(self.work.asked.time_left() / 2), ended).await.ok()
    }

    /// The mark that the partition remembers under one of the statement's keys.
    async fn remembered(&self, key: KeyDigest) -> Result<Option<u64>, StatementError> {
        let asked = self.work.asked.unless_cancelled(self.send(key, 0, 0, Bytes::new())).await?;
        let Err(error) = asked else { return Ok(None) };
        match error.remembered() {
            Some(known) if self.is_this_statement(known) => Ok(Some(known.0)),
            Some(_) => Err(WriteError::KeyReused.into()),
            None if error.failed.values().all(|why| *why == Failure::Final(PermanentFailure::KeyUnknown)) => Ok(None),
            None => Err(WriteError::Unwritten(error.nothing_written()).into()),
        }
    }

    /// Sends rows, possibly none, under one of the statement's keys. The partition remembers `mark` together with the
    /// bits that identify the statement.
    async fn send(&self, key: KeyDigest, mark: u64, rows: u32, data: Bytes) -> Result<Appended, AppendError> {
        self.send_by(self.work.asked.deadline, key, mark, rows, data).await
    }

    async fn send_by(
        &self,
        deadline: Instant,
        key: KeyDigest,
        mark: u64,
        rows: u32,
        data: Bytes,
    ) -> Result<Appended, AppendError> {
        let (partition, _) = partition_of_key(&self.work.asked.name, self.table, self.partitions);
        // Without data, this only asks for what is remembered.
        let digest = BodyDigest(if data.is_empty() { 0 } else { self.statement_bits() | mark });
        let part = Part { partition, key, digest, rows, data, gone: Bytes::new() };
        self.work.control.router.if_current(part.rows > 0).append(self.table, vec![part], Order::AtOnce, deadline).await
    }

    /// The key under which the partition remembers that the statement has begun. Rows that a client sends under its key
    /// use the same one, so a client's key belongs to one request, whatever its kind.
    fn begun_key(&self, key: &str) -> KeyDigest {
        match self.failed_attempts {
            0 => partition_of_key(key, self.table, self.partitions).1,
            _ => self.derived_key(key, "again"),
        }
    }

    fn done_key(&self, key: &str) -> KeyDigest {
        self.derived_key(key, "done")
    }

    /// The key under which the partition remembers that the attempt with this number wrote nothing.
    fn failed_key(&self, key: &str, attempt: u64) -> KeyDigest {
        self.derived_key(key, &format!("nothing {attempt} "))
    }

    /// A header cannot contain NUL, so no other request has such a key.
    fn derived_key(&self, key: &str, what: &str) -> KeyDigest {
        let attempt = if self.failed_attempts == 0 { String::new() } else { self.failed_attempts.to_string() };
        key_digest(self.table.id, &format!("{key}\0{what}{attempt}"))
    }

    fn no_rows(&self) -> Result<Bytes, StatementError> {
        batch::encode(&RecordBatch::new_empty(arrow_schema::of_table(self.table))).map_err(internal)
    }

    /// The bits that identify the statement. At least one of them is set.
    fn statement_bits(&self) -> u64 {
        let bits = ROWS_BITS + 1;
        (self.work.asked.digest().0 >> bits | 1) << bits
    }

    fn is_this_statement(&self, known: BodyDigest) -> bool {
        known.0 & !(DONE | u64::from(u32::MAX)) == self.statement_bits()
    }
}

fn rows_of(mark: u64) -> u64 {
    mark & u64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use raftduck_cluster::route::testkit::cluster;
    use raftduck_query::testkit::{call, request, table};
    use raftduck_query::{RequestContext, StatementRequest, Statements};

    use super::*;

    fn asked(cut_short: bool) -> StatementRequest {
        let call = RequestContext { key: Some("job-1".to_owned()), cut_short, ..call() };
        request("INSERT INTO t FROM s", call)
    }

    #[tokio::test]
    async fn an_interrupted_statement_does_not_begin_again_after_its_key_was_forgotten() {
        let cluster = cluster().await;
        let (control, statements) = (cluster.control(), Statements::default());
        let table = table();
        for cut_short in [false, true] {
            let asked = asked(cut_short);
            let work = Execution { statements: &statements, control: &control, asked: &asked };
            let mut record = IdempotencyRecord::new(work, &table, NonZeroU32::new(3).unwrap());
            assert_eq!(matches!(record.prior_attempt().await.unwrap(), PriorAttempt::Forgotten), cut_short);
            assert_eq!(record.check_not_forgotten().await.is_err(), cut_short);
        }
    }

    #[tokio::test]
    async fn the_slower_of_two_concurrent_attempts_learns_the_number_of_written_rows() {
        let cluster = cluster().await;
        let (control, statements, asked) = (cluster.control(), Statements::default(), asked(false));
        let table = table();
        let work = Execution { statements: &statements, control: &control, asked: &asked };
        let record = IdempotencyRecord::new(work, &table, NonZeroU32::new(3).unwrap());
        for (found, written_before) in [(3, None), (5, Some(3)), (3, Some(3))] {
            let written = record.write_in_one_entry(found, Bytes::from_static(b"rows")).await;
            assert_eq!(written.unwrap(), written_before);
        }
    }

    #[tokio::test]
    async fn a_statement_whose_end_is_not_confirmed_is_to_be_repeated_if_that_completes_it() {
        let cluster = cluster().await;
        let (control, statements, mut asked) = (cluster.control(), Statements::default(), asked(false));
        asked.deadline = Instant::now();
        let table = table();
        let work = Execution { statements: &statements, control: &control, asked: &asked };
        let record = IdempotencyRecord::new(work, &table, NonZeroU32::new(3).unwrap());
        for is_repeatable in [false, true] {
            let error = record.mark_done(5, is_repeatable).await.unwrap_err();
            let StatementError::Write(WriteError::Append { key, .. }) = error else { panic!("{error:?}") };
            assert_eq!(key.is_some(), is_repeatable);
        }
    }

    #[tokio::test]
    async fn a_completed_statement_does_not_begin_again_after_its_first_mark_was_forgotten() {
        let cluster = cluster().await;
        let (control, statements, asked) = (cluster.control(), Statements::default(), asked(false));
        let table = table();
        let work = Execution { statements: &statements, control: &control, asked: &asked };
        let mut record = IdempotencyRecord::new(work, &table, NonZeroU32::new(3).unwrap());
        record.begin().await.unwrap();
        assert_eq!(record.mark_done(5, false).await.unwrap(), None);
        let others = record.mark_done(0, false).await.unwrap();
        assert_eq!(others, Some(5), "another attempt gets the first one's number of rows");
        let begun_key = record.begun_key("job-1").0.to_le_bytes();
        cluster.truth.lock().written.retain(|(_, key), _| *key != begun_key);
        assert!(matches!(record.prior_attempt().await.unwrap(), PriorAttempt::Done(5)));
    }
}
