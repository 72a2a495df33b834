//! The state that a test file's statements have created so far, and where it differs from what DuckDB would have.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use raftduck_model::ident::quote;
use raftduck_sql::token::Token;
use raftduck_wire::http::Problem;

use super::gateway::Gateway;
use super::token::{columns, name_of, tokens};

/// The column by which tables are partitioned.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum PartitionKey {
    /// The first.
    First,
    /// The last.
    Last,
    /// None: the rows of one request stay together.
    None,
}

/// The tables and settings of one test file.
pub(crate) struct TestState<'a> {
    gateway: &'a Gateway,
    key: PartitionKey,
    /// The existing tables, by their lower-case names.
    pub tables: BTreeSet<String>,
    /// Tables and other objects that are missing or not as the file wants them, with the reason.
    missing: BTreeMap<String, String>,
    /// Why the rest of the file is skipped.
    over: Option<String>,
    /// Settings that DuckDB would have changed, but the cluster has not.
    settings: BTreeSet<String>,
    /// The statements that were executed, in DuckDB's syntax.
    pub done: Vec<String>,
}

/// Parts of the names of settings that do not affect results.
const IDLE_SETTINGS: &str = "verif debug_ threads threshold optimizer explain profil memory temp_directory max_rows \
    prefer_ caching preserve_insertion checkpoint variant as_cte progress external late_mat partitioned_write \
    dynamic_or storage log perfect_ht scheduler allocator home_dir join_filter";

impl<'a> TestState<'a> {
    pub(crate) fn new(gateway: &'a Gateway, key: PartitionKey) -> Self {
        Self {
            gateway,
            key,
            tables: BTreeSet::new(),
            missing: BTreeMap::new(),
            over: None,
            settings: BTreeSet::new(),
            done: Vec::new(),
        }
    }

    /// Why the statement has to be skipped. None if it can be checked.
    pub(crate) fn skip_reason(&self, sql: &str) -> Option<String> {
        let named = || tokens(sql).iter().find_map(|token| self.missing.get(&name_of(token)).cloned());
        self.over.clone().or_else(named)
    }

    /// Whether the statement names one of the tables.
    pub(crate) fn reads(&self, sql: &str) -> bool {
        tokens(sql).iter().any(|token| self.tables.contains(&name_of(token)))
    }

    /// Why a different result is no error: the file changed a setting that the cluster does not have.
    pub(crate) fn excuse(&self) -> Option<String> {
        self.settings.first().map(|name| format!("SET {name}"))
    }

    /// Skips the rest of the file.
    pub(crate) fn end(&mut self, why: &str) {
        self.over.get_or_insert_with(|| why.to_owned());
    }

    /// Executes one statement that is not a query.
    pub(crate) async fn change(&mut self, sql: &str) -> Result<()> {
        let words = tokens(sql);
        let first = words.first().map(|word| word.text.to_uppercase()).unwrap_or_default();
        match first.as_str() {
            "PRAGMA" | "SET" | "RESET" => self.set(&first, &words),
            "BEGIN" | "START" | "COMMIT" | "END" | "CHECKPOINT" | "FORCE" | "VACUUM" | "ANALYZE" | "PREPARE"
            | "DEALLOCATE" | "COMMENT" | "EXPLAIN" => {}
            "CREATE" => self.create(sql, &words).await?,
            "DROP" => self.drop(&words).await?,
            "INSERT" | "UPDATE" | "DELETE" | "TRUNCATE" | "ALTER" | "MERGE" | "COPY" => {
                let name = changed(&words);
                let outcome = match self.skip_reason(sql) {
                    Some(why) => Err(why),
                    None => self.gateway.run(sql).await?.map_err(|problem| reason(&first, &problem)),
                };
                match outcome {
                    Ok(()) => self.done.push(sql.to_owned()),
                    Err(why) => drop(self.missing.insert(name, why)),
                }
            }
            _ => self.end(&first),
        }
        Ok(())
    }

