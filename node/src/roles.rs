//! `raftduck worker` and `raftduck control`: read the options, prepare the process, and run the worker's or the
//! gateway's crate.

use raftduck_duckdb::resources::{Machine, engine_threads, query_processes};
use raftduck_duckdb::{hooks, missing_protections, program};
use raftduck_engine::StoreOptions;
use raftduck_model::ByteSize;
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use tokio_util::sync::CancellationToken;

use crate::cli::roles::{ControlOptions, WorkerOptions};
use crate::{profile, shutdown};

/// The limit of open files that macOS accepts where it refuses an infinite one.
const OPEN_FILES: u64 = 10_240;

pub(crate) async fn worker(options: WorkerOptions) -> anyhow::Result<()> {
    // Other users must not read the store's files, since they contain all rows.
    umask(Mode::RWXG | Mode::RWXO);
    // The kernel merges small pages into huge ones under the lock of the whole address space, and waits there for any
    // query that is in a page fault, whatever the priorities. That stopped heartbeats for half a second.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "huge pages cannot be turned off: heartbeats may be late under heavy queries");
    }
    let stop = prepare_process(options.end_with_stdin)?;
    let config = options.config(&stop)?;
    options.secret.follow(&config.credential);
    log_resources(config.memory_bytes, StoreOptions::threads_within(config.memory_bytes, config.threads), None);
    raftduck_worker::run(config, stop).await
}

pub(crate) async fn control(options: ControlOptions) -> anyhow::Result<()> {
    let stop = prepare_process(options.end_with_stdin)?;
    let mut config = options.config()?;
    config.limits.connections = connections(config.limits.connections, getrlimit(Resource::Nofile).current);
    options.secret.follow(&config.credential);
    let processes = query_processes(config.memory_bytes, config.threads);
    let threads = engine_threads(config.memory_bytes / processes as u64, config.threads);
    log_resources(config.memory_bytes, threads, Some(processes));
    raftduck_gateway::run(config, stop).await
}

/// Logs what was found and chosen, and soon after, which protections the system lacks.
fn log_resources(duckdb_bytes: u64, query_threads: usize, query_processes: Option<usize>) {
    let machine = Machine::current();
    let [memory, duckdb_memory] = [machine.memory_bytes, duckdb_bytes].map(|bytes| ByteSize(bytes >> 20 << 20));
    let (cpus, runtime_threads) = (machine.cpus, machine.runtime_threads());
    tracing::info!(cpus, %memory, %duckdb_memory, query_threads, query_processes, runtime_threads, "resources");
    if duckdb_bytes > machine.memory_bytes / 2 {
        tracing::warn!("--memory is more than half of the memory: the system may kill this process under load");
    }
    if profile::IS_UNOPTIMISED {
        tracing::warn!("{}", profile::NOT_FOR_MEASURING);
    }
    hooks::missing().iter().for_each(|warning| tracing::warn!("{warning}"));
    tokio::spawn(async {
        match missing_protections(&program()).await {
            Ok(warnings) => warnings.iter().for_each(|warning| tracing::warn!("{warning}")),
            Err(error) => tracing::warn!(%error, "the protections of query processes could not be checked"),
        }
    });
}

/// How many connections each of a gateway's two ports may have: `most`, or fewer if the process may only open so many
/// `files`. Idle connections are closed to make room for a new one, but only after that one was accepted, which takes a
/// file descriptor. A third of them is left for everything else.
fn connections(most: usize, files: Option<u64>) -> usize {
    let third = files.and_then(|files| usize::try_from(files / 3).ok());
    third.map_or(most, |third| most.min(third))
}

/// Prepares the process for its role, and returns the token that stops it.
fn prepare_process(with_stdin: bool) -> anyhow::Result<CancellationToken> {
    raise_file_limit();
    let stop = shutdown::on_signal()?;
    if with_stdin {
        shutdown::on_stdin_end(stop.clone())?;
    }
    Ok(stop)
}

/// Raises the limit of open files as far as the system allows, since every connection takes one, and many shells start
/// with 1,024.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum: limit.maximum });
    let raised = raise(limit.maximum).or_else(|_| raise(limit.current.map(|files| files.max(OPEN_FILES))));
    if let Err(error) = raised {
        tracing::debug!(%error, "the limit of file descriptors stays as it was");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_file_descriptors_to_accept_another_one() {
        let limits = [Some(256), Some(1_024), Some(1 << 20), None];
        assert_eq!(limits.map(|files| connections(1_536, files)), [85, 341, 1_536, 1_536]);
    }
}
