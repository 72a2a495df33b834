//! Threads for queries and exports.
//!
//! Starting or ending a thread maps and unmaps memory under the kernel's lock of the whole address space, which
//! heartbeats need too. So a thread runs one job after the other, and ends only if it was demoted.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use parking_lot::Mutex;
use rustix::process::Pid;

use crate::fault::panic_text;
use crate::nice::{self, LONG_QUERY, Priority};

type Job = Box<dyn FnOnce() + Send>;
type Jobs = Arc<Mutex<mpsc::Receiver<Job>>>;

/// Threads that run jobs. They end when this is dropped and their current job is done.
pub(crate) struct ThreadPool(mpsc::Sender<Job>);

impl ThreadPool {
    /// One thread of this priority.
    pub(crate) fn single(name: &str, priority: Priority) -> io::Result<Self> {
        let (pool, jobs) = Self::without_threads();
        Worker::start(name, &jobs)?;
        pool.run(move || nice::lower_this_thread(priority));
        Ok(pool)
    }

    /// Threads of normal priority. One whose job takes long is demoted and replaced, so the caller has to limit the
    /// number of jobs.
    pub(crate) fn demoting(name: &'static str, threads: usize) -> io::Result<Self> {
        let (pool, jobs) = Self::without_threads();
        let workers = (0..threads).map(|_| Worker::start(name, &jobs)).collect::<io::Result<_>>()?;
        thread::Builder::new().name(format!("{name}-demote")).spawn(move || supervise(name, &jobs, workers))?;
        Ok(pool)
    }

    fn without_threads() -> (Self, Jobs) {
        let (sender, receiver) = mpsc::channel();
        (Self(sender), Arc::new(Mutex::new(receiver)))
    }

    /// Runs the job on one of the threads: at once if one is free, else when one becomes free.
    pub(crate) fn run(&self, job: impl FnOnce() + Send + 'static) {
        // Sending cannot fail, since the threads outlive this value.
        let _ = self.0.send(Box::new(job));
    }
}

#[derive(Clone, Copy)]
enum State {
    Idle,
    Busy { thread: Pid, since: Instant },
    Demoted,
}

struct Worker {
    state: Arc<Mutex<State>>,
    handle: JoinHandle<()>,
}

impl Worker {
    fn start(name: &str, jobs: &Jobs) -> io::Result<Self> {
        let state = Arc::new(Mutex::new(State::Idle));
        let (jobs, own) = (Arc::clone(jobs), Arc::clone(&state));
        Ok(Self { state, handle: nice::spawn_for_statements(name, move || work(&jobs, &own))? })
    }

    /// Demotes it if its job takes long, and returns its successor. If none can be started, it stays as it is.
    fn demote_if_long(&self, name: &str, jobs: &Jobs) -> Option<Self> {
        let mut state = self.state.lock();
        match *state {
            State::Busy { thread, since } if since.elapsed() >= LONG_QUERY => {
                let successor = Self::start(name, jobs).ok()?;
                nice::demote_thread(thread);
                *state = State::Demoted;
                Some(successor)
            }
            _ => None,
        }
    }
}

/// Successors start from this thread, since they inherit its priority.
fn supervise(name: &str, jobs: &Jobs, mut workers: Vec<Worker>) {
    while !workers.is_empty() {
        thread::sleep(LONG_QUERY / 4);
        let successors: Vec<_> = workers.iter().filter_map(|worker| worker.demote_if_long(name, jobs)).collect();
        workers.retain(|worker| !worker.handle.is_finished());
        workers.extend(successors);
    }
}

fn work(jobs: &Jobs, state: &Mutex<State>) {
    let thread = nice::this_thread();
    loop {
        let job = jobs.lock().recv();
        let Ok(job) = job else { return };
        if let Some(thread) = thread {
            *state.lock() = State::Busy { thread, since: Instant::now() };
        }
        // The thread survives a panic, or later jobs would wait for it for ever.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(job)) {
            tracing::error!(message = panic_text(&*panic), "a query or an export ended by a panic, which is a bug");
        }
        if let State::Demoted = std::mem::replace(&mut *state.lock(), State::Idle) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn a_long_job_is_demoted_and_the_next_one_is_not() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let (pool, (sender, receiver)) = (ThreadPool::demoting("one", 1).unwrap(), mpsc::channel());
        for _ in 0..2 {
            let sender = sender.clone();
            pool.run(move || {
                let first = niceness();
                while niceness() < Priority::Demoted as i32 {
                    thread::sleep(LONG_QUERY / 20);
                }
                sender.send(first).unwrap();
            });
            assert_eq!(receiver.recv_timeout(LONG_QUERY * 120), Ok(niceness()));
        }
    }

    #[test]
    fn a_panic_costs_no_thread() {
        let pool = ThreadPool::single("one", Priority::Engine).unwrap();
        pool.run(|| panic!("on purpose"));
        let (sender, receiver) = mpsc::channel();
        pool.run(move || sender.send(7).unwrap());
        assert_eq!(receiver.recv(), Ok(7));
    }
}
