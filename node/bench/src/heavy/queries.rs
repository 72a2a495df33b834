//! The queries. Each has a result of one row of integers, so that sending it takes no time and comparing it is exact.

use super::tables::{LARGE, SMALL};

#[derive(Clone, Copy)]
pub(super) enum Query {
    Small,
    Median,
    Join,
    Lambda,
}

impl Query {
    pub(super) const HEAVY: [Self; 3] = [Self::Median, Self::Join, Self::Lambda];

    /// Each positive `serial` gives another text with the same result. It is in a predicate that all rows pass, since
    /// a comment would not reach the stores' parts of a spread query, whose answers they cache too.
    pub(super) fn sql(self, serial: i64) -> String {
        let all = format!("id > -{serial}");
        match self {
            Self::Small => format!("SELECT count(*), sum(cents)::BIGINT FROM {SMALL} WHERE {all}"),
            Self::Median => format!(
                "SELECT count(*), sum(m * 2)::BIGINT \
                 FROM (SELECT median(cents) AS m FROM {LARGE} WHERE {all} GROUP BY user_id)"
            ),
            Self::Join => format!(
                "SELECT count(*), sum(a.cents)::BIGINT FROM {LARGE} a JOIN {LARGE} b ON a.parent_id = b.id \
                 WHERE a.note < b.note AND a.{all} AND b.{all}"
            ),
            Self::Lambda => format!(
                "SELECT count(*), sum(cents)::BIGINT FROM {LARGE} \
                 WHERE {all} AND len(list_filter(string_split(note, 'a'), lambda part: length(part) > 8)) > 1"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_duckdb::plain::PlainDuckDb;

    use super::*;
    use crate::compare::have_equal_rows;
    use crate::heavy::tables::Table;

    #[test]
    fn the_serial_changes_the_text_and_not_the_result() {
        let plain = PlainDuckDb::open_in_memory(256 << 20, 1).unwrap();
        for name in [SMALL, LARGE] {
            plain.execute(&Table { name, rows: 1_000 }.create()).unwrap();
        }
        for query in Query::HEAVY.into_iter().chain([Query::Small]) {
            let (first, second) = (query.sql(1), query.sql(i64::MAX));
            assert_ne!(first, second);
            assert!(have_equal_rows(&plain.query(&first).unwrap(), &plain.query(&second).unwrap()).unwrap(), "{first}");
        }
    }
}
