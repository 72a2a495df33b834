use raftduck_cluster::testkit::{column, table};
use raftduck_duckdb::{Scratch, cast_sql};
use raftduck_sql::Param;

use super::*;

#[rustfmt::skip]
const TYPES: [&str; 13] = [
    "BOOLEAN", "TINYINT", "SMALLINT", "INTEGER", "BIGINT", "FLOAT", "DOUBLE", "DECIMAL(5,2)", "VARCHAR", "UUID", "DATE",
    "TIMESTAMP", "TIMESTAMPTZ",
];
#[rustfmt::skip]
const TEXTS: [&str; 28] = [
    "", "-", "NULL", "true", "-0", "-0.0", "+7", "007", "-128", "70000", "-9223372036854775808", "0.1", "1.", "-.5", "1.005",
    "1e3", "1e39", "0.30000000000000004", "1234567.7654321", "it's", "1969-12-31", "2026-02-30", "0001-01-01 00:00:00",
    "1969-12-31T23:59:59.5", "2016-12-31 23:59:60", "2026-01-31 12:00:00+00", "2026-01-31 12:00:00+02",
    "A0EEBC99-9c0b-4ef8-bb6d-6bb9bd380a11",
];

#[test]
fn every_value_that_is_converted_equals_duckdbs() {
    let scratch = Scratch::open().unwrap();
    for name in TYPES {
        let kind: ColumnType = name.parse().unwrap();
        let (table, mut converted) = (table(vec![column("c", kind.clone())]), 0);
        let mut compare = |written: &str, params: Vec<Param>, meaning: &str| {
            let Some(ours) = rows(&format!("VALUES ({written})"), &Params::typed(params), &table, &[0]) else { return };
            let theirs = scratch.evaluate_values(&format!("SELECT {}", cast_sql(meaning, &kind))).ok();
            assert_eq!(Some(ours), theirs.and_then(|rows| conform(&rows, &table).ok()), "{meaning} as {name}");
            converted += 1;
        };
        for text in TEXTS {
            let quoted = format!("'{}'", text.replace('\'', "''"));
            compare(text, Vec::new(), text);
            compare(&quoted, Vec::new(), &quoted);
            for cast in TYPES {
                let param = Param { text: Some(text.to_owned()), kind: Some(cast.to_owned()) };
                compare("$1", vec![param], &format!("{quoted}::{cast}"));
            }
        }
        assert!(converted >= 3, "{name}");
    }
}

#[test]
fn anything_but_rows_of_constants_is_left_to_duckdb() {
    let table = table(vec![column("c", ColumnType::Integer)]);
    let count = |sql| rows(sql, &Params::default(), &table, &[0]).map(|rows| rows.num_rows());
    assert_eq!(count("values (1), /* two */ (-2)"), Some(2));
    for sql in
        ["VALUES (1), (2) LIMIT 1", "VALUES (1 + 1)", "VALUES (1) (2)", "VALUES (1, 2)", "VALUES ($1)", "VALUES ()"]
    {
        assert_eq!(count(sql), None, "{sql}");
    }
}
