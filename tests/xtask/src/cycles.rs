//! Checks that the files of a crate do not import each other, directly or through others.
//!
//! A module may use the items of the modules that contain it: it is a part of them. Tests are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};

use crate::run::{CommandLine, root};

/// A module's path within its crate, such as `["apply", "plan"]`.
type Module<'a> = Vec<&'a str>;

pub(crate) fn check() -> Result<()> {
    let mut crates = BTreeMap::<String, BTreeMap<String, String>>::new();
    let sources = "node operator tests -name target -prune -o -name node_modules -prune -o -path */src/*.rs -print";
    let listed = CommandLine::new("find").args(sources.split(' ')).output()?;
    for path in listed.lines().filter(|path| !path.ends_with("/tests.rs")) {
        let Some((folder, file)) = path.split_once("/src/").filter(|(_, file)| !file.contains("tests/")) else {
            continue;
        };
        let text = fs::read_to_string(root().join(path)).with_context(|| format!("reading {path}"))?;
        crates.entry(folder.to_owned()).or_default().insert(file.to_owned(), text);
    }
    for (folder, files) in &crates {
        let found = in_cycles(files).join(", ");
        ensure!(found.is_empty(), "in {folder}, these import each other: {found}. Move what they share out of them");
    }
    Ok(())
}

/// The modules that import themselves through others. `files` has the texts by their paths below `src`.
fn in_cycles(files: &BTreeMap<String, String>) -> Vec<String> {
    let texts: BTreeMap<Module, &str> = files.iter().map(|(file, text)| (module_of(file), text.as_str())).collect();
    let imports: BTreeMap<_, _> = texts.keys().map(|module| (module, imports(module, &texts))).collect();
    let reaches_itself = |start: &&Module| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![*start]);
        while let Some(module) = open.pop() {
            open.extend(imports.get(module).into_iter().flatten().filter(|next| seen.insert(*next)));
        }
        seen.contains(start)
    };
    texts.keys().filter(reaches_itself).map(|module| module.join("::")).collect()
}

fn module_of(file: &str) -> Module<'_> {
    file.trim_end_matches(".rs").split('/').filter(|name| !["lib", "main", "mod"].contains(name)).collect()
}

/// The modules that a module's `use` declarations name, without those that contain it, and the parts that it calls.
fn imports<'a>(module: &Module<'a>, texts: &BTreeMap<Module<'a>, &'a str>) -> BTreeSet<Module<'a>> {
    let mut found = BTreeSet::new();
    let text: &str = texts.get(module).copied().unwrap_or_default();
    // Those of inline modules, such as tests, are indented.
    for start in ["\nuse ", "\npub use ", "\npub(crate) use ", "\npub(super) use "] {
        for tree in text.split(start).skip(1).filter_map(|rest| rest.split(';').next()) {
            let (prefix, items) = tree.split_once('{').unwrap_or((tree, ""));
            for item in items.split(',') {
                let names = [prefix, item].into_iter().flat_map(|part| part.split([':', ' ', '\n', '}']));
                let mut path = module.clone();
                for name in names.filter(|name| !name.is_empty()) {
                    match name {
                        "self" => {}
                        "crate" => path.clear(),
                        "super" => path.truncate(path.len().saturating_sub(1)),
                        _ if texts.contains_key(&[path.as_slice(), &[name]].concat()) => path.push(name),
                        _ => break,
                    }
                }
                found.insert(path);
            }
        }
    }
    let code = text.lines().take_while(|line| *line != "mod tests {").filter_map(|line| line.split("//").next());
    let paths = code.flat_map(|line| line.split(|it: char| !it.is_alphanumeric() && !"_:".contains(it)));
    let parts = paths.filter_map(|path| Some([module.as_slice(), &[path.split_once("::")?.0]].concat()));
    found.extend(parts.filter(|part| texts.contains_key(part)));
    found.retain(|other| !module.starts_with(other));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles(files: &[(&str, &str)]) -> Vec<String> {
        in_cycles(&files.iter().map(|(file, text)| ((*file).to_owned(), format!("//! About.\n{text}"))).collect())
    }

    #[test]
    fn a_cycle_through_a_reexport_is_found() {
        let (a, part) = (("a.rs", "pub use self::part::X;"), ("a/part.rs", "use crate::{\n    b::Y,\n    c,\n};"));
        assert_eq!(cycles(&[a, part, ("b.rs", "use crate::a as other;"), ("c.rs", "")]), ["a", "a::part", "b"]);
    }

    #[test]
    fn a_cycle_through_a_call_of_a_part_is_found() {
        let (part, b) = (("a/part.rs", "use crate::b::Y;"), ("b.rs", "use crate::a::run;"));
        assert_eq!(cycles(&[("a.rs", "fn run() { part::run() }"), part, b]), ["a", "a::part", "b"]);
        assert!(cycles(&[("a.rs", "// See part::run."), part, b]).is_empty());
    }

    #[test]
    fn parts_of_a_module_may_use_it_but_not_each_other() {
        let (a, one) = (("a.rs", "use one::X;"), ("a/one.rs", "use super::{Y, two};"));
        assert!(cycles(&[a, one, ("a/two.rs", "use super::Y;\nmod tests {\n    use crate::a::one;\n}")]).is_empty());
        assert_eq!(cycles(&[a, one, ("a/two.rs", "use super::one::X;")]), ["a::one", "a::two"]);
    }
}
