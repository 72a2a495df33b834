//! Statements with many constants.

use super::queries;

#[test]
fn stores_filter_rows_by_a_long_list() {
    let numbers = (0..20_000).map(|number| number.to_string()).collect::<Vec<_>>().join(", ");
    let sql = format!("SELECT median(a) FROM t WHERE a IN ({numbers})");
    assert!(queries(&sql) == [format!("SELECT a FROM t WHERE (a IN ({numbers}))")]);
    // Here, each constant might have to be compared with all others.
    assert!(queries(&format!("SELECT {numbers} FROM t WHERE a > 3")).is_empty());
}
