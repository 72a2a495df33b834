//! Adds payloads and results to the jobs in a reply.

use bytes::Bytes;
use raftduck_jobs::Record;
use raftduck_wire::http::JobInfo;
use serde_json::value::RawValue;
use tokio::sync::OwnedSemaphorePermit;

use super::{JobDetail, QueueManager, REPLY_BYTES};
use crate::admission::permits;

/// Replies up to this size need no permit, so that small jobs do not wait for large ones of other partitions.
const SMALL: usize = 16 << 10;

impl QueueManager {
    /// Adds the payloads and results, which the queues in memory do not hold. A large reply first waits for a permit,
    /// which others hold only until they are sent.
    pub(super) async fn fill(
        &mut self,
        queue: &str,
        jobs: &mut [JobInfo],
        detail: JobDetail,
    ) -> Option<OwnedSemaphorePermit> {
        // These share memory with the partition's keys. Nothing is copied yet.
        let texts: Vec<_> = jobs.iter().map(|job| self.texts(queue, job, detail)).collect();
        let errors = jobs.iter().flat_map(|job| &job.failures).map(|failure| failure.error.len());
        let long: usize = texts.iter().flatten().flatten().map(Bytes::len).chain(errors).sum();
        // The other fields of a job take about a KiB.
        let room = match long + (jobs.len() << 10) {
            ..=SMALL => None,
            bytes => self.context.reply_budget.clone().acquire_many_owned(permits(bytes.min(REPLY_BYTES))).await.ok(),
        };
        let json = |text: Bytes| RawValue::from_string(String::from_utf8(text.into()).ok()?).ok();
        for (job, [payload, result]) in jobs.iter_mut().zip(texts) {
            (job.payload, job.result) = (payload.and_then(json), result.and_then(json));
        }
        room
    }

    /// A job's payload and result. Lists have neither.
    fn texts(&self, queue: &str, job: &JobInfo, detail: JobDetail) -> [Option<Bytes>; 2] {
        let (Ok(id), JobDetail::Whole | JobDetail::Leased) = (job.id.parse(), detail) else { return [None, None] };
        [Record::Payload(id), Record::Result(id)].map(|record| self.value(&record.key(queue)))
    }
}
