mod clauses;
mod cluster;
mod contained;
mod early;
mod exchange;
mod given;
mod groups;
mod joins;
mod json;
mod limits;
mod lists;
mod names;
mod pivots;
mod plans;
mod pushdown;
mod random;
mod replicated;
mod semi_joins;
mod set_operations;
mod shuffle_keys;
mod sorts;
mod spread;
mod texts;
mod timescale;
mod top_groups;
mod top_per_group;
mod unions;
mod using;

use std::collections::BTreeMap;

use raftduck_cluster::testkit;
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_model::meta::Meta;
use raftduck_model::{Distribution, TableId};

use super::*;

/// One in this many combinations of clauses is tried. `cargo xtask combinations` tries all.
fn stride() -> usize {
    if std::env::var_os("ALL_COMBINATIONS").is_some() { 1 } else { 4 }
}

/// A catalog with these tables, each as its name and columns. The first column is the partition key.
fn catalog_of(tables: &[(&str, &str)]) -> Meta {
    let mut meta = Meta::default();
    for (id, (name, columns)) in (1..).map(TableId).zip(tables) {
        let columns = columns.split(", ").map(|column| column.split_once(' ').unwrap());
        let columns = columns.map(|(name, kind)| testkit::column(name, kind.parse().unwrap())).collect();
        meta.tables.insert(id, Table { id, name: (*name).to_owned(), ..testkit::table(columns) });
    }
    meta
}

/// t(k, a, b) and u(k, a, c), with the partition keys `t.k` and `u.a`. Only a join on these two is colocated.
fn catalog() -> Meta {
    let mut catalog = catalog_of(&[("t", "k BIGINT, a BIGINT, b VARCHAR"), ("u", "k BIGINT, a BIGINT, c DATE")]);
    catalog.tables.get_mut(&TableId(2)).unwrap().distribution = Distribution::Hash(1);
    catalog
}

/// The reduction of a statement, without known table sizes. Its answer may have at most `max_rows` rows.
fn reduction(sql: &str, max_rows: Option<u64>) -> Reduction {
    let known = SplitContext {
        catalog: &catalog(),
        bytes: &BTreeMap::new(),
        statistics: &BTreeMap::new(),
        can_broadcast: true,
        can_broadcast_groups: true,
        everywhere: true,
        min_exchange_bytes: None,
        min_contained_bytes: None,
        division: Default::default(),
    };
    reduce(&Scratch::open().unwrap(), sql, Vec::new(), &known, max_rows).unwrap()
}

fn queries(sql: &str) -> Vec<String> {
    let tables = reduction(sql, None).tables;
    tables.into_iter().map(|shipment| shipment.query.unwrap()).collect()
}

/// Whether stores aggregate or join their rows, instead of only sending them.
fn has_answers(reduction: &Reduction) -> bool {
    reduction.tables.iter().any(|shipment| shipment.table.name.starts_with("answers"))
}

