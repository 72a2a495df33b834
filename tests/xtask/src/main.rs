//! The project's development tasks: `cargo xtask TASK`. CI and GitHub run the same tasks.

mod backup;
mod ci;
mod clippy;
mod console;
mod cycles;
mod docs;
mod drivers;
mod features;
mod fuzz;
mod help;
mod http;
mod ignored;
mod lint;
mod optimised;
mod package;
mod peers;
mod promql;
mod python;
mod released;
mod run;
mod simulate;
mod surface;
mod tpc;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, CommandFactory, FromArgMatches, Parser};

use crate::run::cargo;

/// README's first command, which runs the demo.
const DEMO_COMMAND: &str = "cargo run -- demo";
/// README's command for the tests.
const TEST_COMMAND: &str = "cargo test";
/// The script that creates a Kubernetes cluster and runs the end-to-end tests. Its header lists the requirements.
const E2E_SCRIPT: &str = "tests/e2e/run";

/// Arguments for the program that the task runs. That program has its own --help.
#[derive(Args)]
#[command(disable_help_flag = true)]
struct Arguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// The tasks. Their order does not matter here: help.rs has the table of contents.
#[derive(Parser)]
enum Task {
    /// Runs all checks that must pass, in parallel where possible. With names of steps, runs only those.
    Ci {
        steps: Vec<String>,
        /// Leaves these steps out. Otherwise, a step that cannot run on this machine counts as failed.
        #[arg(long, value_delimiter = ',', value_name = "STEP,…")]
        skip: Vec<String>,
        /// Also runs the long steps, and those whose sources have not changed since they last passed.
        #[arg(long)]
        all: bool,
    },
    /// Checks that all files are formatted.
    Fmt,
    /// Checks that no files of a crate import each other.
    Cycles,
    /// Checks that dependencies have the same features in every build.
    Features,
    /// Compiles the optimised programs.
    Build,
    /// Builds the Rust code and its tests with Clippy, and fails if that warns.
    Clippy,
    /// Lints and type-checks Python, Go, TypeScript and shell files (needs Python, Go, Node and shellcheck).
    Lint,
    /// Checks the API documentation for broken links and other problems.
    Rustdoc,
    /// Checks the dependencies against deny.toml: licences, sources, duplicates, advisories (needs cargo-deny).
    Deny {
        /// Also checks for known advisories, which are downloaded.
        #[arg(long)]
        advisories: bool,
    },
    /// Runs README's test command.
    Test,
    /// Runs the tests that it leaves to an optimised build (needs Go).
    Optimised,
    /// Runs Prometheus' own tests of PromQL on our evaluator (needs Go, which downloads them).
    Promql,
    /// Runs the tests that mount file systems (needs root, or user namespaces).
    Privileged,
    /// Runs the tests that keep a machine busy for long: a round of chaos, series of kills, large tables.
    Stress {
        /// Runs only those of this module, such as chaos.
        module: Option<String>,
    },
    /// Compares all combinations of joins, conditions and aggregates with DuckDB. The tests try a quarter.
    Combinations,
    /// Checks that the programs still offer the routes, errors, flags, metrics and fields of the last release.
    Surface {
        /// After the check, records what they offer now, for a release.
        #[arg(long)]
        record: bool,
        /// Asks the programs in this folder, instead of building them.
        #[arg(long, value_name = "DIR")]
        programs: Option<PathBuf>,
    },
    /// Builds the last release, and prints the path of its program.
    Released,
    /// Upgrades a cluster from the last release under load, one process after the other.
    Upgrade {
        /// Starts from this `raftduck` instead.
        #[arg(long, value_name = "PROGRAM")]
        from: Option<PathBuf>,
    },
    /// Simulates clusters under faults, each from its seed, and checks the rules under "What must stay true".
    Simulate {
        /// The seed, or the first of several.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// How many seeds to run. Without this, only one runs, and RUST_LOG turns on its log.
        #[arg(long)]
        seeds: Option<u64>,
        /// Runs the tests that CI runs instead: 40 seeds, and injected bugs, which the checks have to find.
        #[arg(long, conflicts_with_all = ["seed", "seeds"])]
        test: bool,
    },
    /// Fuzzes the decoders.
    Fuzz {
        /// How many seconds to run each target.
        #[arg(long, default_value_t = 60)]
        seconds: u32,
        /// Tries this many inputs from a fixed seed instead, without what earlier runs have found.
        #[arg(long, conflicts_with = "seconds")]
        runs: Option<u32>,
        /// Runs only this target.
        #[arg(long)]
        target: Option<String>,
    },
    /// Runs the demo until it ends.
    Demo,
    /// Creates a Kubernetes cluster and runs the end-to-end tests on it (tests/e2e/run lists the requirements).
    E2e(Arguments),
    /// Runs a steady load on Kubernetes through faults, splits, upgrades and restores, and plots what the pods use.
    Soak {
        #[arg(long, default_value_t = 60)]
        minutes: u32,
        /// Where the plots go.
        #[arg(long, default_value = "/var/tmp/raftduck-soak.html")]
        page: PathBuf,
    },
    /// Tests compose.yaml and the image with Docker.
    Compose,
    /// Runs the clients of docs/examples against a cluster (needs Python, Node and Go).
    Clients,
    /// Runs real clients of PostgreSQL and Flight SQL against a cluster (tests/drivers/run lists the requirements).
    Drivers {
        /// Runs only psql, pg_dump, psycopg, JDBC and ADBC, and fewer generated expressions.
        #[arg(long)]
        short: bool,
        /// Arguments of pytest, such as -k dbt.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Tests the HTTP API against its description with Schemathesis (needs Python).
    Http,
    /// Writes the parts of docs/ that are generated from the code: flags, metrics, error codes, the resource's fields.
    Docs {
        /// Only checks that they are up to date.
        #[arg(long)]
        check: bool,
    },
    /// Checks the links in Markdown files, messages and alerts.
    Links,
    /// Runs the tutorial's local commands, and compares their output.
    Tutorial {
        /// The gateway's port. The workers have the three after it.
        #[arg(long, default_value_t = 18180)]
        base_port: u16,
    },
    /// Builds the web console's page into node/console/dist (needs Node 20).
    Console {
        /// Only checks that it is up to date, and runs the console's tests.
        #[arg(long)]
        check: bool,
    },
    /// Writes crds/, the chart's copy of it and manifests/install.yaml (needs helm).
    Charts {
        /// Only checks that they are up to date.
        #[arg(long)]
        check: bool,
    },
    /// Tests the chart's alerts (needs helm and promtool, which `e2e` installs).
    Alerts,
    /// Kills, freezes and disconnects real processes under load, then checks that no row is lost or duplicated, and no
    /// read wrong.
    Chaos(Arguments),
    /// Sends random and damaged rows in every format, and checks that valid rows are the same in all formats.
    Rows(Arguments),
    /// Adds and removes stores under load while processes are killed, then checks that no row is lost or duplicated.
    Scale(Arguments),
    /// Sends statements of every kind to a cluster, and checks that none ends or blocks a process.
    Statements(Arguments),
    /// Runs DuckDB's own SQL tests against five workers, none of which has all rows.
    Logic(Arguments),
    /// Compares the results of random SELECTs on simulated stores with those of a single DuckDB.
    Random {
        /// How many statements to run. 100,000 take about an hour.
        #[arg(long, default_value_t = 100_000)]
        statements: u64,
        /// The seed of the first statement. Each further one has the next seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// No new statement is begun after this time.
        #[arg(long)]
        seconds: Option<u64>,
    },
    /// Measures what idle clusters cost.
    Idle(Arguments),
    /// Measures a large result over HTTP and through Flight SQL.
    Results(Arguments),
    /// Measures how long a store with much data takes to open.
    Opening(Arguments),
    /// Moves rows to MinIO under kills, or measures that with `--measure MIB` (needs micromamba).
    Moved(Arguments),
    /// Archives to MinIO under writes and kills, and checks restores (needs micromamba).
    Backup {
        /// Repeats the faults for so long, and adds wrong clocks, `recover`, retention and a killed restore.
        #[arg(long, default_value_t = 0)]
        minutes: u64,
    },
    /// Compares keys with etcd, tables with PostgreSQL, jobs with NATS, samples with VictoriaMetrics (needs Go).
    Peers(Arguments),
    /// Runs TPC-H or TPC-DS on a cluster, a single DuckDB and ClickHouse's engine (needs Python).
    Tpc {
        /// Which benchmark to run.
        which: tpc::Benchmark,
        /// The approximate size of the tables in GB.
        scale: f64,
        /// More arguments of `raftduck bench compare`, such as --workers 5.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Runs ClickBench's queries over generated rows on a cluster, a single DuckDB and ClickHouse's engine (needs Python).
    Clickbench {
        /// A clone of github.com/ClickHouse/ClickBench.
        clone: PathBuf,
        /// The number of rows.
        rows: u64,
        /// More arguments of `raftduck bench compare`, such as --workers 5.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Packs the programs and DuckDB's library into an archive in target/package, with its SHA-256.
    Package,
}

fn main() -> Result<()> {
    let task = Task::from_arg_matches(&help::with_contents(Task::command()).get_matches())?;
    match task {
        Task::Ci { steps, skip, all } => ci::run(&steps, &skip, all),
        Task::Fmt => {
            cargo(["fmt", "--all", "--check"]).run()?;
            // With --all, cargo would also format the root workspace's packages, on which this one depends.
            cargo(["fmt", "--check", "--manifest-path", simulate::MANIFEST]).run()?;
            cargo(["fmt", "--all", "--check", "--manifest-path", fuzz::MANIFEST]).run()
        }
        Task::Cycles => cycles::check(),
        Task::Features => features::check(),
        Task::Build => run::build_programs(),
        Task::Clippy => clippy::check(),
        Task::Lint => lint::lint(),
        Task::Rustdoc => {
            let doc = cargo(["doc", "--workspace", "--no-deps", "--document-private-items"]);
            // In a target folder of its own, so that neither it nor a build waits for the other's lock.
            let doc = doc.env("CARGO_TARGET_DIR", run::cache("check")?);
            doc.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private-intra-doc-links").run()
        }
        Task::Deny { advisories } => {
            let checks: &[&str] = if advisories { &[] } else { &["bans", "licenses", "sources"] };
            cargo(["deny", "--workspace", "check"]).args(checks).run()
        }
        Task::Test => run::documented_command(TEST_COMMAND).run(),
        Task::Optimised => optimised::run(),
        Task::Promql => promql::check(),
        Task::Privileged => ignored::privileged(),
        Task::Stress { module } => ignored::tests(&format!("{}::stress_", module.unwrap_or_default()))?.run(),
        Task::Combinations => {
            cargo(["test", "--release", "--package=raftduck-query", "ship::tests::"]).env("ALL_COMBINATIONS", "1").run()
        }
        Task::Surface { record, programs } => surface::check(record, programs),
        Task::Released => released::program().map(|program| println!("{}", program.display())),
        Task::Upgrade { from } => released::upgrade(from),
        Task::Simulate { test: true, .. } => simulate::test(),
        Task::Simulate { seed, seeds, .. } => simulate::run(seed, seeds),
        Task::Fuzz { seconds, runs, target } => {
            fuzz::fuzz(runs.map_or(fuzz::Length::Seconds(seconds), fuzz::Length::Runs), target.as_deref())
        }
        Task::Demo => run::documented_command(DEMO_COMMAND).args(["--once", "--base-port", "18080"]).run(),
        Task::E2e(Arguments { arguments }) => run::CommandLine::new(E2E_SCRIPT).args(arguments).run(),
        Task::Compose => package::compose(),
        Task::Clients => http::clients(),
        Task::Drivers { short, arguments } => drivers::drivers(short, &arguments),
        Task::Http => http::http(),
        Task::Docs { check } => docs::docs(check),
        Task::Links => docs::links::check(),
        Task::Tutorial { base_port } => docs::tutorial::run(base_port),
        Task::Console { check } => console::console(check),
        Task::Charts { check } => run::CommandLine::new("charts/render").args(check.then_some("--check")).run(),
        Task::Alerts => run::CommandLine::new("charts/check-alerts").run(),
        Task::Soak { minutes, page } => {
            let soak = run::CommandLine::new(E2E_SCRIPT).args(["--soak"]).env("SOAK_MINUTES", minutes.to_string());
            soak.env("SOAK_PAGE", std::path::absolute(page)?).run()
        }
        Task::Chaos(arguments) => run_real_processes("chaos", arguments),
        Task::Rows(arguments) => run_real_processes("rows", arguments),
        Task::Scale(arguments) => run_real_processes("scale", arguments),
        Task::Statements(arguments) => run_real_processes("statements", arguments),
        Task::Logic(arguments) => run_real_processes("logic", arguments),
        Task::Random { statements, seed, seconds } => {
            let test =
                cargo(["test", "--release", "--package=raftduck-query", "random_statements", "--", "--nocapture"]);
            let test = test.env("RANDOM_STATEMENTS", statements.to_string()).env("RANDOM_SEED", seed.to_string());
            seconds.into_iter().fold(test, |test, seconds| test.env("RANDOM_SECONDS", seconds.to_string())).run()
        }
        Task::Idle(arguments) => run_real_processes("idle", arguments),
        Task::Results(arguments) => run_real_processes("results", arguments),
        Task::Opening(arguments) => run_real_processes("opening", arguments),
        Task::Backup { minutes } => backup::backup(minutes),
        Task::Moved(Arguments { arguments }) => backup::moved(&arguments),
        Task::Peers(Arguments { arguments }) => peers::peers(&arguments),
        Task::Tpc { which, scale, arguments } => tpc::tpc(which, scale, &arguments),
        Task::Clickbench { clone, rows, arguments } => tpc::clickbench(&clone, rows, &arguments),
        Task::Package => package::package(),
    }
}

/// Runs a test or measurement with real processes. The program's help lists the arguments of each.
fn run_real_processes(run: &str, Arguments { arguments }: Arguments) -> Result<()> {
    if help::is_wanted(&arguments) {
        return help::print(run, &run::program_path("raftduck-tests"), &[run, "--help"]);
    }
    run::build_programs()?;
    cargo(["run", "--release", "--bin", "raftduck-tests", "--", run]).args(arguments).run()
}
