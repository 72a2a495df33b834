//! Statements that stores run in full, each on its own partitions, so that no process has to hold their rows.

use raftduck_model::{Distribution, Table};

use super::cluster::Cluster;
use super::joins::{ROWS, bytes, catalog};

#[test]
fn stores_run_statements_in_full_that_need_no_rows_of_others() {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill(ROWS);
    for sql in [
        "SELECT * FROM item",
        "SELECT * EXCLUDE (id), price * 2 AS twice FROM item WHERE price > 5",
        "SELECT note AS remark FROM orders WHERE remark <> 'none'",
        "SELECT id, sum(price), count(*) FROM item GROUP BY id",
        "SELECT DISTINCT id, part FROM item",
        "SELECT day, i.* FROM orders o JOIN item i ON i.id = o.id",
        "SELECT id, day FROM orders o WHERE EXISTS (SELECT 1 FROM item i WHERE i.id = o.id AND price > 5)",
        "SELECT id FROM item UNION ALL SELECT id FROM orders",
        "WITH dear AS (SELECT id, part FROM item WHERE price > 8) SELECT part FROM dear",
    ] {
        assert!(cluster.reduction(sql).is_by_store, "{sql}");
        cluster.compare_by_store(sql);
    }
}

#[test]
fn stores_do_not_run_statements_in_full_that_depend_on_rows_of_others() {
    let mut catalog = catalog();
    let is_part = |table: &&mut Table| table.name == "part";
    catalog.tables.values_mut().filter(is_part).for_each(|table| table.distribution = Distribution::Replicated);
    let cluster = Cluster::of(catalog, &bytes());
    for sql in [
        "SELECT id FROM item ORDER BY id",
        "SELECT id FROM item LIMIT 5",
        "SELECT count(*) FROM item",
        "SELECT part, sum(price) FROM item GROUP BY part",
        "SELECT DISTINCT * EXCLUDE (id) FROM item",
        "SELECT part FROM item UNION SELECT customer FROM orders",
        "SELECT id, rank() OVER (ORDER BY price) FROM item",
        "SELECT id FROM item WHERE price = (SELECT max(price) FROM item)",
        "SELECT id, name FROM orders JOIN customer USING (customer)",
        "SELECT id FROM item USING SAMPLE 5",
        "DESCRIBE SELECT * FROM item",
        // Each store has all rows of this table.
        "SELECT * FROM part",
        "SELECT id, kind FROM item JOIN part USING (part)",
    ] {
        assert!(!cluster.reduction(sql).is_by_store, "{sql}");
    }
}
