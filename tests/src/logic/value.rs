//! Converts values of a JSON response to the text that DuckDB's tests have for them.
//!
//! They are read into `serde_yaml`'s values, which keep the members of an object in their order, since the entries of a
//! MAP have one.

use super::token::tokens;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use raftduck_sql::token::Token;
use serde_yaml::Value;

/// A column's type, as far as the text of its values depends on it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Type {
    /// A type without nested types, by its name.
    Plain(String),
    /// A list, or an array of a fixed length.
    List(Box<Type>),
    /// The fields' names and types.
    Struct(Vec<(String, Type)>),
    /// The types of the keys and the values.
    Map(Box<Type>, Box<Type>),
}

impl Type {
    pub(crate) fn parse(text: &str) -> Self {
        Self::read(&tokens(text), text)
    }

    fn read(tokens: &[Token<'_>], text: &str) -> Self {
        let plain = || {
            let end = tokens.last().map_or(0, |last| last.offset + last.text.len());
            let text = text.get(tokens.first().map_or(0, |first| first.offset)..end);
            Self::Plain(text.unwrap_or_default().to_owned())
        };
        let Some((last, before)) = tokens.split_last() else { return plain() };
        if last.text == "]" {
            let open = before.iter().rposition(|token| token.text == "[").unwrap_or(0);
            return Self::List(Box::new(Self::read(tokens.get(..open).unwrap_or_default(), text)));
        }
        let [name, open, inner @ .., _] = tokens else { return plain() };
        if open.text != "(" {
            return plain();
        }
        let parts = parts(inner);
        match parts.as_slice() {
            [key, value] if name.is_word("MAP") => {
                Self::Map(Box::new(Self::read(key, text)), Box::new(Self::read(value, text)))
            }
            fields if name.is_word("STRUCT") => {
                let fields = fields.iter().filter_map(|field| field.split_first());
                let fields = fields.map(|(name, kind)| (name.name().unwrap_or_default(), Self::read(kind, text)));
                Self::Struct(fields.collect())
            }
            _ => plain(),
        }
    }

    /// Whether the values are numbers, including floating-point numbers.
    pub(crate) fn is_number(&self) -> bool {
        const NAMES: &[&str] = &["INT", "BIGNUM", "DOUBLE", "FLOAT", "DECIMAL"];
        matches!(self, Self::Plain(name) if name != "INTERVAL" && NAMES.iter().any(|number| name.contains(number)))
    }

    pub(crate) fn is_float(&self) -> bool {
        matches!(self, Self::Plain(name) if name == "DOUBLE" || name == "FLOAT")
    }
}

/// The parts between commas that are outside of brackets.
fn parts<'a, 'b>(tokens: &'b [Token<'a>]) -> Vec<&'b [Token<'a>]> {
    let (mut found, mut from, mut depth) = (Vec::new(), 0, 0);
    for (at, token) in tokens.iter().enumerate() {
        match token.text {
            "(" | "[" => depth += 1,
            ")" | "]" => depth -= 1,
            "," if depth == 0 => {
                found.push(&tokens[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    found.push(&tokens[from..]);
    found
}

/// A value in a result's row, as the tests write it.
pub(crate) fn text(value: &Value, kind: &Type) -> String {
    match value {
        Value::Bool(value) => u8::from(*value).to_string(),
        Value::String(text) if text.is_empty() => "(empty)".to_owned(),
        _ => cast(value, kind).replace('\0', "\\0"),
    }
}

/// DuckDB's cast of a value to VARCHAR.
fn cast(value: &Value, kind: &Type) -> String {
    match (value, kind) {
        (Value::Null, _) => "NULL".to_owned(),
        (Value::Bool(value), _) => value.to_string(),
        (Value::Number(value), _) if kind.is_float() || value.is_f64() => float(value.as_f64().unwrap_or_default()),
        (Value::Number(value), _) => value.to_string(),
        (Value::String(text), Type::Plain(name)) => scalar(text, name),
        (Value::String(text), _) => text.clone(),
        (Value::Sequence(items), _) => {
            let inner = if let Type::List(inner) = kind { inner } else { kind };
            format!("[{}]", joined(items.iter().map(|item| nested(item, inner))))
        }
        (Value::Mapping(entries), Type::Map(key, inner)) => {
            let entries = entries
                .iter()
                .map(|(name, value)| format!("{}={}", nested(&key_of(name, key), key), nested(value, inner)));
            format!("{{{}}}", joined(entries))
        }
        (Value::Mapping(fields), _) => {
            let types = if let Type::Struct(types) = kind { types.as_slice() } else { &[] };
            let kinds = types.iter().map(|(_, kind)| kind).chain(std::iter::repeat(kind));
            let fields = fields.iter().zip(kinds).map(|((name, value), kind)| {
                let name = name.as_str().unwrap_or_default();
                format!("'{}': {}", name.replace('\\', "\\\\").replace('\'', "\\'"), nested(value, kind))
            });
            format!("{{{}}}", joined(fields))
        }
        // JSON has no tags.
        (Value::Tagged(tagged), _) => cast(&tagged.value, kind),
    }
}

/// A key of a map. In JSON, keys of all types are strings.
fn key_of(name: &Value, kind: &Type) -> Value {
    let json = name.as_str().filter(|_| !matches!(kind, Type::Plain(_)));
    json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_else(|| name.clone())
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(", ")
}

/// Like [`cast`], for a value inside another one, where ambiguous texts are quoted.
fn nested(value: &Value, kind: &Type) -> String {
    let text = cast(value, kind);
    let is_text = matches!((value, kind), (Value::String(_), Type::Plain(_)) if !kind.is_number());
    let edge = |c: Option<char>| c.is_some_and(char::is_whitespace);
    let mistaken = text.is_empty()
        || edge(text.chars().next())
        || edge(text.chars().next_back())
        || text.eq_ignore_ascii_case("null")
        || text.contains(['"', '\'', '\\', '(', ')', ',', ':', '=', '[', ']', '{', '}']);
    if is_text && mistaken { format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'")) } else { text }
}

/// A value that JSON represents as a string.
fn scalar(text: &str, kind: &str) -> String {
    match kind {
        "BLOB" => BASE64_STANDARD.decode(text).map_or_else(|_| text.to_owned(), |bytes| blob(&bytes)),
        "DOUBLE" | "FLOAT" => match text {
            "NaN" => "nan".to_owned(),
            "Infinity" => "inf".to_owned(),
            "-Infinity" => "-inf".to_owned(),
            _ => text.to_owned(),
        },
        "TIME" | "INTERVAL" => without_zeros(text),
        _ if kind.starts_with("TIMESTAMP") => {
            let (text, zone) = match text.strip_suffix('Z') {
                Some(text) if kind.contains("ZONE") => (text, "+00"),
                Some(text) => (text, ""),
                None => (text, ""),
            };
            format!("{}{zone}", without_zeros(&text.replacen('T', " ", 1)))
        }
        _ => text.to_owned(),
    }
}

/// A time without trailing zeros in its fraction.
fn without_zeros(text: &str) -> String {
    match text.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|byte| byte.is_ascii_digit()) => {
            let fraction = fraction.trim_end_matches('0');
            if fraction.is_empty() { whole.to_owned() } else { format!("{whole}.{fraction}") }
        }
        _ => text.to_owned(),
    }
}

fn blob(bytes: &[u8]) -> String {
    let plain = |byte: u8| (32..127).contains(&byte) && !matches!(byte, b'\\' | b'\'' | b'"');
    bytes
        .iter()
        .map(|&byte| if plain(byte) { char::from(byte).to_string() } else { format!("\\x{byte:02X}") })
        .collect()
}

/// The fewest digits that are parsed as the same number, with an exponent where DuckDB writes one.
fn float(value: f64) -> String {
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let power: i32 = exponent.parse().unwrap_or(0);
    if value != 0.0 && !(-4..16).contains(&power) {
        let sign = if power < 0 { '-' } else { '+' };
        return format!("{digits}e{sign}{:02}", power.abs());
    }
    let plain = value.to_string();
    if plain.contains('.') { plain } else { format!("{plain}.0") }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[track_caller]
    fn is(kind: &str, value: Value, expected: &str) {
        let value: serde_yaml::Value = serde_json::from_value(value).unwrap();
        assert_eq!(text(&value, &Type::parse(kind)), expected);
    }

    #[test]
    fn values_are_written_as_duckdb_does() {
        is("BOOLEAN", json!(true), "1");
        is("VARCHAR", json!(""), "(empty)");
        is("DOUBLE", json!(1e16), "1e+16");
        is("DOUBLE", json!(0.00001), "1e-05");
        is("DOUBLE", json!(5), "5.0");
        is("TIMESTAMP", json!("2026-04-29T14:38:00.120000Z"), "2026-04-29 14:38:00.12");
        is("BLOB", json!("AGE="), "\\x00a");
        is("DECIMAL(4,1)[]", json!(["1.5", null]), "[1.5, NULL]");
        is("BOOLEAN[3]", json!([true, false, null]), "[true, false, NULL]");
        is(
            "STRUCT(a INTEGER, \"b c\" VARCHAR[])",
            json!({"a": 1, "b c": ["x, y", "z"]}),
            "{'a': 1, 'b c': ['x, y', z]}",
        );
        is("MAP(VARCHAR, INTEGER)", json!({"k": 1}), "{k=1}");
        is("MAP(STRUCT(i INTEGER), INTEGER)", json!({"{\"i\":10}": 3}), "{{'i': 10}=3}");
        is("INTERVAL", json!("24 days 04:48:00.000000"), "24 days 04:48:00");
    }
}
