//! Runs the tutorial as a reader would, up to the part that needs Kubernetes.
//!
//! Its first code block starts the cluster. After that, `sh` and `sql` blocks have to succeed, and a `text` block is
//! how the output of the block before it has to end.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TextMergeStream};
use rustix::process::{Pid, Signal, kill_process};

use crate::run::{self, root};

const PAGE: &str = "docs/tutorial.md";
const STOP: &str = "<!-- cargo xtask tutorial stops here -->";
/// The gateway's address in the tutorial. A developer's own cluster may be there.
const DEFAULT_URL: &str = "http://127.0.0.1:8080";

struct Block {
    language: String,
    text: String,
}

pub(crate) fn run(base_port: u16) -> Result<()> {
    run::build_programs()?;
    let url = format!("http://127.0.0.1:{base_port}");
    let page = fs::read_to_string(root().join(PAGE)).with_context(|| format!("reading {PAGE}"))?;
    let (local, _) = page.split_once(STOP).with_context(|| format!("{PAGE} has no {STOP}"))?;
    let blocks = blocks(&local.replace(DEFAULT_URL, &url));
    let (start, steps) = blocks.split_first().context("the tutorial has no commands")?;

    // Stands in for the reader's clone and home directory.
    let home = tempfile::tempdir()?;
    std::os::unix::fs::symlink(root().join("node").canonicalize()?, home.path().join("node"))?;
    let mut server = shell(home.path(), &format!("exec {}", start.text))?;
    let _cluster = Cluster::start(server.env("RAFTDUCK_BASE_PORT", base_port.to_string()))?;

    let execute = |script: &str, text: &str| -> Result<String> {
        print!("{text}");
        let output = shell(home.path(), script)?.arg(text).env("RAFTDUCK_URL", &url).output()?;
        ensure!(output.status.success(), "{PAGE}: {}:\n{text}", output.status);
        Ok(String::from_utf8(output.stdout)?.replace("\r\n", "\n"))
    };
    let mut output = String::new();
    for Block { language, text } in steps {
        match language.as_str() {
            "sh" => output = execute(text, text)?,
            "sql" => output = execute(r#"raftduck sql "$1""#, text)?,
            "text" => ensure!(output.ends_with(text), "{PAGE} shows\n{text}but the output is\n{output}"),
            other => bail!("{PAGE}: cannot run a block in the language {other:?}"),
        }
    }
    Ok(())
}

fn blocks(page: &str) -> Vec<Block> {
    let events: Vec<Event> = TextMergeStream::new(Parser::new(page)).collect();
    let blocks = events.windows(2).filter_map(|pair| match pair {
        [Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))), Event::Text(text)] => {
            Some(Block { language: language.to_string(), text: text.to_string() })
        }
        _ => None,
    });
    blocks.collect()
}

/// A shell with the built programs on its path, and without the developer's settings and proxies.
fn shell(home: &Path, script: &str) -> Result<Command> {
    let programs = run::target_folder().join("release").canonicalize()?;
    let path = format!("{}:{}", programs.display(), env::var("PATH")?);
    let mut command = Command::new("sh");
    command.args(["-ec", script, "sh"]).current_dir(home).stdin(Stdio::null()).stderr(Stdio::inherit());
    command.env_clear().env("PATH", path).env("HOME", home);
    Ok(command)
}

/// A running `raftduck dev`, which is stopped on drop.
struct Cluster(Child);

impl Cluster {
    fn start(command: &mut Command) -> Result<Self> {
        let mut cluster = Self(command.stdout(Stdio::piped()).spawn().context("starting the cluster")?);
        let mut lines = BufReader::new(cluster.0.stdout.as_mut().context("no output")?).lines().map_while(Result::ok);
        ensure!(lines.any(|line| line.starts_with("Serving on ")), "the cluster exited before it served");
        Ok(cluster)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // On SIGTERM it waits for its workers, so their directory can be removed afterwards.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}
