//! Joins and aggregates that stores compute together, and the reasons why they cannot. Compares the results with those
//! of a single DuckDB.

use std::collections::BTreeMap;

use raftduck_model::meta::Meta;
use raftduck_model::{Distribution, TableId};

use super::cluster::Cluster;
use super::{Reduction, catalog_of};

/// Orders and their items are colocated by the order's id. Customers are not colocated with their orders.
pub(super) fn catalog() -> Meta {
    catalog_of(&[
        ("customer", "customer BIGINT, name VARCHAR, country INTEGER"),
        ("orders", "id BIGINT, customer BIGINT, day DATE, weight DOUBLE, span INTERVAL, note VARCHAR"),
        ("item", "id INTEGER, part BIGINT, price DECIMAL(9,2)"),
        ("part", "part BIGINT, kind VARCHAR"),
    ])
}

pub(super) fn bytes() -> BTreeMap<TableId, u64> {
    [(1, 4_000), (2, 50_000), (3, 90_000), (4, 3_000)].map(|(id, bytes)| (TableId(id), bytes)).into()
}

/// The rows include NULL keys and other NULLs, duplicates, orders without items, and items without orders.
pub(super) const ROWS: &str = "
    INSERT INTO customer SELECT nullif(i % 41, 7), 'c' || (i % 5), nullif(i % 6, 2) FROM range(44) r(i);
    INSERT INTO orders SELECT nullif(i % 180, 11), nullif(i % 47, 3), DATE '2020-01-01' + (i % 30)::INTEGER,
        if(i % 2 = 0, '-0', '0'), if(i % 2 = 0, '1 month', '30 days'), if(i % 47 > 40, 'none', i::VARCHAR) FROM range(200) r(i);
    INSERT INTO item SELECT nullif(i % 210, 11), nullif(i % 23, 4), (i * 7 % 900) / 100 FROM range(900) r(i);
    INSERT INTO part SELECT nullif(i, 4), 'p' || (i % 4) FROM range(20) r(i);";

