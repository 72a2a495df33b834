//! Reads the definitions of functions from the two `functions.sql`:
//!
//! ```text
//! CREATE MACRO name($a, $b), synonym($a, $b) AS expression;
//! CREATE MACRO name($a) AS TABLE item_of_from;
//! ```
//!
//! Bodies are translated like statements, so they may use other macros and the catalog's tables. `$rest` takes all
//! remaining arguments, `$oid` takes a `regclass` as a number, and `$clauses` is the call's FILTER and OVER. Any other
//! `$name` is an input from the session.

use std::sync::LazyLock;

use raftduck_postgres_codec::lexer::Lexer;

use crate::error::Result;

pub(super) const REST: &str = "$rest";
pub(super) const OID: &str = "$oid";
pub(super) const CLAUSES: &str = "$clauses";

pub(super) static MACROS: LazyLock<Vec<Macro>> = LazyLock::new(|| definitions().flatten().flatten().collect());

pub(super) struct Macro {
    pub name: String,
    pub parameters: Vec<&'static str>,
    pub is_table: bool,
    pub body: &'static str,
}

pub(super) fn find(name: &str, arguments: usize, is_table: bool) -> Option<&'static Macro> {
    MACROS.iter().filter(|known| known.name == name && known.is_table == is_table).find(|known| {
        let count = known.parameters.len();
        arguments == count || (known.parameters.contains(&REST) && arguments + 1 >= count)
    })
}

pub(super) fn definitions() -> impl Iterator<Item = Result<Vec<Macro>>> {
    let mut lexer = Lexer::new(concat!(include_str!("functions.sql"), include_str!("../catalog/functions.sql")));
    std::iter::from_fn(move || lexer.statement().map(|(_, sql)| parse(sql)))
}

fn parse(sql: &'static str) -> Result<Vec<Macro>> {
    let mut lexer = Lexer::new(sql);
    lexer.require("CREATE MACRO")?;
    let mut signatures = Vec::new();
    while signatures.is_empty() || lexer.eat(",") {
        let name = lexer.identifier()?;
        lexer.require("(")?;
        signatures.push((name, Lexer::new(lexer.until(")")).step_by(2).collect()));
        lexer.require(")")?;
    }
    lexer.require("AS")?;
    let (is_table, body) = (lexer.eat("TABLE"), lexer.rest());
    Ok(signatures.into_iter().map(|(name, parameters)| Macro { name, parameters, is_table, body }).collect())
}
