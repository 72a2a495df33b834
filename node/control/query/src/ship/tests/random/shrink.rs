//! Makes a failing statement smaller.

use raftduck_duckdb::Scratch;
use serde_json::{Map, Value};

/// How many smaller statements are tried.
const ATTEMPTS: usize = 200;

/// Leaves out parts of a statement for as long as it fails.
pub(crate) fn shrink(scratch: &Scratch, sql: &str, fails: &dyn Fn(&str) -> bool) -> String {
    let mut smallest = sql.to_owned();
    let mut attempts = 0;
    loop {
        let tree = scratch.parse(&smallest).ok().and_then(|tree| serde_json::from_str::<Value>(&tree).ok());
        let Some(tree) = tree else { return smallest };
        let smaller = without_a_part(&tree);
        let texts = smaller.iter().take(ATTEMPTS - attempts).filter_map(|tree| scratch.unparse(&tree.to_string()).ok());
        let Some(found) = texts.inspect(|_| attempts += 1).find(|sql| fails(sql)) else { return smallest };
        smallest = found;
    }
}

/// All trees that lack one part of this tree, beginning with the outermost parts.
fn without_a_part(value: &Value) -> Vec<Value> {
    match value {
        Value::Array(items) => {
            let changed = |place: usize| {
                let with = move |item| {
                    let mut items = items.clone();
                    items[place] = item;
                    Value::Array(items)
                };
                without_a_part(&items[place]).into_iter().map(with)
            };
            (0..items.len()).flat_map(changed).collect()
        }
        Value::Object(fields) => {
            // One side of a join, one part of a set operation, or one of several conditions.
            let mut found = match value["type"].as_str() {
                Some("JOIN") => vec![value["left"].clone(), value["right"].clone()],
                Some("SET_OPERATION_NODE" | "CONJUNCTION_AND" | "CONJUNCTION_OR") => {
                    value["children"].as_array().cloned().unwrap_or_default()
                }
                _ => Vec::new(),
            };
            for (name, field) in fields {
                let with = |field| {
                    let mut fields: Map<String, Value> = fields.clone();
                    fields.insert(name.clone(), field);
                    Value::Object(fields)
                };
                found.extend(less(name, field).into_iter().chain(without_a_part(field)).map(with));
            }
            found
        }
        _ => Vec::new(),
    }
}

/// What can replace a field of a query: nothing, or a list with one item less.
fn less(name: &str, field: &Value) -> Vec<Value> {
    let without = |items: &[Value], place: usize| {
        let mut items = items.to_vec();
        items.remove(place);
        Value::Array(items)
    };
    match (name, field) {
        ("where_clause" | "having" | "qualify" | "filter", Value::Object(_)) => vec![Value::Null],
        ("select_list", Value::Array(items)) if items.len() > 1 => {
            (0..items.len()).map(|place| without(items, place)).collect()
        }
        // WITH clauses.
        ("map", Value::Array(items)) => (0..items.len()).map(|place| without(items, place)).collect(),
        // A LIMIT is after the ORDER BY that it needs.
        ("modifiers", Value::Array(items)) if !items.is_empty() => vec![without(items, items.len() - 1)],
        _ => Vec::new(),
    }
}
