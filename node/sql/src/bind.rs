//! Replaces parameters and the current time with constants.

use serde_json::{Value, json};

use crate::check::StatementInfo;
use crate::clock::{Clock, clock_name, from_now};
use crate::node::{cast, constant, function};
use crate::params::{BindError, Literal, Params};
use crate::tree::{Tree, column_name, list, nodes, set, text};

mod names;
mod offset;

pub use names::{name, unnamed_expressions};

/// Replaces the statement's parameters with `params`, and `now()` and similar functions with `clock`.
pub fn bind(tree: &mut Tree, facts: &StatementInfo, clock: Clock, params: &Params) -> Result<(), BindError> {
    if let Some(name) = facts.parameters.iter().find(|name| !params.0.contains_key(*name)) {
        return Err(BindError::Missing(name.clone()));
    }
    if let Some(name) = params.0.keys().find(|name| !facts.parameters.contains(*name)) {
        return Err(BindError::Unused(name.clone()));
    }
    let converts_time_zone = nodes(&tree.0).any(converts_time_zone);
    Binder { facts, clock, params, converts_time_zone }.value(&mut tree.0, converts_time_zone);
    offset::to_utc(&mut tree.0, facts)?;
    for statement in tree.0.get_mut("statements").and_then(Value::as_array_mut).into_iter().flatten() {
        set(statement, "named_param_map", json!([]));
    }
    Ok(())
}

struct Binder<'a> {
    facts: &'a StatementInfo,
    clock: Clock,
    params: &'a Params,
    /// Whether the statement converts a time to some time zone. If so, the current time gets a time zone too, as in
    /// DuckDB, because a TIMESTAMP would be read as local time there. Otherwise it is a TIMESTAMP, since tables and
    /// answers of stores have no other type.
    converts_time_zone: bool,
}

impl Binder<'_> {
    fn value(&self, value: &mut Value, zoned: bool) {
        let within = self.is_zoned_within(value, zoned);
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.value(item, within)),
            Value::Object(fields) => {
                // DuckDB names a result column after its expression. This keeps the name that the user wrote.
                for item in fields.get_mut("select_list").and_then(Value::as_array_mut).into_iter().flatten() {
                    if let (Some(name), true) = (result_name(item, self.facts), text(item, "alias").is_empty()) {
                        set(item, "alias", name);
                    }
                }
                fields.values_mut().for_each(|field| self.value(field, within));
                self.relative_to_now(value, zoned);
                if let Some(constant) = self.replacement(value, zoned) {
                    *value = constant;
                }
            }
            _ => {}
        }
    }

    /// Whether the current time gets a time zone within a node. A comparison has the same result without one, and then
    /// does not have to convert the TIMESTAMP of each row, which takes many times as long.
    fn is_zoned_within(&self, node: &Value, zoned: bool) -> bool {
        match text(node, "class") {
            "" => zoned,
            "COMPARISON" | "BETWEEN" => false,
            "FUNCTION"
                if !converts_time_zone(node) && offset::KEEPS_TIMESTAMP.contains(&text(node, "function_name")) =>
            {
                zoned
            }
            _ => self.converts_time_zone,
        }
    }

    /// The constant that replaces a parameter or a function for the current time.
    fn replacement(&self, node: &Value, zoned: bool) -> Option<Value> {
        let mut constant = match text(node, "class") {
            "PARAMETER" => value_of(self.params.0.get(&text(node, "identifier").to_ascii_lowercase())?),
            _ => self.clock.reading(&clock_name(node, &self.facts.defined)?, zoned)?,
        };
        set(&mut constant, "alias", text(node, "alias"));
        Some(constant)
    }

    /// `age(x)` is relative to today, and `ago(i)` to now. This adds that time as an argument.
    fn relative_to_now(&self, node: &mut Value, zoned: bool) {
        let Some((name, clock)) = from_now(node) else { return };
        let Some(constant) = self.clock.reading(clock, zoned) else { return };
        let argument = json!({"name": "", "expression": constant});
        if let Some(arguments) = node.get_mut("arguments").and_then(Value::as_array_mut) {
            arguments.insert(0, argument);
        }
        set(node, "function_name", name);
        set(node, "is_operator", name == "-");
        set(node, "qualified_name", json!({"path": [name]}));
    }
}

/// Whether a function converts a time to a time zone, as `AT TIME ZONE` does.
fn converts_time_zone(node: &Value) -> bool {
    matches!((text(node, "function_name"), list(node, "arguments").len()), ("timezone", 2) | ("time_bucket", 3))
}

/// The name that DuckDB gives to a result column for a node that a constant replaces. None for other nodes.
fn result_name(node: &Value, facts: &StatementInfo) -> Option<String> {
    match text(node, "class") {
        "PARAMETER" => Some(format!("${}", text(node, "identifier"))),
        "FUNCTION" => clock_name(node, &facts.defined).map(|_| format!("{}()", text(node, "function_name"))),
        _ => clock_name(node, &facts.defined).map(|_| column_name(node).to_owned()),
    }
}

/// A parameter's value as an expression. Since a NUL would end DuckDB's string constant, such a text becomes
/// `decode('a\x00b'::BLOB)`.
fn value_of(Literal { kind, text: content }: &Literal) -> Value {
    if !content.contains('\0') {
        return constant(kind, content);
    }
    let escaped = |byte: u8| match byte {
        b' '..=b'~' if byte != b'\\' => char::from(byte).to_string(),
        byte => format!("\\x{byte:02X}"),
    };
    let escaped: String = content.bytes().map(escaped).collect();
    function("decode", vec![cast(constant("STRING", &escaped), "BLOB")])
}

#[cfg(test)]
mod tests;