#[test]
fn stores_compute_colocated_joins_and_aggregates() {
    assert_answered_by_stores(&[
        "SELECT day, sum(price) FROM orders JOIN item USING (id) GROUP BY day",
        "SELECT id, sum(price) FROM item GROUP BY id ORDER BY 2 DESC, id LIMIT 3",
        "SELECT count(*) FROM orders o WHERE EXISTS (SELECT * FROM item i WHERE i.id = o.id AND price > 5)",
        "SELECT count(*) FROM orders o WHERE NOT EXISTS (SELECT * FROM item i WHERE i.id = o.id)",
        "SELECT count(*) FROM orders WHERE id IN (SELECT id FROM item GROUP BY id HAVING sum(price) > 20)",
        "SELECT o.id, (SELECT max(price) FROM item i WHERE i.id = o.id) FROM orders o",
        "SELECT id, row_number() OVER (PARTITION BY id ORDER BY price, part) FROM item",
        "SELECT day, count(*) FROM orders LEFT JOIN item ON orders.id = item.id AND price > 5 GROUP BY day",
        "SELECT DATE '2020-01-01' AS d, count(*) FROM orders WHERE id < 0 GROUP BY ALL",
        "SELECT day AS d, grouping(d), count(*) AS n FROM orders GROUP BY ROLLUP (d) HAVING n > 2 ORDER BY ALL",
        "SELECT count(DISTINCT (part, price)) FROM item",
        "SELECT id % 3 AS rest, avg(DISTINCT part) FILTER (WHERE price > 5 OR id < 9) FROM item GROUP BY rest",
        "SELECT name, count(*) AS n FROM customer GROUP BY ALL HAVING n > 8",
        "SELECT name, sum(price) FROM item i JOIN (VALUES (3, 'a'), (5, NULL)) v(part, name) ON v.part = i.part GROUP BY name",
        "SELECT id, name FROM item i, (VALUES (3, 'a')) v(part, name) WHERE v.part = i.part ORDER BY price, id LIMIT 3",
        "SELECT count(*) FROM item WHERE part IN (VALUES (3), (5))",
    ]);
    assert_tables_sent(&[
        (
            "SELECT name, sum(price) FROM orders o, item i, customer c WHERE o.id = i.id AND o.customer = c.customer GROUP BY name",
            "customer_given, answers",
        ),
        (
            "SELECT count(*) FROM item WHERE part NOT IN (SELECT part FROM part WHERE kind = 'p1')",
            "part_given, answers",
        ),
        // The column has the same name as its table.
        ("SELECT count(*) FROM orders, customer WHERE orders.customer = customer.customer", "customer_given, answers"),
        // Both tables have a column of this name, and one of them is selected.
        (
            "SELECT p.part, count(*) FROM item i, part p WHERE i.part = p.part GROUP BY 1 ORDER BY part",
            "part_given, answers",
        ),
        // The pattern would not match the names of the columns that stores send.
        ("SELECT id, day, count(*) FROM orders GROUP BY id, day ORDER BY COLUMNS('day'), id LIMIT 3", "orders"),
        ("SELECT id, price FROM item ORDER BY COLUMNS('.*ric.*'), id LIMIT 3", "item"),
        // With GROUP BY ALL, the expressions in HAVING are grouping keys too.
        ("SELECT month(day), count(*) FROM orders GROUP BY ALL HAVING month(day) > 0", "orders"),
        // A store would see only some of a customer's orders.
        ("SELECT count(*) FROM customer LEFT JOIN orders USING (customer)", "customer, orders"),
        (
            "SELECT count(*) FROM customer c WHERE NOT EXISTS (SELECT * FROM orders o WHERE o.customer = c.customer)",
            "customer, orders",
        ),
        // No store knows whether another one has a NULL among its items.
        ("SELECT count(*) FROM orders WHERE id NOT IN (SELECT id FROM item)", "orders, item"),
        // The text depends on the order of the rows.
        ("SELECT count(*) FROM orders WHERE (SELECT string_agg(kind) IN (SELECT 'none') FROM part)", "part, orders"),
        ("SELECT median(price) FROM item", "item"),
        (
            "SELECT median(i.price) FROM item i, part p WHERE p.part = i.part AND kind = 'p1'
             AND i.price < (SELECT avg(x.price) FROM item x WHERE x.part = p.part)",
            "part, item",
        ),
        ("SELECT id, rank() OVER (ORDER BY price) FROM item", "item"),
        ("SELECT count(*) FROM (SELECT id FROM item ORDER BY price LIMIT 5) JOIN orders USING (id)", "orders, item"),
    ]);
}

/// Each row is joined with the nearest one on the right side.
#[test]
fn stores_compute_colocated_asof_joins() {
    assert_answered_by_stores(&[
        "SELECT o.id, day, price FROM orders o ASOF JOIN item i ON o.id = i.id AND o.customer >= i.part",
        "SELECT day, count(*), sum(part) FROM orders o ASOF LEFT JOIN (SELECT id, part, part AS customer FROM item) i
         USING (id, customer) GROUP BY day",
    ]);
    assert_tables_sent(&[
        ("SELECT price, kind FROM item i ASOF JOIN part p ON i.part - 2 >= p.part", "part_given, answers"),
        // The nearest row may be in any partition, whether or not the condition on the key excludes it afterwards.
        (
            "SELECT o.id, price FROM orders o ASOF JOIN item i ON o.customer * 0.2 >= price WHERE o.id = i.id",
            "orders, item",
        ),
        ("SELECT o.id, i.id FROM orders o ASOF JOIN item i USING (id)", "orders, item"),
    ]);
}

