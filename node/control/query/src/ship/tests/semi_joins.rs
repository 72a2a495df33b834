//! Tables of which stores send only the rows that match another table.

use super::reduction;

#[test]
fn joined_tables_are_filtered_by_the_keys_of_tables_that_arrived_before() {
    let met = |sql: &str| -> Vec<String> {
        let tables = reduction(sql, None).tables;
        let meetings = tables.iter().flat_map(|shipment| &shipment.semi_joins);
        meetings.map(|meeting| format!("{} = {}.{}", meeting.column, meeting.table, meeting.with.name)).collect()
    };
    for (sql, expected) in [
        ("SELECT b, c FROM t, u WHERE t.k = u.k AND c > '2020-01-01'", vec!["k = t.k"]),
        ("SELECT b, c FROM u JOIN t ON t.k = u.k AND u.a = t.a", vec!["k = t.k", "a = t.a"]),
        // The tables are colocated.
        ("SELECT b, c FROM u JOIN t ON t.k = u.a", vec![]),
        // The side that an outer join preserves is sent in full. The other side can be limited to matching rows if it
        // comes later.
        ("SELECT b, c FROM u LEFT JOIN t ON t.k = u.k", vec![]),
        ("SELECT b, c FROM t LEFT JOIN u ON t.k = u.k", vec!["k = t.k"]),
        ("SELECT b FROM t ANTI JOIN u ON t.k = u.k", vec!["k = t.k"]),
        ("SELECT b, c FROM t FULL JOIN u ON t.k = u.k", vec![]),
        ("SELECT b, c FROM t, u WHERE t.k = u.k OR c > '2020-01-01'", vec![]),
        ("SELECT b, c FROM t, u WHERE t.k = u.k + 1", vec![]),
        ("SELECT b, c FROM t, u WHERE b = c", vec![]),
        // The latest row of all, or of each group.
        ("SELECT b FROM t WHERE a = (SELECT max(a) FROM t)", vec!["a = answers.part0"]),
        ("SELECT b FROM t JOIN (SELECT c, max(a) AS a FROM u GROUP BY c) l ON t.a = l.a", vec!["a = answers.part0"]),
        ("SELECT b FROM t WHERE k IN (SELECT k FROM u)", vec!["k = t.k"]),
        ("SELECT b FROM t WHERE k NOT IN (SELECT k FROM u)", vec![]),
        ("SELECT b FROM t WHERE NOT EXISTS (SELECT 1 FROM u WHERE u.k = t.k)", vec!["k = t.k"]),
        ("SELECT b FROM t WHERE a > (SELECT max(a) FROM u WHERE u.k = t.k)", vec!["k = t.k"]),
        ("SELECT 1 FROM t, u, t AS x WHERE t.k = u.k", vec![]),
    ] {
        assert_eq!(met(sql), expected, "{sql}");
    }
}