#[test]
fn stores_send_only_rows_that_match_the_conditions() {
    for (sql, expected) in [
        ("SELECT median(a) FROM t WHERE a > 3", vec!["SELECT a FROM t WHERE (a > 3)"]),
        (
            "SELECT b FROM t AS x WHERE x.a IN (1, 2) AND b LIKE 'x%'",
            vec!["SELECT b FROM t AS x WHERE ((x.a IN (1, 2)) AND (b ~~ 'x%'))"],
        ),
        // A name means a column rather than the row of a table with this name, and rather than a field of such a
        // column.
        ("SELECT a FROM t AS a WHERE a.a > 3", vec!["SELECT a FROM t AS a WHERE (a.a > 3)"]),
        // Stores only evaluate conditions that may be evaluated twice, and before others.
        ("SELECT a FROM t WHERE a > 3 AND random() < 0.5", vec!["SELECT a FROM t WHERE (a > 3)"]),
        ("SELECT a FROM t WHERE a > 3 OR random() < 0.5", vec!["SELECT a FROM t"]),
        ("SELECT a FROM t WHERE len(repeat(b, a)) > 5", vec!["SELECT a, b FROM t"]),
        ("SELECT a FROM t WHERE b LIKE b", vec!["SELECT a, b FROM t"]),
        ("SELECT a FROM t TABLESAMPLE 50 PERCENT WHERE a > 3", vec!["SELECT a FROM t"]),
        // The table is used twice. If both uses have conditions, each is sent separately. If one needs all rows, or
        // both need the same ones, they are sent once.
        (
            "SELECT a FROM t WHERE a > 3 UNION ALL SELECT a FROM t WHERE a < 2",
            vec!["SELECT a FROM t WHERE (a > 3)", "SELECT a FROM t WHERE (a < 2)"],
        ),
        ("SELECT a FROM t WHERE a > 3 UNION ALL SELECT a FROM t", vec!["SELECT a FROM t"]),
        ("SELECT a FROM t WHERE a > 3 UNION ALL SELECT a FROM t WHERE a > 3", vec!["SELECT a FROM t WHERE (a > 3)"]),
        ("WITH t AS (SELECT 1 AS a) SELECT a FROM t WHERE a > 3", vec![]),
        // Conditions that use the alias of a result column, or fully qualified names.
        ("SELECT a + 1 AS x FROM t WHERE x > 3", vec!["SELECT a FROM t WHERE ((a + 1) > 3)"]),
        ("SELECT main.t.a FROM t WHERE main.t.a > 3", vec!["SELECT a FROM t WHERE (t.a > 3)"]),
        // The result's column would have another name.
        ("SELECT max(main.t.a) FROM t", vec![]),
        // A condition that may fail is evaluated after one that stores cannot evaluate.
        (
            "SELECT a FROM t WHERE b::INTEGER > 5 AND a > 3",
            vec!["SELECT a FROM t WHERE ((CAST(b AS INTEGER) > 5) AND (a > 3))"],
        ),
        (
            "SELECT a FROM t WHERE levenshtein(b, 'x') > 0 AND a % 3 = 1 AND b::INTEGER > 5 AND 10 % a = 1",
            vec!["SELECT a, b FROM t WHERE ((a % 3) = 1)"],
        ),
        ("SELECT a FROM t WHERE levenshtein(b, 'x') > 0 AND b::INTEGER > 5 OR a > 3", vec!["SELECT a, b FROM t"]),
        (
            "WITH m AS (SELECT a FROM t WHERE a > 3) SELECT m.a + n.a FROM m, m AS n",
            vec!["SELECT a FROM t WHERE (a > 3)"],
        ),
    ] {
        assert_eq!(queries(sql), expected, "{sql}");
    }
}

/// A store would report that a text is not a number, although the statement itself may never convert it.
#[test]
fn texts_in_lists_are_compared_with_numbers_by_the_statement() {
    let catalog = catalog_of(&[("t", "id BIGINT, note VARCHAR, notes VARCHAR[], numbers BIGINT[]")]);
    let cluster = cluster::Cluster::of(catalog, &BTreeMap::new());
    for (condition, is_sent) in [
        ("notes[1] IS DISTINCT FROM 5", false),
        ("note IS DISTINCT FROM numbers[1]", false),
        ("notes[1] IN (numbers[1], 5)", false),
        ("notes[1]::DOUBLE > 5", false),
        ("numbers[1] IS DISTINCT FROM 5", true),
        ("notes[1] = 'x'", true),
    ] {
        let sql = format!("SELECT id FROM t WHERE levenshtein(note, 'x') > 0 AND {condition}");
        let tables = cluster.reduction(&sql).tables;
        assert_eq!(tables[0].query.as_ref().unwrap().contains(" WHERE "), is_sent, "{sql}");
    }
}

#[test]
fn conditions_are_pushed_below_joins_where_that_is_correct() {
    for (sql, t, u) in [
        ("FROM t JOIN u USING (k) SELECT b WHERE t.a > 3 AND u.a > 4 AND t.a > u.a", true, true),
        ("FROM t, u SELECT b WHERE t.k = u.k AND b = 'x'", true, false),
        ("FROM t LEFT JOIN u USING (k) SELECT b WHERE t.a > 3 AND u.a > 4", true, false),
        ("FROM t LEFT JOIN u ON t.k = u.k AND c > '2020-01-01' SELECT b", false, true),
        ("FROM t RIGHT JOIN u USING (k) SELECT b WHERE t.a > 3 AND u.a > 4", false, true),
        ("FROM t FULL JOIN u USING (k) SELECT b WHERE t.a > 3 AND u.a > 4", false, false),
        ("FROM t SEMI JOIN u USING (k) SELECT b WHERE t.a > 3", true, false),
        ("FROM t POSITIONAL JOIN u SELECT b WHERE t.a > 3", false, false),
        ("FROM t ASOF JOIN u ON t.k = u.k AND t.a >= u.a SELECT b WHERE t.a > 3 AND u.a > 4", true, false),
        (
            "SELECT b FROM t WHERE EXISTS (FROM u SELECT 1 WHERE u.k = t.k AND c > '2020-01-01' AND t.a > 3)",
            false,
            true,
        ),
    ] {
        let narrow: Vec<bool> = queries(sql).iter().map(|query| query.contains(" WHERE ")).collect();
        assert_eq!(narrow, [t, u], "{sql}");
    }
}

