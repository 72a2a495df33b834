//! The statements that concern the connection rather than the database: COPY, cursors and prepared statements.

use raftduck_model::ident::quote;
use raftduck_model::limits;

use crate::copy;
use crate::error::{Error, Result, sqlstate};
use crate::lexer::Lexer;
use crate::value::Format;

/// The count of a `FETCH ALL`.
pub const ALL_ROWS: u64 = u64::MAX;

/// A statement. `Q` is a statement for the core within it, first as text.
#[derive(Debug)]
pub enum Command<Q> {
    Query(Q, Destination),
    Local(Local),
}

/// What becomes of the outcome of a statement of the core.
#[derive(Debug)]
pub enum Destination {
    Client,
    Copy(copy::Options),
    Cursor {
        name: String,
        format: Format,
        is_held: bool,
    },
    /// `DISCARD ALL`, which also resets this server's part of the session.
    Reset,
}

#[derive(Debug)]
pub enum Local {
    Empty,
    CopyFrom(Box<CopyFrom>),
    Fetch {
        cursor: String,
        direction: Direction,
    },
    Move {
        cursor: String,
        direction: Direction,
    },
    /// Without a name, closes all.
    Close(Option<String>),
    Prepare {
        name: String,
        sql: String,
    },
    /// Without a name, deallocates all.
    Deallocate(Option<String>),
    /// Pools send it. There is nothing to do, since no client can listen.
    Unlisten,
}

#[derive(Debug)]
pub struct CopyFrom {
    pub table: Vec<String>,
    /// Empty for all.
    pub columns: Vec<String>,
    pub options: copy::Options,
}

#[derive(Clone, Copy, Debug)]
pub enum Direction {
    /// The next so many rows.
    Forward(u64),
    /// The row with this number.
    Absolute(u64),
    /// The row that is so many ahead.
    Relative(u64),
}

#[derive(Debug)]
pub struct Sql {
    pub text: String,
    /// Where the text is in the statement, unless it was generated.
    pub offset: Option<usize>,
    /// The table, if the text is the `SELECT *` for a `COPY` of it.
    pub copied: Option<Vec<String>>,
}

/// Parses one statement. `prepared` returns the text of a prepared statement, for `EXECUTE`.
pub fn parse(sql: &str, prepared: impl Fn(&str) -> Result<String>) -> Result<Command<Sql>> {
    if sql.len() > limits::STATEMENT_BYTES {
        let message =
            format!("a statement has at most {} bytes, and this one has {}", limits::STATEMENT_BYTES, sql.len());
        return Err(Error::limit(message).hint("load many rows with COPY"));
    }
    let lexer = &mut Lexer::new(sql);
    let whole =
        |destination| Ok(Command::Query(Sql { text: sql.to_owned(), offset: Some(0), copied: None }, destination));
    let command = match lexer.next().unwrap_or_default().to_ascii_uppercase().as_str() {
        "" => Command::Local(Local::Empty),
        "COPY" if names_files(lexer.clone()) => return whole(Destination::Client),
        "COPY" => copy(lexer)?,
        "DECLARE" => declare(lexer)?,
        "FETCH" => Command::Local(Local::Fetch { direction: direction(lexer)?, cursor: lexer.identifier()? }),
        "MOVE" => Command::Local(Local::Move { direction: direction(lexer)?, cursor: lexer.identifier()? }),
        "CLOSE" => Command::Local(Local::Close(name_or("ALL", lexer)?)),
        "PREPARE" => Command::Local(prepare(lexer)?),
        "EXECUTE" => execute(&prepared(&lexer.identifier()?)?, lexer)?,
        "DEALLOCATE" => {
            lexer.eat("PREPARE");
            Command::Local(Local::Deallocate(name_or("ALL", lexer)?))
        }
        "UNLISTEN" => name_or("*", lexer).map(|_| Command::Local(Local::Unlisten))?,
        "LISTEN" | "NOTIFY" => return Err(Error::unsupported("LISTEN and NOTIFY are not supported")),
        "DISCARD" if lexer.eat("ALL") => return whole(Destination::Reset),
        _ => return whole(Destination::Client),
    };
    if lexer.peek().is_some() { Err(lexer.expected("the end of the statement")) } else { Ok(command) }
}

/// Whether a COPY has a path instead of STDIN or STDOUT. The core runs those.
fn names_files(mut lexer: Lexer<'_>) -> bool {
    while !lexer.eat("FROM") && !lexer.eat("TO") {
        match lexer.next() {
            Some("(") => _ = lexer.until(")"),
            Some(_) => {}
            None => return false,
        }
    }
    lexer.peek().is_some_and(|token| token.starts_with('\''))
}

fn copy(lexer: &mut Lexer<'_>) -> Result<Command<Sql>> {
    if lexer.eat("(") {
        let query = inner(lexer, ")");
        lexer.require(") TO")?;
        return Ok(Command::Query(query, Destination::Copy(copy_options(lexer)?)));
    }
    let (mut table, mut columns) = (vec![lexer.identifier()?], Vec::new());
    while lexer.eat(".") {
        table.push(lexer.identifier()?);
    }
    if lexer.eat("(") {
        columns = lexer.identifiers()?;
        lexer.require(")")?;
    }
    if lexer.eat("FROM") {
        return Ok(Command::Local(Local::CopyFrom(Box::new(CopyFrom {
            table,
            columns,
            options: copy_options(lexer)?,
        }))));
    }
    lexer.require("TO")?;
    let quoted = |names: &[String], separator| names.iter().map(|name| quote(name)).collect::<Vec<_>>().join(separator);
    let copied = columns.is_empty().then(|| table.clone());
    let columns = if columns.is_empty() { "*".to_owned() } else { quoted(&columns, ", ") };
    let query = Sql { text: format!("SELECT {columns} FROM {}", quoted(&table, ".")), offset: None, copied };
    Ok(Command::Query(query, Destination::Copy(copy_options(lexer)?)))
}

