//! Tests the commands that people type, with transcripts: each line after `$ ` is run, and must print the lines that
//! follow it.
//!
//! `[..]` matches anything within a line. `RAFTDUCK_TRANSCRIPTS=write` updates the files.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::Cluster;
use raftduck_tests::launch;
use regex::Regex;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suite/transcripts");

type Environment = Vec<(&'static str, String)>;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn commands_print_what_their_transcripts_say() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let worker = cluster.worker_addresses()[0].clone();
    let store = cluster.store(0).await?;
    let port = cluster.url().rsplit(':').next().unwrap_or_default().to_owned();
    let volume = |worker| cluster.data_folder(worker).display().to_string();
    let environment = vec![
        ("RAFTDUCK_URL", cluster.url().to_owned()),
        ("RAFTDUCK_TOKEN", launch::TOKEN.to_owned()),
        ("RAFTDUCK_WORKER", worker),
        ("RAFTDUCK_CLUSTER_TOKEN", launch::CLUSTER_TOKEN.to_owned()),
        ("PORT", port),
        ("STORE", store),
        ("VOLUME", volume(0)),
        ("OTHER_VOLUME", volume(1)),
    ];
    let mut differing = play_all("running", &environment)?;
    cluster.kill_all()?;
    differing.extend(play_all("stopped", &environment)?);
    ensure!(differing.is_empty(), "{}", differing.join("\n"));
    Ok(())
}

fn play_all(part: &str, environment: &Environment) -> Result<Vec<String>> {
    let transcripts = Path::new(FOLDER).join(part);
    let write = std::env::var("RAFTDUCK_TRANSCRIPTS").is_ok_and(|value| value == "write");
    let folder = tempfile::tempdir()?;
    let mut paths = fs::read_dir(&transcripts)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    ensure!(!paths.is_empty(), "there are no transcripts in {}", transcripts.display());
    let mut differing = Vec::new();
    for path in paths {
        let wanted = fs::read_to_string(&path)?;
        let played = play(&wanted, folder.path(), environment)?;
        if played == wanted {
            continue;
        }
        if write {
            fs::write(&path, &played)?;
        }
        let (line, (wanted, found)) = (1..)
            .zip(wanted.lines().chain([""]).zip(played.lines().chain([""])))
            .find(|(_, (wanted, found))| wanted != found)
            .unwrap_or_default();
        differing.push(format!("{} line {line}\n  wanted: {wanted}\n  found:  {found}", path.display()));
    }
    Ok(differing)
}

/// Runs the transcript's commands, and returns it with their output. Lines that match are left as they are.
fn play(transcript: &str, folder: &Path, environment: &Environment) -> Result<String> {
    let mut played = String::new();
    let mut lines = transcript.lines().peekable();
    while let Some(line) = lines.next() {
        played.push_str(line);
        played.push('\n');
        let Some(command) = line.strip_prefix("$ ") else { continue };
        let mut wanted = Vec::new();
        // An empty line ends a command's output.
        while let Some(line) = lines.next_if(|line| !line.is_empty() && !line.starts_with("$ ")) {
            wanted.push(line);
        }
        let mut wanted = wanted.into_iter();
        for line in run(command, folder, environment)?.lines() {
            played.push_str(wanted.next().filter(|wanted| fits(wanted, line)).unwrap_or(line));
            played.push('\n');
        }
    }
    Ok(played)
}

/// A command's output on stdout and stderr, and its exit code if that is not 0.
fn run(command: &str, folder: &Path, environment: &Environment) -> Result<String> {
    let binary = launch::binary()?;
    let programs = binary.parent().context("the binary is in no directory")?.display().to_string();
    let output = Command::new("bash")
        .args(["-c", &format!("exec 2>&1; {command}")])
        .current_dir(folder)
        .env("PATH", format!("{programs}:{}", std::env::var("PATH")?))
        .envs(environment.iter().cloned())
        .output()?;
    let mut text = String::from_utf8(output.stdout).context("a command printed no text")?;
    if !output.status.success() {
        text.push_str(&format!("exit code {}\n", output.status.code().unwrap_or(-1)));
    }
    Ok(text)
}

/// Whether the line matches the expected one, in which `[..]` stands for anything.
fn fits(wanted: &str, line: &str) -> bool {
    let parts: Vec<String> = wanted.split("[..]").map(regex::escape).collect();
    Regex::new(&format!("^{}$", parts.join(".*"))).is_ok_and(|wanted| wanted.is_match(line))
}

#[test]
fn only_the_placeholder_matches_any_text() {
    assert!(fits("3 rows ([..] ms)", "3 rows (1.2 ms)") && fits("[..]", "") && fits("a", "a"));
    assert!(!fits("3 rows ([..] ms)", "4 rows (1.2 ms)") && !fits("a", "ab") && !fits("[..]b", "a"));
}
