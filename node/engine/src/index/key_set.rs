//! The hashes and bounds of keys. DuckDB computes them, by the same statement for stored rows and for those that are sought.

use arrow::array::{Array, AsArray};
use arrow::datatypes::{Int64Type, UInt64Type};
use duckdb::Connection;
use xxhash_rust::xxh3::xxh3_64;

use crate::scan::Scan;

/// For each column, the beginnings of its lowest and its highest value, in a form that keeps their order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Bounds(pub(super) Vec<(u128, u128)>);

impl Bounds {
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(own, other)| own.0 <= other.1 && other.0 <= own.1)
    }
}

/// Keys without a NULL, which equals nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeySet {
    /// Sorted and distinct.
    pub(super) hashes: Vec<u64>,
    pub(super) bounds: Bounds,
}

impl KeySet {
    /// The keys of the rows, by the number that `group` gives them. `values` have exactly the types of the key's columns.
    pub(crate) fn read(
        connection: &Connection,
        rows: Scan,
        values: &[String],
        group: &str,
    ) -> duckdb::Result<Vec<(i64, Self)>> {
        let names = Vec::from_iter((0..values.len()).map(|place| format!("k{place}")));
        let named = String::from_iter(values.iter().zip(&names).map(|(value, name)| format!(", {value} AS {name}")));
        let keys = rows.project(format!("({group})::BIGINT AS number{named}"));
        let keys = keys.filter_all(names.iter().map(|name| format!("{name} IS NOT NULL")));
        // Without a text in it, a short sort key would be a number instead of bytes.
        let bound = |value: String| format!(", create_sort_key({value}, 'ASC NULLS LAST', '', 'ASC NULLS LAST')");
        let bounds = names.iter().flat_map(|name| [format!("min({name})"), format!("max({name})")]).map(bound);
        let columns = format!("number, list(hash({})){}", names.join(", "), String::from_iter(bounds));
        let mut sets = Vec::new();
        for batch in connection.prepare(&format!("{} GROUP BY number", keys.select(columns)))?.stream_arrow([])? {
            let batch = batch?;
            for row in 0..batch.num_rows() {
                let hashes = batch.column(1).as_list::<i32>().value(row);
                // DuckDB's hash only has to fill a hash table.
                let mixed = hashes.as_primitive::<UInt64Type>().values().iter().map(|it| xxh3_64(&it.to_le_bytes()));
                let mut hashes = Vec::from_iter(mixed);
                hashes.sort_unstable();
                hashes.dedup();
                let bound = |column: &dyn Array| prefix(column.as_binary::<i32>().value(row));
                let bounds = batch.columns()[2..].chunks(2).map(|pair| (bound(&pair[0]), bound(&pair[1]))).collect();
                sets.push((
                    batch.column(0).as_primitive::<Int64Type>().value(row),
                    Self { hashes, bounds: Bounds(bounds) },
                ));
            }
        }
        Ok(sets)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Like [`Self::read`], without groups.
    pub(crate) fn read_all(connection: &Connection, rows: Scan, values: &[String]) -> duckdb::Result<Self> {
        Ok(Self::read(connection, rows, values, "0")?.pop().map(|(_, keys)| keys).unwrap_or_default())
    }
}

fn prefix(bytes: &[u8]) -> u128 {
    let mut first = [0; size_of::<u128>()];
    first.iter_mut().zip(bytes).for_each(|(own, byte)| *own = *byte);
    u128::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_every_type_have_hashes_and_bounds_in_order() {
        let connection = Connection::open_in_memory().unwrap();
        let signed = ["TINYINT", "SMALLINT", "INTEGER", "BIGINT", "HUGEINT"];
        let unsigned = ["UTINYINT", "USMALLINT", "UINTEGER", "UBIGINT"];
        let times = ["DATE", "TIMESTAMP", "TIMESTAMPTZ", "TIMESTAMP_NS"];
        let nil = "00000000-0000-0000-0000-00000000000";
        let [low, high] = [format!("{nil}1"), format!("f{}", &nil[1..]) + "0"];
        let mut cases = vec![("BOOLEAN", "false", "true"), ("VARCHAR", "", "a"), ("ENUM('b', 'a')", "b", "a")];
        cases.extend(signed.map(|kind| (kind, "-1", "1")).into_iter().chain([("UUID", &*low, &*high)]));
        cases.extend(unsigned.map(|kind| (kind, "1", "255")));
        cases.extend(times.map(|kind| (kind, "1969-01-01", "2026-01-01")));
        for (kind, low, high) in cases {
            let [low, high, both] =
                [format!("'{low}'"), format!("'{high}'"), format!("'{high}', NULL, '{low}'")].map(|texts| {
                    let rows = Scan::of(format!("unnest([{texts}]) AS texts(it)"));
                    KeySet::read_all(&connection, rows, &[format!("it::{kind}")]).unwrap()
                });
            assert!(low.bounds.0[0].1 < high.bounds.0[0].0, "{kind}");
            assert_eq!(both.bounds.0, [(low.bounds.0[0].0, high.bounds.0[0].1)], "{kind}");
            assert_eq!(both.hashes.len(), 2, "{kind}");
            assert!([low, high].iter().all(|one| both.hashes.contains(&one.hashes[0])), "{kind}");
        }
    }
}