/// On the reduced tables, the statement has the same result as on all rows.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn reduced_statements_have_the_same_results() {
    let cluster = cluster::Cluster::of(catalog(), &BTreeMap::new());
    cluster.fill(
        "INSERT INTO t SELECT i % 17, CASE WHEN i % 7 > 0 THEN i % 23 END, 'x' || (i % 5) FROM range(500) r(i);
         INSERT INTO u SELECT i % 19, CASE WHEN i % 5 > 0 THEN i % 13 END, DATE '2020-01-01' + (i % 9)::INTEGER
         FROM range(60) r(i)",
    );
    let joins = [
        "t JOIN u USING (k)",
        "t, u",
        "t LEFT JOIN u USING (k)",
        "t RIGHT JOIN u USING (k)",
        "t FULL JOIN u USING (k)",
        "t ANTI JOIN u USING (k)",
        "t SEMI JOIN u USING (k)",
        "t LEFT JOIN u ON t.k = u.k AND t.a > u.a",
        "t LEFT JOIN u ON t.k = u.k AND u.c > '2020-01-03'",
        "t ASOF JOIN u ON t.k = u.k AND t.a >= u.a",
        "t ASOF LEFT JOIN u USING (k, a)",
        "t",
        "t AS u",
    ];
    let conditions = [
        "t.a > 5",
        "a IS NULL",
        "t.a > 5 OR u.c IS NULL",
        "t.k = u.k AND u.c < '2020-01-05'",
        "t.k < 9 AND u.k > 3",
        "NOT (b LIKE 'x1%')",
        "u.a IS NULL AND t.a BETWEEN 3 AND 9",
        "coalesce(t.a, 4) = 4",
        "coalesce(u.a, 4) = 4",
        "CASE WHEN b = 'x2' THEN t.a END > 1",
        "u.k IN (1, 2, 3)",
        "t.k < 5 AND exists(FROM u SELECT 1 WHERE u.a = t.a AND u.c > '2020-01-03')",
        "t.a IN (SELECT a FROM u WHERE c > '2020-01-03')",
        "minus_a > -3",
        "a > -3",
    ];
    let mut asked = 0;
    // Some joins do not have all of these names. DuckDB then refuses the statement.
    for columns in ["1 AS n", "-a AS minus_a, -a AS a, 1 AS n"] {
        for (from, condition) in joins.iter().flat_map(|from| conditions.iter().map(move |condition| (from, condition)))
        {
            let sql = format!("SELECT count(*), median(n) FROM (SELECT {columns} FROM {from} WHERE {condition})");
            asked += usize::from(cluster.compare(&sql).is_some());
        }
    }
    assert!(asked > 80, "{asked} asked");
}

#[test]
fn stores_compute_partial_aggregates() {
    for (sql, stores, statement) in [
        (
            "SELECT b, count(*) AS n FROM t WHERE a > 3 GROUP BY b ORDER BY n DESC LIMIT 3",
            "SELECT b AS key0, count_star() AS part0 FROM t WHERE (a > 3) GROUP BY b",
            "SELECT key0 AS b, CAST(COALESCE(sum(part0), 0) AS BIGINT) AS n FROM answers GROUP BY key0 ORDER BY 2 DESC LIMIT 3",
        ),
        (
            "SELECT avg(a), count(DISTINCT b) FROM t AS x WHERE x.k IS NOT NULL",
            "SELECT b AS key0, sum(a) AS part0, count(a) AS part1 FROM t AS x WHERE (x.k IS NOT NULL) GROUP BY b",
            "SELECT (CAST(sum(part0) AS DOUBLE) / sum(part1)) AS \"avg(a)\", count(DISTINCT key0) AS \"count(DISTINCT b)\" \
             FROM answers",
        ),
        (
            "SELECT b, count(*) AS n FROM t GROUP BY b HAVING count(*) > (SELECT 3)",
            "SELECT b AS key0, count_star() AS part0 FROM t GROUP BY b",
            "SELECT key0 AS b, CAST(COALESCE(sum(part0), 0) AS BIGINT) AS n FROM answers GROUP BY key0 \
             HAVING (CAST(COALESCE(sum(part0), 0) AS BIGINT) > (SELECT 3))",
        ),
    ] {
        let reduction = reduction(sql, None);
        assert_eq!(reduction.tables[0].query.as_deref(), Some(stores), "{sql}");
        assert_eq!(reduction.statement.as_deref(), Some(statement), "{sql}");
    }
    for sql in [
        "SELECT b, median(a) FROM t GROUP BY b",
        "SELECT string_agg(b, ',' ORDER BY k) FROM t",
        "SELECT count(*) FROM t WHERE random() < 0.5",
        "SELECT count(*) FROM t, u",
        "SELECT count(*) FROM t TABLESAMPLE 50 PERCENT",
        "SELECT sum(a) OVER (ORDER BY k) FROM t",
        "SELECT -a AS a, count(*) FROM t GROUP BY t.a ORDER BY a + 1",
        "SELECT b AS key0, count(*) FROM t GROUP BY b",
        // Named arguments may be in any order.
        "SELECT b, arg_max(val := k, arg := a) FROM t GROUP BY b",
        // Stores must not run these functions, and so not the aggregates around them either.
        "SELECT b, max(a::VARIANT) FROM t GROUP BY b",
        "SELECT count(*) FROM t WHERE b LIKE b",
    ] {
        assert!(!has_answers(&reduction(sql, None)), "{sql}");
    }
}

