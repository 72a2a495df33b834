use raftduck_model::Distribution;
use raftduck_model::ids::TableId;

use super::*;
use crate::ast::Visit;
use crate::testkit::{catalog, tree};

/// The keys that a statement over t(k) and u(id) needs, if these columns have this type. None if it can need any key.
fn found(kind: &str, sql: &str) -> Option<String> {
    found_in(kind, &tree(sql))
}

fn found_in(kind: &str, tree: &Tree) -> Option<String> {
    let mut meta = catalog();
    for table in [1, 2] {
        meta.tables.get_mut(&TableId(table)).unwrap().columns[0].kind = kind.parse().unwrap();
    }
    meta.tables.get_mut(&TableId(2)).unwrap().columns[0].name = "id".to_owned();
    let numbers = (-9..=9).map(|number| (KeyValue::Integer(number), number.to_string()));
    let texts = ["x", "5", ""].map(|text| (KeyValue::Text(text), format!("{text:?}")));
    let date = (KeyValue::Date(20_808), "2026-12-21".to_owned());
    let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    let uuid = (KeyValue::Uuid(uuid.parse().unwrap()), uuid.to_owned());
    let names: BTreeMap<u64, String> =
        numbers.chain(texts).chain([date, uuid]).map(|(key, name)| (key_hash(key), name)).collect();
    let mut found: Vec<String> = keys(tree, &meta)?.iter().map(|key| names[key].clone()).collect();
    found.sort();
    Some(found.join(" "))
}

#[test]
fn conditions_on_the_key_determine_the_needed_rows() {
    for (sql, wanted) in [
        ("SELECT a FROM t WHERE k = 5", "5"),
        ("SELECT a FROM t x WHERE -5 = x.k AND a > 1", "-5"),
        ("SELECT a FROM t WHERE k IN (1, 2, '3')", "1 2 3"),
        ("SELECT a FROM t WHERE k = 1 OR (k = 2 AND a = 3)", "1 2"),
        ("SELECT a FROM t WHERE k IN (1, 2) AND k = 2", "2"),
        ("SELECT a FROM t WHERE k = 1 UNION ALL SELECT c FROM u WHERE id = 2", "1 2"),
        ("SELECT a FROM t JOIN u ON t.k = u.id WHERE t.k = 5", "5"),
        ("SELECT t.a FROM t JOIN t x USING (k) WHERE k = 5", "5"),
        ("SELECT a FROM t LEFT JOIN u ON t.k = u.id WHERE t.k = 5", "5"),
        ("SELECT (SELECT max(c) FROM u WHERE u.id = t.k) FROM t WHERE k = 5", "5"),
        ("SELECT a FROM t WHERE k = 5::BIGINT", "5"),
        ("SELECT a FROM t WHERE k BETWEEN -1 AND 2", "-1 0 1 2"),
        ("SELECT a FROM t WHERE k > 1 AND a = 3 AND k <= 4 AND k < 9", "2 3 4"),
        ("SELECT a FROM t WHERE 1 <= k AND 3 > k", "1 2"),
        ("SELECT a FROM t WHERE k BETWEEN 1 AND 2 OR (k >= 7 AND k < 8)", "1 2 7"),
        ("SELECT a FROM t WHERE k BETWEEN 5 AND 4", ""),
    ] {
        assert_eq!(found("INTEGER", sql).as_deref(), Some(wanted), "{sql}");
    }
}