/// Compares the results with DuckDB's, and the names of the tables that stores send with the expected ones.
pub(super) fn assert_tables_sent(statements: &[(&str, &str)]) {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill(ROWS);
    for (sql, wanted) in statements {
        let Reduction { tables, refused, .. } = cluster.reduction(sql);
        let names: Vec<&str> = tables.iter().map(|shipment| shipment.table.name.as_str()).collect();
        assert_eq!(names.join(", "), *wanted, "{sql}: {refused:?}");
        cluster.compare(&format!("SELECT * FROM ({sql}) ORDER BY ALL")).unwrap();
    }
}

/// The same for statements of which the stores send nothing but joined or aggregated rows.
pub(super) fn assert_answered_by_stores(statements: &[&str]) {
    let statements: Vec<_> = statements.iter().map(|sql| (*sql, "answers")).collect();
    assert_tables_sent(&statements);
}

/// Regressions found in reviews: names, numbers, constants or equal values had another meaning on the stores, or in the
/// rest of the statement.
#[test]
fn parts_of_a_statement_keep_their_meaning_on_the_stores() {
    assert_same_as_duckdb(&[
        "SELECT 1 AS kind, id FROM item ORDER BY kind, id DESC NULLS LAST LIMIT 1",
        "SELECT 'new' AS kind, price FROM item ORDER BY kind, price LIMIT 1",
        "SELECT *, -price AS minus FROM item ORDER BY 2, 1, 3 LIMIT 3",
        "SELECT * REPLACE (-price AS price) FROM item ORDER BY price, id, part LIMIT 3",
        "SELECT * RENAME (id AS part, part AS id) FROM item ORDER BY part, id, price LIMIT 3",
        "SELECT -price AS price, price FROM item GROUP BY price ORDER BY price LIMIT 3",
        "SELECT count(*) AS part, part FROM item GROUP BY part ORDER BY part DESC, 2 LIMIT 3",
        "SELECT id AS order0, sum(price) FROM item GROUP BY id ORDER BY max(part) DESC, id LIMIT 5",
        "SELECT count(DISTINCT 1), sum(price) FROM item WHERE id < 0",
        "SELECT id, count(DISTINCT id + 1), id + 1 FROM item GROUP BY id ORDER BY id LIMIT 3",
        "SELECT kind, count(*) FROM part GROUP BY kind UNION ALL SELECT 'all', count(*) FROM part ORDER BY count(*) DESC, kind",
        "SELECT DISTINCT day + span FROM orders ORDER BY 1",
        "SELECT DISTINCT weight::VARCHAR FROM orders ORDER BY 1",
        "SELECT TIMESTAMP '2020-03-02' IN (SELECT day + span FROM orders)",
        "SELECT max(id) FROM orders WHERE levenshtein(note, 'none') > 0 AND note::INTEGER > 5",
        "SELECT max(id) FROM orders WHERE levenshtein(note, 'none') > 0 AND left(note, 2) IS DISTINCT FROM 5",
        "SELECT max(id) FROM orders WHERE levenshtein(note, 'none') > 0 AND note IS DISTINCT FROM id - 50",
    ]);
}

/// Compares the results of valid statements with DuckDB's.
pub(super) fn assert_same_as_duckdb(statements: &[&str]) {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill(ROWS);
    for sql in statements {
        cluster.compare(sql).unwrap_or_else(|| panic!("DuckDB refuses {sql}"));
    }
}

/// Combines joins, conditions and select lists. However a statement is divided, its result is the same as DuckDB's.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn combinations_of_joins_conditions_and_aggregates_match_duckdb() {
    // The tables without a partition key, and for how many statements the stores have to do more than send rows.
    for (turn, (keyless, least)) in (0..).zip([(vec![], 75), (vec!["item"], 30), (vec!["orders", "item"], 10)]) {
        let mut catalog = catalog();
        catalog
            .tables
            .values_mut()
            .filter(|table| keyless.contains(&&*table.name))
            .for_each(|table| table.distribution = Distribution::Random);
        let cluster = Cluster::of(catalog, &bytes());
        cluster.fill(ROWS);
        let (asked, together) = compare_combinations(&cluster, &[], turn);
        assert!(
            asked > 150 && together > least,
            "{keyless:?}: {asked} asked, {together} answered by the stores together"
        );
    }
}

