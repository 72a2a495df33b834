//! Functions that make texts. Stores run them where constants bound how long the texts become.

use super::joins::assert_answered_by_stores;
use super::{has_answers, queries, reduction};

#[test]
fn stores_run_text_functions_with_constants() {
    assert_answered_by_stores(&[
        "SELECT lpad(replace(note, 'none', '--'), 5, '0') AS n, count(*) FROM orders GROUP BY n",
        "SELECT count(*) FROM orders WHERE regexp_replace(note, '[0-9]', '', 'g') = 'none'",
        "SELECT max(printf('%5d: %s', id, note)), min(format('{:>9}', note)) FROM orders",
    ]);
    for (sql, expected) in [
        (
            "SELECT a FROM t WHERE replace(b, 'x', 'yy') = '1' AND levenshtein(b, 'x') > 0",
            "SELECT a, b FROM t WHERE (\"replace\"(b, 'x', 'yy') = '1')",
        ),
        (
            "SELECT replace(b, 'x', 'y') AS b FROM t ORDER BY 1 LIMIT 5",
            "SELECT b FROM t ORDER BY \"replace\"(b, 'x', 'y') LIMIT 5",
        ),
        ("SELECT a FROM t WHERE replace(b, 'x', b) = '1'", "SELECT a, b FROM t"),
    ] {
        assert_eq!(queries(sql), [expected], "{sql}");
    }
}

/// No store may run `repeat` with a column, but it returns one value for each row.
#[test]
fn the_statement_runs_other_functions_on_the_rows_or_groups_that_it_needs() {
    assert_eq!(queries("SELECT repeat(b, a) FROM t LIMIT 5"), ["SELECT a, b FROM t LIMIT 5"]);
    assert_answered_by_stores(&["SELECT repeat(note, len(note)) AS n, count(*) FROM orders GROUP BY note"]);
    // This returns the name of a column, which would change.
    assert!(!has_answers(&reduction("SELECT alias(b), count(*) FROM t GROUP BY b", None)));
}