fn copy_options(lexer: &mut Lexer<'_>) -> Result<copy::Options> {
    if !lexer.eat("STDIN") && !lexer.eat("STDOUT") {
        let error = Error::unsupported("COPY takes STDIN, STDOUT, or a path in single quotes").at(lexer.offset());
        return Err(error.hint("psql's \\copy reads and writes files on the client"));
    }
    copy::Options::parse(lexer)
}

fn declare(lexer: &mut Lexer<'_>) -> Result<Command<Sql>> {
    let (name, mut format) = (lexer.identifier()?, Format::Text);
    while !lexer.eat("CURSOR") {
        if lexer.eat("BINARY") {
            format = Format::Binary;
        } else if !["ASENSITIVE", "INSENSITIVE", "NO SCROLL", "SCROLL"].iter().any(|option| lexer.eat(option)) {
            return Err(lexer.expected("CURSOR"));
        }
    }
    let is_held = !lexer.eat("WITHOUT HOLD") && lexer.eat("WITH HOLD");
    lexer.require("FOR")?;
    Ok(Command::Query(inner(lexer, ";"), Destination::Cursor { name, format, is_held }))
}

fn direction(lexer: &mut Lexer<'_>) -> Result<Direction> {
    let mut keywords = ["ABSOLUTE", "RELATIVE", "FIRST", "NEXT", "FORWARD"].into_iter();
    let keyword = keywords.find(|keyword| lexer.eat(keyword));
    if ["PRIOR", "LAST", "BACKWARD", "-"].iter().any(|keyword| lexer.eat(keyword)) {
        return Err(forward_only());
    }
    let count = lexer.peek().and_then(|token| token.parse().ok());
    if count.is_some() {
        lexer.next();
    }
    let direction = match (keyword, count) {
        (Some("ABSOLUTE"), Some(row)) => Direction::Absolute(row),
        (Some("RELATIVE"), Some(count)) => Direction::Relative(count),
        (Some("FIRST"), None) => Direction::Absolute(1),
        (None | Some("FORWARD"), Some(count)) => Direction::Forward(count),
        (None | Some("FORWARD"), None) if lexer.eat("ALL") => Direction::Forward(ALL_ROWS),
        (None | Some("FORWARD" | "NEXT"), None) => Direction::Forward(1),
        _ => return Err(lexer.expected("a direction such as FORWARD 100")),
    };
    if !lexer.eat("FROM") {
        lexer.eat("IN");
    }
    Ok(direction)
}

pub fn forward_only() -> Error {
    Error::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "a cursor can only move forward")
}

fn prepare(lexer: &mut Lexer<'_>) -> Result<Local> {
    let (name, types) = (lexer.identifier()?, list(lexer)?);
    lexer.require("AS")?;
    let sql = replace_parameters(lexer.until(";"), |number| {
        Ok(types.get(number - 1).map_or_else(|| format!("${number}"), |ty| format!("CAST(${number} AS {ty})")))
    })?;
    Ok(Local::Prepare { name, sql })
}

fn execute(prepared: &str, lexer: &mut Lexer<'_>) -> Result<Command<Sql>> {
    let arguments = list(lexer)?;
    let text = replace_parameters(prepared, |number| {
        let missing = || Error::new(sqlstate::SYNTAX_ERROR, format!("EXECUTE has no value for ${number}"));
        Ok(format!("({})", arguments.get(number - 1).ok_or_else(missing)?))
    })?;
    Ok(Command::Query(Sql { text, offset: None, copied: None }, Destination::Client))
}

fn replace_parameters(sql: &str, replacement: impl Fn(usize) -> Result<String>) -> Result<String> {
    let (mut lexer, mut out, mut copied) = (Lexer::new(sql), String::new(), 0);
    let mut unnumbered = 1..;
    while let (start, Some(token)) = (lexer.offset(), lexer.next()) {
        let number = if token == "?" {
            unnumbered.next()
        } else {
            token.strip_prefix('$').and_then(|number| number.parse().ok())
        };
        if let Some(number @ 1..) = number {
            out.extend([&sql[copied..start], &replacement(number)?]);
            copied = start + token.len();
        }
        if out.len() > limits::STATEMENT_BYTES {
            return Err(Error::limit(format!(
                "with its parameters, the statement exceeds {} bytes",
                limits::STATEMENT_BYTES
            )));
        }
    }
    Ok(out + &sql[copied..])
}

/// The items of an optional list in parentheses.
fn list<'a>(lexer: &mut Lexer<'a>) -> Result<Vec<&'a str>> {
    let mut items = Vec::new();
    if lexer.eat("(") {
        let mut inner = Lexer::new(lexer.until(")"));
        lexer.require(")")?;
        while items.is_empty() || inner.eat(",") {
            items.push(inner.until(","));
        }
    }
    Ok(items)
}

fn inner(lexer: &mut Lexer<'_>, end: &str) -> Sql {
    Sql { offset: Some(lexer.offset()), text: lexer.until(end).to_owned(), copied: None }
}

fn name_or(all: &str, lexer: &mut Lexer<'_>) -> Result<Option<String>> {
    (!lexer.eat(all)).then(|| lexer.identifier()).transpose()
}