/// There are too many customers to give them to every store. They are joined with the aggregated orders.
#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn colocated_tables_are_aggregated_before_others_are_joined() {
    let bytes = [(1, 40 << 20), (2, 50 << 20), (3, 90 << 20), (4, 3_000)].map(|(id, bytes)| (TableId(id), bytes));
    let cluster = Cluster::of(catalog(), &bytes.into());
    cluster.fill(ROWS);
    let joined = "customer c, orders o, item i WHERE c.customer = o.customer AND o.id = i.id";
    for (select, group, is_ahead) in [
        ("c.name, sum(price), avg(price), count(*)", "GROUP BY c.name", true),
        ("name, day, count(part) AS n, min(price)", "AND price > 2 GROUP BY ALL HAVING count(*) > 1 AND n < 90", true),
        ("c.customer, sum(price) AS s", "GROUP BY 1 ORDER BY s DESC, c.customer LIMIT 5", true),
        ("name, count(DISTINCT part), max(country), sum(DISTINCT price)", "GROUP BY name", true),
        ("name, max(price + country), count_if(price > 3)", "GROUP BY name", true),
        ("name, round(stddev(price), 6), approx_count_distinct(part)", "GROUP BY name", true),
        ("month(day) AS m, count(*), rank() OVER (ORDER BY count(*))", "GROUP BY m", true),
        ("DATE '2020-01-01' AS d, count(*)", "AND price > 99 GROUP BY ALL", true),
        ("day AS d, grouping(d), sum(price)", "GROUP BY ROLLUP (d) ORDER BY ALL", true),
        // These conditions may leave few rows to join.
        ("sum(price)", "AND (c.country = 1 OR part > 4)", false),
        ("name, sum(price)", "AND c.country = 1 GROUP BY name", false),
        ("name, sum(if(price > 3, price, 0))", "AND c.country <> 1 GROUP BY name", true),
        ("name, sum(price)", "AND c.country < part GROUP BY name", false),
        ("day, month(day), sum(price)", "GROUP BY day HAVING day > DATE '2020-01-10' ORDER BY day IS NULL, day", true),
        ("day, sum(count(*)) OVER (PARTITION BY month(day) ORDER BY day)", "GROUP BY day", true),
        ("name, day, grouping(day), sum(price)", "GROUP BY ROLLUP (name, day)", true),
        ("name, count(DISTINCT (part, 3)), min(note::INTEGER)", "GROUP BY name", true),
        ("name, count(price::double)", "GROUP BY name", true),
        // The name is both that of a column and that of a result column.
        ("sum(price) AS name", "GROUP BY name ORDER BY c.name LIMIT 2", true),
        // Values can be equal without being identical, like -0 and 0.
        ("name, count(*)", "AND concat(weight, country) = '-0.01' GROUP BY name", false),
        ("name, count(*)", "AND day + country * span > DATE '2020-02-10' GROUP BY name", false),
        // Some notes are numbers only for orders that have a customer.
        ("name, sum(note::INTEGER)", "GROUP BY name", false),
        ("name, max(day, 3)", "GROUP BY name", false),
        ("name, avg(day)", "GROUP BY name", false),
        ("name, max(struct_pack(price, country))", "GROUP BY name", false),
        ("name, (random() < 2) AS r, count(*)", "GROUP BY 1, r", false),
        ("name, count(*) AS part", "GROUP BY name HAVING part > 3", false),
        ("name, sum(price)", "GROUP BY ROLLUP (name, day, o.day)", false),
        // With GROUP BY ALL, the expressions in HAVING are grouping keys too. Without any key or aggregate, every row
        // is kept.
        ("month(day) AS m, sum(price)", "GROUP BY ALL HAVING m > 0", false),
        ("month(day) AS m, sum(price)", "GROUP BY ALL HAVING month(day) > 0", false),
        ("1 AS one", "GROUP BY ALL", false),
        // The result depends on each joined row.
        ("name, sum(country)", "GROUP BY name", false),
        ("name, sum(price * country)", "GROUP BY name", false),
        ("name, median(price)", "GROUP BY name", false),
        ("name, count(*)", "AND random() < 2 GROUP BY name", false),
    ] {
        let sql = format!("SELECT {select} FROM {joined} {group}");
        let reduction = cluster.reduction(&sql);
        let names: Vec<&str> = reduction.tables.iter().map(|shipment| shipment.table.name.as_str()).collect();
        assert_eq!(names == ["answers", "customer"], is_ahead, "{sql}: {reduction:#?}");
        cluster.compare(&format!("SELECT * FROM ({sql}) ORDER BY ALL")).unwrap();
    }
    let (asked, together) = compare_combinations(&cluster, &[], 3);
    assert!(asked > 150 && together > 75, "{asked} asked, {together} answered by the stores together");
}

