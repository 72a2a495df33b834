//! Names of result columns. Only the whole statement knows them, as stores are asked for other columns.

use super::joins::{assert_answered_by_stores, assert_same_as_duckdb};

#[test]
fn stores_evaluate_expressions_with_column_aliases() {
    assert_answered_by_stores(&[
        "SELECT part % 5 AS rest, count(*) FROM item WHERE rest > 2 GROUP BY rest",
        "SELECT month(day) AS m, sum(price) FROM orders JOIN item USING (id) WHERE m = 1 GROUP BY ALL",
        // The name is part of an expression in ORDER BY.
        "SELECT o.id, price * 2 AS p FROM orders o JOIN item USING (id) ORDER BY abs(p), o.id LIMIT 9",
        "SELECT id, sum(price) AS total FROM item GROUP BY id ORDER BY round(total), id LIMIT 5",
        // Some tools always write fully qualified names.
        "SELECT main.item.part AS part, sum(main.item.price) AS sum FROM item WHERE main.item.price > 2
         GROUP BY main.item.part ORDER BY main.item.part",
    ]);
}

/// Regressions: these once had other results.
#[test]
fn column_aliases_are_resolved_like_in_duckdb() {
    assert_same_as_duckdb(&[
        // Without the result column, this name is a function.
        "SELECT note AS user, count(*) FROM orders WHERE user = 'none' GROUP BY ALL ORDER BY ALL",
        "SELECT note AS user, count(*) FROM orders GROUP BY user HAVING user = 'none' ORDER BY ALL",
        // The column is named after this text, which gets longer each time that DuckDB prints it.
        "SELECT kind, (SELECT count(*) FROM (VALUES (1), (2)) v(n)) FROM part GROUP BY kind ORDER BY kind; -- kinds",
        // The second reference gets another name and then its own again, which its alias is too.
        "SELECT kind, b FROM part FULL JOIN (FROM part AS part(a, b)) ON part.part = a + 1 ORDER BY ALL",
        // The aggregate belongs to the outer query, which therefore has one row.
        "SELECT (SELECT max(i.part)) FROM item i JOIN orders USING (id)",
        // A column that is not written like in its table also defines a name for ORDER BY. If there are several, the
        // last one counts.
        "SELECT -price AS price, PRICE FROM item ORDER BY price LIMIT 3",
        "SELECT -price AS price, PRICE FROM item GROUP BY price ORDER BY price LIMIT 3",
        "SELECT -price AS price, item.Price FROM item JOIN orders USING (id) ORDER BY price LIMIT 3",
        // A table's column takes precedence, also in a subquery.
        "SELECT -price AS price, count(*) FROM item WHERE price > 3 GROUP BY ALL ORDER BY ALL",
        "SELECT day AS part, count(*) FROM orders o WHERE EXISTS (SELECT 1 FROM item i WHERE i.id = o.id AND part > 9)
         GROUP BY day ORDER BY ALL",
    ]);
}
