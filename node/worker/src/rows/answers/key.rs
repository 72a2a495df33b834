//! The key of a cached answer, and which statements can be cached.

use bytes::Bytes;
use raftduck_model::{PartitionId, SchemaVersion, Table, TableId};
use raftduck_replica::Statement;

/// Answers to longer statements are not cached. These mostly contain values that are not repeated.
const TEXT_BYTES: usize = 16 << 10;
/// Answers to statements that come with more bytes of rows than this are not cached either.
const GIVEN_BYTES: usize = 64 << 10;
/// Memory for a cache entry besides the statement's text and partition ids. Each of its tables takes as much again.
const ENTRY_BYTES: usize = 512;
/// Functions whose result differs at each call, or the ends of their names. Calls for the current time have already
/// been replaced by constants.
const VOLATILE_FUNCTIONS: [&str; 4] = ["random", "uuid", "uuidv4", "uuidv7"];
/// Keywords with which a statement reads different rows each time.
const SAMPLE_KEYWORDS: [&str; 2] = ["sample", "tablesample"];

/// The cache's key. Statements with equal keys can share one answer.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct CacheKey {
    sql: String,
    tables: Vec<(String, TableId, SchemaVersion)>,
    partitions: Vec<PartitionId>,
    /// The tables that came with the statement, each with its rows.
    given: Vec<(String, Vec<Vec<u8>>)>,
    max_rows: Option<u64>,
    /// The answer says when these tables have changed.
    watched: Vec<TableId>,
}

impl CacheKey {
    /// The statement's key. None if its answer cannot be cached.
    pub(crate) fn of(statement: &Statement) -> Option<Self> {
        // The cache knows only of applied changes, and tells definitions apart by their versions.
        if !statement.unapplied.is_empty() || statement.tables.iter().any(Table::is_provisional) {
            return None;
        }
        let given_bytes = statement.temporary_tables.iter().flat_map(|(_, rows)| rows).map(Bytes::len).sum::<usize>();
        let is_short = statement.sql.len() <= TEXT_BYTES && given_bytes <= GIVEN_BYTES;
        if statement.tables.is_empty() || !is_short || !may_be_cached(statement) || is_volatile(&statement.sql) {
            return None;
        }
        let tables = statement.tables.iter().map(|table| (table.name.clone(), table.id, table.version)).collect();
        let given = statement.temporary_tables.iter().map(|(table, rows)| {
            // Copied, since these bytes are slices of the whole request, which would otherwise stay in memory with
            // them.
            (format!("{table:?}"), rows.iter().map(|rows| rows.to_vec()).collect::<Vec<_>>())
        });
        let (partitions, max_rows) = (statement.partitions.clone(), statement.max_rows);
        Some(Self {
            sql: statement.sql.clone(),
            tables,
            partitions,
            given: given.collect(),
            max_rows,
            watched: statement.watched.clone(),
        })
    }

    /// The memory that the key and its cache entry need, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let given = |(table, rows): &(String, Vec<Vec<u8>>)| {
            ENTRY_BYTES + table.len() + rows.iter().map(|rows| size_of::<Vec<u8>>() + rows.len()).sum::<usize>()
        };
        let given = self.given.iter().map(given).sum::<usize>();
        ENTRY_BYTES * (1 + self.tables.len()) + self.sql.len() + size_of_val(self.partitions.as_slice()) + given
    }
}

/// Whether the caller accepts a cached answer. Unless it says so, one that watches all tables wants the query
/// explained, or caches the answer itself. For a join with replicated tables, it watches only these, to compare the
/// stores' answers.
fn may_be_cached(statement: &Statement) -> bool {
    let is_watched = |table: &Table| statement.watched.contains(&table.id);
    statement.accepts_cached
        || statement.watched.is_empty()
        || statement.tables.iter().any(|table| !is_watched(table))
            && statement.tables.iter().all(|table| is_watched(table) == table.is_replicated())
}

/// Whether the answer may differ each time over the same rows. Columns are often called `uuid`, so a function's name
/// counts only if it may be followed by the bracket of a call, or by a comment before that.
fn is_volatile(sql: &str) -> bool {
    let text = sql.to_ascii_lowercase();
    let is_called = |name: &&str| {
        text.match_indices(*name).any(|(start, _)| {
            let after = text.get(start + name.len()..).unwrap_or_default();
            let after = after.strip_prefix('"').unwrap_or(after).trim_start();
            !after.is_empty() && !after.starts_with(|next: char| next.is_alphanumeric() || "_,;.)=<>:".contains(next))
        })
    };
    let mut words = text.split(|next: char| !next.is_alphanumeric() && next != '_');
    VOLATILE_FUNCTIONS.iter().any(is_called) || words.any(|word| SAMPLE_KEYWORDS.contains(&word))
}

#[cfg(test)]
mod tests {
    use raftduck_model::Distribution;

    use super::super::tests::statement;
    use super::*;

    #[test]
    fn only_volatile_calls_and_samples_make_a_statement_volatile() {
        for sql in [
            "SELECT random() FROM t",
            "SELECT RANDOM () FROM t",
            "SELECT \"random\"() FROM t",
            "SELECT uuid/* */() FROM t",
            "SELECT gen_random_uuid(), a FROM t",
            "SELECT uuidv7() FROM t",
            "SELECT a FROM t USING SAMPLE 10%",
            "SELECT a FROM t TABLESAMPLE reservoir(10)",
        ] {
            assert!(is_volatile(sql), "{sql}");
        }
        for sql in [
            "SELECT count(DISTINCT uuid) FROM t",
            "SELECT device_uuid, sum(samples) FROM t GROUP BY device_uuid",
            "SELECT \"uuid\", sample_rate FROM t WHERE uuid = CAST('0' AS UUID)",
            "SELECT a FROM t ORDER BY uuid",
        ] {
            assert!(!is_volatile(sql), "{sql}");
        }
    }

    #[test]
    fn tables_sent_with_a_statement_are_part_of_its_key() {
        let of = |name: &str, rows: usize| {
            let table = Table { name: name.to_owned(), ..statement("").tables.remove(0) };
            let given = vec![(table, vec![Bytes::from(vec![7; rows])])];
            CacheKey::of(&Statement { temporary_tables: given, ..statement("SELECT * FROM t, u") })
        };
        assert!(of("u", 1).is_some() && of("u", 1) == of("u", 1));
        assert!(of("u", 1) != of("u", 2) && of("u", 1) != of("v", 1));
        assert!(of("u", GIVEN_BYTES + 1).is_none());
    }

    #[test]
    fn callers_that_watch_all_tables_get_no_cached_answer() {
        let own = statement("SELECT * FROM t, d").tables.remove(0);
        let shared =
            Table { id: TableId(2), name: "d".to_owned(), distribution: Distribution::Replicated, ..own.clone() };
        let is_cached = |tables: [&Table; 2], watched: &[TableId]| {
            let tables = tables.into_iter().cloned().collect();
            CacheKey::of(&Statement { tables, watched: watched.to_vec(), ..statement("SELECT * FROM t, d") }).is_some()
        };
        assert!(is_cached([&own, &shared], &[]));
        assert!(is_cached([&own, &shared], &[shared.id]));
        // The cached answer would have the states of another table.
        assert!(!is_cached([&own, &shared], &[own.id]));
        assert!(!is_cached([&own, &shared], &[own.id, shared.id]));
        assert!(!is_cached([&shared, &shared], &[shared.id]));
    }
}
