//! Large tables that stores are given after a smaller one has filtered them.

use std::collections::BTreeMap;

use raftduck_model::TableId;
use raftduck_sql::Destination;

use super::catalog_of;
use super::cluster::Cluster;

/// Stores have to be given all tables except `sale`. Only `brand` is too small to be filtered.
fn cluster(offer_mib: u64) -> Cluster {
    let catalog = catalog_of(&[
        ("sale", "id BIGINT, part BIGINT, seller BIGINT"),
        ("offer", "part BIGINT, seller BIGINT, cost INTEGER"),
        ("part", "part INTEGER, brand BIGINT, kind VARCHAR"),
        ("brand", "brand BIGINT, country INTEGER"),
    ]);
    let bytes: BTreeMap<TableId, u64> =
        (1..).map(TableId).zip([2_000, offer_mib, 15, 1].map(|mib| mib << 20)).collect();
    let cluster = Cluster::of(catalog, &bytes);
    cluster.fill(
        "INSERT INTO sale SELECT i, nullif(i % 23, 4), i % 4 FROM range(300) r(i);
         INSERT INTO offer SELECT nullif(i % 21, 5), i % 3, i FROM range(70) r(i);
         INSERT INTO part SELECT nullif(i % 18, 6), nullif(i % 7, 1), 'p' || (i % 4) FROM range(24) r(i);
         INSERT INTO brand SELECT nullif(i, 2), i % 3 FROM range(6) r(i);",
    );
    cluster
}

#[test]
fn a_given_table_has_only_rows_with_a_match_if_no_others_are_needed() {
    let cluster = cluster(20);
    for (rest, expected) in [
        ("JOIN part p ON p.part = o.part WHERE kind = 'p1'", "offer_given by part_given"),
        ("WHERE o.part IN (SELECT part FROM part WHERE kind = 'p1')", "offer_given by part_given"),
        // This follows from the joins of both with the sales.
        ("JOIN part p ON p.part = s.part WHERE kind = 'p1'", "offer_given by part_given"),
        ("JOIN part p ON p.part = o.part WHERE kind = 'none'", "offer_given by part_given"),
        (
            "JOIN part p ON p.part = o.part JOIN brand USING (brand) WHERE kind <> 'p1' AND country = 0",
            "part_given by brand_given, offer_given by part_given",
        ),
        // Offers without a match are needed.
        ("LEFT JOIN part p ON p.part = o.part AND kind = 'p1'", ""),
        ("LEFT JOIN part p ON p.part = s.part AND kind = 'p1'", ""),
        ("JOIN part p ON p.part = s.id WHERE kind = 'p1'", ""),
        ("ANTI JOIN part p ON p.part = o.part AND kind = 'p1'", ""),
        ("WHERE o.part NOT IN (SELECT part FROM part WHERE kind = 'p1')", ""),
        ("WHERE cost < 9 OR o.part IN (SELECT part FROM part WHERE kind = 'p1')", ""),
        // Most offers have a match.
        ("JOIN brand ON brand = o.seller", ""),
    ] {
        let from = "sale s JOIN offer o ON o.part = s.part AND o.seller = s.seller";
        let sql = format!("SELECT s.id, cost FROM {from} {rest} ORDER BY ALL");
        assert_eq!(cluster.compare(&sql), Some(true), "{sql}");
        let tables = cluster.reduction(&sql).tables;
        let given = tables.iter().filter(|sent| sent.destination == Destination::Stores && !sent.inputs.is_empty());
        let filters: Vec<_> =
            given.map(|sent| format!("{} by {}", sent.table.name, sent.inputs.join(" and "))).collect();
        assert_eq!(filters.join(", "), expected, "{sql}");
    }
}

#[test]
fn a_table_that_is_too_large_to_be_given_is_given_if_it_is_filtered() {
    let cluster = cluster(200);
    for (condition, expected) in [("kind = 'p1'", true), ("s.id > 7", false)] {
        let from = "sale s JOIN offer o ON o.part = s.part AND o.seller = s.seller JOIN part p ON p.part = s.part";
        let sql = format!("SELECT s.id, cost FROM {from} WHERE {condition} ORDER BY ALL");
        assert_eq!(cluster.compare(&sql), Some(expected), "{sql}");
    }
}

#[test]
fn tables_of_similar_size_are_sent_in_place_of_all_rows_of_their_join() {
    let cluster = cluster(20);
    let joined = "FROM offer a JOIN offer b USING (seller)";
    for (sql, expected) in [
        // Both references read the same rows.
        (format!("SELECT a.cost, b.cost {joined} ORDER BY ALL"), "offer"),
        (format!("SELECT a.cost, b.cost {joined} ORDER BY ALL LIMIT 5"), "offer_given, answers"),
        // Little is read of the table that is given.
        ("SELECT o.* FROM offer o JOIN part p ON p.brand = o.seller ORDER BY ALL".to_owned(), "part_given, answers"),
        ("SELECT id, cost FROM sale JOIN offer USING (seller) ORDER BY ALL".to_owned(), "offer_given, answers"),
    ] {
        cluster.compare(&sql).unwrap();
        let names: Vec<String> = cluster.reduction(&sql).tables.into_iter().map(|sent| sent.table.name).collect();
        assert_eq!(names.join(", "), expected, "{sql}");
    }
}
