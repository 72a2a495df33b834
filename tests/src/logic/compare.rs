//! Compares a query's result with the one that a test expects.

use md5::{Digest, Md5};
use regex::RegexBuilder;

use super::script::{Rows, Sort};
use super::value::Type;

/// The values of a query's result.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Answer {
    pub types: Vec<Type>,
    /// All rows' values as the tests write them, row after row.
    pub values: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Comparison {
    Equal,
    /// The expected rows, but in another order.
    Reordered,
    Different,
}

impl Answer {
    fn rows(&self) -> usize {
        self.values.len() / self.types.len().max(1)
    }

    /// One line per row, as the tests write them.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.values.chunks(self.types.len().max(1)).map(|row| row.join("\t")).collect()
    }

    /// The hash with which tests replace long results.
    fn hash(&self, sort: Sort) -> String {
        let mut hash = Md5::new();
        for value in sorted(&self.values, self.types.len(), sort) {
            hash.update(value.as_bytes());
            hash.update(b"\n");
        }
        let digest: String = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{} values hashing to {digest}", self.values.len())
    }

    pub(crate) fn compare(&self, expected: &Rows) -> Comparison {
        if let [line] = expected.lines.as_slice()
            && line.contains(" values hashing to ")
        {
            let sorts = [expected.sort, Sort::Rows];
            return match sorts.iter().position(|sort| self.hash(*sort) == *line) {
                Some(0) => Comparison::Equal,
                Some(_) => Comparison::Reordered,
                None => Comparison::Different,
            };
        }
        let columns = self.types.len();
        let Some(lines) = self.cells(&expected.lines) else { return Comparison::Different };
        if lines.len() != self.values.len() {
            return Comparison::Different;
        }
        // The tests list the values in the order after their sort.
        let values = sorted(&self.values, columns, expected.sort);
        if self.all_equal(&values, &lines) {
            return Comparison::Equal;
        }
        let again = [&self.values, &lines].map(|values| sorted(values, columns, Sort::Rows));
        if self.all_equal(&again[0], &again[1]) || (columns > 0 && self.matches(&values, &lines)) {
            Comparison::Reordered
        } else {
            Comparison::Different
        }
    }

    /// The expected values. A line has one value, or a whole row with tabs in between.
    fn cells(&self, lines: &[String]) -> Option<Vec<String>> {
        let columns = self.types.len();
        let by_row = (columns > 1 && lines.len() == self.rows()) || lines.iter().all(|line| line.contains('\t'));
        if !by_row {
            return Some(lines.to_vec());
        }
        // Tests align their columns with several tabs. They write an empty text as `(empty)`.
        let cells_of = |line: &String| line.split('\t').filter(|cell| !cell.is_empty()).map(str::to_owned).collect();
        let cells: Vec<Vec<String>> = lines.iter().map(cells_of).collect();
        cells.iter().all(|row| row.len() == columns).then(|| cells.concat())
    }

    fn all_equal(&self, values: &[String], expected: &[String]) -> bool {
        let types = self.types.iter().cycle();
        values.iter().zip(expected).zip(types).all(|((value, expected), kind)| is_equal(value, expected, kind))
    }

    /// Whether the rows can be matched one to one with the expected ones in any order. Sorting is not enough, because
    /// rounding may change the order.
    fn matches(&self, values: &[String], expected: &[String]) -> bool {
        const MOST_ROWS: usize = 1_000;
        let columns = self.types.len();
        let mut left: Vec<&[String]> = expected.chunks(columns).collect();
        left.len() <= MOST_ROWS
            && values.chunks(columns).all(|row| {
                let found = left.iter().position(|expected| self.all_equal(row, expected));
                found.map(|found| left.swap_remove(found)).is_some()
            })
    }
}

fn sorted(values: &[String], columns: usize, sort: Sort) -> Vec<String> {
    match sort {
        Sort::No => values.to_vec(),
        Sort::Values => {
            let mut values = values.to_vec();
            values.sort_unstable();
            values
        }
        Sort::Rows => {
            let mut rows: Vec<&[String]> = values.chunks(columns.max(1)).collect();
            rows.sort_unstable();
            rows.concat()
        }
    }
}