/// Returns how many of the statements are valid in DuckDB, and for how many of these the stores do more than send rows.
/// Both are extrapolated from those that are tried.
/// The conditions in `more` are added to the usual ones. `turn` changes which select list a combination gets.
pub(super) fn compare_combinations(cluster: &Cluster, more: &[&str], turn: usize) -> (usize, usize) {
    let joins = [
        "orders o JOIN item i ON o.id = i.id",
        "orders o JOIN item i USING (id)",
        "orders o, item i",
        "orders o LEFT JOIN item i ON o.id = i.id AND i.price > 3",
        "orders o LEFT JOIN item i ON o.id = i.id LEFT JOIN part p ON p.part = i.part",
        "item i RIGHT JOIN orders o ON o.id = i.id",
        "orders o FULL JOIN item i ON o.id = i.id",
        "orders o JOIN item i ON o.id = i.id JOIN customer c ON o.customer = c.customer",
        "customer c LEFT JOIN orders o ON o.customer = c.customer",
        "orders o SEMI JOIN item i ON o.id = i.id",
        "orders o ANTI JOIN item i ON o.id = i.id",
        "(SELECT id, sum(price) AS price, min(part) AS part FROM item GROUP BY id) i JOIN orders o ON i.id = o.id",
        "(SELECT DISTINCT id, part FROM item) i JOIN orders o ON i.id = o.id",
        "(SELECT part AS id, price, part FROM item) i JOIN orders o ON i.id = o.id",
        "orders o JOIN orders i ON o.id = i.id",
        "(SELECT DISTINCT * FROM item) i JOIN orders o ON i.id = o.id",
        "(SELECT DISTINCT * FROM (SELECT part AS id, part, price FROM item) x) i JOIN part o ON i.id = o.part",
        "(SELECT DISTINCT * FROM (SELECT customer, day, customer AS id FROM orders) x) o JOIN part i ON i.part = o.id",
        "(SELECT *, count(*) OVER () AS n FROM orders) o JOIN item i ON o.id = i.id",
    ];
    let conditions = [
        "true",
        "o.id = i.id AND i.price > 4",
        "o.id = i.part",
        "o.id = 30",
        "o.id = i.id AND i.id IN (12, 3, 44)",
        "o.day > '2020-01-10' OR i.part IS NULL",
        "o.customer IN (SELECT customer FROM customer WHERE country = 1)",
        "o.customer NOT IN (SELECT customer FROM customer WHERE country = 1 AND customer > 7)",
        "o.id IN (SELECT id FROM item WHERE price > 6)",
        "o.id IN (SELECT id FROM item WHERE price > 8) OR o.customer = 5",
        "o.id NOT IN (SELECT id FROM item WHERE price > 6)",
        "EXISTS (SELECT * FROM item x WHERE x.id = o.id AND x.part > 9)",
        "NOT EXISTS (SELECT * FROM item x WHERE x.id = o.id AND x.part = o.customer)",
        "NOT EXISTS (SELECT * FROM item x WHERE x.part = o.id)",
        "o.customer > (SELECT avg(x.part) FROM item x WHERE x.id = o.id)",
        "o.customer > (SELECT avg(part) FROM item)",
        "o.customer < (SELECT count(*) FROM part WHERE kind = 'p1')",
    ];
    let selects = [
        ("count(*), count(o.id), min(o.day)", ""),
        ("o.day, count(*) AS n", "GROUP BY o.day HAVING count(*) > 1"),
        ("o.id, count(DISTINCT o.customer), max(o.day) AS last", "GROUP BY o.id ORDER BY last DESC, o.id LIMIT 7"),
        ("DISTINCT o.customer % 5 AS c", ""),
        ("o.id, o.day, row_number() OVER (PARTITION BY o.id ORDER BY o.day, o.customer) AS number", ""),
        ("o.day, row_number() OVER (ORDER BY o.day, o.id, o.customer) AS number", ""),
        ("o.customer, o.id + 1 AS next", "ORDER BY o.customer DESC, o.id, o.day LIMIT 9 OFFSET 2"),
    ];
    let conditions: Vec<&str> = conditions.into_iter().chain(more.iter().copied()).collect();
    let (mut asked, mut together, stride) = (0, 0, super::stride());
    for (number, (from, condition)) in
        joins.iter().flat_map(|from| conditions.iter().map(move |condition| (from, condition))).enumerate()
    {
        // Diagonals, so that each join and each condition is in the sample.
        if !(number / conditions.len() + number % conditions.len() + turn).is_multiple_of(stride) {
            continue;
        }
        let (columns, rest) = selects[(number + 2 * turn) % selects.len()];
        let sql = format!("SELECT * FROM (SELECT {columns} FROM {from} WHERE {condition} {rest}) ORDER BY ALL");
        let outcome = cluster.compare(&sql);
        asked += usize::from(outcome.is_some());
        together += usize::from(outcome == Some(true));
    }
    (asked * stride, together * stride)
}

