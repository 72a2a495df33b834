//! Checks the links in Markdown files, the pages that messages and comments name, and the alerts' runbooks.
//!
//! External links are not fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::run::root;

const ALERTS: &str = "charts/raftduck/files/alerts.yaml";
/// The chart links each alert to this page, with its name in lower case as the anchor.
const RUNBOOKS: &str = "charts/raftduck/procedures.md";
/// Its tests name pages that do not exist.
const THIS_FILE: &str = file!();

/// The text of each file, by its path from the repository's root. Binary files are empty.
type Files = BTreeMap<String, String>;

struct Link {
    /// Where it is in its file, in bytes.
    offset: usize,
    /// A path from the repository's root, with an optional anchor.
    target: String,
}

pub(crate) fn check() -> Result<()> {
    let mut files = Files::new();
    for path in super::files()? {
        let bytes = fs::read(root().join(&path)).with_context(|| format!("reading {path}"))?;
        files.insert(path, String::from_utf8(bytes).unwrap_or_default());
    }
    let broken = broken(&files)?;
    ensure!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    Ok(())
}

/// One line for each broken link.
fn broken(files: &Files) -> Result<Vec<String>> {
    ensure!(files.contains_key(ALERTS), "{ALERTS} is missing");
    let mut broken = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| *path != THIS_FILE) {
        let mut links = mentions(text);
        if super::is_markdown(path) {
            links.extend(markdown_links(path, text));
        } else if path == ALERTS {
            links.extend(runbook_links(text)?);
        }
        for Link { offset, target } in links {
            if let Err(reason) = follow(files, &target) {
                let line = text[..offset].matches('\n').count() + 1;
                broken.push(format!("{path}:{line}: {target}: {reason}"));
            }
        }
    }
    Ok(broken)
}

fn follow(files: &Files, target: &str) -> Result<(), &'static str> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let is_directory = || files.keys().any(|file| file.strip_prefix(path).is_some_and(|rest| rest.starts_with('/')));
    match files.get(path) {
        None if !is_directory() => Err("no such file"),
        page if anchor.is_empty() || page.is_some_and(|page| anchors(page).contains(anchor)) => Ok(()),
        _ => Err("no such heading"),
    }
}

fn markdown_links(path: &str, page: &str) -> Vec<Link> {
    let events = Parser::new_ext(page, Options::ENABLE_TABLES).into_offset_iter();
    let links = events.filter_map(|(event, range)| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) if !dest_url.contains(':') => {
            Some(Link { offset: range.start, target: resolve(path, &dest_url) })
        }
        _ => None,
    });
    links.collect()
}

/// Turns a link that is relative to `page` into one from the repository's root.
fn resolve(page: &str, link: &str) -> String {
    if link.starts_with('#') {
        return format!("{page}{link}");
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in link.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Pages that plain text names, as in "see docs/tutorial.md". URLs and Markdown links are left out.
fn mentions(text: &str) -> Vec<Link> {
    let in_path = |c: char| c.is_ascii_alphanumeric() || "/.-_#".contains(c);
    let links = text.match_indices("docs/").filter_map(|(offset, _)| {
        let (before, rest) = text.split_at(offset);
        let target = rest.split(|c| !in_path(c)).next()?.trim_end_matches('.');
        let is_mention = !before.ends_with('/') && !before.ends_with("](") && target.contains(".md");
        is_mention.then(|| Link { offset, target: target.to_owned() })
    });
    links.collect()
}

fn runbook_links(text: &str) -> Result<Vec<Link>> {
    let file: serde_yaml::Value = serde_yaml::from_str(text).with_context(|| format!("reading {ALERTS}"))?;
    let alerts = file["alerts"].as_sequence().with_context(|| format!("{ALERTS} has no alerts"))?;
    let links = alerts.iter().map(|alert| {
        let name = alert["name"].as_str().context("an alert has no name")?;
        Ok(Link { offset: text.find(name).unwrap_or(0), target: format!("{RUNBOOKS}#{}", name.to_lowercase()) })
    });
    links.collect()
}

/// The anchors that GitHub gives a page's headings.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading = String::new();
    for event in Parser::new_ext(page, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                let plain = anchor(&heading);
                let numbered = (1..=anchors.len()).map(|number| format!("{plain}-{number}"));
                let unused = std::iter::once(plain.clone()).chain(numbered).find(|name| !anchors.contains(name));
                anchors.extend(unused);
            }
            _ => {}
        }
    }
    anchors
}

pub(super) fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken_in(path: &str, text: &str) -> Vec<String> {
        let page = "# A `--b`, c\n## Twice\n## Twice\n```\n# Comment\n```\n";
        let files = [(ALERTS, "alerts: []"), (RUNBOOKS, "## DiskFull"), ("docs/a.md", page), (path, text)];
        broken(&files.into_iter().map(|(path, text)| (path.to_owned(), text.to_owned())).collect()).unwrap()
    }

    #[test]
    fn valid_links_pass() {
        let page = "# Here\n[x\ny](../a.md#a---b-c) [x](../a.md#twice-1) [x](#here) [x](../../charts/) `[x](no)` \
                    [x](https://example.com/docs/no.md)";
        assert_eq!(broken_in("docs/guides/b.md", page), [""; 0]);
    }

    #[test]
    fn missing_files_and_headings_are_reported_with_their_line() {
        assert_eq!(
            broken_in("README.md", "![x](no.png)\n[x](docs/a.md#comment)\n[x](../../docs/a.md)"),
            [
                "README.md:1: no.png: no such file",
                "README.md:2: docs/a.md#comment: no such heading",
                "README.md:3: ../../docs/a.md: no such file"
            ]
        );
    }

    #[test]
    fn messages_and_alerts_are_checked() {
        assert_eq!(
            broken_in("a.rs", "\"see docs/a.md#twice.\"\n\"lost (docs/b.md)\""),
            ["a.rs:2: docs/b.md: no such file"]
        );
        assert_eq!(
            broken_in(ALERTS, "alerts:\n- name: DiskFull\n- name: Other"),
            [format!("{ALERTS}:3: {RUNBOOKS}#other: no such heading")]
        );
    }
}
