use raftduck_cluster::testkit;
use raftduck_model::Column;

use super::*;

/// The statement after the casts were added, for a table with one column of this type and the default 7.
fn cast(kind: &str, sql: &str) -> String {
    let column = Column { default: Some("7".to_owned()), ..testkit::column("c", kind.parse().unwrap()) };
    let table = testkit::table(vec![column]);
    let scratch = Scratch::open().unwrap();
    let json = scratch.parse(sql).unwrap();
    let json = with_defaults(&scratch, &json, &table, &[0], &mut BTreeSet::new()).unwrap().unwrap_or(json);
    let mut tree = Tree::parse(&json).unwrap();
    let before = tree.clone();
    cast_each(&scratch, &mut tree, &table, &[0], raftduck_duckdb::cast_sql).unwrap();
    if tree == before {
        return "as it was".to_owned();
    }
    let sql = scratch.unparse(&tree.to_json()).unwrap();
    sql.trim_start_matches("SELECT * FROM (VALUES ").trim_end_matches(") AS valueslist").to_owned()
}

#[test]
fn values_are_cast_one_by_one_if_a_common_type_would_change_them() {
    let cases = [
        ("VARCHAR", "VALUES (1), (2.5)", "(CAST(1 AS VARCHAR)), (CAST(2.5 AS VARCHAR))"),
        ("VARCHAR", "VALUES (1), ('x')", "(CAST(1 AS VARCHAR)), (CAST('x' AS VARCHAR))"),
        ("VARCHAR", "VALUES (1.5), (2.25)", "(CAST(1.5 AS VARCHAR)), (CAST(2.25 AS VARCHAR))"),
        ("BIGINT", "VALUES (9007199254740993), (1e0)", "(CAST(9007199254740993 AS BIGINT)), (CAST(1e0 AS BIGINT))"),
        ("VARCHAR", "VALUES ('a'), (DEFAULT)", "(CAST('a' AS VARCHAR)), (CAST(7 AS VARCHAR))"),
        (
            "TIMESTAMP",
            "VALUES ('2026-01-01'), (now())",
            "(CAST(CAST('2026-01-01' AS TIMESTAMP WITH TIME ZONE) AS TIMESTAMP)), \
             (CAST(CAST(now() AS TIMESTAMP WITH TIME ZONE) AS TIMESTAMP))",
        ),
    ];
    for (kind, sql, wanted) in cases {
        assert_eq!(cast(kind, sql), wanted, "{sql} into {kind}");
    }
}

#[test]
fn values_of_the_same_kind_are_not_cast() {
    for (kind, sql) in [
        ("BIGINT", "VALUES (1), (NULL), (-3)"),
        ("VARCHAR", "VALUES ('a'), (NULL), ('b')"),
        ("DOUBLE", "VALUES (1.5), (-2.25), (NULL), (7)"),
        ("TIMESTAMP", "VALUES (TIMESTAMP '2026-01-01'), ('2026-01-02'::TIMESTAMP)"),
        ("TIMESTAMP", "VALUES (now())"),
        ("VARCHAR", "VALUES (2.5)"),
    ] {
        assert_eq!(cast(kind, sql), "as it was", "{sql} into {kind}");
    }
}
