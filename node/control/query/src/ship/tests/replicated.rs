//! Statements that read replicated tables, which every store has. Compares the results with those of a single DuckDB.

use raftduck_model::{Distribution, Table};

use super::cluster::Cluster;
use super::joins::{ROWS, bytes, catalog, compare_combinations};

/// Conditions on replicated tables, in addition to those that all joins are tested with.
const CONDITIONS: [&str; 7] = [
    "o.customer > (SELECT avg(customer) FROM customer)",
    "o.customer > (SELECT avg(customer) FROM customer WHERE country <> 1)
     AND NOT EXISTS (SELECT * FROM item x WHERE x.part = o.customer)",
    "o.customer < (SELECT max(part) FROM part) AND i.price > (SELECT avg(part) / 9 FROM part)",
    "o.id IN (SELECT part FROM part WHERE kind = 'p1') OR i.price > 8",
    "o.id > (SELECT part FROM part ORDER BY part LIMIT 1 OFFSET 3)",
    "o.customer > (SELECT avg(country::DOUBLE) FROM customer) + 3",
    "o.day > (SELECT DATE '2020-01-01' + count(*)::INTEGER FROM part)",
];

/// A cluster in which customers and parts are replicated. Without `everywhere`, one store sends them for all.
fn cluster(everywhere: bool) -> Cluster {
    let mut catalog = catalog();
    let are_everywhere = |table: &&mut Table| ["customer", "part"].contains(&&*table.name);
    catalog.tables.values_mut().filter(are_everywhere).for_each(|table| table.distribution = Distribution::Replicated);
    let mut cluster = Cluster::of(catalog, &bytes());
    cluster.everywhere = everywhere;
    cluster.fill(ROWS);
    cluster
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn replicated_tables_are_joined_on_the_stores() {
    for everywhere in [true, false] {
        let cluster = cluster(everywhere);
        // What the stores send if each has the replicated tables, and if one sends them for all.
        let either = |by_all, by_one| if everywhere { by_all } else { by_one };
        let with_customers = either("answers", "customer_given, answers");
        let with_parts = either("answers", "part_given, answers");
        for (sql, expected) in [
            ("SELECT name, count(*) FROM orders JOIN customer USING (customer) GROUP BY name", with_customers),
            ("SELECT day, kind FROM orders o JOIN item i USING (id) JOIN part p ON p.part = i.part", with_parts),
            ("SELECT count(*) FROM customer LEFT JOIN orders USING (customer)", "customer, orders"),
            ("SELECT count(*) FROM orders WHERE id < (SELECT avg(customer) FROM customer)", with_customers),
            (
                "SELECT count(*) FROM orders WHERE id < (SELECT avg(n) FROM (
                     SELECT sum(if(country > 1, customer * 1.5, 0)) AS n FROM customer GROUP BY name) s)",
                with_customers,
            ),
            // Stores could compute averages of DOUBLE values that differ in the last digit.
            (
                "SELECT count(*) FROM orders WHERE id < (SELECT avg(customer::DOUBLE) FROM customer)",
                either("customer, orders", "answers, orders"),
            ),
            (
                "SELECT name, kind FROM customer c JOIN part p ON p.part = c.customer",
                either("part, customer", "part_given, answers"),
            ),
        ] {
            let names = cluster.reduction(sql).tables.into_iter().map(|shipment| shipment.table.name);
            assert_eq!(names.collect::<Vec<_>>().join(", "), expected, "{sql}");
            cluster.compare(&format!("SELECT * FROM ({sql}) ORDER BY ALL")).unwrap();
        }
        let (asked, together) = compare_combinations(&cluster, &CONDITIONS, usize::from(everywhere));
        assert!(asked > 150 && together > 50, "{asked} asked, {together} answered by the stores together");
    }
}

/// Whether the stores evaluate a subquery before they send rows.
fn has_subquery(cluster: &Cluster, sql: &str) -> bool {
    let sent = cluster.reduction(sql).tables;
    sent.iter().any(|shipment| shipment.query.as_ref().is_some_and(|query| query.contains("(SELECT")))
}

/// Customers and their orders are not colocated, so stores cannot compute these results together. But each store can
/// evaluate subqueries over replicated tables, and then sends fewer rows.
#[test]
fn stores_evaluate_subqueries_over_replicated_tables() {
    let clusters = [true, false].map(cluster);
    let check = |sql: &str, is_there: bool| {
        assert_eq!(has_subquery(&clusters[0], sql), is_there, "{sql}");
        for cluster in &clusters {
            cluster.compare(&format!("SELECT * FROM ({sql}) ORDER BY ALL")).unwrap();
        }
    };
    let without_orders = "NOT EXISTS (SELECT * FROM orders o WHERE o.customer = c.customer)";
    let count = |condition: &str| {
        format!("SELECT name, count(*) FROM customer c WHERE {condition} AND {without_orders} GROUP BY name")
    };
    for condition in [
        "customer > (SELECT avg(customer) FROM customer WHERE country > 0)",
        "customer IN (SELECT part FROM part WHERE kind <> 'p1')",
        // Only one store sends these rows, so its average does not have to match that of other stores.
        "customer > (SELECT avg(customer::DOUBLE) FROM customer)",
        "customer > (SELECT customer FROM customer ORDER BY customer LIMIT 1 OFFSET 5)",
    ] {
        check(&count(condition), true);
    }
    for (mean, is_there) in [("avg(customer)", true), ("avg(customer::DOUBLE)", false)] {
        // The statement computes the average again, and both must be the same.
        let again = format!("(SELECT {mean} FROM customer WHERE country > 0)");
        let sql = format!("SELECT name, {again} AS mean FROM customer c WHERE customer > {again} AND {without_orders}");
        check(&sql, is_there);
        // The same for a part of a condition.
        let has_items = "EXISTS (SELECT * FROM item i WHERE i.part = c.customer)";
        check(&count(&format!("(customer > {again} AND {has_items} OR country = 3)")), is_there);
        // All stores send orders.
        let placed = "orders o LEFT JOIN item i ON i.part = o.customer";
        let sql = format!("SELECT median(o.id) FROM {placed} WHERE o.customer > (SELECT {mean} FROM customer)");
        check(&sql, is_there);
    }
    // A store would report that a name is not a number, although the statement itself may never compare the two.
    let sql = format!(
        "SELECT count(*) FROM customer c
         WHERE customer IS DISTINCT FROM (SELECT max(name) FROM customer) AND {without_orders}"
    );
    assert!(!has_subquery(&clusters[0], &sql));
}
