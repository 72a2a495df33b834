//! Checks a history, in two ways: with Porcupine, which searches for an order of the calls that explains all responses,
//! and with a simpler check of our own.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::{Action, Operation, Outcome};
use crate::process::{self, CommandLine};

/// Allows for a compiler that downloads a small module, and for the search through a long history.
const LIMIT: Duration = Duration::from_secs(300);

/// Builds Porcupine's program in `folder`, runs it, and returns its output. A history that is not linearizable is an
/// error, which says where.
pub fn porcupine(history: &[Operation], folder: &Path) -> Result<String> {
    let source = Path::new(&std::env::var("CARGO_MANIFEST_DIR").context("not run by cargo")?).join("linearizable");
    let (source, program) = (source.to_string_lossy(), folder.join("linearizable"));
    let build = ["-C", &source, "build", "-o", &program.to_string_lossy(), "."];
    let (built, output) = run("go-build", Path::new("go"), &build, folder)
        .context("Porcupine, which checks the history, is built with Go: is that installed?")?;
    ensure!(built, "the checker does not compile:\n{output}");
    let file = folder.join("history.jsonl");
    let mut lines = BufWriter::new(File::create(&file).context("writing the history")?);
    for operation in history {
        serde_json::to_writer(&mut lines, operation)?;
        writeln!(lines)?;
    }
    lines.into_inner().context("writing the history")?;
    let (passed, words) = run("linearizable", &program, &[&file.to_string_lossy()], folder)?;
    ensure!(passed, "{words}");
    Ok(words.trim().to_owned())
}

fn run(name: &str, program: &Path, arguments: &[&str], folder: &Path) -> Result<(bool, String)> {
    let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
    let line = CommandLine { name: name.to_owned(), program: program.to_owned(), arguments, environment: Vec::new() };
    let (status, output) = process::run(line, folder, LIMIT)?;
    Ok((status.success(), output))
}

/// Checks every read by itself. No row may be there twice or before it was sent. Every row that was acknowledged before
/// the read began must be there, unless the table was dropped since. Porcupine finds more errors.
pub fn check_reads(history: &[Operation]) -> Result<()> {
    // Includes drops that found no table, since an earlier attempt of the gateway may have succeeded.
    let drops: Vec<&Operation> = history.iter().filter(|operation| operation.action == Action::Drop).collect();
    for read in history {
        let Operation { action: Action::Read { key, rows }, outcome: Outcome::Done, .. } = read else { continue };
        let mut found = rows.clone();
        found.sort_unstable();
        if let Some(twice) = found.windows(2).find(|pair| pair[0] == pair[1]) {
            bail!("row {} is there twice: {read:?}", twice[0]);
        }
        let mut sent = Vec::new();
        for append in history {
            let Action::Append { key: under, row, .. } = &append.action else { continue };
            if under != key || append.call > read.end {
                continue;
            }
            sent.push(*row);
            let acknowledged = matches!(append.outcome, Outcome::Done | Outcome::Duplicate) && append.end < read.call;
            let dropped = |drop: &&Operation| drop.end >= append.call && drop.call <= read.end;
            if acknowledged && found.binary_search(row).is_err() && !drops.iter().any(dropped) {
                bail!("row {row} is missing: {append:?}, then {read:?}");
            }
        }
        sent.sort_unstable();
        if let Some(early) = found.iter().find(|row| sent.binary_search(row).is_err()) {
            bail!("row {early} is there before anybody sent it: {read:?}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls that do not overlap.
    fn sequence(calls: impl IntoIterator<Item = (Action, Outcome)>) -> Vec<Operation> {
        let numbered = calls.into_iter().zip(0_u64..);
        let operation = |((action, outcome), number): (_, u64)| Operation {
            client: 1,
            call: 10 * number,
            end: 10 * number + 5,
            action,
            outcome,
        };
        numbered.map(operation).collect()
    }

    fn append(row: u32) -> Action {
        Action::Append { key: 1, row, column: None }
    }

    fn read(rows: &[u32]) -> (Action, Outcome) {
        (Action::Read { key: 1, rows: rows.to_vec() }, Outcome::Done)
    }

    const CREATE: (Action, Outcome) = (Action::Create, Outcome::Done);
    const DROP: (Action, Outcome) = (Action::Drop, Outcome::Done);

    fn accepted(history: &[Operation]) -> [bool; 2] {
        let folder = tempfile::tempdir().unwrap();
        let porcupine = match porcupine(history, folder.path()) {
            Ok(_) => true,
            Err(error) => {
                assert!(error.to_string().contains("NOT LINEARIZABLE"), "{error:#}");
                false
            }
        };
        [check_reads(history).is_ok(), porcupine]
    }

    #[test]
    fn rows_come_once_and_go_with_their_table() {
        let retried = [(append(7), Outcome::Unknown), (append(7), Outcome::Duplicate), read(&[7])];
        let recreated = [DROP, CREATE, read(&[])];
        assert_eq!(accepted(&sequence([CREATE].into_iter().chain(retried).chain(recreated))), [true; 2]);
    }

    #[test]
    fn a_late_first_attempt_may_append_to_a_recreated_table() {
        // The first attempt reached the second table, long after its retry.
        let first = [CREATE, (append(7), Outcome::Unknown), (append(7), Outcome::Done), read(&[7])];
        let history = first.into_iter().chain([DROP, CREATE, read(&[]), read(&[7])]);
        assert_eq!(accepted(&sequence(history)), [true; 2]);
    }

    #[test]
    fn missing_and_doubled_rows_are_noticed() {
        for wrong in [read(&[]), read(&[7, 7]), read(&[7, 8])] {
            assert_eq!(accepted(&sequence([CREATE, (append(7), Outcome::Done), wrong])), [false; 2]);
        }
    }

    #[test]
    fn a_forgotten_key_and_one_that_outlives_its_time_or_its_lease_are_noticed() {
        let get = |rows: &[u32]| (Action::Get { key: 1, rows: rows.to_vec() }, Outcome::Done);
        let put = (Action::Put { key: 1, row: 7 }, Outcome::Done);
        let over = (Action::Expire { key: 1, row: 7 }, Outcome::Done);
        let swap = (Action::Swap { key: 1, row: 8, column: 7 }, Outcome::Done);
        let lease = |outcome| (Action::Lease { key: 1, row: 9 }, outcome);
        let leased = [put.clone(), lease(Outcome::Done), get(&[7, 9]), over.clone()];
        for right in [
            vec![put.clone(), get(&[7]), swap.clone(), get(&[8, 8]), over.clone(), get(&[8])],
            [&leased[..], &[get(&[0, 0]), lease(Outcome::Refused)]].concat(),
        ] {
            assert!(accepted(&sequence(right))[1]);
        }
        for wrong in [
            vec![put.clone(), get(&[0])],
            vec![put.clone(), over, get(&[7])],
            vec![put, swap, get(&[8, 0])],
            [&leased[..], &[get(&[0, 9])]].concat(),
        ] {
            assert!(!accepted(&sequence(wrong))[1]);
        }
    }
}
