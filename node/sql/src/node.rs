//! Builds nodes of a syntax tree, in the form that DuckDB's parser gives them. Parts are moved into the nodes, since
//! `json!` would copy them, with all that they contain.

use serde_json::{Value, json};

use crate::tree::{Tree, list, set, text, with};

/// A query with these items and this FROM clause. `parts` sets further fields.
pub(crate) fn select(items: Vec<Value>, from: Value, parts: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let query = json!({
        "type": "SELECT_NODE", "modifiers": [], "cte_map": {"map": []}, "where_clause": null, "group_expressions": [],
        "group_sets": [], "aggregate_handling": "STANDARD_HANDLING", "having": null, "sample": null, "qualify": null,
    });
    with(with(query, [("select_list", items.into()), ("from_table", from)]), parts)
}

/// The modifier DISTINCT of a query.
pub(crate) fn distinct() -> Value {
    json!({"type": "DISTINCT_MODIFIER", "distinct_on_targets": []})
}

/// The modifier `LIMIT rows OFFSET offset` of a query.
pub(crate) fn limit(rows: Option<usize>, offset: Option<usize>) -> Value {
    let (rows, offset) = (rows.map(integer), offset.map(integer));
    json!({"type": "LIMIT_MODIFIER", "limit": rows, "offset": offset, "limit_type": "ROW_COUNT"})
}

/// A statement that consists of a query.
pub(crate) fn statement(query: Value) -> Tree {
    let statement = with(json!({"named_param_map": []}), [("node", query)]);
    Tree(with(json!({"error": false}), [("statements", vec![statement].into())]))
}

/// A table in a FROM clause.
pub(crate) fn table(name: &str) -> Value {
    json!({
        "type": "BASE_TABLE", "alias": "", "sample": null, "query_location": 0, "schema_name": "", "table_name": name,
        "column_name_alias": [], "catalog_name": "", "at_clause": null, "qualified_name": {"path": [name]},
    })
}

/// Renames a table in a FROM clause. If it has no alias, its old name becomes the alias, so that the rest of the
/// statement still finds it.
pub(crate) fn rename_table(node: &mut Value, name: &str) {
    let old = text(node, "table_name").to_owned();
    if old.eq_ignore_ascii_case(name) {
        return;
    }
    if text(node, "alias").is_empty() {
        set(node, "alias", old);
    }
    // An alias that equals the name is superfluous, unless names of columns follow it: `t(a)` would be a function.
    if text(node, "alias").eq_ignore_ascii_case(name) && list(node, "column_name_alias").is_empty() {
        set(node, "alias", "");
    }
    set(node, "schema_name", "");
    set(node, "catalog_name", "");
    set(node, "qualified_name", json!({"path": [name]}));
    set(node, "table_name", name);
}

/// A subquery in a FROM clause, with an alias and column names.
pub(crate) fn subquery(query: Value, alias: &str, names: Value) -> Value {
    let inner = with(json!({"named_param_map": []}), [("node", query)]);
    let node = json!({"type": "SUBQUERY", "alias": alias, "sample": null, "query_location": 0});
    with(node, [("column_name_alias", names), ("subquery", inner)])
}

/// Adds the fields that all expressions have.
pub(crate) fn expression(mut node: Value) -> Value {
    set(&mut node, "alias", "");
    set(&mut node, "query_location", u64::MAX);
    set(&mut node, "query_location_length", 0);
    node
}

/// A reference to a column by its unqualified name.
pub(crate) fn reference(column: &str) -> Value {
    expression(json!({"class": "COLUMN_REF", "type": "COLUMN_REF", "column_names": [column]}))
}

/// A constant of a kind that DuckDB's parser knows.
pub(crate) fn constant(kind: &str, text: &str) -> Value {
    let literal = json!({"kind": kind, "text": text});
    expression(json!({"class": "CONSTANT", "type": "VALUE_CONSTANT", "literal": literal}))
}

/// An integer literal. In ORDER BY, it is the number of a result column.
pub(crate) fn integer(number: usize) -> Value {
    constant("INTEGER", &number.to_string())
}

/// An operator with an expression class of its own, such as `COALESCE`.
pub(crate) fn operator(class: &str, kind: &str, children: Vec<Value>) -> Value {
    expression(with(json!({"class": class, "type": kind}), [("children", children.into())]))
}

/// The condition `value IN (query)`.
pub(crate) fn is_in(value: Value, query: Value) -> Value {
    let inner = with(json!({"named_param_map": []}), [("node", query)]);
    let node =
        json!({"class": "SUBQUERY", "type": "SUBQUERY", "subquery_type": "ANY", "comparison_type": "COMPARE_EQUAL"});
    expression(with(node, [("child", value), ("subquery", inner)]))
}

/// Combines conditions with AND.
pub(crate) fn conjunction(mut conditions: Vec<Value>) -> Value {
    match conditions.len() {
        0 | 1 => conditions.pop().unwrap_or_default(),
        _ => operator("CONJUNCTION", "CONJUNCTION_AND", conditions),
    }
}

/// A cast to the type with this name.
pub(crate) fn cast(child: Value, kind: &str) -> Value {
    cast_to(child, type_node(kind, Vec::new()))
}

/// A cast to a type from [`type_node`].
pub(crate) fn cast_to(child: Value, kind: Value) -> Value {
    let node = json!({"class": "CAST", "type": "OPERATOR_CAST", "try_cast": false});
    expression(with(node, [("child", child), ("type_expr", kind)]))
}

/// A type with this name, which may contain other types.
pub(crate) fn type_node(kind: &str, parts: Vec<Value>) -> Value {
    expression(json!({
        "class": "TYPE", "type": "TYPE", "catalog": "", "schema": "", "type_name": kind, "children": parts,
        "qualified_name": {"path": [kind]},
    }))
}

/// A call of a function or of an operator.
pub(crate) fn function(name: &str, arguments: Vec<Value>) -> Value {
    let is_operator = !name.starts_with(|first: char| first.is_ascii_alphabetic());
    let call = expression(json!({
        "class": "FUNCTION", "type": "FUNCTION", "function_name": name, "schema": "", "catalog": "", "filter": null,
        "order_bys": {"type": "ORDER_MODIFIER", "orders": []}, "distinct": false, "is_operator": is_operator,
        "export_state": false, "qualified_name": {"path": [name]},
    }));
    with_arguments(call, arguments)
}

pub(crate) fn with_arguments(call: Value, arguments: Vec<Value>) -> Value {
    let arguments = arguments.into_iter().map(|argument| with(json!({"name": ""}), [("expression", argument)]));
    with(call, [("arguments", arguments.collect::<Value>())])
}
