//! Columns in the names of folders, as Hive and Spark write them: `sales/year=2026/part-0.parquet`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::options::Pair;

const NULL_VALUE: &str = "__HIVE_DEFAULT_PARTITION__";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The folder for a column's value, with its slash.
pub fn hive_folder(column: &str, value: Option<&str>) -> String {
    let value = match value {
        None => NULL_VALUE.to_owned(),
        // Escaped, they stay text.
        Some(text @ (NULL_VALUE | "NULL")) => text.replace('L', "%4C"),
        Some(text) => utf8_percent_encode(text, ESCAPED).to_string(),
    };
    format!("{}={value}/", utf8_percent_encode(column, ESCAPED))
}

/// The columns in the folders of a file's path, with their values. NULL is the empty text.
pub(crate) fn columns(path: &str) -> Vec<Pair> {
    let pair = |(name, value): (String, Option<String>)| Pair { name, value: value.unwrap_or_default() };
    values(path, &[NULL_VALUE, "NULL"]).into_iter().map(pair).collect()
}

/// The same, but NULL is none, and only Hive's own word stands for it.
pub fn hive_values(path: &str) -> Vec<(String, Option<String>)> {
    values(path, &[NULL_VALUE])
}

fn values(path: &str, nulls: &[&str]) -> Vec<(String, Option<String>)> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (folders, _) = path.rsplit_once('/').unwrap_or_default();
    let mut columns: Vec<(String, _)> = Vec::new();
    for (name, value) in
        folders.split('/').filter_map(|folder| folder.split_once('=')).filter(|(name, _)| !name.is_empty())
    {
        let is_null = nulls.contains(&value);
        let name = decoded(name);
        columns.retain(|(outer, _)| !outer.eq_ignore_ascii_case(&name));
        columns.push((name, (!is_null).then(|| decoded(value))));
    }
    columns
}
