//! A fixed pool of threads for queries and exports. The threads live as long as the store, and have a low priority.
//!
//! Starting or ending a thread maps and unmaps memory under the kernel's lock of the whole address space. On a busy
//! machine, a thread of low priority can be descheduled for seconds while it holds that lock. Everything else that
//! needs the lock then waits, including heartbeats.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};

use parking_lot::Mutex;

use crate::fault::panic_text;
use crate::nice::{self, Priority};

type Job = Box<dyn FnOnce() + Send>;

/// Threads that run jobs. They end when this is dropped and their current job is done.
pub(crate) struct ThreadPool(mpsc::Sender<Job>);

impl ThreadPool {
    pub(crate) fn start(name: &str, priority: Priority, threads: usize) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel::<Job>();
        let receiver = Arc::new(Mutex::new(receiver));
        for _ in 0..threads {
            let receiver = Arc::clone(&receiver);
            nice::spawn_for_statements(name, priority, move || work(&receiver))?;
        }
        Ok(Self(sender))
    }

    /// Runs the job on one of the threads: at once if one is free, else when one becomes free.
    pub(crate) fn run(&self, job: impl FnOnce() + Send + 'static) {
        // Sending cannot fail, since the threads outlive this value.
        let _ = self.0.send(Box::new(job));
    }
}

fn work(jobs: &Mutex<mpsc::Receiver<Job>>) {
    loop {
        let job = jobs.lock().recv();
        let Ok(job) = job else { return };
        // The thread survives a panic, or later jobs would wait for it for ever.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(job)) {
            tracing::error!(message = panic_text(&*panic), "a query or an export ended by a panic, which is a bug");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_costs_no_thread() {
        let pool = ThreadPool::start("one", Priority::Lowest, 1).unwrap();
        pool.run(|| panic!("on purpose"));
        let (sender, receiver) = mpsc::channel();
        pool.run(move || sender.send(7).unwrap());
        assert_eq!(receiver.recv(), Ok(7));
    }
}
