//! Unique column names, for formats and tables that require them.

use std::collections::HashMap;

/// Appends numbers to repeated names: `a, a, A` becomes `a, a_1, A_2`, as in DuckDB
/// (`QueryResult::DeduplicateColumns`).
pub fn distinct<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut seen: HashMap<String, u64> = HashMap::new();
    let distinct = names.into_iter().map(|name| {
        let lower = name.to_ascii_lowercase();
        let Some(mut number) = seen.get(&lower).copied() else {
            seen.insert(lower, 1);
            return name.to_owned();
        };
        let mut next = format!("{name}_{number}");
        while seen.contains_key(&next.to_ascii_lowercase()) {
            number += 1;
            next = format!("{name}_{number}");
        }
        seen.insert(lower, number);
        seen.insert(next.to_ascii_lowercase(), 1);
        next
    });
    distinct.collect()
}

#[cfg(test)]
mod tests {
    use super::distinct;

    #[test]
    fn names_are_told_apart_as_duckdb_does() {
        assert_eq!(distinct(["a", "a", "A", "a_1", "a_1"]), ["a", "a_1", "A_2", "a_1_1", "a_1_2"]);
        assert_eq!(distinct(["x", "y", "Ä", "ä"]), ["x", "y", "Ä", "ä"]);
    }
}
