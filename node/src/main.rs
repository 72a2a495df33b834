//! The program `raftduck`: every process of a cluster, and the command-line client.

// Terminals show the descriptions of flags, where addresses in angle brackets would look odd.
#![allow(rustdoc::bare_urls)]

#[macro_use]
extern crate raftduck_terminal;

mod admin;
mod bench;
mod cli;
mod client;
mod exit;
mod local;
mod logs;
mod machine;
mod profile;
mod roles;
mod shutdown;

use std::process::ExitCode;

use admin::{bootstrap, finalise, pass_over, recover, resize, store};
use clap::CommandFactory;
use cli::{Cli, Command};
use client::status::{self, Section};
use client::{backup, diagnose, dump, export, health, ingest, kv, queue, shell, source, work};
use mimalloc::MiMalloc;
use raftduck_duckdb::resources::Machine;
use raftduck_terminal::print;
use tokio::runtime::{Builder, Runtime};

/// Also allocates DuckDB's memory. glibc's allocator grows and shrinks its arenas with `mprotect`, under the lock of
/// the whole address space. When a low-priority query thread was descheduled there, the runtime's threads waited for
/// memory for up to 1.8 s, and the store lost all its leaderships. This allocator asks the kernel for a GiB at a time.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    let cli = cli::parse();
    if let Err(error) = raftduck_duckdb::hooks::check_library() {
        eprint_line!("raftduck: {error}");
        return ExitCode::FAILURE;
    }
    if matches!(cli.command, Command::QueryProcess) {
        // Runs before the logs and the runtime start, since the child's memory and standard streams belong to the
        // statement.
        return raftduck_duckdb::run_child_with(raftduck_engine::try_table, Some(raftduck_files::DECODER));
    }
    // These commands call their own gateway, and have no flags for another one.
    let is_local = matches!(cli.command, Command::Demo(_) | Command::Dev(_) | Command::Bench(_));
    if is_local && profile::IS_UNOPTIMISED {
        eprint_line!("note: {}", profile::NOT_FOR_MEASURING);
    }
    match logs::start(&cli.log).and_then(|()| runtime()?.block_on(run(cli))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if !exit::is_broken_pipe(&error) {
                let advice = if is_local { "" } else { exit::advice(&error) };
                eprint_line!("raftduck: {}{advice}", exit::text(&error));
            }
            ExitCode::from(exit::code(&error))
        }
    }
}

fn runtime() -> std::io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    if profile::IS_UNOPTIMISED {
        builder.thread_stack_size(profile::UNOPTIMISED_STACK_BYTES);
    }
    builder.worker_threads(Machine::current().runtime_threads()).enable_all().build()
}

async fn run(cli: Cli) -> anyhow::Result<()> {
    match cli.command {
        Command::Demo(options) => local::demo::run(options).await,
        Command::Dev(options) => local::dev(options, &cli.log.log_level).await,
        Command::Worker(options) => roles::worker(options).await,
        Command::Control(options) => roles::control(*options).await,
        Command::Bootstrap(options) => bootstrap::command(options).await,
        Command::Login(options) => client::login::log_in(options).await,
        Command::Logout(server) => client::login::log_out(&server.url).await,
        Command::Sql(options) => {
            let client = client::for_statements(&options.server, options.timeout.unwrap_or(0)).await?;
            shell::run(options, client).await
        }
        Command::Ingest(options) => {
            let client = match options.table {
                Some(_) => client::with_long_retries(&options.server).await?,
                None => client::connect(&options.server).await?,
            };
            ingest::run(options, client).await
        }
        Command::Export(options) => {
            let client = client::for_statements(&options.server, options.timeout).await?;
            export::run(options, client).await
        }
        Command::Changes(options) => client::changes::run(options).await,
        Command::Dump(options) => {
            let client = client::for_statements(&options.server, options.timeout).await?;
            dump::run(options, client).await
        }
        Command::Backup { command, server } => backup::run(command, client::connect(&server).await?).await,
        Command::Restore(options) => backup::restore(options).await,
        Command::Kv { command, server } => kv::run(command, client::connect(&server).await?).await,
        Command::Queue { command, server } => queue::run(command, client::connect(&server).await?).await,
        Command::Source { command, server } => {
            source::run(command, client::for_statements(&server, source::TIMEOUT_SECONDS).await?).await
        }
        Command::Schedule(options) => queue::schedule_statement(options).await,
        Command::Work(options) => work::run(options).await,
        Command::Status(options) => status::run(options, Section::Whole).await,
        Command::Health(options) => health::run(options).await,
        Command::Diagnose(options) => diagnose::run(options).await,
        Command::Stores(options) => status::run(options, Section::Stores).await,
        Command::Partitions(options) => status::run(options, Section::Partitions).await,
        Command::Store(command) => store::run(command).await,
        Command::Resize(options) => resize::run(options).await,
        Command::Finalise(options) => finalise::run(options).await,
        Command::PassOver(options) => pass_over::run(options).await,
        Command::Recover(options) => recover::run(options).await,
        Command::Bench(command) => bench::run(command).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "raftduck", &mut script);
            print(script)
        }
        Command::Metrics => {
            let all = [raftduck_worker::METRICS, raftduck_control::METRICS].concat();
            print(raftduck_wire::metric::markdown(&all))
        }
        Command::Errors { admin: false } => print(raftduck_control::Code::markdown()),
        Command::Errors { admin: true } => print(raftduck_wire::admin::Code::markdown()),
        Command::Openapi => print(format!("{:#}\n", raftduck_gateway::openapi())),
        Command::QueryProcess => Ok(()),
    }
}
