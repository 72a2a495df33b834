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
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (folders, _) = path.rsplit_once('/').unwrap_or_default();
    let mut columns: Vec<Pair> = Vec::new();
    for (name, value) in
        folders.split('/').filter_map(|folder| folder.split_once('=')).filter(|(name, _)| !name.is_empty())
    {
        let is_null = matches!(value, NULL_VALUE | "NULL");
        let pair = Pair { name: decoded(name), value: if is_null { String::new() } else { decoded(value) } };
        columns.retain(|outer| !outer.name.eq_ignore_ascii_case(&pair.name));
        columns.push(pair);
    }
    columns
}