    fn set(&mut self, first: &str, words: &[Token<'_>]) {
        const SCOPES: [&str; 4] = ["SESSION", "LOCAL", "GLOBAL", "VARIABLE"];
        let name = words.iter().skip(1).find(|word| !SCOPES.iter().any(|scope| word.is_word(scope)));
        let name = name.map(name_of).unwrap_or_default();
        if first == "RESET" {
            self.settings.remove(&name);
        } else if !IDLE_SETTINGS.split(' ').any(|idle| name.contains(idle)) {
            self.settings.insert(name);
        }
    }

    async fn create(&mut self, sql: &str, words: &[Token<'_>]) -> Result<()> {
        const BEFORE: [&str; 5] = ["OR", "REPLACE", "TEMP", "TEMPORARY", "LOCAL"];
        let mut at = 1;
        while words.get(at).is_some_and(|word| BEFORE.iter().any(|before| word.is_word(before))) {
            at += 1;
        }
        let replaces = words.get(1).is_some_and(|word| word.is_word("OR"));
        let kind = words.get(at).map(|word| word.text.to_uppercase()).unwrap_or_default();
        let once = words.get(at + 1).is_some_and(|word| word.is_word("IF"));
        let at_name = at + if once { 4 } else { 1 };
        let Some(token) = words.get(at_name) else { return Ok(()) };
        let name = name_of(token);
        let exists = self.tables.contains(&name);
        // Results do not depend on indexes.
        if matches!(kind.as_str(), "INDEX" | "UNIQUE") || (kind == "TABLE" && once && exists) {
            return Ok(());
        }
        let rest = sql.get(token.offset + token.text.len()..).unwrap_or_default();
        let outcome = if kind != "TABLE" {
            Err(format!("CREATE {kind}"))
        } else if let Some(why) = self.skip_reason(rest) {
            Err(why)
        } else if replaces && exists && tokens(rest).iter().any(|word| name_of(word) == name) {
            // The query may read the table that it replaces.
            Err("CREATE OR REPLACE from the table itself".to_owned())
        } else {
            if replaces && exists {
                self.remove(&name).await?;
            }
            self.create_table(sql, words, at_name).await?.map_err(|problem| reason("CREATE TABLE", &problem))
        };
        match outcome {
            Ok(()) => {
                self.missing.remove(&name);
                self.tables.insert(name);
                self.done.push(sql.to_owned());
            }
            Err(why) => drop(self.missing.insert(name, why)),
        }
        Ok(())
    }

    /// Creates a table that is partitioned by one of its columns, if possible.
    async fn create_table(&self, sql: &str, words: &[Token<'_>], at_name: usize) -> Result<Result<(), Problem>> {
        let name = words.get(at_name).map_or("", |name| name.text);
        let after = words.get(at_name + 1).map_or(sql.len(), |next| next.offset);
        let (names, is_query) = match words.get(at_name + 1) {
            Some(open) if open.text == "(" => (columns(words, at_name + 1), false),
            Some(word) if word.is_word("AS") => {
                let query = sql.get(word.offset + word.text.len()..).unwrap_or_default();
                match self.gateway.columns(query).await? {
                    Ok(names) => (names.iter().map(|name| quote(name).into_owned()).collect(), true),
                    Err(problem) => return Ok(Err(problem)),
                }
            }
            _ => (Vec::new(), false),
        };
        let rest = sql.get(after..).unwrap_or_default();
        let key = match self.key {
            PartitionKey::First => names.first(),
            PartitionKey::Last => names.last(),
            PartitionKey::None => None,
        };
        if let Some(key) = key {
            let clause = format!("PARTITIONED BY ({key})");
            let text = if is_query {
                format!("CREATE TABLE {name} {clause} {rest}")
            } else {
                format!("CREATE TABLE {name} {rest} {clause}")
            };
            if self.gateway.run(&text).await?.is_ok() {
                return Ok(Ok(()));
            }
        }
        self.gateway.run(&format!("CREATE TABLE {name} {rest}")).await
    }

    async fn drop(&mut self, words: &[Token<'_>]) -> Result<()> {
        let is_table = words.get(1).is_some_and(|word| word.is_word("TABLE"));
        for word in words.iter().skip(2) {
            let name = name_of(word);
            self.missing.remove(&name);
            if is_table && self.tables.contains(&name) {
                self.remove(&name).await?;
                self.done.push(format!("DROP TABLE {}", word.text));
            }
        }
        Ok(())
    }

    async fn remove(&mut self, name: &str) -> Result<()> {
        self.tables.remove(name);
        let sql = format!("DROP TABLE IF EXISTS {}", quote(name));
        if let Err(problem) = self.gateway.run(&sql).await? {
            anyhow::bail!("{sql}: {problem:?}");
        }
        Ok(())
    }

    pub(crate) async fn clear(&mut self) -> Result<()> {
        while let Some(name) = self.tables.first().cloned() {
            self.remove(&name).await?;
        }
        Ok(())
    }
}

/// The name of the table that a statement changes.
fn changed(words: &[Token<'_>]) -> String {
    const BEFORE: [&str; 12] =
        ["INSERT", "UPDATE", "DELETE", "TRUNCATE", "ALTER", "MERGE", "COPY", "OR", "REPLACE", "INTO", "FROM", "TABLE"];
    let name = words.iter().find(|word| !BEFORE.iter().any(|before| word.is_word(before)));
    name.map(name_of).unwrap_or_default()
}

/// Describes a problem without the names and numbers in it, so that similar ones are counted together.
pub(crate) fn reason(what: &str, problem: &Problem) -> String {
    const LONGEST: usize = 110;
    let mut text = String::new();
    for token in tokens(&problem.detail) {
        let shown = match token.text.chars().next() {
            Some('"' | '\'') => "…",
            Some(first) if first.is_ascii_digit() => "N",
            _ => token.text,
        };
        if !text.is_empty() && token.text.chars().all(char::is_alphanumeric) {
            text.push(' ');
        }
        text.push_str(shown);
    }
    let text: String = text.chars().take(LONGEST).collect();
    format!("{what}: {} {text}", problem.code)
}
