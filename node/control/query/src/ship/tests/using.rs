//! RIGHT JOIN and FULL JOIN with USING.

use super::exchange::cluster_with;
use super::joins::{assert_answered_by_stores, assert_same_as_duckdb};
use super::shuffle_keys::assert_exchanged;

#[test]
fn stores_run_such_joins() {
    let cluster = cluster_with(500 << 20, 1 << 20);
    for join in ["RIGHT JOIN", "FULL JOIN"] {
        let from = format!("FROM orders {join} item USING (id)");
        assert_answered_by_stores(&[
            &format!("SELECT * {from}"),
            &format!("SELECT orders.id, count(id), count(item.id) {from} WHERE id > 5 GROUP BY 1"),
            // The merged column tells the partition.
            &format!("SELECT id, median(part) {from} GROUP BY id"),
            &format!("SELECT id, count(*), count(o.day) {from} FULL JOIN orders o USING (id) GROUP BY id"),
        ]);
        let shuffled = format!("SELECT k, median(t.a) AS m FROM t {join} u USING (k) GROUP BY k ORDER BY k");
        assert_exchanged(&cluster, &shuffled, &["k", "k"]);
    }
}

#[test]
fn merged_columns_keep_their_values_and_positions() {
    for join in ["RIGHT JOIN", "FULL JOIN"] {
        let from = format!("FROM item {join} orders USING (id)");
        assert_same_as_duckdb(&[
            &format!("SELECT item.id, median(customer) {from} GROUP BY 1 ORDER BY 1"),
            &format!("SELECT item.id {from} ORDER BY id, orders.id"),
            &format!("SELECT part AS id, count(*) {from} WHERE id > 170 GROUP BY part ORDER BY ALL"),
            &format!("SELECT c, median(a) FROM (SELECT * {from}) AS j(a, b, c) GROUP BY c ORDER BY c"),
            &format!("SELECT count(*) FROM item i WHERE EXISTS (SELECT 1 {from} WHERE id = i.part AND day IS NULL)"),
            &format!(
                "SELECT id, count(*) {from} JOIN (SELECT part::DOUBLE AS id FROM part) USING (id) GROUP BY id ORDER BY id"
            ),
        ]);
    }
}
