//! Threads for queries and exports.
//!
//! Starting or ending a thread maps and unmaps memory under the kernel's lock of the whole address space, which
//! heartbeats need too. So a thread runs one job after the other, and ends only if it was demoted.
//!
//! The thread that became idle last gets the next job. Allocators keep freed memory for each thread, and only briefly.
//! If threads took turns, each query would fault its pages in again.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{self, JoinHandle, Thread};
use std::time::Instant;

use parking_lot::Mutex;
use raftduck_duckdb::fault::panic_text;
use raftduck_duckdb::nice::{self, LONG_QUERY, Priority};
use rustix::process::Pid;

type Job = Box<dyn FnOnce() + Send>;
type Jobs = Arc<Mutex<Queue>>;

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Job>,
    /// The parked threads, the most recently used one last.
    idle: Vec<Thread>,
    is_closed: bool,
}

/// Threads that run jobs. They end when this is dropped and their current job is done.
pub(crate) struct ThreadPool(Jobs);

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
        let jobs = Jobs::default();
        (Self(Arc::clone(&jobs)), jobs)
    }

    /// Runs the job on one of the threads: at once if one is free, else when one becomes free.
    pub(crate) fn run(&self, job: impl FnOnce() + Send + 'static) {
        let mut queue = self.0.lock();
        queue.waiting.push_back(Box::new(job));
        let idle = queue.idle.pop();
        drop(queue);
        idle.iter().for_each(Thread::unpark);
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        let mut queue = self.0.lock();
        queue.is_closed = true;
        queue.idle.iter().for_each(Thread::unpark);
    }
}

/// Waits for a job. None once the pool is dropped and no job is left.
fn next_job(jobs: &Jobs) -> Option<Job> {
    let own = thread::current();
    loop {
        let mut queue = jobs.lock();
        // The reader of an earlier query may have woken this thread.
        queue.idle.retain(|other| other.id() != own.id());
        if !queue.waiting.is_empty() || queue.is_closed {
            return queue.waiting.pop_front();
        }
        queue.idle.push(own.clone());
        drop(queue);
        thread::park();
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
    while let Some(job) = next_job(jobs) {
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
    use std::sync::{Barrier, mpsc};

    use super::*;

    #[test]
    fn consecutive_jobs_share_a_thread_and_concurrent_ones_do_not() {
        let (pool, (sender, receiver)) = (ThreadPool::demoting("three", 3).unwrap(), mpsc::channel());
        let threads_of = |count| {
            while pool.0.lock().idle.len() < 3 {
                thread::yield_now();
            }
            let together = Arc::new(Barrier::new(count));
            for _ in 0..count {
                let (sender, together) = (sender.clone(), Arc::clone(&together));
                pool.run(move || {
                    together.wait();
                    sender.send(thread::current().id()).unwrap();
                });
            }
            (0..count).map(|_| receiver.recv_timeout(LONG_QUERY * 120).unwrap()).collect::<Vec<_>>()
        };
        // On a busy machine, a thread can be demoted and replaced in between.
        assert!((0..10).any(|_| threads_of(1) == threads_of(1)));
        assert_eq!(threads_of(3).len(), 3);
    }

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
