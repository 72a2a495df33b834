//! Limits what a query process can use: its pipes, the folder for what exceeds its memory, and the kernel's information
//! about its own limits, but no other file and no network address.
//!
//! A process runs without any protection that the system lacks. [`super::missing_protections`] reports these.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use rustix::process::{Resource, Rlimit, setrlimit};

use super::watchdog::Watchdog;
use crate::nice;
use crate::resources::Machine;
use crate::system_memory::kernel_bytes;

/// The watchdog and DuckDB read the container's limits here. DuckDB fails if these files exist but cannot be read.
const READABLE: [&str; 5] =
    ["/proc/self/cgroup", "/proc/self/status", "/proc/meminfo", "/sys/fs/cgroup", "/sys/devices/system/cpu"];
/// The untouched part of the allocator's pages, of which it has one of up to 4 MiB for each size of allocation.
/// Measured: 30 to 40 MiB, however large the tables are.
const PAGE_SLACK_BYTES: u64 = 40 << 20;

/// What a confined process has to keep for as long as it runs.
pub(super) struct Confinement {
    pub watchdog: Arc<Watchdog>,
    /// A Landlock rule names an inode. Unless a file of procfs is open, it gets a new one when the kernel shrinks its
    /// caches, and is denied from then on.
    _readable: Vec<File>,
}

/// Lowers the limits of this process for good: denies connections, and files except those in `folder`, before `open`
/// runs, and limits memory after it.
///
/// The system counts all writable memory, touched or not. Threads' stacks are 150 MiB, and more with more threads. If
/// they counted towards `memory_bytes`, a statement would have next to nothing, so they are added to it.
pub(super) fn confine<T, E: From<io::Error>>(
    memory_bytes: u64,
    folder: Option<&Path>,
    open: impl FnOnce() -> Result<T, E>,
) -> Result<(T, Confinement), E> {
    // If the machine has no memory left, Linux ends this process, and not the one that serves others. Other systems
    // have no such file.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    let machine = Machine::current();
    let readable = READABLE.into_iter().flat_map(File::open).collect();
    deny_access(folder)?;
    let watchdog = Watchdog::start(memory_bytes, machine)?;
    let opened = open()?;
    let untouched = untouched_bytes().unwrap_or(nice::STATEMENT_STACK_BYTES as u64) + PAGE_SLACK_BYTES;
    let bytes = Some(memory_bytes.saturating_add(untouched));
    // macOS rejects any limit below the size of the address space, which is hundreds of GiB.
    let _ = setrlimit(Resource::Data, Rlimit { current: bytes, maximum: bytes });
    Ok((opened, Confinement { watchdog, _readable: readable }))
}

/// The part of the private writable memory that takes no page yet.
fn untouched_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    kernel_bytes(&status, "VmData:")?.checked_sub(kernel_bytes(&status, "RssAnon:")?)
}

/// Denies files outside `folder`, and connections, to this thread and to all threads that it starts later, for good. A
/// kernel without Landlock (before 5.13), or with an older version of it, denies what it can.
#[cfg(target_os = "linux")]
fn deny_access(folder: Option<&Path>) -> io::Result<()> {
    use landlock::{
        ABI, Access, AccessFs, AccessNet, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError, path_beneath_rules,
    };

    const KNOWN: ABI = ABI::V5;
    let restrict = || -> Result<(), RulesetError> {
        Ruleset::default()
            .handle_access(AccessFs::from_all(KNOWN))?
            .handle_access(AccessNet::from_all(KNOWN))?
            .create()?
            .add_rules(path_beneath_rules(READABLE, AccessFs::from_read(KNOWN)))?
            .add_rules(path_beneath_rules(folder, AccessFs::from_all(KNOWN)))?
            .restrict_self()?;
        Ok(())
    };
    restrict().map_err(io::Error::other)
}

/// Other systems have no such restriction that works without privileges.
#[cfg(not(target_os = "linux"))]
fn deny_access(_: Option<&Path>) -> io::Result<()> {
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_confined_thread_opens_no_file_and_no_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let reach = move || (File::open("/proc/self/environ").is_ok(), TcpStream::connect(address).is_ok());
        assert_eq!(reach(), (true, true));
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_owned();
        let confined = std::thread::spawn(move || {
            deny_access(Some(&path)).unwrap();
            (reach(), [path.join("here"), path.with_extension("not-here")].map(|file| File::create(file).is_ok()))
        });
        assert_eq!(confined.join().unwrap(), ((false, false), [true, false]));
        assert_eq!(reach(), (true, true));
    }
}
