//! Subqueries that run before the rest of a statement, and leave constants there. Compares the results with those of a
//! single DuckDB.

use std::collections::BTreeMap;

use raftduck_model::{Distribution, Table};

use super::catalog_of;
use super::cluster::Cluster;
use super::joins::{ROWS, bytes, catalog};

/// With the constants, stores do as much as for a statement without subqueries.
#[test]
fn stores_use_the_results_of_subqueries() {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill(ROWS);
    for (sql, query) in [
        (
            "SELECT count(*) FROM orders WHERE day > (SELECT max(day) - INTERVAL 7 DAY FROM orders)",
            "SELECT count_star() AS part0 FROM orders WHERE (\"day\" > CAST('2020-01-23 00:00:00' AS TIMESTAMP))",
        ),
        (
            "SELECT id, price FROM item WHERE price > (SELECT avg(price) FROM item) ORDER BY ALL",
            "(price > CAST('4.495' AS DOUBLE))",
        ),
        ("SELECT sum(price) FROM item WHERE id < (SELECT max(id) FROM orders WHERE id < 0)", "CAST(NULL AS BIGINT)"),
        (
            "SELECT day, count(*) FROM orders WHERE customer IN (
                 SELECT customer FROM orders GROUP BY customer ORDER BY count(*) DESC, customer LIMIT 2)
             GROUP BY day ORDER BY day",
            "(customer IN (CAST('0' AS BIGINT), CAST('1' AS BIGINT)))",
        ),
        // Superset's limit for the number of series.
        (
            "SELECT day, customer, count(*) FROM orders JOIN (SELECT customer AS customer__, count(*) AS mme_inner__
                 FROM orders GROUP BY customer ORDER BY mme_inner__ DESC, 1 LIMIT 2) series ON customer = customer__
             GROUP BY day, customer ORDER BY ALL",
            "(VALUES ('0', '5'), ('1', '5'))",
        ),
        (
            "WITH mean AS (SELECT avg(price) AS price FROM item)
             SELECT item.* FROM item, mean WHERE item.price > mean.price ORDER BY ALL LIMIT 3",
            "(VALUES ('4.495'))",
        ),
    ] {
        let known = cluster.with_early_results(sql).unwrap_or_else(|| panic!("nothing runs early: {sql}"));
        let tables = cluster.reduction(&known).tables;
        let queries: Vec<&str> = tables.iter().filter_map(|shipment| shipment.query.as_deref()).collect();
        assert!(matches!(queries.as_slice(), [only] if only.contains(query)), "{sql}: {queries:#?}");
        cluster.compare(sql).unwrap();
    }
}

#[test]
fn a_statement_keeps_subqueries_that_constants_cannot_replace_exactly() {
    let mut catalog = catalog();
    let is_part = |table: &&mut Table| table.name == "part";
    catalog.tables.values_mut().filter(is_part).for_each(|table| table.distribution = Distribution::Replicated);
    let cluster = Cluster::of(catalog, &bytes());
    cluster.fill(ROWS);
    for sql in [
        // The subquery depends on the row.
        "SELECT id FROM orders o WHERE id > (SELECT avg(id) FROM item WHERE part = o.customer)",
        "SELECT id FROM orders WHERE id > (SELECT avg(id) FROM item WHERE part = customer)",
        // The average is also shown, and has to be the same there.
        "SELECT id, (SELECT avg(price) FROM item) FROM item WHERE price > (SELECT avg(price) FROM item)",
        "SELECT id FROM item WHERE price > (SELECT max(price) * random() FROM item)",
        // A clause that is read twice has the same rows in both places.
        "WITH sums AS (SELECT part, sum(price) AS price FROM item GROUP BY part)
         SELECT part FROM sums WHERE price = (SELECT max(price) FROM sums)",
        // The whole statement reads the same state of a replicated table.
        "SELECT id FROM item WHERE part > (SELECT avg(part) FROM part)",
        // DuckDB reports too many rows as an error.
        "SELECT id FROM orders WHERE id > (SELECT id FROM item)",
        "SELECT id FROM orders WHERE id IN (SELECT id FROM item WHERE price > 5)",
        "SELECT id FROM orders WHERE id IN (SELECT id FROM item WHERE id < 0 LIMIT 3)",
        "SELECT id FROM orders WHERE span = (SELECT max(span) FROM orders)",
        "SELECT id FROM orders WHERE id > (SELECT 3)",
        // The stores group these rows anyway.
        "SELECT * FROM (SELECT id, sum(price) AS s FROM item GROUP BY id) WHERE s > (SELECT avg(id) FROM orders)",
    ] {
        assert_eq!(cluster.with_early_results(sql), None, "{sql}");
    }
    // Searching for them would take too long.
    let many = vec!["id > (SELECT max(id) FROM item)"; 33].join(" OR ");
    assert_eq!(cluster.with_early_results(&format!("SELECT id FROM orders WHERE {many}")), None);
}

#[test]
fn constants_have_the_types_and_values_of_the_results() {
    let columns = "id BIGINT, flag BOOLEAN, huge HUGEINT, small UTINYINT, ratio FLOAT, mean DOUBLE, \
                   amount DECIMAL(38,3), name VARCHAR, day DATE, clock TIME, ts TIMESTAMP, device UUID";
    let cluster = Cluster::of(catalog_of(&[("v", columns)]), &BTreeMap::new());
    cluster.fill(
        "INSERT INTO v SELECT i, i % 3 = 0, i * 99999999999999999999::HUGEINT, i, 1 / (i + 3), -i / 7, i / 8,
             'it''s \"' || i || chr(10), DATE '2020-01-01' - i::INTEGER * 999, TIME '12:00:00.000001' + to_seconds(i),
             TIMESTAMP '2020-01-01 00:00:00.000001' + to_days(i::INTEGER), md5(i::VARCHAR)::UUID FROM range(20) r(i)",
    );
    for column in columns.split(", ").map(|column| column.split(' ').next().unwrap()) {
        let sql = format!("SELECT count(*), min(id) FROM v WHERE {column} = (SELECT max({column}) FROM v)");
        assert!(cluster.with_early_results(&sql).is_some(), "{sql}");
        cluster.compare(&sql).unwrap();
    }
}