/// Regressions: stores once sent too few rows for these.
#[test]
fn names_in_joins_are_resolved_like_in_duckdb() {
    assert_same_as_duckdb(&[
        // If two columns have the same name, it means the first.
        "SELECT count(*) FROM (SELECT *, id AS customer FROM orders WHERE id = 30) s JOIN part p ON p.part = s.customer",
        "SELECT count(*) FROM (SELECT *, id AS customer FROM orders) s JOIN customer c ON c.customer = s.customer",
        // The column of USING has the name of one side's column.
        "SELECT count(*) FROM range(40) r(part) LEFT JOIN part USING (part) JOIN orders o ON o.id = part",
        "SELECT count(*) FROM (SELECT 3::FLOAT AS part) q JOIN part USING (part) WHERE part = '3.0'",
        "SELECT count(*) FROM orders o JOIN item i USING (id), orders x WHERE id = 30",
        "SELECT count(*) FROM orders o JOIN item i USING (id), orders x, part p WHERE p.part = id",
        "SELECT count(*) FROM orders o NATURAL JOIN (SELECT id FROM item) i JOIN orders x ON true WHERE id = 30",
        "SELECT sum((SELECT count(*) FROM (SELECT #1 FROM item) s, part p WHERE p.part = id)) FROM orders",
        // In ORDER BY, a name means the selected column first.
        "SELECT i.id FROM orders o LEFT JOIN (SELECT id FROM item WHERE id > 90) i USING (id) ORDER BY id LIMIT 9",
        "SELECT i.* FROM orders o LEFT JOIN (SELECT id FROM item WHERE id > 90) i USING (id) ORDER BY id LIMIT 9",
        "SELECT i.id FROM orders o LEFT JOIN (FROM item WHERE id > 90) i USING (id) ORDER BY id, o.id LIMIT 9",
        // The names of a SEMI JOIN's right side are not visible after it. A join condition cannot see tables that are
        // joined later.
        "SELECT count(*) FROM range(40) r(part) WHERE EXISTS (
            SELECT 1 FROM orders SEMI JOIN part p ON p.part = 5 WHERE orders.id = part)",
        "SELECT count(*) FROM range(40) r(x) WHERE EXISTS (SELECT 1 FROM orders o JOIN (SELECT 1 AS z) q ON o.id = x
            JOIN (SELECT part AS x FROM part WHERE part = 5) s ON true)",
        // The window covers all items, for each order.
        "SELECT id FROM orders WHERE id IN (SELECT i.id FROM item i
            QUALIFY row_number() OVER (PARTITION BY orders.id ORDER BY i.id NULLS LAST) = 1) ORDER BY id",
        // Two tables of one name: only the first is also `main.orders`.
        "SELECT id FROM orders LEFT JOIN orders AS orders USING (id) ORDER BY id",
        "SELECT customer FROM orders UNION ALL SELECT id FROM orders JOIN item AS orders USING (id) ORDER BY 1",
    ]);
}

