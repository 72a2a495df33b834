//! Parses DuckDB's dialect of sqllogictest files into records.
//!
//! The crate `sqllogictest` supports other dialects: it has no loops, no `require`, no `mode skip` and no `statement
//! maybe`.

use std::path::Path;

use anyhow::{Context, Result, bail};

/// The most records that a file may have after its loops are expanded.
const MOST_RECORDS: usize = 4_000;

/// One statement or query, and its expected outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    /// The number of its first line in the file.
    pub line: usize,
    /// One or more statements.
    pub sql: String,
    pub expected: Expected,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Expected {
    Done,
    Failure,
    Anything,
    Rows(Rows),
    /// The rest of the file is skipped, because it needs something that is not available.
    End(String),
}

/// The expected result of a query.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Rows {
    /// How values are sorted before they are compared.
    pub sort: Sort,
    /// Queries with the same label must have the same result.
    pub label: Option<String>,
    /// The lines below the dashes.
    pub lines: Vec<String>,
}

/// How values are sorted before they are compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Sort {
    /// Not at all.
    #[default]
    No,
    /// By rows.
    Rows,
    /// All values individually, across rows.
    Values,
}

/// Reads a test file. `root` is the folder of DuckDB's repository.
pub(crate) fn read(root: &Path, file: &str) -> Result<Vec<Record>> {
    let mut reader = Reader { root, records: Vec::new(), skipped: 0, has_database: false };
    reader.file(file)?;
    Ok(reader.records)
}

/// The name and the current value of a loop variable.
type Binding = (String, String);

struct Reader<'a> {
    root: &'a Path,
    records: Vec<Record>,
    /// The number of open `mode skip` blocks.
    skipped: u32,
    /// Whether a `load` named a database file, whose content survives a `restart`.
    has_database: bool,
}

impl Reader<'_> {
    fn file(&mut self, file: &str) -> Result<()> {
        let bytes = std::fs::read(self.root.join(file)).with_context(|| format!("reading {file}"))?;
        let text = String::from_utf8_lossy(&bytes).replace('\r', "");
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        self.lines(&lines, 1, &[])
    }

    fn is_over(&self) -> bool {
        self.records.last().is_some_and(|record| matches!(record.expected, Expected::End(_)))
    }

    fn end(&mut self, line: usize, why: impl Into<String>) {
        self.records.push(Record { line, sql: String::new(), expected: Expected::End(why.into()) });
    }

    /// Parses lines. `first` is the number of the first one in its file.
    fn lines(&mut self, lines: &[String], first: usize, bindings: &[Binding]) -> Result<()> {
        let mut at = 0;
        while let Some(line) = lines.get(at).filter(|_| !self.is_over()) {
            if line.is_empty() || line.starts_with('#') {
                at += 1;
                continue;
            }
            if self.records.len() >= MOST_RECORDS {
                self.end(first + at, "too many statements in one file");
                break;
            }
            let words: Vec<&str> = line.split_whitespace().collect();
            let (command, words) = words.split_first().context("a line of blanks")?;
            let block = lines.iter().skip(at).position(String::is_empty).map_or(lines.len(), |length| at + length);
            match *command {
                "loop" | "foreach" | "concurrentloop" | "concurrentforeach" => {
                    let end = end_of_loop(lines, at).with_context(|| format!("line {}: no endloop", first + at))?;
                    if self.skipped == 0 {
                        if command.starts_with("concurrent") {
                            self.end(first + at, "concurrent statements");
                            break;
                        }
                        for value in values(command, words)? {
                            self.iteration(&lines[at + 1..end], first + at + 1, bindings, words[0], &value)?;
                        }
                    }
                    at = end + 1;
                    continue;
                }
                "mode" if words.first() == Some(&"skip") => self.skipped += 1,
                "mode" if words.first() == Some(&"unskip") => self.skipped = self.skipped.saturating_sub(1),
                _ if self.skipped > 0 => {}
                "skipif" | "onlyif" => {
                    // The condition applies to the next line.
                    let condition = words.first().context("a condition without words")?;
                    let holds = condition
                        .split_once('=')
                        .map(|(name, value)| bindings.iter().any(|(bound, is)| bound == name && is == value));
                    if holds.unwrap_or(*condition == "duckdb") == (*command == "onlyif") {
                        at += 1;
                        continue;
                    }
                }
                "statement" | "query" => {
                    let record = record(command, words, &lines[at + 1..block], first + at)?;
                    self.records.push(record);
                }
                "include" => self.file(words.first().context("include without a file")?)?,
                "halt" => break,
                "require" if is_available(words) => {}
                "require" => self.end(first + at, format!("require {}", words.first().unwrap_or(&""))),
                "load" if !self.has_database && self.records.is_empty() && words.len() < 2 => {
                    self.has_database = !words.is_empty();
                }
                "restart" | "reconnect" if self.has_database => {}
                "load" | "restart" | "reconnect" | "unzip" | "require-env" | "test-env" | "continue" => {
                    self.end(first + at, *command);
                }
                "set" if words.first() == Some(&"seed") || words.first() == Some(&"variable") => {
                    self.end(first + at, format!("set {}", words[0]));
                }
                "set" | "reset" | "mode" | "tags" | "sleep" | "hash-threshold" => {}
                other => bail!("line {}: {other:?} is not known", first + at),
            }
            at = block;
        }
        Ok(())
    }

    /// Parses the body of a loop for one value. `name` may have several names separated by commas, and then `value` has
    /// as many values.
    fn iteration(
        &mut self,
        body: &[String],
        first: usize,
        bindings: &[Binding],
        name: &str,
        value: &str,
    ) -> Result<()> {
        let pairs: Vec<Binding> = if name.contains(',') {
            name.split(',').map(str::to_owned).zip(value.split(',').map(str::to_owned)).collect()
        } else {
            vec![(name.to_owned(), value.to_owned())]
        };
        let body: Vec<String> = body
            .iter()
            .map(|line| {
                pairs.iter().fold(line.clone(), |line, (name, value)| {
                    line.replace(&format!("${{{name}}}"), value).replace(&format!("{{{name}}}"), value)
                })
            })
            .collect();
        self.lines(&body, first, &[bindings, &pairs].concat())
    }
}

