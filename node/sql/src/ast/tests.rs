//! Holds the declarations to the trees that DuckDB produces.

use serde_json::{Value, json};

use super::*;
use crate::testkit::{catalog, recorded, tree};
use crate::{CheckError, Tree, TreeError, check};

/// The JSON pointers of all objects.
fn objects(json: &Value, at: &str) -> Vec<String> {
    match json {
        Value::Array(items) => {
            (0..).zip(items).flat_map(|(index, item)| objects(item, &format!("{at}/{index}"))).collect()
        }
        Value::Object(fields) => {
            let within = fields.iter().flat_map(|(key, field)| objects(field, &format!("{at}/{key}")));
            within.chain([at.to_owned()]).collect()
        }
        _ => Vec::new(),
    }
}

fn value(json: &str) -> Value {
    serde_json::from_str(json).unwrap()
}

#[test]
fn trees_are_written_as_they_were_read_and_all_nodes_are_visited() {
    for (sql, json) in recorded() {
        let mut tree = Tree::parse(json).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        assert_eq!(value(&tree.to_json()), value(json), "{sql}");
        assert_eq!(tree.exprs().count(), json.matches(r#""class":"#).count(), "{sql}");
        assert_eq!(tree.selects().count(), json.matches(r#""type":"SELECT_NODE""#).count(), "{sql}");
        let mut visited = 0;
        tree.visit_mut(|_| visited += 1);
        assert_eq!(visited, tree.nodes().count(), "{sql}");
    }
}

/// A misspelt kind would be read as `Other`. And since each kind occurs, the test above reads each of its keys.
#[test]
fn duckdb_writes_each_declared_kind_and_keyword() {
    for (key, words) in [
        ("class", ExprKind::WORDS),
        ("type", TableKind::WORDS),
        ("type", Query::WORDS),
        ("type", Query::CHANGES),
        ("type", Modifier::WORDS),
        ("type", CompareOp::WORDS),
        ("type", LogicalOp::WORDS),
        ("type", Op::WORDS),
        ("kind", LiteralKind::WORDS),
        ("syntax_type", LambdaSyntax::WORDS),
        ("subquery_type", SubqueryKind::WORDS),
        ("aggregate_handling", GroupMode::WORDS),
        ("setop_type", SetOp::WORDS),
        ("materialized", Materialized::WORDS),
        ("type", Direction::WORDS),
        ("null_order", NullOrder::WORDS),
        ("limit_type", LimitUnit::WORDS),
        ("join_type", JoinKind::WORDS),
        ("ref_type", Matching::WORDS),
        ("unit", AtUnit::WORDS),
        ("show_type", ShowKind::WORDS),
    ] {
        for field in words.iter().map(|word| format!("{key:?}:{word:?}")) {
            assert!(recorded().values().any(|json| json.contains(&field)), "no statement has {field}");
        }
    }
}

#[test]
fn a_missing_field_is_an_error() {
    let json = tree("SELECT a FROM t WHERE k = 5").to_json().replace("where_clause", "filter");
    let Err(TreeError::Unreadable(error)) = Tree::parse(&json) else { panic!("{json} was read") };
    assert_eq!(error.to_string(), "missing field `where_clause`");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn an_unknown_field_of_any_object_is_kept_and_checked() {
    let (catalog, forbidden) = (catalog(), crate::node::function("getenv", Vec::new()));
    let mut places = 0;
    for (sql, json) in recorded().iter().filter(|(sql, _)| check(&tree(sql), &catalog).is_ok()) {
        let json = value(json);
        for at in objects(&json["statements"], "/statements") {
            let mut changed = json.clone();
            changed.pointer_mut(&at).unwrap()["tomorrow"] = json!([{"within": forbidden}]);
            let tree = Tree::parse(&changed.to_string()).unwrap();
            assert_eq!(value(&tree.to_json()), changed, "{sql} at {at}");
            assert!(matches!(check(&tree, &catalog), Err(CheckError::Refused(..))), "{sql} at {at}");
            places += 1;
        }
    }
    assert!(places > 1_000, "{places}");
}

#[test]
fn tables_and_unknown_kinds_in_an_unknown_field_are_refused() {
    for (node, expected) in [
        (json!(crate::node::table("hidden")), r#"there is no table "hidden""#),
        (json!({"type": "TOMORROW"}), "TOMORROW in a query is not supported"),
    ] {
        let mut json = value(&tree("SELECT a FROM t").to_json());
        json["statements"][0]["node"]["tomorrow"] = node;
        assert_eq!(check(&Tree::parse(&json.to_string()).unwrap(), &catalog()).unwrap_err().to_string(), expected);
    }
}
