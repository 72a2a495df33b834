//! `raftduck source`: shows and steers sources, through SQL.

use anyhow::Context;
use raftduck_wire::client::Client;

use super::shell::{self, Output};
use crate::cli::data::Format;
use crate::cli::sources::SourceCommand;

pub(crate) const TIMEOUT_SECONDS: u64 = 60;
const LIST: &str =
    "SELECT source, kind, target, state, round(lag_seconds, 1) AS lag_seconds, backlog, records, skipped,
    concat_ws('; ', progress, error) AS detail FROM raftduck.sources ORDER BY source";

pub(crate) async fn run(command: SourceCommand, client: Client) -> anyhow::Result<()> {
    let alter =
        |name: String, action| (format!("ALTER SOURCE \"{}\" {action}", name.replace('"', "\"\"")), Format::Table);
    let (sql, format) = match command {
        SourceCommand::List { format } => (LIST.to_owned(), format),
        SourceCommand::Pause { name } => alter(name, "PAUSE"),
        SourceCommand::Resume { name } => alter(name, "RESUME"),
        SourceCommand::Resync { name } => alter(name, "RESYNC"),
    };
    let output = shell::script(client, format, Output::open(None)?, TIMEOUT_SECONDS, &sql).await?;
    output.finish().context("not all of the output was written")
}
