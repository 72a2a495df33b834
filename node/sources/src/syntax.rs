//! Parses CREATE, ALTER and DROP SOURCE.

use raftduck_postgres_codec::error::Result;
use raftduck_postgres_codec::lexer::Lexer;

use crate::definition::{Definition, Envelope, Format, Metadata, Options, Publication, Topic, Upstream};

/// Each names one column, so SET adds to them.
const COLUMN_OPTIONS: [&str; 2] = ["exclude", "text_column"];
const MAX_TASKS: u32 = 64;
const MAX_NAME_BYTES: usize = 255;

#[derive(PartialEq, Debug)]
pub(crate) struct Command {
    pub name: String,
    /// Whether it has IF EXISTS or IF NOT EXISTS.
    pub is_conditional: bool,
    pub action: Action,
}

#[derive(PartialEq, Debug)]
pub(crate) enum Action {
    Create(Definition),
    Pause,
    Resume,
    Resync,
    /// Removes all options of these names, and adds the others.
    Set(Vec<String>, Options),
    Drop {
        is_forced: bool,
    },
}

pub(crate) fn parse(sql: &str) -> Result<Command> {
    let lexer = &mut Lexer::new(sql);
    let verb = lexer.identifier()?;
    lexer.require("SOURCE")?;
    let is_conditional = lexer.eat(if verb == "create" { "IF NOT EXISTS" } else { "IF EXISTS" });
    if lexer.peek().is_some_and(|name| name.len() > MAX_NAME_BYTES) {
        return Err(lexer.expected("a shorter name"));
    }
    let name = lexer.identifier()?;
    let action = match verb.as_str() {
        "create" => Action::Create(definition(lexer)?),
        "drop" => Action::Drop { is_forced: lexer.eat("FORCE") },
        _ if lexer.eat("SET") => {
            let options = options(lexer)?;
            let replaced =
                options.0.iter().map(|(name, _)| name).filter(|name| !COLUMN_OPTIONS.contains(&name.as_str()));
            Action::Set(replaced.cloned().collect(), options)
        }
        _ if lexer.eat("RESET") => Action::Set(list(lexer, Lexer::identifier)?, Options::default()),
        _ => one_of(lexer, [("PAUSE", Action::Pause), ("RESUME", Action::Resume), ("RESYNC", Action::Resync)])?,
    };
    while lexer.eat(";") {}
    match lexer.peek() {
        None => Ok(Command { name, is_conditional, action }),
        Some(_) => Err(lexer.expected("the end of the statement")),
    }
}

fn definition(lexer: &mut Lexer<'_>) -> Result<Definition> {
    lexer.require("FROM")?;
    let mut upstream = if lexer.eat("KAFKA") {
        Upstream::Kafka(topic(lexer)?)
    } else if lexer.eat("POSTGRES") {
        let connection = lexer.identifier()?;
        let name = lexer.require("( PUBLICATION").and_then(|()| value(lexer))?;
        lexer.require(")").map(|()| Upstream::Postgres(Publication { connection, name }))?
    } else if lexer.eat("FILES") {
        Upstream::Files { path: text(lexer)? }
    } else {
        return Err(lexer.expected("KAFKA, POSTGRES or FILES"));
    };
    let is_schema = matches!(upstream, Upstream::Postgres(_));
    lexer.require(if is_schema { "INTO SCHEMA" } else { "INTO" })?;
    let mut target = vec![lexer.identifier()?];
    while !is_schema && lexer.eat(".") {
        target.push(lexer.identifier()?);
    }
    let options = if lexer.eat("WITH") { options(lexer)? } else { Options::default() };
    if let Upstream::Kafka(topic) = &mut upstream {
        topic.select = lexer.eat("AS").then(|| lexer.until(";").to_owned());
    }
    Ok(Definition { upstream, target, options })
}

