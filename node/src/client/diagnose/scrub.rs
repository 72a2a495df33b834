//! Removes whatever may be a secret or a value of a row. Only what is known to be harmless stays, so a field that a later
//! release adds reveals nothing.

use std::collections::{HashMap, HashSet};

use raftduck_model::ident::is_keyword;
use raftduck_model::lexer::{Kind, Token, scan, tokens};
use raftduck_sql::redacted;
use serde_json::Value;

const HIDDEN: &str = "?";

/// The fields whose texts are names, states or times.
#[rustfmt::skip]
const PLAIN_FIELDS: &[&str] = &[
    "add", "address", "application", "author", "backup", "began", "client_address", "cluster", "code", "gateway", "id",
    "kind", "last", "leader", "mode", "name", "next", "outcome", "plan", "protocol", "query_id", "queue", "refresh",
    "remove", "request_id", "resizing", "restorable_from", "restorable_to", "role", "schema_name", "setting", "source",
    "state", "status", "store", "table", "table_name", "tables", "target", "token", "user_name", "version", "view_name",
    "wait", "waiting_since", "waits_for", "when",
];
/// The options of tables and views whose values are no data.
const PLAIN_OPTIONS: [&str; 9] = [
    "evolve",
    "history",
    "keep_history",
    "move_after",
    "move_column",
    "refresh",
    "retention",
    "retention_column",
    "sort_key",
];
const SIZED_TYPES: [&str; 5] = ["char", "decimal", "numeric", "varchar", "varying"];
const SYSTEM_SCHEMAS: [&str; 2] = ["information_schema", "raftduck"];

/// The words and names of the schema, in lower case.
pub(super) struct Names(HashSet<String>);

impl Names {
    pub(super) fn of(schema: &str) -> Self {
        Self(scan(&definitions(schema)).filter_map(|token| Some(token.name()?.to_ascii_lowercase())).collect())
    }
}

