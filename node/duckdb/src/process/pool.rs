//! Keeps idle query processes for the next statements, because starting one takes longer than many statements.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{IdleProcess, ProcessAnswer, ProcessError, ProcessLimits, QueryProcess, program};

/// How long a process stays idle before it is ended. It takes about 30 MiB.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// Idle query processes. Cheap to clone.
#[derive(Clone)]
pub struct ProcessPool(Arc<Mutex<Pool>>);

struct Pool {
    capacity: usize,
    /// The idle processes, oldest first, with numbers that identify them.
    processes: Vec<(u64, IdleProcess)>,
    count: u64,
}

impl ProcessPool {
    /// Keeps up to `capacity` processes, and at least one.
    pub fn new(capacity: usize) -> Self {
        Self(Arc::new(Mutex::new(Pool { capacity: capacity.max(1), processes: Vec::new(), count: 0 })))
    }

    /// Returns an idle process with these limits, or starts a new one.
    pub async fn take(
        &self,
        limits: &ProcessLimits,
        sql: &str,
        max_rows: Option<u64>,
    ) -> Result<QueryProcess, ProcessError> {
        let waiting = {
            let processes = &mut self.0.lock().processes;
            let fits = |(_, process): &(u64, IdleProcess)| process.memory_bytes() == limits.memory_bytes;
            processes.iter().rposition(fits).map(|index| processes.remove(index))
        };
        if let Some((_, process)) = waiting
            && let Ok(process) = process.take(sql, max_rows, limits.time).await
        {
            return Ok(process);
        }
        // There was no idle process, or it has ended meanwhile.
        QueryProcess::spawn(&program(), limits.clone(), sql, max_rows).await
    }

    /// Returns the process of a completed answer to the pool, or a new one in its place.
    pub fn keep(&self, answer: ProcessAnswer, limits: ProcessLimits) {
        let (has_read_files, process) = (answer.has_read_files(), answer.into_idle());
        if process.is_none() && !has_read_files {
            return;
        }
        let pool = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            let ready = if let Some(process) = process { process.ready().await.ok() } else { None };
            let process = match ready {
                Some(process) if process.has_free_memory() && !process.is_demoted() => process,
                // If none can be started, the next statement reports the error.
                _ => match IdleProcess::start(&program(), limits).await {
                    Ok(process) => process,
                    Err(_) => return,
                },
            };
            let number = {
                let Some(pool) = pool.upgrade() else { return };
                let mut pool = pool.lock();
                if pool.processes.len() >= pool.capacity {
                    // The limits that were used last are the most likely to be needed again.
                    pool.processes.remove(0);
                }
                pool.count += 1;
                let number = pool.count;
                pool.processes.push((number, process));
                number
            };
            tokio::time::sleep(MAX_IDLE).await;
            if let Some(pool) = pool.upgrade() {
                pool.lock().processes.retain(|(other, _)| *other != number);
            }
        });
    }
}
