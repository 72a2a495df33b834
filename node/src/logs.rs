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
    let (filter, modules) = filter(&options.log_level)?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // It would report on standard error that standard error is closed, and panic.
    let builder = builder.log_internal_errors(false);
    match options.log_format {
        LogFormat::Text => builder.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())).init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
    for word in modules {
        tracing::warn!(word, "--log-level has a word that is no level: it is taken as a module to log everything of");
    }
    Ok(())
}

/// The filter for `--log-level`, and the words in it that count as modules without a level.
fn filter(levels: &str) -> anyhow::Result<(EnvFilter, Vec<&str>)> {
    // An empty variable counts as not set.
    let levels = if levels.is_empty() { "info" } else { levels };
    let parts = levels.split(',').map(|part| match part.trim() {
        // The name in Python and syslog.
        part if part.eq_ignore_ascii_case("warning") => "warn",
        part => part,
    });
    let mut parts: Vec<&str> = parts.collect();
    let is_module = |part: &&str| !part.contains('=') && part.parse::<LevelFilter>().is_err();
    let modules: Vec<&str> = parts.iter().copied().filter(is_module).collect();
    if !modules.is_empty() {
        // It may be a misspelt level, which would turn all logs off.
        parts.insert(0, "info");
    }
    // A later directive for the same crate overrides an earlier one, so the user's wins.
    match EnvFilter::try_new(format!("{OPENRAFT_FILTER},{}", parts.join(","))) {
        Ok(filter) => Ok((filter, modules)),
        Err(_) => {
            bail!("--log-level {levels:?}: it is off, error, warn, info, debug or trace; of a module, MODULE=LEVEL")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_level_never_turns_the_logs_off() {
        for (levels, most) in [
            ("warn", LevelFilter::WARN),
            ("Warning", LevelFilter::WARN),
            ("", LevelFilter::INFO),
            ("info, request=debug", LevelFilter::DEBUG),
        ] {
            assert_eq!(filter(levels).unwrap().0.max_level_hint(), Some(most), "{levels:?}");
        }
        for (levels, module, others) in [("bogus", "bogus", "info"), ("warn,request", "request", "warn")] {
            let (filter, modules) = filter(levels).unwrap();
            assert_eq!(modules, [module]);
            assert!(filter.to_string().ends_with(&format!("{module}=trace,{others}")), "{filter}");
        }
        let error = filter("request=bogus").unwrap_err().to_string();
        assert!(error.contains("request=bogus") && error.contains("error, warn, info"), "{error}");
    }
}