/// Scrubs the value of a field. Numbers stay: in the API's answers they count and measure.
pub(super) fn json(field: &str, value: &mut Value, names: &Names) {
    match value {
        Value::Object(fields) => fields.iter_mut().for_each(|(field, value)| json(field, value, names)),
        Value::Array(items) => items.iter_mut().for_each(|item| json(field, item, names)),
        Value::String(text) => match field {
            "sql" => *text = statement(text, names),
            "error" | "detail" => *text = error_class(text).unwrap_or(HIDDEN).to_owned(),
            _ if PLAIN_FIELDS.contains(&field) || field.ends_with("_at") => {}
            _ => HIDDEN.clone_into(text),
        },
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// How DuckDB begins a message, such as `Conversion Error`. The rest may have values anywhere, also without quotes.
fn error_class(message: &str) -> Option<&str> {
    let (class, _) = message.split_once(':')?;
    let is_words = class.len() <= 32 && class.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b' ');
    (is_words && class.ends_with(" Error")).then_some(class)
}

/// A statement without constants and unknown words. It may be invalid, and then any word may be a value that has lost its
/// quotes.
fn statement(sql: &str, names: &Names) -> String {
    let sql = redacted(sql);
    let (tokens, mut unknown, mut text) = (tokens(&sql), HashMap::new(), String::new());
    let is_system = |token: &Token<'_>| SYSTEM_SCHEMAS.iter().any(|schema| token.is_word(schema));
    for (place, token) in tokens.iter().enumerate() {
        let Some(name) = token.name().map(|name| name.to_ascii_lowercase()) else {
            text += without_value(token);
            continue;
        };
        let is_called = tokens.get(place + 1).is_some_and(|next| next.is_symbol('('));
        let is_system_table = matches!(&tokens[..place], [.., schema, dot] if is_system(schema) && dot.is_symbol('.'));
        let is_built_in = is_keyword(&name) || name.starts_with("pg_") || is_system(token) || is_system_table;
        if names.0.contains(&name) || token.kind == Kind::Word && (is_built_in || is_called) {
            text += token.text;
        } else {
            let next = unknown.len() + 1;
            text += &format!("_{}", unknown.entry(name).or_insert(next));
        }
    }
    text
}

/// The catalog's statements without constants. They are valid, so their words are names.
pub(super) fn definitions(sql: &str) -> String {
    let (mut text, mut is_in_options, mut is_in_type) = (String::new(), false, false);
    // The last two tokens that are not blank.
    let [mut second_last, mut last] = [None::<Token<'_>>; 2];
    let is_any = |token: Option<Token<'_>>, words: &[&str]| {
        token.is_some_and(|token| words.iter().any(|word| token.is_word(word)))
    };
    for token in scan(sql) {
        if token.opens() || token.closes() {
            is_in_options = token.opens() && is_any(last, &["with"]);
            is_in_type = token.opens() && is_any(last, &SIZED_TYPES);
        }
        let is_option = is_in_options && is_any(second_last, &PLAIN_OPTIONS);
        // As in `0xFF`.
        let ends_number = last.is_some_and(|it| it.kind == Kind::Number && it.offset + it.text.len() == token.offset);
        text += match token.kind {
            Kind::Word if ends_number => "",
            Kind::Word | Kind::Quoted => token.text,
            Kind::Text if is_option => token.text,
            Kind::Number if is_in_type => token.text,
            _ => without_value(&token),
        };
        if token.kind != Kind::Blank {
            (second_last, last) = (last, Some(token));
        }
    }
    text
}

/// What stands for a token that is not a name.
fn without_value<'a>(token: &Token<'a>) -> &'a str {
    match token.kind {
        Kind::Symbol => token.text,
        Kind::Blank if token.text.trim().is_empty() => token.text,
        Kind::Blank => " ",
        _ => HIDDEN,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names() -> Names {
        Names::of("CREATE TABLE people (\"Full Name\" VARCHAR DEFAULT 'hunter', age INTEGER DEFAULT 0xhunter)")
    }

    #[test]
    fn a_statement_keeps_its_structure() {
        let sql = "SELECT upper(p.\"Full Name\") /* x */ FROM people p, raftduck.locks WHERE age > 4.5 AND q = $1";
        let expected = "SELECT upper(_1.\"Full Name\")   FROM people _1, raftduck.locks WHERE age > ? AND _2 = ?";
        assert_eq!(statement(sql, &names()), expected);
    }

    #[test]
    fn no_value_stays_in_a_statement_however_it_is_written() {
        for sql in [
            "SELECT 'hunter', E'\\'hunter', $$hunter$$, $hunter$ $hunter$, $hunter, 0xhunter, 4711 -- hunter",
            "SELECT 1 FROM people WHERE age = \"hunter\" OR age = hunter",
            "INSERT INTO people VALUES ('O'Hunter hunter', 4711)",
            "SELECT 'cut off hunter… hunter people",
            "CREATE USER ann PASSWORD hunter(4711)",
            "COPY people FROM s3://ann:hunter@bucket/hunter",
            "PIVOT people ON age IN (hunter)",
        ] {
            let scrubbed = statement(sql, &names()).to_lowercase();
            assert!(!scrubbed.contains("hunter") && !scrubbed.contains("4711"), "{scrubbed}");
        }
    }

    #[test]
    fn definitions_keep_only_options_and_the_sizes_of_types() {
        let sql = "CREATE TABLE t (d DECIMAL(9,2) DEFAULT 47, e ENUM('a'), CHECK (history = 'b')) \
                   WITH (history = '1 day', url = 'c'); CREATE VIEW v AS SELECT 0xAB AS n -- d\n;";
        let expected = "CREATE TABLE t (d DECIMAL(9,2) DEFAULT ?, e ENUM(?), CHECK (history = ?)) \
                        WITH (history = '1 day', url = ?); CREATE VIEW v AS SELECT ? AS n  ;";
        assert_eq!(definitions(sql), expected);
    }

    #[test]
    fn only_known_fields_keep_their_texts() {
        let mut value = json!([
            {"state": "ok", "rows": 3, "began_at": "noon", "location": "s3://a:b@c", "new": ["x"]},
            {"error": "Out of Range Error: Overflow in addition (4711 + 1)", "sql": "SELECT 4711"},
            {"error": {"code": "duplicate_key", "detail": "Duplicate key \"id: 4711\""}},
        ]);
        super::json("", &mut value, &names());
        let expected = json!([
            {"state": "ok", "rows": 3, "began_at": "noon", "location": "?", "new": ["?"]},
            {"error": "Out of Range Error", "sql": "SELECT ?"},
            {"error": {"code": "duplicate_key", "detail": "?"}},
        ]);
        assert_eq!(value, expected);
    }
}