/// A missing aggregate would be treated as a function of a single row.
#[test]
fn the_list_of_aggregates_is_complete() {
    let plain = PlainDuckDb::open_in_memory(64 << 20, 1).unwrap();
    let names =
        "SELECT string_agg(DISTINCT function_name, ' ') FROM duckdb_functions() WHERE function_type = 'aggregate'";
    let names = plain.query(names).unwrap();
    let names = names[0].column(0).as_any().downcast_ref::<arrow::array::StringArray>().unwrap().value(0).to_owned();
    let known = raftduck_sql::AGGREGATES;
    let unknown: Vec<&str> = names.split(' ').filter(|name| known.binary_search(name).is_err()).collect();
    assert!(names.len() > 300 && unknown.is_empty(), "{unknown:?}");
    assert!(known.is_sorted());
}

/// The merged answers of three stores are the same as one DuckDB's answer over all rows, with the same column names.
#[test]
fn merged_partial_aggregates_are_correct() {
    let cluster = cluster::Cluster::of(catalog(), &BTreeMap::new());
    cluster
        .fill("INSERT INTO t SELECT i, CASE WHEN i % 7 > 0 THEN i % 23 - 5 END, 'x' || (i % 5) FROM range(500) r(i)");
    let groups = [
        ("", ""),
        ("b, ", "GROUP BY b"),
        ("B AS a, ", "GROUP BY 1"),
        ("upper(b) AS b, ", "GROUP BY b"),
        ("a % 3 AS m, t.b, ", "GROUP BY m, b"),
        ("b, a % 2, 'x' AS x, ", "GROUP BY ALL"),
        ("a % 2 AS p, b, grouping(b), ", "GROUP BY ROLLUP (b, p)"),
        ("b || '!' AS c, c || '?', ", "GROUP BY GROUPING SETS ((b), ())"),
        ("b, ", "GROUP BY b, b"),
    ];
    let aggregates = [
        "count(*)",
        "count(a), count(a) + 1 AS n",
        "sum(a), avg(a) AS mean, sum(a) / count(*)",
        "min(b), max(a), max(a) FILTER (WHERE b = 'x1')",
        "count(DISTINCT a), count(*), avg(DISTINCT a), sum(a)",
        "count(DISTINCT a) FILTER (WHERE k > 30), sum(DISTINCT a) FILTER (WHERE b <> 'x1'), count(*)",
        "bool_and(a > 3), bool_or(a > 16), bit_xor(a), any_value(1)",
        "arg_max(b, k), min_by(a, k) FILTER (WHERE k > 30), max_by(a, k)",
        "sum(count(*)) OVER (), rank() OVER (ORDER BY count(*) DESC, min(k))",
        "count_if(a > 3), CASE WHEN count(*) > 30 THEN 'many' ELSE 'few' END, avg(CAST(a AS DECIMAL(9, 2)))",
        "median(a), count(*)",
    ];
    let conditions = ["", "WHERE a > 3", "WHERE k < 0", "WHERE b LIKE 'x%' AND k BETWEEN 17 AND 300"];
    let tails =
        ["", "HAVING count(*) > 20", "ORDER BY min(k) LIMIT 2", "ORDER BY count(*) DESC, min(k) DESC LIMIT 2 OFFSET 1"];
    let mut outcomes = Vec::new();
    for (turn, (keys, group)) in groups.into_iter().enumerate() {
        for (number, aggregates) in aggregates.iter().enumerate() {
            // This combines each condition with each tail at least once.
            let clauses = conditions.iter().zip(tails.iter().cycle().skip(number));
            for (condition, tail) in clauses.skip(turn % stride()).step_by(stride()) {
                // With ROLLUP or GROUPING SETS, a group may tie with its only subgroup, so LIMIT could return either.
                if !(group.contains('(') && tail.contains("LIMIT")) {
                    let query = format!("SELECT {keys}{aggregates} FROM t {condition} {group} {tail}");
                    outcomes.extend(cluster.compare(&format!("SELECT * FROM ({query}) ORDER BY ALL")));
                }
            }
        }
    }
    let grouped = outcomes.iter().filter(|is_grouped| **is_grouped).count();
    assert!(
        outcomes.len() > 250 / stride() && grouped > 200 / stride(),
        "{} asked, {grouped} grouped by the stores",
        outcomes.len()
    );
}