fn topic(lexer: &mut Lexer<'_>) -> Result<Topic> {
    let mut topic = Topic { connection: lexer.identifier()?, ..Topic::default() };
    lexer.require("( TOPIC")?;
    topic.name = value(lexer)?;
    while lexer.eat(",") {
        if lexer.eat("START") {
            lexer.eat("=");
            topic.starts_at_end = one_of(lexer, [("'earliest'", false), ("'latest'", true)])?;
        } else if lexer.eat("TASKS") {
            let wrong = lexer.expected(&format!("a number from 1 to {MAX_TASKS}"));
            topic.tasks = value(lexer)?.parse().ok().filter(|tasks| (1..=MAX_TASKS).contains(tasks)).ok_or(wrong)?;
        } else {
            return Err(lexer.expected("START or TASKS"));
        }
    }
    lexer.require(")")?;
    loop {
        if lexer.eat("FORMAT") {
            let formats = [("JSON", Format::Json), ("AVRO", Format::Avro), ("PROTOBUF", Format::Protobuf)];
            topic.format = one_of(lexer, formats)?;
        } else if lexer.eat("ENVELOPE") {
            let envelopes = [("NONE", Envelope::None), ("UPSERT", Envelope::Upsert), ("DEBEZIUM", Envelope::Debezium)];
            topic.envelope = one_of(lexer, envelopes)?;
        } else if lexer.eat("INCLUDE") || !topic.included.is_empty() && lexer.eat(",") {
            let (name, what) = one_of(lexer, Metadata::ALL.map(|pair| (pair.0, pair)))?;
            topic.included.push((what, if lexer.eat("AS") { lexer.identifier()? } else { name.to_owned() }));
        } else {
            return Ok(topic);
        }
    }
}

fn options(lexer: &mut Lexer<'_>) -> Result<Options> {
    list(lexer, |lexer| Ok((lexer.identifier()?, value(lexer)?))).map(Options)
}

fn list<'a, T>(lexer: &mut Lexer<'a>, item: impl Fn(&mut Lexer<'a>) -> Result<T>) -> Result<Vec<T>> {
    lexer.require("(")?;
    let mut items = vec![item(lexer)?];
    while lexer.eat(",") {
        items.push(item(lexer)?);
    }
    lexer.require(")").map(|()| items)
}

/// A text, a word or a number, after an optional `=`.
fn value(lexer: &mut Lexer<'_>) -> Result<String> {
    lexer.eat("=");
    lexer.identifier().or_else(|_| text(lexer))
}

fn text(lexer: &mut Lexer<'_>) -> Result<String> {
    String::from_utf8(lexer.string()?).map_err(|_| lexer.expected("UTF-8"))
}

fn one_of<T, const N: usize>(lexer: &mut Lexer<'_>, choices: [(&str, T); N]) -> Result<T> {
    let words = choices.each_ref().map(|(word, _)| *word).join(", ");
    let found = choices.into_iter().find(|(word, _)| lexer.eat(word));
    found.map(|(_, choice)| choice).ok_or_else(|| lexer.expected(&format!("one of {words}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Clusters store this form.
    #[test]
    fn a_definition_keeps_its_json() {
        let sql = "create source S from kafka bus (topic 'it''s', start 'latest', tasks 2) format avro
            include key as \"K\", offset envelope upsert into a.b with (on_error = skip) as select 1;";
        let Action::Create(definition) = parse(sql).unwrap().action else { unreachable!() };
        let upstream = json!({
            "kind": "kafka", "connection": "bus", "name": "it's", "starts_at_end": true, "tasks": 2, "format": "avro",
            "envelope": "upsert", "included": [["key", "K"], ["offset", "offset"]], "select": "select 1",
        });
        let stored = json!({"upstream": upstream, "target": ["a", "b"], "options": [["on_error", "skip"]]});
        assert_eq!(serde_json::from_value::<Definition>(stored).unwrap(), definition);
    }

    #[test]
    fn an_error_says_what_may_follow() {
        for (sql, expected) in [
            ("CREATE SOURCE s FROM MYSQL", "KAFKA, POSTGRES or FILES"),
            ("CREATE SOURCE s FROM POSTGRES shop (PUBLICATION 'p') INTO t", "INTO SCHEMA"),
            ("CREATE SOURCE s FROM KAFKA bus (TOPIC 't') FORMAT CSV INTO t", "JSON, AVRO, PROTOBUF"),
            ("CREATE SOURCE s FROM KAFKA bus (TOPIC 't', TASKS 0) INTO t", "1 to 64"),
            ("CREATE SOURCE s FROM FILES 'a' INTO t AS SELECT 1", "the end of the statement"),
            ("ALTER SOURCE s STOP", "PAUSE, RESUME, RESYNC"),
        ] {
            assert!(parse(sql).unwrap_err().message.ends_with(expected), "{sql}");
        }
    }
}
