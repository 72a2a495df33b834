//! Reads the definitions of functions and operators from the `.sql` files:
//!
//! ```text
//! CREATE MACRO name($a, $b), synonym($a, $b) AS expression;
//! CREATE MACRO name($a) AS TABLE item_of_from;
//! CREATE MACRO "||"($a jsonb, $b jsonb) RETURNS jsonb AS expression;
//! CREATE MACRO lower, upper RETURNS text;
//! ```
//!
//! The first definition that fits a call counts. Types are those of [`super::kind`], and `RETURNS common` is that of the
//! widest argument. A definition without a body only says what a call returns.
//!
//! Bodies are translated like statements, so they may use other macros and the catalog's tables. `$rest` takes all
//! remaining arguments, `$oid` takes a `regclass` as a number, `$clauses` is the call's FILTER and OVER, and `$op` is the
//! operator. Any other `$name` is an input from the session. `$rest output` passes each argument through the macro
//! `"as output"` for its type, if there is one.

use std::collections::HashMap;
use std::sync::LazyLock;

use raftduck_postgres_codec::lexer::Lexer;

use super::kind::{self, Kind};
use crate::error::Result;

pub(super) const REST: &str = "$rest";
pub(super) const OID: &str = "$oid";
pub(super) const CLAUSES: &str = "$clauses";

/// Where a definition applies. Each level includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Everywhere,
    /// In the client's text. In bodies, the name is DuckDB's.
    Client,
    /// There too, but only with `postgres_semantics`.
    Semantics,
}

const FILES: [(Level, &str); 6] = [
    (Level::Semantics, include_str!("semantics.sql")),
    (Level::Client, include_str!("corrections.sql")),
    (Level::Client, include_str!("jsonb.sql")),
    (Level::Everywhere, include_str!("functions.sql")),
    (Level::Everywhere, include_str!("../catalog/functions.sql")),
    (Level::Client, include_str!("results.sql")),
];

static MACROS: LazyLock<HashMap<String, Vec<Macro>>> = LazyLock::new(|| {
    let mut by_name = HashMap::<_, Vec<_>>::new();
    definitions().flatten().flatten().for_each(|known| by_name.entry(known.name.clone()).or_default().push(known));
    by_name
});

pub(super) struct Macro {
    pub name: String,
    pub parameters: Vec<(&'static str, Option<Kind>)>,
    pub result: Option<Kind>,
    pub is_table: bool,
    /// Empty if a call stays as it is.
    pub body: &'static str,
    pub level: Level,
}

impl Macro {
    fn takes(&self, arguments: &[Kind]) -> bool {
        let (count, has_rest) = (self.parameters.len(), self.parameters.iter().any(|(name, _)| *name == REST));
        let single = self.parameters.iter().filter(|(name, _)| *name != REST);
        let typed = || single.clone().zip(arguments).filter_map(|((_, wanted), given)| Some(((*wanted)?, *given)));
        // A constant in quotes takes any type, but only from another argument.
        let is_anchored = typed()
            .any(|(wanted, given)| kind::is(given, wanted) && !kind::is(given, "text") && !kind::is(given, "exact"));
        (arguments.len() == count || has_rest && arguments.len() + 1 >= count)
            && typed().all(|(wanted, given)| kind::is(given, wanted) || given == kind::QUOTED && is_anchored)
    }
}

/// The definitions that fit a call. The kinds of its arguments are only worked out if there may be any.
pub(super) fn fitting(
    name: &str,
    level: Level,
    arguments: impl FnOnce() -> Vec<Kind>,
) -> impl Iterator<Item = &'static Macro> {
    let all = MACROS.get(name).map_or(&[][..], Vec::as_slice);
    let arguments = if all.is_empty() { Vec::new() } else { arguments() };
    all.iter().filter(move |known| known.level <= level && known.takes(&arguments))
}

pub(super) fn definitions() -> impl Iterator<Item = Result<Vec<Macro>>> {
    FILES.into_iter().flat_map(|(level, file)| {
        let mut lexer = Lexer::new(file);
        std::iter::from_fn(move || lexer.statement().map(|(_, sql)| parse(sql, level)))
    })
}

fn parse(sql: &'static str, level: Level) -> Result<Vec<Macro>> {
    let mut lexer = Lexer::new(sql);
    lexer.require("CREATE MACRO")?;
    let mut signatures = Vec::new();
    while signatures.is_empty() || lexer.eat(",") {
        let name = lexer.identifier()?;
        let mut parameters = vec![(REST, None)];
        if lexer.eat("(") {
            let words = lexer.until(")").split(',').map(str::split_whitespace);
            parameters = words.filter_map(|mut words| Some((words.next()?, words.next()))).collect();
            lexer.require(")")?;
        }
        signatures.push((name, parameters));
    }
    let result = if lexer.eat("RETURNS") { lexer.next() } else { None };
    if lexer.peek().is_some() {
        lexer.require("AS")?;
    }
    let (is_table, body) = (lexer.eat("TABLE"), lexer.rest().trim());
    let named = |(name, parameters): (String, _)| {
        let level = if name.starts_with("_pg_") { Level::Everywhere } else { level };
        Macro { name, parameters, result, is_table, body, level }
    };
    Ok(signatures.into_iter().map(named).collect())
}
