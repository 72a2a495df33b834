use super::*;
use crate::testkit::recorded;

#[test]
fn only_what_leaves_out_no_needed_row_is_looked_up() {
    let columns = Vec::from(["k", "a"].map(|name| Column::new(name, ColumnType::BigInt)));
    let [table, given] =
        ["t", "g"].map(|name| Table { name: name.into(), columns: columns.clone(), ..Table::default() });
    for (sql, expected) in [
        ("SELECT a FROM t WHERE k IN (5, 6)", "5 6"),
        ("SELECT a FROM t WHERE k::BIGINT = 5", "5"),
        ("SELECT a FROM t WHERE k::TINYINT = 5", ""),
        ("SELECT a FROM t WHERE k = ANY(SELECT unnest(coalesce('[5,null,6]'::SMALLINT[], [NULL])))", "5 6"),
        ("SELECT a FROM t WHERE k = ANY(SELECT unnest('[5.5]'::DOUBLE[]))", ""),
        ("SELECT a FROM t WHERE k = 5 OR a = 1", ""),
        ("SELECT * FROM (SELECT x AS y FROM (SELECT k AS x, a FROM t WHERE a > 0) v) w WHERE y = 5", "5"),
        ("SELECT * FROM (SELECT a AS k, k AS a FROM t) v WHERE a = 5 AND k = 6", "5"),
        ("SELECT * FROM (SELECT k FROM t LIMIT 3) v WHERE k = 5", ""),
        ("SELECT * FROM (SELECT k, count(*) OVER () AS n FROM t) v WHERE k = 5", ""),
        ("SELECT * FROM (SELECT a, a, k AS a_1 FROM t) v WHERE a_1 = 5", ""),
        (r#"SELECT * FROM (SELECT a + 0, k AS "(a + 0)" FROM t) v WHERE "(a + 0)" = 5"#, ""),
        ("SELECT * FROM t x, t y WHERE x.k = 5", ""),
        ("SELECT * FROM t SEMI JOIN g ON t.k = g.k", "g.k"),
        ("SELECT * FROM t LEFT JOIN g ON t.k = g.k", ""),
        ("SELECT * FROM t ANTI JOIN g ON t.k = g.k", ""),
        ("WITH g AS MATERIALIZED (SELECT 1 AS k) SELECT * FROM t JOIN g ON t.k = g.k", ""),
    ] {
        let found = lookups(&recorded()[sql], std::slice::from_ref(&table), &[&given]);
        let values = found.into_iter().find(|lookup| lookup.column == "k").map(|lookup| match lookup.values {
            Values::Listed(texts) => texts.join(" "),
            Values::Given { table, column } => format!("{table}.{column}"),
        });
        assert_eq!(values.unwrap_or_default(), expected, "{sql}");
    }
}
