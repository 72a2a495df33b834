//! Reads an expression as steps from a column, however it is spelled.

use raftduck_model::ColumnType;
use raftduck_model::ident::{literal, mentions};
use raftduck_model::indexed_expression::Step;

use crate::ast::{Expr, ExprKind, LiteralKind};

/// They fail for no text, and return no longer one, but for a few characters.
const TEXT_FUNCTIONS: [&str; 12] = [
    "left",
    "lower",
    "ltrim",
    "md5",
    "regexp_extract",
    "right",
    "rtrim",
    "split_part",
    "substr",
    "substring",
    "trim",
    "upper",
];

/// A quick test that spares most texts the parsing.
pub(super) fn may_have_indexed_expression(sql: &str) -> bool {
    ["->", "json_extract"].into_iter().chain(TEXT_FUNCTIONS).any(|word| mentions(sql, word))
}

/// The column or parameter with which an expression begins, and its steps from there. Their types are not checked.
pub(super) fn steps_of(value: &Expr) -> Option<(&Expr, Vec<Step>)> {
    let function = match &value.kind {
        ExprKind::Column(_) | ExprKind::Parameter(_) => return Some((value, Vec::new())),
        ExprKind::Lambda(arrow) if value.is_json_path() => return field(&arrow.left, &arrow.body, Step::Field),
        ExprKind::Function(function) => function,
        _ => return None,
    };
    let (call, name) = (&function.call, function.call.lower_name());
    // In `column.function()`, the tree has the column as the function's schema.
    let is_plain = matches!(call.schema.as_str(), "" | "main") && call.catalog.is_empty() && !call.names_arguments();
    let is_scalar = !call.distinct && function.filter.is_none() && function.order.items.is_empty();
    let values = Vec::from_iter(call.values().filter(|_| is_plain && is_scalar && !function.export_state));
    match (name.as_str(), values.as_slice()) {
        ("json_extract" | "json_extract_path", [json, path]) => field(json, path, Step::Field),
        ("->>" | "json_extract_string" | "json_extract_path_text", [json, path]) => field(json, path, Step::FieldText),
        (known, [text, constants @ ..]) if TEXT_FUNCTIONS.contains(&known) => {
            let (column, mut steps) = steps_of(without_cast(text, &ColumnType::Varchar))?;
            steps.push(Step::Call(name, constants.iter().copied().map(constant).collect::<Option<_>>()?));
            Some((column, steps))
        }
        _ => None,
    }
}

fn field<'a>(json: &'a Expr, path: &Expr, last: fn(String) -> Step) -> Option<(&'a Expr, Vec<Step>)> {
    let (column, mut steps) = steps_of(without_cast(json, &ColumnType::Json))?;
    let mut keys = keys(&path.as_literal().filter(|it| it.kind == LiteralKind::String)?.text)?;
    let last = last(keys.pop()?);
    steps.extend(keys.into_iter().map(Step::Field).chain([last]));
    Some((column, steps))
}

/// Those of `$.a."b"`, `/a/b` or `a`. None for a path that may lead into an array, or to several values.
fn keys(path: &str) -> Option<Vec<String>> {
    let is_word = |key: &str| key.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    let keys: Vec<&str> = if let Some(rest) = path.strip_prefix('$') {
        let unquoted = |key: &'_ str| Some(key.strip_prefix('"')?.strip_suffix('"')?.len());
        let key = |key| unquoted(key).map_or_else(|| is_word(key).then_some(key), |length| key.get(1..=length));
        rest.strip_prefix('.')?.split('.').map(key).collect::<Option<_>>()?
    } else if let Some(rest) = path.strip_prefix('/') {
        let is_key = |key: &str| !key.contains('~') && !key.chars().all(|it| it.is_ascii_digit() || it == '-');
        rest.split('/').map(|key| is_key(key).then_some(key)).collect::<Option<_>>()?
    } else {
        vec![path]
    };
    let is_plain = |key: &str| !key.is_empty() && !key.contains(['"', '\\', '*', '\0']);
    keys.into_iter().map(|key| is_plain(key).then(|| key.to_owned())).collect()
}

/// Drivers cast values to the type that they have. With any other, the steps do not fit the column.
fn without_cast<'a>(value: &'a Expr, kind: &ColumnType) -> &'a Expr {
    match &value.kind {
        ExprKind::Cast(cast) if cast.plain_type().and_then(|it| it.parse().ok()).as_ref() == Some(kind) => &cast.child,
        _ => value,
    }
}

fn constant(value: &Expr) -> Option<String> {
    let constant = value.as_literal()?;
    match constant.kind {
        // In a pattern, that is one byte. The function fails for the texts in which it divides a character.
        LiteralKind::String if !constant.text.contains(r"\C") => Some(literal(&constant.text)),
        LiteralKind::Integer => Some(constant.text.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_to_one_field_have_keys() {
        for path in ["$.a.b_1", r#"$."a".b_1"#, "/a/b_1"] {
            assert_eq!(keys(path).unwrap(), ["a", "b_1"], "{path}");
        }
        assert_eq!(keys("a.b c").unwrap(), ["a.b c"]);
        for path in ["", "$", "$.", "$a", "$.a[0]", "$.*", "$..a", r#"$."a.b""#, "/a/0", "/a~1b", "/", "*", "a\"b"] {
            assert_eq!(keys(path), None, "{path}");
        }
    }
}