/// Compares like DuckDB's test runner: floating-point numbers may differ by one per cent, and other values not at all.
fn is_equal(value: &str, expected: &str, kind: &Type) -> bool {
    if value == expected {
        return true;
    }
    for (prefix, wanted) in [("<REGEX>:", true), ("<!REGEX>:", false)] {
        if let Some(pattern) = expected.strip_prefix(prefix) {
            let pattern = RegexBuilder::new(&format!("^(?:{pattern})$")).dot_matches_new_line(true).build();
            return pattern.is_ok_and(|pattern| pattern.is_match(value) == wanted);
        }
    }
    let expected = if kind.is_number() { expected.trim() } else { expected };
    if kind.is_float() {
        return within(value, expected, 0.01);
    }
    if kind.is_number() {
        return decimal(value) == decimal(expected);
    }
    if *kind == Type::Plain("BOOLEAN".to_owned()) {
        return matches!((value, expected.to_lowercase().as_str()), ("1", "true") | ("0", "false"));
    }
    !matches!(kind, Type::Plain(_)) && is_rounded(value, expected)
}

fn within(value: &str, expected: &str, share: f64) -> bool {
    match (value.parse::<f64>(), expected.parse::<f64>()) {
        (Ok(value), Ok(expected)) => {
            value == expected
                || (value.is_nan() && expected.is_nan())
                || (value - expected).abs() <= expected.abs() * share + 1e-8
        }
        _ => false,
    }
}

/// A decimal without superfluous zeros.
fn decimal(text: &str) -> &str {
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text };
    if text == "-0" { "0" } else { text }
}

/// Whether nested values differ only in the last digits of their numbers. Those of a sum depend on the order of the
/// rows.
fn is_rounded(value: &str, expected: &str) -> bool {
    let parts = |text: &str| -> Vec<String> {
        text.split_inclusive([' ', ',', '[', ']', '{', '}', '=']).map(str::to_owned).collect()
    };
    let (value, expected) = (parts(value), parts(expected));
    value.len() == expected.len()
        && value.iter().zip(&expected).all(|(value, expected)| {
            let bare = |text: &str| text.trim_matches([' ', ',', '[', ']', '{', '}', '=']).to_owned();
            value == expected || (expected.contains('.') && within(&bare(value), &bare(expected), 1e-9))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(types: &[&str], values: &[&str]) -> Answer {
        Answer {
            types: types.iter().map(|kind| Type::parse(kind)).collect(),
            values: values.iter().map(|&value| value.to_owned()).collect(),
        }
    }

    fn rows(lines: &[&str]) -> Rows {
        Rows { lines: lines.iter().map(|&line| line.to_owned()).collect(), ..Rows::default() }
    }

    #[test]
    fn rows_are_lines_with_tabs_or_one_value_a_line() {
        let answer = answer(&["INTEGER", "VARCHAR"], &["1", "a", "2", "b"]);
        assert_eq!(answer.compare(&rows(&["1\ta", "2\tb"])), Comparison::Equal);
        assert_eq!(answer.compare(&rows(&["1", "a", "2", "b"])), Comparison::Equal);
        assert_eq!(answer.compare(&rows(&["2\tb", "1\ta"])), Comparison::Reordered);
        assert_eq!(answer.compare(&rows(&["1\ta"])), Comparison::Different);
        assert_eq!(answer.compare(&rows(&["1\ta", "2\tc"])), Comparison::Different);
        assert_eq!(answer.compare(&rows(&["1\t<REGEX>:a|b", "2\t<!REGEX>:a"])), Comparison::Equal);
    }

    #[test]
    fn numbers_are_equal_as_numbers() {
        let answer = answer(&["DECIMAL(4,2)", "DOUBLE", "BOOLEAN"], &["1.50", "0.3333333", "1"]);
        assert_eq!(answer.compare(&rows(&["1.5\t0.333\ttrue"])), Comparison::Equal);
        assert_eq!(answer.compare(&rows(&["1.51\t0.333\ttrue"])), Comparison::Different);
    }

    #[test]
    fn a_hash_stands_for_all_values() {
        let answer = answer(&["INTEGER"], &["1", "2"]);
        assert_eq!(answer.hash(Sort::No), "2 values hashing to 6ddb4095eb719e2a9f0a3f95677d24e0");
        assert_eq!(answer.compare(&rows(&["2 values hashing to 6ddb4095eb719e2a9f0a3f95677d24e0"])), Comparison::Equal);
    }
}
