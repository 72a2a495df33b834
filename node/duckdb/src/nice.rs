//! Thread priorities: keep CPU time for the log and for the apply thread.
//!
//! A lower priority also ranks a thread below every other program of the machine. So a query begins at the normal one,
//! and is demoted once it has proved to be long. Only a privileged process can raise a priority again, so a demoted
//! thread or process is replaced after its query.

use std::cell::Cell;
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Pid, getpriority_process, setpriority_pgrp, setpriority_process};

/// A query that has run for this long is demoted.
pub const LONG_QUERY: Duration = Duration::from_millis(500);

/// A thread's niceness, as in `nice(1)`: a higher value gets a smaller share of a busy processor.
#[derive(Debug, Clone, Copy)]
pub enum Priority {
    /// A third of the normal share, for work that short queries and writers wait for: DuckDB's own threads, which take
    /// part in every query and checkpoint, exporting a partition, and compaction.
    Engine = 5,
    /// A ninth of the normal share, for long queries. With less, a thread that is descheduled while it holds the
    /// kernel's address-space lock delays heartbeats for long enough to cause elections.
    Demoted = 10,
}

/// Lowers the priority of the calling thread, and of all threads that it starts later, for good.
///
/// If the system does not support that or refuses it, the priority stays as it was. Then work is slower under load, but
/// still correct.
pub fn lower_this_thread(priority: Priority) {
    // On Linux, `setpriority` without a process id changes the calling thread. Elsewhere, it changes the whole process.
    if cfg!(target_os = "linux")
        && let Err(error) = setpriority_process(None, priority as i32)
    {
        tracing::warn!(%error, "queries keep the normal priority and may delay writes");
    }
}

/// The calling thread, on systems where each has a priority of its own.
pub fn this_thread() -> Option<Pid> {
    #[cfg(target_os = "linux")]
    return Some(rustix::thread::gettid());
    #[cfg(not(target_os = "linux"))]
    None
}

pub fn demote_thread(thread: Pid) {
    // This fails if its priority is lower already.
    let _ = setpriority_process(Some(thread), Priority::Demoted as i32);
}

/// Demotes all threads of this process, which has to lead its process group.
pub(crate) fn demote_this_process() {
    let _ = setpriority_pgrp(Some(rustix::process::getpid()), Priority::Demoted as i32);
}

/// Whether a child process has a lower priority than the calling thread.
pub(crate) fn is_demoted(child: u32) -> bool {
    getpriority_process(Pid::from_raw(child.cast_signed())).ok() > getpriority_process(None).ok()
}

/// The stack size of a thread that runs clients' statements.
///
/// DuckDB's binder and planner recurse with the nesting of a statement, and a stack overflow ends the process. On 2
/// MiB, that happened at 143 steps of a WITH clause in which each step had every clause: 15 KB per step, the worst of
/// 40 kinds of nesting (DuckDB 2.0.0, x86-64). `raftduck_sql` allows 250 steps, which take 4 MB. The rest is margin,
/// and unused stack takes no memory.
pub const STATEMENT_STACK_BYTES: usize = 64 << 20;

/// Starts a named thread that runs clients' statements.
pub fn spawn_for_statements<T: Send + 'static>(
    name: &str,
    body: impl FnOnce() -> T + Send + 'static,
) -> io::Result<thread::JoinHandle<T>> {
    thread::Builder::new().name(name.to_owned()).stack_size(STATEMENT_STACK_BYTES).spawn(move || {
        FOR_STATEMENTS.set(true);
        body()
    })
}

thread_local! {
    static FOR_STATEMENTS: Cell<bool> = const { Cell::new(false) };
}

/// Whether [`spawn_for_statements`] started the calling thread.
pub(crate) fn is_for_statements() -> bool {
    FOR_STATEMENTS.get()
}
