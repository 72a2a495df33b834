//! `raftduck diagnose`: writes what a gateway tells about its cluster into one archive, for a bug report.

mod archive;
mod parts;
mod scrub;

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use raftduck_terminal::print;

use self::archive::Archive;
use self::parts::{Answer, Failure, PARTS};
use self::scrub::Names;
use crate::cli::DiagnoseOptions;
use crate::client::connect;

/// Few, since the gateway may be overloaded already.
const CONCURRENT_PARTS: usize = 4;
const SUMMARY: &str = "README.txt";

pub(crate) async fn run(
    DiagnoseOptions { path, overwrite, part_timeout, server }: DiagnoseOptions,
) -> anyhow::Result<()> {
    let now = Timestamp::now();
    let name = format!("raftduck-diagnose-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = path.unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let mut archive = Archive::create(&path, overwrite, name, now)?;
    let (client, patience) = (connect(&server).await?.with_retries(1), Duration::from_secs(part_timeout));
    let fetched = stream::iter(PARTS).map(|part| part.fetch(&client, patience));
    let answers = usable(fetched.buffered(CONCURRENT_PARTS).collect().await)?;
    let names = Names::of(answers.iter().flatten().find_map(Answer::schema).unwrap_or_default());

    let mut summary = format!("Written at {now:.0} by raftduck {}.\n\n", env!("CARGO_PKG_VERSION"));
    for (part, answer) in PARTS.iter().zip(answers) {
        match answer {
            Ok(answer) => {
                writeln!(summary, "{:<24} {}{}", part.file, part.content, answer.note())?;
                archive.add(part.file, &answer.scrubbed(&names))?;
            }
            Err(failure) => writeln!(summary, "{:<24} MISSING: {}", part.file, failure.reason())?,
        }
    }
    summary += "\nIt has no rows, secrets, constants or error messages, but names and addresses.\n";
    archive.add(SUMMARY, &summary)?;
    archive.finish()?;
    print(format!("{summary}Wrote {}\n", path.display()))
}

/// Fails if the address or the token is wrong. An archive would then say nothing about the cluster.
fn usable(answers: Vec<Result<Answer, Failure>>) -> anyhow::Result<Vec<Result<Answer, Failure>>> {
    let is_empty = answers.iter().all(Result::is_err);
    let checked = answers.into_iter().map(|answer| match answer {
        Err(failure) if is_empty || failure.is_unauthorized() => Err(failure.into_error()),
        answer => Ok(answer),
    });
    checked.collect()
}