fn end_of_loop(lines: &[String], from: usize) -> Option<usize> {
    let mut depth = 0;
    for (at, line) in lines.iter().enumerate().skip(from) {
        match line.split_whitespace().next() {
            Some("loop" | "foreach" | "concurrentloop" | "concurrentforeach") => depth += 1,
            Some("endloop") => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some(at);
        }
    }
    None
}

/// The values of a loop variable.
fn values(command: &str, words: &[&str]) -> Result<Vec<String>> {
    const SIGNED: &[&str] = &["tinyint", "smallint", "integer", "bigint", "hugeint"];
    const UNSIGNED: &[&str] = &["utinyint", "usmallint", "uinteger", "ubigint", "uhugeint"];
    const FLOATS: &[&str] = &["float", "double"];
    const OTHERS: &[&str] = &["bool", "interval", "varchar"];
    if command.ends_with("loop") {
        let &[_, from, to] = words else { bail!("a loop without its bounds") };
        return Ok((from.parse::<i64>()?..to.parse::<i64>()?).map(|value| value.to_string()).collect());
    }
    let mut found: Vec<&str> = Vec::new();
    for word in words.iter().skip(1) {
        match (word.to_lowercase().as_str(), word.strip_prefix('!')) {
            ("<alltypes>", _) => found.extend([SIGNED, UNSIGNED, FLOATS, OTHERS].concat()),
            ("<numeric>", _) => found.extend([SIGNED, UNSIGNED, FLOATS].concat()),
            ("<integral>", _) => found.extend([SIGNED, UNSIGNED].concat()),
            ("<signed>", _) => found.extend(SIGNED),
            ("<unsigned>", _) => found.extend(UNSIGNED),
            (_, Some(not)) => found.retain(|value| *value != not),
            _ => found.push(word),
        }
    }
    Ok(found.into_iter().map(str::to_owned).collect())
}

/// Whether a cluster meets a file's requirement.
fn is_available(words: &[&str]) -> bool {
    const AVAILABLE: &str = "notwindows notmusl notmingw 64bit longdouble strinline ram disk_space noforcestorage \
        no_force_storage no_alternative_verify no_latest_storage no_vector_verification nothreadsan skip_reload \
        block_size core_functions json icu parquet";
    match words {
        ["vector_size" | "exact_vector_size", size] => size.parse::<u32>().is_ok_and(|size| size <= 2048),
        [name, ..] => AVAILABLE.split(' ').any(|here| here.eq_ignore_ascii_case(name)),
        [] => false,
    }
}

/// Parses a statement or a query from the lines below its header.
fn record(command: &str, words: &[&str], lines: &[String], line: usize) -> Result<Record> {
    let text = lines.iter().take_while(|line| *line != "----" && !line.starts_with('#'));
    let sql: Vec<&str> = text.map(String::as_str).collect();
    let below = lines.iter().skip_while(|line| *line != "----").skip(1).cloned().collect();
    let expected = match (command, words) {
        ("query", [_, rest @ ..]) => {
            let sort = match rest.first() {
                Some(&"rowsort") => Sort::Rows,
                Some(&"valuesort") => Sort::Values,
                _ => Sort::No,
            };
            let label = rest.get(1).map(|label| (*label).to_owned());
            Expected::Rows(Rows { sort, label, lines: below })
        }
        (_, ["ok", ..]) => Expected::Done,
        (_, ["error", ..]) => Expected::Failure,
        (_, ["maybe" | "debug", ..]) => Expected::Anything,
        _ => bail!("line {line}: a {command} that is not known"),
    };
    Ok(Record { line, sql: sql.join("\n"), expected })
}
