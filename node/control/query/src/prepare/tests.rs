use std::fmt::Write;

use raftduck_duckdb::Scratch;
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::{Params, ParsedStatement, classify};
use serde_json::value::RawValue;

use super::*;
use crate::testkit;

/// Where a statement may run: `store`, `process`, or the code and text of the error if it is refused.
fn verdict(scratch: &Scratch, sql: &str, params: &str) -> String {
    let refused = |error: StatementError| {
        let problem = Problem::from(error);
        assert!(problem.code().status().is_client_error(), "{:?}", problem.body());
        format!("{}: {}", problem.code().as_str(), problem.body().detail)
    };
    let text = match classify(sql) {
        Ok(ParsedStatement::Select { text, .. }) => text,
        Ok(head) => panic!("{head:?}"),
        Err(error) => return refused(error.into()),
    };
    let json = scratch.parse(&text).unwrap();
    let params = RawValue::from_string(params.to_owned()).unwrap();
    match checked(&json, &testkit::view(&[]).meta) {
        Ok((_, facts)) => match facts.needs_process(&Params::parse(&params).unwrap()) {
            Some(_) => "process".to_owned(),
            None => "store".to_owned(),
        },
        Err(error) => refused(error),
    }
}

/// A statement with a WITH clause of `steps` queries. `step` makes each query from the name of the one before it.
fn chain(steps: usize, step: impl Fn(&str) -> String) -> String {
    let mut sql = "WITH c0 AS (SELECT * FROM t)".to_owned();
    for number in 1..steps {
        write!(sql, ", c{number} AS ({})", step(&format!("c{}", number - 1))).unwrap();
    }
    write!(sql, " SELECT count(*) FROM c{}", steps - 1).unwrap();
    sql
}

/// Columns whose definitions each contain the previous one twice.
fn doubled(columns: usize) -> String {
    let more: String = (1..columns).map(|n| format!(", a{0} + a{0} AS a{n}", n - 1)).collect();
    format!("SELECT 1 + 1 AS a0{more}")
}

fn nested(open: &str, inside: &str, close: &str, depth: usize) -> String {
    format!("SELECT {}{inside}{} FROM t", open.repeat(depth), close.repeat(depth))
}

#[test]
fn statements_that_would_exhaust_the_parser_or_planner_are_refused_with_the_limit() {
    let scratch = Scratch::open().unwrap();
    for (sql, bound) in [
        (chain(600, |before| format!("SELECT k FROM {before}")), "at most 250 queries"),
        (chain(18, |before| format!("SELECT *, * FROM {before}")), "at most 20000 parts"),
        (doubled(20), "at most 20000 parts"),
        (doubled(20).replace(" + a", " + alias.a"), "at most 20000 parts"),
        (nested("nullif(", "k", ", 1)", 16), "at most 20000 parts"),
        (nested("(", "k > 1", " BETWEEN false AND true)", 16), "at most 20000 parts"),
        (nested("f(", "1", ")", 300_000), "at most 100000 words"),
        (nested("f(", "1", ")", 30_000), "at most 64 deep"),
        (nested("NOT ", "true", "", 900), "about 490 terms"),
        (format!("SELECT 1{}", ",1".repeat(60_000)), "at most 100000 words"),
        (format!("SELECT '{}'", "x".repeat(2 << 20)), "at most 1048576 bytes"),
    ] {
        let verdict = verdict(&scratch, &sql, "null");
        assert!(verdict.starts_with(Code::TooLarge.as_str()) && verdict.contains(bound), "{verdict}");
    }
}

/// Searching the whole list for each of the names would take minutes.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn statements_with_many_names_are_parsed_quickly() {
    const NAMES: usize = 10_000;
    let (scratch, catalog) = (Scratch::open().unwrap(), testkit::view(&[]).meta);
    let renamed: String = (1..NAMES).map(|name| format!("a{} AS a{name}, ", name + 1)).collect();
    for sql in [
        format!("SELECT {}1 FROM t WHERE EXISTS (SELECT 1 AS rowid)", "rowid, ".repeat(2 * NAMES)),
        format!("SELECT {renamed}\"at\" AS a{NAMES}, '2026-04-29T14:38:00+02:00' AS text FROM t"),
    ] {
        let begun = Instant::now();
        parse(&scratch, &sql, &catalog, &Names::Written(SearchPath::default()), false, &[]).unwrap();
        assert!(begun.elapsed() < Duration::from_secs(60), "{}", &sql[..100]);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "measures the stack: cargo xtask optimised")]