#[test]
fn other_conditions_leave_all_rows() {
    for sql in [
        "SELECT a FROM t",
        "SELECT a FROM t WHERE k > 5",
        "SELECT a FROM t WHERE k BETWEEN 1 AND 1000",
        "SELECT a FROM t WHERE k NOT BETWEEN 1 AND 2",
        "SELECT a FROM t WHERE k BETWEEN 1 AND 1e30 AND k < 3",
        "SELECT a FROM t WHERE k > 1 OR k < 3",
        "SELECT a FROM t WHERE k > 1 AND a < 3",
        "SELECT a FROM t WHERE 2 BETWEEN k AND 3",
        "SELECT a FROM t WHERE k = 5.0",
        "SELECT a FROM t WHERE k = a",
        "SELECT a FROM t WHERE NOT k = 5",
        "SELECT a FROM t WHERE k = 1 OR a = 3",
        "SELECT a FROM t, u WHERE t.k = 5",
        "SELECT a FROM t LEFT JOIN u ON t.k = u.id AND u.id = 5",
        "SELECT a FROM t LEFT JOIN u ON t.k = u.id WHERE u.id = 5",
        "SELECT a FROM t WHERE a = 5",
        "SELECT a, count(*) FROM t GROUP BY ALL HAVING max(k) = 5",
        "SELECT a FROM (SELECT max(k) AS k, a FROM t GROUP BY a) WHERE k = 5",
        // If two columns have the same name, it refers to the first one.
        "SELECT 1 FROM (SELECT *, k AS a FROM t WHERE k = 3) s JOIN u ON u.id = s.a",
        "SELECT 1 FROM (SELECT a AS x, k AS x FROM t WHERE k = 3) s JOIN u ON u.id = s.x",
        "SELECT 1 FROM (SELECT unnest({'k': a}), k FROM t WHERE k = 3) s JOIN u ON u.id = s.k",
        // A column joined by USING has the name of one side.
        "WITH d AS (SELECT i AS k FROM range(10) r(i)) SELECT 1 FROM d LEFT JOIN (SELECT k FROM t WHERE k = 5) s USING (k) JOIN u ON u.id = k",
        "SELECT 1 FROM (SELECT 3.5::FLOAT AS k) q JOIN t USING (k) WHERE k = 3",
        "SELECT 1 FROM range(9) q(k) JOIN range(9) r(k) USING (k), t WHERE k = 3",
        "SELECT 1 FROM range(9) q(k) NATURAL JOIN range(9) r(k), t WHERE k = 3",
        // A name has no meaning outside of its scope.
        "SELECT 1 FROM range(10) o(k) WHERE EXISTS (SELECT 1 FROM u SEMI JOIN t ON t.k = 5 WHERE u.id = k)",
        "SELECT 1 FROM range(10) o(x) WHERE EXISTS (SELECT 1 FROM u JOIN (SELECT 1 AS z) q ON u.id = x JOIN (SELECT k AS x FROM t WHERE k = 5) s ON true)",
    ] {
        assert_eq!(found("BIGINT", sql), None, "{sql}");
    }
}

#[test]
fn replicated_tables_need_no_partition() {
    let mut meta = catalog();
    meta.tables.get_mut(&TableId(1)).unwrap().columns[0].kind = ColumnType::BigInt;
    meta.tables.get_mut(&TableId(2)).unwrap().distribution = Distribution::Replicated;
    let five = BTreeSet::from([key_hash(KeyValue::Integer(5))]);
    assert_eq!(keys(&tree("SELECT a FROM t, u WHERE t.k = 5"), &meta), Some(five));
    meta.tables.get_mut(&TableId(1)).unwrap().distribution = Distribution::Replicated;
    assert_eq!(keys(&tree("SELECT a FROM t, u WHERE t.k = 5"), &meta), Some(BTreeSet::new()));
}

#[test]
fn only_constants_with_a_single_equal_key_count() {
    for (kind, sql, wanted) in [
        ("VARCHAR", "SELECT a FROM t WHERE k = 'x'", Some("\"x\"")),
        // `k` is converted to a number, so '05' equals 5 too.
        ("VARCHAR", "SELECT a FROM t WHERE k = 5", None),
        ("VARCHAR", "SELECT a FROM t WHERE k = 'x' COLLATE NOCASE", None),
        ("VARCHAR", "SELECT a FROM t WHERE k BETWEEN -1 AND 2", None),
        ("BIGINT", "SELECT a FROM t WHERE k = 'x'", None),
        ("DATE", "SELECT a FROM t WHERE k = DATE '2026-12-21'", Some("2026-12-21")),
        ("DATE", "SELECT a FROM t WHERE k = '2026-12-21'", Some("2026-12-21")),
        ("DATE", "SELECT a FROM t WHERE k = TIMESTAMP '2026-12-21 00:00:00'", None),
        (
            "UUID",
            "SELECT a FROM t WHERE k = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::UUID",
            Some("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
        ),
        ("TIMESTAMP", "SELECT a FROM t WHERE k = TIMESTAMP '2026-12-21 00:00:00'", None),
    ] {
        assert_eq!(found(kind, sql).as_deref(), wanted, "{kind}: {sql}");
    }
}

/// The time used to double with each nesting level.
#[test]
fn nested_queries_are_visited_once() {
    let innermost = tree("SELECT a FROM t WHERE k = 5 AND k IN (SELECT k FROM t)");
    let mut nested = innermost.clone();
    for _ in 0..MAX_TABLE_REFS - 2 {
        let inner = std::mem::replace(&mut nested, innermost.clone());
        nested.visit_exprs(|expr| {
            if let ExprKind::Subquery(subquery) = &mut expr.kind {
                subquery.statement = inner.0.clone();
            }
        });
    }
    assert_eq!(found_in("INTEGER", &nested).as_deref(), Some("5"));
}