/// The first rows of all stores contain the first rows overall. Of equal rows, a DISTINCT needs
/// only one from each store.
#[test]
fn limits_and_orders_are_pushed_to_the_stores() {
    for (sql, expected) in [
        ("SELECT a FROM t ORDER BY a DESC LIMIT 5 OFFSET 2", "SELECT a FROM t ORDER BY a DESC LIMIT 7"),
        ("SELECT * FROM t WHERE a > 1 LIMIT 5", "SELECT k, a, b FROM t WHERE (a > 1) LIMIT 5"),
        ("SELECT -a AS a FROM t ORDER BY a LIMIT 5", "SELECT a FROM t ORDER BY (-(a)) LIMIT 5"),
        ("SELECT b, a + 1 FROM t ORDER BY 2, t.b LIMIT 5", "SELECT a, b FROM t ORDER BY (a + 1), t.b LIMIT 5"),
        ("SELECT DISTINCT b FROM t ORDER BY b LIMIT 5", "SELECT DISTINCT b FROM t"),
        ("SELECT a FROM t WHERE a > 1 AND random() < 0.5 LIMIT 5", "SELECT a FROM t WHERE (a > 1)"),
        ("SELECT -a AS a FROM t ORDER BY a + 1 LIMIT 5", "SELECT a FROM t"),
        ("SELECT a, row_number() OVER () FROM t LIMIT 5", "SELECT a FROM t"),
        ("SELECT a FROM t ORDER BY a LIMIT 10%", "SELECT a FROM t"),
        // Some tools use this limit for all rows.
        ("SELECT a FROM t LIMIT 9223372036854775807 OFFSET 5", "SELECT a FROM t"),
        ("SELECT a FROM t ORDER BY random() LIMIT 5", "SELECT a FROM t"),
        ("SELECT unnest([a, a]) FROM t LIMIT 5", "SELECT a FROM t"),
        // In ORDER BY, a constant would be the number of a column.
        ("SELECT 1 AS kind, a FROM t ORDER BY kind, a DESC LIMIT 1", "SELECT a FROM t ORDER BY a DESC LIMIT 1"),
        ("SELECT 'new' AS kind, a FROM t ORDER BY 1, 2 LIMIT 1", "SELECT a FROM t ORDER BY a LIMIT 1"),
        ("SELECT 'new' AS kind, a FROM t ORDER BY kind LIMIT 1", "SELECT a FROM t"),
        ("SELECT a AS x, -a AS x FROM t ORDER BY x LIMIT 1", "SELECT a FROM t ORDER BY (-(a)) LIMIT 1"),
        // A star may stand for several columns, and may give a name to another value.
        ("SELECT *, -a AS minus FROM t ORDER BY 2 LIMIT 1", "SELECT k, a, b FROM t"),
        ("SELECT * REPLACE (-a AS a) FROM t ORDER BY a LIMIT 1", "SELECT k, a, b FROM t"),
        ("SELECT * RENAME (a AS k, k AS a) FROM t ORDER BY a LIMIT 1", "SELECT k, a, b FROM t"),
        ("SELECT -COLUMNS('k|a') FROM t ORDER BY a LIMIT 1", "SELECT k, a, b FROM t"),
    ] {
        assert_eq!(queries(sql), [expected], "{sql}");
    }
}

#[test]
fn stores_send_no_more_rows_than_the_answer_may_have() {
    for (sql, expected) in [
        // One more row shows that the answer is truncated.
        ("SELECT a FROM t ORDER BY a", "SELECT a FROM t ORDER BY a LIMIT 8"),
        ("SELECT a FROM t ORDER BY a LIMIT 20", "SELECT a FROM t ORDER BY a LIMIT 20"),
        ("SELECT median(a) FROM t", "SELECT a FROM t"),
    ] {
        let Reduction { tables, statement, .. } = reduction(sql, Some(7));
        assert_eq!(tables[0].query.as_deref(), Some(expected), "{sql}");
        assert!(statement.unwrap().contains(" LIMIT "), "{sql}");
    }
}