fn typical_analytical_statements_run_on_a_store() {
    let scratch = Scratch::open().unwrap();
    let step = "SELECT k, name, nullif(n, 0) + n AS n FROM {} WHERE n BETWEEN 1 AND 5 AND name IS NOT NULL";
    let ids = (0..20_000).map(|id| id.to_string()).collect::<Vec<_>>().join(",");
    for sql in [
        chain(60, |before| step.replace("{}", before)),
        chain(8, |before| format!("SELECT *, n + 1 AS m FROM {before} JOIN t USING (k)")),
        format!("SELECT count(*) FROM t WHERE k IN ({ids})"),
        format!("SELECT count(*) FROM t WHERE name = '{}'", "x".repeat(100_000)),
        format!("SELECT sum(n{}) FROM t", " + n".repeat(480)),
        "SELECT name || ' (' || k || ')' FROM t WHERE name LIKE '%' || ? || '%'".to_owned(),
    ] {
        let params = if sql.contains('?') { r#"["ab"]"# } else { "null" };
        assert_eq!(verdict(&scratch, &sql, params), "store", "{}", &sql[..200.min(sql.len())]);
    }
}

#[test]
fn partitions_are_selected_by_a_long_list_of_keys() {
    let keys = (0..20_000).map(|key| key.to_string()).collect::<Vec<_>>().join(",");
    let sql = format!("SELECT count(*) FROM t WHERE k IN ({keys})");
    let parsed = parse(
        &Scratch::open().unwrap(),
        &sql,
        &testkit::view(&[]).meta,
        &Names::Written(SearchPath::default()),
        false,
        &[],
    )
    .unwrap();
    assert_eq!(parsed.facts.keys.map(|keys| keys.len()), Some(20_000));
}

#[test]
fn statements_of_unbounded_cost_run_in_a_process() {
    let scratch = Scratch::open().unwrap();
    let text = |bytes: usize| format!("[\"{}\"]", "x".repeat(bytes));
    for (sql, params) in [
        ("SELECT max(length(name || ?)) FROM t".to_owned(), text(3 << 20)),
        ("SELECT count(*) FROM t WHERE name LIKE ?".to_owned(), text(100_000)),
        (format!("SELECT count(*) FROM t WHERE name LIKE '{}'", "%_".repeat(50_000)), "null".to_owned()),
        (format!("SELECT concat_ws('{}', name, name) FROM t", "x".repeat(100_000)), "null".to_owned()),
        (format!("SELECT '{}' FROM t", "x".repeat(200_000)), "null".to_owned()),
        // In this function, the separator comes first.
        (format!("SELECT string_agg(arg := '{}', str := 'x') FROM t", "-".repeat(60_000)), "null".to_owned()),
        (format!("SELECT json_contains('{}', '1') FROM t", "[".repeat(60_000)), "null".to_owned()),
        ("SELECT name::JSON::VARIANT FROM t".to_owned(), "null".to_owned()),
    ] {
        assert_eq!(verdict(&scratch, &sql, &params), "process", "{}", &sql[..100.min(sql.len())]);
    }
}

#[test]
fn a_column_keeps_its_name_if_its_subquery_gets_an_offset() {
    let (scratch, catalog) = (Scratch::open().unwrap(), testkit::view(&[]).meta);
    let parsed = parse(
        &scratch,
        "SELECT EXISTS (SELECT 1 FROM t GROUP BY CUBE (k))",
        &catalog,
        &Names::Written(SearchPath::default()),
        false,
        &[],
    )
    .unwrap();
    let sql = parsed.text.unwrap();
    let (expression, name) = sql.split_once(" AS ").unwrap();
    assert!(expression.contains("OFFSET 0") && name.starts_with("\"EXISTS(") && !name.contains("OFFSET"), "{sql}");
}

/// Queries with longer or shorter comments use the same tree.
#[test]
fn errors_in_the_tree_of_a_query_with_comments_have_no_position() {
    let (scratch, catalog) = (Scratch::open().unwrap(), testkit::view(&[]).meta);
    let params = Params::parse(&RawValue::from_string("[1]".to_owned()).unwrap()).unwrap();
    for (comment, has_position) in [("", true), ("/* job 8 */", false)] {
        let sql = format!("SELECT ?{comment} FROM t, range(3) r(i) WHERE i = '2026-04-29T14:38:00+02:00'");
        let parsed = parse(&scratch, &sql, &catalog, &Names::Written(SearchPath::default()), false, &[]).unwrap();
        let mut tree = Tree::parse(parsed.tree.as_deref().unwrap()).unwrap();
        let error = StatementError::from(bind(&mut tree, &parsed.facts, clock(), &params).unwrap_err());
        assert_eq!(error.offset().is_some(), has_position, "{error}");
    }
}
