//! Limits the memory of answers that are held as a whole: long values that are read from stores, and complete answers
//! until the client has received them.
//!
//! This memory is separate from that of request bodies, so that slow readers do not block writes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::Caller;
use super::limits::CallerLimits;
use crate::problem::{Code, Problem};

/// Shorter answers are not counted. There are at most as many of them as connections.
pub const SHORT_BYTES: usize = 64 << 10;
/// How long a request waits for others to finish reading.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The free memory in bytes. Reads from stores have their own part, so they never wait for clients.
pub struct AnswerMemory {
    reading: Semaphore,
    pub leaving: LeavingAnswers,
    /// The size of each of the two parts.
    total: u32,
}

/// The memory for answers that clients have not received yet. Clones share it.
#[derive(Clone)]
pub struct LeavingAnswers {
    free: Arc<Semaphore>,
    /// What each caller's answers use.
    callers: Arc<CallerLimits>,
    total: u32,
}

/// Memory for an answer: a part of its caller's share, and of the whole.
pub type Reserved = (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit);

impl LeavingAnswers {
    /// Reserves memory for an answer. If there is not enough, this fails at once, because a waiting answer would take
    /// the memory anyway. Several answers for one token may use three quarters of it, so that some is left for others.
    pub fn reserve(&self, caller: Caller, bytes: usize) -> Result<Reserved, Problem> {
        let (permits, each) = (permits(bytes, self.total), self.total / 4 * 3);
        let busy = || Problem::busy("clients are taking too many long results");
        let own = match caller {
            Caller::Anonymous => None,
            caller => Some(self.callers.try_take(caller, each as usize, permits.min(each)).ok_or_else(busy)?),
        };
        Ok((own, self.free.clone().try_acquire_many_owned(permits).map_err(|_| busy())?))
    }
}

/// A request for more than the total gets all of it.
fn permits(bytes: usize, total: u32) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).min(total)
}

impl AnswerMemory {
    /// Each part gets an eighth of the memory for request bodies.
    pub fn new(bodies_bytes: usize) -> Self {
        let total = u32::try_from(bodies_bytes / 8).unwrap_or(u32::MAX);
        let free = || Semaphore::new(total as usize);
        Self {
            reading: free(),
            leaving: LeavingAnswers { free: Arc::new(free()), callers: Arc::default(), total },
            total,
        }
    }

    /// The memory that reads from stores have in all, in bytes.
    pub fn most_for_reads(&self) -> usize {
        self.total as usize
    }

    /// Reads up to `bytes` from stores. If memory is short, `ask` is first called with a limit for the answer's size,
    /// and only an answer that exceeds it waits for memory. So requests to a partition that is down take none.
    pub async fn read<T, F>(&self, bytes: usize, ask: impl Fn(Option<usize>) -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let _reserved = match self.try_reserve(bytes) {
            Some(reserved) => reserved,
            None => match ask(Some(SHORT_BYTES)).await {
                Err(problem) if problem.code() == Code::TooLarge => self.reserve_for_read(bytes).await?,
                short => return short,
            },
        };
        ask(None).await
    }

    /// Reserves memory for reading from stores, if half of the total stays free. That half is for requests that are
    /// known to need it.
    pub fn try_reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let permits = permits(bytes, self.total);
        if self.reading.available_permits() < permits as usize + self.total as usize / 2 {
            return None;
        }
        self.reading.try_acquire_many(permits).ok()
    }

    /// Waits for memory to read this much from stores, and reserves it until the permit is dropped.
    pub async fn reserve_for_read(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Problem> {
        let reserved = timeout(MAX_WAIT, self.reading.acquire_many(permits(bytes, self.total))).await;
        reserved.ok().and_then(Result::ok).ok_or_else(|| Problem::busy("too many long values are being read"))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::problem::Code;

    #[tokio::test]
    async fn half_of_the_memory_is_for_reads_that_wait() {
        let answers = AnswerMemory::new(8_000);
        let _reserved = answers.try_reserve(500).unwrap();
        assert!(answers.try_reserve(1).is_none());
        let _rest = answers.reserve_for_read(500).await.unwrap();
        assert!(answers.reserve_for_read(1).now_or_never().is_none());
        answers.reading.close();
        assert_eq!(answers.reserve_for_read(1).await.unwrap_err().code(), Code::Busy);
    }
}