/// Regressions: stores once sent too few columns for these.
#[test]
fn a_star_stands_for_all_columns() {
    assert_same_as_duckdb(&[
        "SELECT count(*) FROM part
         WHERE EXISTS (SELECT * FROM orders WHERE id = part.part GROUP BY ALL HAVING count(*) > 1)",
        "SELECT count(*) FROM part WHERE EXISTS (SELECT DISTINCT * FROM orders WHERE id = part.part OFFSET 1)",
        "SELECT count(*) FROM part WHERE EXISTS (SELECT * EXCLUDE (day) FROM orders WHERE id = part.part)",
        "SELECT count(*) FROM orders a JOIN orders b USING (id) WHERE EXISTS (SELECT a.* EXCEPT SELECT b.*)",
        "SELECT id, (SELECT to_json(r) FROM (SELECT i.*) r) AS whole FROM item i WHERE id = 5 ORDER BY 1, 2",
    ]);
}

#[test]
fn joins_of_a_date_and_a_timestamp_are_not_colocated() {
    let catalog = catalog_of(&[("days", "d DATE"), ("daily", "ts TIMESTAMP")]);
    let cluster = Cluster::of(catalog, &BTreeMap::new());
    cluster.fill(
        "INSERT INTO days SELECT DATE '2020-01-01' + i::INTEGER FROM range(30) r(i); INSERT INTO daily FROM days",
    );
    for sql in [
        "SELECT count(*) FROM days WHERE d IN (SELECT ts FROM daily)",
        "SELECT count(*) FROM daily WHERE ts IN (SELECT d FROM days)",
        "SELECT count(*) FROM days WHERE EXISTS (SELECT 1 FROM daily WHERE ts = d)",
        "SELECT count(*) FROM days JOIN daily ON d = ts",
    ] {
        cluster.compare(sql).unwrap();
    }
}

#[test]
fn tables_without_a_partition_key_are_not_colocated() {
    let mut catalog = catalog();
    catalog.tables.values_mut().for_each(|table| table.distribution = Distribution::Random);
    let cluster = Cluster::of(catalog, &bytes());
    cluster.fill("INSERT INTO part SELECT 1, 'p' FROM range(5)");
    for sql in [
        "SELECT part, row_number() OVER (ORDER BY part) AS number FROM part ORDER BY number",
        "SELECT count(*) FROM (SELECT DISTINCT * FROM part)",
        "SELECT count(*) FROM (SELECT count(*) OVER () AS n FROM part) WHERE n = 5",
    ] {
        cluster.compare(sql).unwrap();
    }
}
