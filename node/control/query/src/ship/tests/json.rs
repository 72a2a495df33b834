//! JSON in texts, from which `->` takes a part. DuckDB parses that as a lambda.

use super::joins::assert_answered_by_stores;
use super::queries;

#[test]
fn stores_evaluate_json_paths() {
    assert_answered_by_stores(&[
        r#"SELECT ('{"kind": {"name": "p' || part || '"}}')->'kind'->>'name' AS n, sum(price) FROM item GROUP BY n"#,
        "SELECT count(*) FROM item WHERE (('[' || part || ', 5]')->0)::INTEGER > 3",
    ]);
    for (sql, expected) in [
        (
            "SELECT a FROM t WHERE ((b->'x')->>'y') = 'z' AND a > 3",
            "SELECT a FROM t WHERE ((((b -> 'x') ->> 'y') = 'z') AND (a > 3))",
        ),
        // The text may be valid JSON only in rows that satisfy the other condition.
        ("SELECT a FROM t WHERE random() < 0.5 AND (b->'x')::VARCHAR = 'z'", "SELECT a, b FROM t"),
        ("SELECT a FROM t WHERE len(list_filter([a], lambda x: x > 3)) > 0", "SELECT a FROM t"),
    ] {
        assert_eq!(queries(sql), [expected], "{sql}");
    }
}
