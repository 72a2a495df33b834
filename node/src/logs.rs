//! Structured logs on standard error.

use anyhow::bail;
use clap::{Args, ValueEnum};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// One line of text an event.
    Text,
    /// One JSON object a line.
    Json,
}

/// What every command takes about logs.
#[derive(Args, Clone, Debug)]
pub(crate) struct LogOptions {
    /// How log lines look, on standard error.
    #[arg(long, global = true, env = "RAFTDUCK_LOG_FORMAT", value_enum, default_value = "text", help_heading = "Logs")]
    pub log_format: LogFormat,
    /// What is logged: error, warn, info, debug or trace, or directives such as info,raftduck_worker=debug.
    #[arg(long, global = true, env = "RAFTDUCK_LOG_LEVEL", default_value = "info", help_heading = "Logs")]
    pub log_level: String,
}

/// openraft logs each vote and purge of every group at INFO, and repeats our own events at WARN. It logs an ERROR of
/// `raft_inner` for each call to a group that ends, even in an orderly shutdown, and the caller gets that error too.
const OPENRAFT_FILTER: &str = "openraft=error,openraft::raft::raft_inner=off";

/// Starts logging. Called once in a process.
pub(crate) fn start(options: &LogOptions) -> anyhow::Result<()> {
    let builder = tracing_subscriber::fmt().with_env_filter(filter(&options.log_level)?).with_writer(std::io::stderr);
    // It would report on standard error that standard error is closed, and panic.
    let builder = builder.log_internal_errors(false);
    match options.log_format {
        LogFormat::Text => builder.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())).init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
    Ok(())
}

/// The filter for `--log-level`. `EnvFilter` alone would accept any unknown word as a module's name, and log nothing
/// else.
fn filter(levels: &str) -> anyhow::Result<EnvFilter> {
    // An empty variable counts as not set.
    let levels = if levels.is_empty() { "info" } else { levels };
    let parts = levels.split(',').map(|part| match part.trim() {
        // The name in Python and syslog.
        part if part.eq_ignore_ascii_case("warning") => "warn",
        part => part,
    });
    let parts: Vec<&str> = parts.collect();
    // A later directive for the same crate overrides an earlier one, so the user's wins.
    match EnvFilter::try_new(format!("{OPENRAFT_FILTER},{}", parts.join(","))) {
        Ok(filter) if parts.iter().all(|part| part.contains('=') || part.parse::<LevelFilter>().is_ok()) => Ok(filter),
        _ => bail!("--log-level {levels:?}: it is off, error, warn, info, debug or trace; of a module, MODULE=LEVEL"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_level_is_refused_and_not_used_as_a_module_name() {
        for (levels, most) in [
            ("warn", LevelFilter::WARN),
            ("Warning", LevelFilter::WARN),
            ("", LevelFilter::INFO),
            ("info, request=debug", LevelFilter::DEBUG),
        ] {
            assert_eq!(filter(levels).unwrap().max_level_hint(), Some(most), "{levels:?}");
        }
        for levels in ["bogus", "info,request", "request=bogus"] {
            let error = filter(levels).unwrap_err().to_string();
            assert!(error.contains(levels) && error.contains("error, warn, info"), "{error}");
        }
    }
}
