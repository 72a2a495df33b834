//! Checks that the programs still offer all that the last release did. They may offer more.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{self, Path, PathBuf};
use std::{fmt, fs};

use anyhow::{Context, Result, ensure};

use crate::released;
use crate::run::{CommandLine, build_programs, root, target_folder};

mod commands;
mod schemas;

const PROGRAMS: [&str; 2] = ["raftduck", "raftduck-operator"];
const CHART_SCHEMA: &str = "charts/raftduck/values.schema.json";

/// Names, such as of a field or a flag, each with the facts about it on which users rely, such as its type. As text,
/// each is a line `name: fact, fact`.
#[derive(Default, PartialEq, Eq, Debug)]
struct Surface(BTreeMap<String, BTreeSet<String>>);

impl Surface {
    fn add<'a>(&mut self, name: &str, facts: impl IntoIterator<Item = &'a str>) {
        let facts = facts.into_iter().map(str::trim).filter(|fact| !fact.is_empty());
        self.0.entry(name.to_owned()).or_default().extend(facts.map(str::to_owned));
    }

    fn parse(text: &str) -> Self {
        let mut surface = Self::default();
        for line in text.lines() {
            let (name, facts) = line.split_once(": ").unwrap_or((line, ""));
            surface.add(name, facts.split(", "));
        }
        surface
    }

    /// The names and facts that `later` lacks.
    fn lost_in(&self, later: &Self) -> Self {
        let lost = self.0.iter().filter_map(|(name, facts)| match later.0.get(name) {
            Some(kept) if kept.is_superset(facts) => None,
            Some(kept) => Some((name.clone(), facts - kept)),
            None => Some((name.clone(), BTreeSet::new())),
        });
        Self(lost.collect())
    }
}

impl fmt::Display for Surface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, facts)| {
            let facts: Vec<&str> = facts.iter().map(String::as_str).collect();
            if facts.is_empty() { writeln!(f, "{name}") } else { writeln!(f, "{name}: {}", facts.join(", ")) }
        })
    }
}

/// Compares the programs with what was recorded. With `record`, then replaces that.
pub(crate) fn check(record: bool, programs: Option<PathBuf>) -> Result<()> {
    let programs = match programs {
        Some(folder) => path::absolute(folder)?,
        None => build_programs().map(|()| target_folder().join("release"))?,
    };
    let file = |part: &str| root().join(released::FOLDER).join(format!("{part}.txt"));
    let parts = offered(&programs)?;
    let mut lost = String::new();
    for (part, now) in &parts {
        let released = fs::read_to_string(file(part)).with_context(|| format!("reading {}", file(part).display()))?;
        let released = Surface::parse(&released);
        println!("{part:<10} {:>5} released, {:>5} now", released.0.len(), now.0.len());
        lost.push_str(&released.lost_in(now).to_string());
    }
    ensure!(lost.is_empty(), "the last release offered the following; keep it, if only as a visible alias:\n{lost}");
    for (part, now) in parts.iter().filter(|_| record) {
        fs::write(file(part), now.to_string()).with_context(|| format!("writing {}", file(part).display()))?;
    }
    Ok(())
}

/// Asks the programs in a folder what they offer.
fn offered(programs: &Path) -> Result<[(&'static str, Surface); 6]> {
    let output = |line: &str| {
        let (program, arguments) = line.split_once(' ').context("a command without arguments")?;
        CommandLine::new(programs.join(program)).args(arguments.split(' ')).without_settings().output()
    };
    let [mut commands, mut errors, mut metrics] = <[Surface; 3]>::default();
    for program in PROGRAMS {
        commands::add(&mut commands, program, &|command| output(&format!("{command} -h")))?;
        add_rows(&mut metrics, program, &output(&format!("{program} metrics"))?, 2);
    }
    add_rows(&mut errors, "gateway", &output("raftduck errors")?, 1);
    add_rows(&mut errors, "admin", &output("raftduck errors --admin")?, 1);
    let chart = fs::read_to_string(root().join(CHART_SCHEMA)).with_context(|| format!("reading {CHART_SCHEMA}"))?;
    Ok([
        ("routes", schemas::routes(&serde_json::from_str(&output("raftduck openapi")?)?)),
        ("errors", errors),
        ("commands", commands),
        ("metrics", metrics),
        ("resource", schemas::resource(&serde_yaml::from_str(&output("raftduck-operator crd")?)?)),
        ("chart", schemas::chart(&serde_json::from_str(&chart)?)),
    ])
}

/// Adds the rows of a table that a program prints. After the name, `columns` columns have facts.
fn add_rows(surface: &mut Surface, owner: &str, table: &str, columns: usize) {
    for (name, cells) in table.lines().filter_map(|row| row.strip_prefix("| `")?.split_once("` |")) {
        surface.add(&format!("{owner} {name}"), cells.split('|').take(columns).flat_map(|cell| cell.split(',')));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removals_are_reported_and_additions_are_not() {
        let released = Surface::parse("a\nb: string, optional\nc: 400\n");
        assert_eq!(Surface::parse(&released.to_string()), released);
        let lost = |later| released.lost_in(&Surface::parse(later)).to_string();
        assert_eq!(lost("a: new\nb: null, optional, string\nc: 400\nd\n"), "");
        assert_eq!(lost("b: string\nc: 422\n"), "a\nb: optional\nc: 400\n");
    }
}
