//! The options of `read_parquet`, `read_csv` and `read_json`.

use raftduck_formats::ReadOptions;
use raftduck_model::{Column, ColumnType};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const FOR_ALL: &str = "filename, hive_partitioning, hive_types, hive_types_autocast, union_by_name";

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub enum Format {
    #[default]
    Parquet,
    Csv,
    Json,
}

#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Options {
    pub(crate) format: Format,
    pub(crate) union_by_name: bool,
    /// The column for the names of the files.
    pub(crate) filename: Option<String>,
    /// If none, folders supply columns if all files have the same.
    pub(crate) hive_partitioning: Option<bool>,
    pub(crate) hive_types: Vec<Column>,
    pub(crate) hive_as_text: bool,
    pub(crate) binary_as_string: bool,
    pub(crate) all_varchar: bool,
    /// Whether types are inferred from all rows of all files, and not from a sample.
    pub(crate) surveys_all: bool,
    /// The columns, if they are not inferred.
    pub(crate) columns: Vec<Column>,
    /// Whether JSON has to be an array, or an object on each line.
    pub(crate) is_array: Option<bool>,
    /// As [`ReadOptions::set`] takes them.
    dialect: Vec<(String, String)>,
}

impl Options {
    /// A value is a text, a list of values, or for a struct a list of pairs.
    pub fn of(format: Format, given: &[(String, Value)]) -> Result<Self, String> {
        let (mut options, mut dialect) = (Self { format, ..Self::default() }, ReadOptions::default());
        // A line of separators is a row of NULLs, as in DuckDB.
        dialect.set("skip_empty", "false").map_err(|error| error.to_string())?;
        for (name, value) in given {
            options.set(Setting { name, value }, &mut dialect)?;
        }
        if options.all_varchar {
            // Any notation will do for texts, and a given one raises no doubt.
            for (name, value) in [("decimal", "both"), ("date_format", "ymd")] {
                dialect.set(name, value).map_err(|error| error.to_string())?;
            }
            // With a word for NULL, no others are sought.
            if dialect.pairs().iter().all(|(name, _)| *name != "null") {
                dialect.set("null", "").map_err(|error| error.to_string())?;
            }
        }
        options.dialect = dialect.pairs().into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let is_given = |names: &[&str]| given.iter().any(|(name, _)| names.contains(&name.as_str()));
        let has = |name: &str| options.dialect.iter().any(|(set, _)| set == name);
        if format == Format::Csv && is_given(&["columns", "names", "column_names"]) && !has("header_rows") {
            return Err("with names for the columns, also set header = true or header = false".to_owned());
        }
        if usize::from(options.all_varchar) + usize::from(has("types")) + usize::from(is_given(&["columns"])) > 1 {
            return Err("set only one of all_varchar, columns and types".to_owned());
        }
        if options.hive_partitioning == Some(false) && !options.hive_types.is_empty() {
            return Err("hive_types needs hive_partitioning".to_owned());
        }
        Ok(options)
    }

    fn set(&mut self, given: Setting<'_>, dialect: &mut ReadOptions) -> Result<(), String> {
        let mut set = |name: &str, text: &str| dialect.set_as_in_duckdb(name, text).map_err(|error| error.to_string());
        match (given.name, self.format) {
            ("union_by_name", _) => self.union_by_name = given.switch()?,
            ("hive_partitioning", _) => self.hive_partitioning = Some(given.switch()?),
            ("hive_types", _) => self.hive_types = given.columns()?,
            ("hive_types_autocast", _) => self.hive_as_text = !given.switch()?,
            ("filename", _) => {
                let own = || given.text().map(|name| Some(name.to_owned()));
                self.filename = given.switch().map(|is_on| is_on.then(|| "filename".to_owned())).or_else(|_| own())?;
            }
            ("binary_as_string", Format::Parquet) => self.binary_as_string = given.switch()?,
            (name, Format::Parquet) => {
                return Err(format!("unknown option {name:?}; those for Parquet are binary_as_string, {FOR_ALL}"));
            }
            ("sample_size", _) if given.text()? == "-1" => self.surveys_all = true,
            ("sample_size", _) => return Err("sample_size can only be -1, for all rows".to_owned()),
            ("all_varchar", Format::Csv) => self.all_varchar = given.switch()?,
            ("names" | "column_names", Format::Csv) => set("header", &header(given.texts()?))?,
            ("columns", Format::Csv) => {
                self.columns = given.columns()?;
                set("header", &header(self.columns.iter().map(|column| column.name.as_str())))?;
            }
            ("columns", Format::Json) => {
                self.columns = given.columns()?;
                set("ignore_unknown", "true")?;
            }
            ("format", Format::Json) => {
                self.is_array = match given.text()?.to_ascii_lowercase().as_str() {
                    "auto" => None,
                    "array" => Some(true),
                    "newline_delimited" | "nd" => Some(false),
                    _ => return Err("format is 'auto', 'array' or 'newline_delimited'".to_owned()),
                };
            }
            ("types" | "dtypes" | "column_types", _) if given.value.is_array() => {
                given.columns()?.iter().try_for_each(|it| set("types", &format!("{}={}", it.name, it.kind)))?;
            }
            ("null" | "nullstr" | "missing" | "rename" | "exclude" | "set", _) if given.value.is_array() => {
                given.texts()?.into_iter().try_for_each(|text| set(given.name, text))?;
            }
            (name, _) => set(name, given.text()?).map_err(|error| {
                if error.starts_with("unknown option") {
                    format!("{error}, columns, sample_size, {FOR_ALL}")
                } else {
                    error
                }
            })?,
        }
        Ok(())
    }

    pub(crate) fn dialect(&self) -> Result<ReadOptions, String> {
        let mut options = ReadOptions::default();
        self.dialect.iter().try_for_each(|(name, text)| options.set(name, text)).map_err(|error| error.to_string())?;
        Ok(options)
    }
}

#[derive(Clone, Copy)]
struct Setting<'a> {
    name: &'a str,
    value: &'a Value,
}

impl<'a> Setting<'a> {
    fn text(self) -> Result<&'a str, String> {
        self.value.as_str().ok_or_else(|| format!("the option {} takes no list or struct", self.name))
    }

    fn switch(self) -> Result<bool, String> {
        ReadOptions::switch(self.name, self.text()?).map_err(|error| error.to_string())
    }

    fn texts(self) -> Result<Vec<&'a str>, String> {
        let texts = self.value.as_array().and_then(|list| list.iter().map(Value::as_str).collect());
        texts.ok_or_else(|| format!("the option {} takes a list of texts", self.name))
    }

    fn columns(self) -> Result<Vec<Column>, String> {
        let usage = || format!("the option {} takes a struct such as {{'id': 'BIGINT'}}", self.name);
        let pairs: Vec<(String, String)> = serde_json::from_value(self.value.clone()).map_err(|_| usage())?;
        let column = |(name, kind): (String, String)| {
            let kind = kind.parse::<ColumnType>().map_err(|error| format!("{}: {error}", self.name))?;
            Ok(Column::new(name, kind))
        };
        if pairs.is_empty() { Err(usage()) } else { pairs.into_iter().map(column).collect() }
    }
}

fn header<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    Vec::from_iter(names.into_iter().map(|name| format!("\"{}\"", name.replace('"', "\"\"")))).join(",")
}
