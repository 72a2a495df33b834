//! Columns in the names of folders, as Hive and Spark write them: `sales/year=2026/part-0.parquet`.

use percent_encoding::percent_decode_str;

use crate::options::Pair;

/// The columns in the folders of a file's path, with their values. NULL is the empty text.
pub(crate) fn columns(path: &str) -> Vec<Pair> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (folders, _) = path.rsplit_once('/').unwrap_or_default();
    let mut columns: Vec<Pair> = Vec::new();
    for (name, value) in
        folders.split('/').filter_map(|folder| folder.split_once('=')).filter(|(name, _)| !name.is_empty())
    {
        let is_null = matches!(value, "__HIVE_DEFAULT_PARTITION__" | "NULL");
        let pair = Pair { name: decoded(name), value: if is_null { String::new() } else { decoded(value) } };
        columns.retain(|outer| !outer.name.eq_ignore_ascii_case(&pair.name));
        columns.push(pair);
    }
    columns
}
