//! The options that say how a file is read. They are flags of the command line, parameters of HTTP, and the result of
//! detection.

use clap::Args;

use crate::error::IngestError;

mod values;

pub(crate) use values::{Character, Charset, ColumnTypes, DateFormat, DateOrder, Decimal, Epoch, Pair, Pattern, Zone};

/// Defines the options once for all of their uses.
macro_rules! options {
    (
        values { $(#[doc = $value_doc:literal] $value:ident: $value_type:ty = $value_name:literal,)* }
        switches { $(#[doc = $switch_doc:literal] $switch:ident,)* }
        lists { $(#[doc = $list_doc:literal] $list:ident: $list_type:ty = $list_name:literal,)* }
    ) => {
        /// How a file is read. What is not set is detected, or else as in RFC 4180 and ISO 8601.
        #[derive(Args, Clone, Debug, Default, PartialEq)]
        #[command(about = None, next_help_heading = "How files are read (detected unless given)")]
        pub struct ReadOptions {
            $(
                #[doc = $value_doc]
                #[arg(long, value_name = $value_name)]
                pub(crate) $value: Option<$value_type>,
            )*
            $(
                #[doc = $switch_doc]
                #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
                pub(crate) $switch: Option<bool>,
            )*
            $(
                #[doc = $list_doc]
                #[arg(long, value_name = $list_name, allow_hyphen_values = true)]
                pub(crate) $list: Vec<$list_type>,
            )*
        }

        impl ReadOptions {
            /// The name and the description of each option.
            pub const ALL: &[(&str, &str)] = &[
                $((stringify!($value), $value_doc),)*
                $((stringify!($switch), $switch_doc),)*
                $((stringify!($list), $list_doc),)*
            ];

            /// Sets an option, or adds to one that may be repeated.
            ///
            /// # Errors
            /// If there is no such option, or the value is invalid.
            pub fn set(&mut self, name: &str, text: &str) -> Result<(), IngestError> {
                match name {
                    $(stringify!($value) => self.$value = Some(parsed(name, text)?),)*
                    $(stringify!($switch) => self.$switch = Some(Self::switch(name, text)?),)*
                    $(stringify!($list) => self.$list.push(parsed(name, text)?),)*
                    _ => {
                        let known = Self::ALL.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
                        return Err(IngestError::Option(format!("unknown option {name:?}; those for files are {known}")));
                    }
                }
                Ok(())
            }

            /// The options that are set, as [`Self::set`] takes them.
            pub fn pairs(&self) -> Vec<(&'static str, String)> {
                let mut pairs = Vec::new();
                $(pairs.extend(self.$value.iter().map(|value| (stringify!($value), value.to_string())));)*
                $(pairs.extend(self.$switch.iter().map(|value| (stringify!($switch), value.to_string())));)*
                $(pairs.extend(self.$list.iter().map(|value| (stringify!($list), value.to_string())));)*
                pairs
            }
        }
    };
}

options! {
    values {
        /// The text's encoding, such as `windows-1252` or `utf-16le`.
        encoding: Charset = "NAME",
        /// The character between cells, `tab` or `space`.
        separator: Character = "CHARACTER",
        /// The character around cells, or `none`.
        quote: Character = "CHARACTER",
        /// The character before a quote within a cell, or `none` if such quotes are doubled.
        escape: Character = "CHARACTER",
        /// Lines that begin with this character are skipped.
        comment: Character = "CHARACTER",
        /// The number of lines above the header.
        skip: u32 = "LINES",
        /// The number of lines below the last row, without blank ones.
        skip_footer: u16 = "LINES",
        /// The rows of the header: 0 if there is none, 2 if a row of units follows the names.
        header_rows: u8 = "ROWS",
        /// The columns' names, such as `city,people`, for CSV files whose first line is a row.
        header: String = "NAMES",
        /// The decimal mark: `.`, `,` or `both`. The other mark separates thousands.
        decimal: Decimal = "MARK",
        /// The order within dates (`dmy`, `mdy`, `ymd`), or a pattern such as `%Y%m%d`.
        date_format: DateFormat = "FORMAT",
        /// A pattern for times of day, such as `%H.%M`.
        time_format: Pattern = "PATTERN",
        /// A pattern for timestamps, such as `%Y%m%d%H%M%S`.
        timestamp_format: Pattern = "PATTERN",
        /// The unit of times that are numbers: `s`, `ms`, `us` or `ns` since 1970, or `excel` for a spreadsheet's days.
        epoch: Epoch = "UNIT",
        /// The zone of timestamps without an offset, such as `Europe/Berlin` or `+01:00`; otherwise UTC.
        time_zone: Zone = "ZONE",
        /// The sheet of a workbook, by its name or its number from 1.
        sheet: String = "SHEET",
        /// The files to read within an archive, such as `*.csv`.
        member: glob::Pattern = "PATTERN",
        /// The field of a JSON object that has the rows, such as `data.items`; `.` if the object is the row.
        json_path: String = "PATH",
    }
    switches {
        /// Spaces around cells are no part of their text.
        trim,
        /// Rows may lack their last cells, which are NULL, or end with more empty cells than the header has.
        ragged,
        /// Rows that consist of separators only are skipped.
        skip_empty,
        /// Lines that repeat the header are skipped, as in files that were joined.
        skip_headers,
        /// Refuses numbers that would lose a digit in their column, such as `01067`.
        lossless,
        /// Leaves out the columns that the table lacks, and the fields that its STRUCTs lack.
        ignore_unknown,
    }
    lists {
        /// A text that means NULL in every column; may be repeated.
        null: String = "TEXT",
        /// A text that means NULL except in text columns, such as `NA`; may be repeated.
        missing: String = "TEXT",
        /// Types of a new table's columns, such as `zip=VARCHAR,price=DECIMAL(9,2)`; may be repeated.
        types: ColumnTypes = "COLUMN=TYPE",
        /// Loads a column under another name, as in `Order No=id`; may be repeated.
        rename: Pair = "FROM=TO",
        /// A column that is not loaded; may be repeated.
        exclude: String = "COLUMN",
        /// The value of a column that the file does not have, as in `year=2026`; may be repeated.
        set: Pair = "COLUMN=VALUE",
    }
}

/// What becomes of a column that the table lacks, or of a field that a STRUCT lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownFields {
    Refused,
    Ignored,
}

fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(name: &str, text: &str) -> Result<T, IngestError> {
    text.parse().map_err(|error| IngestError::Option(format!("{name} cannot be {text:?}: {error}")))
}

impl ReadOptions {
    /// Parses a switch in the notations of several programming languages, such as `True`.
    pub fn switch(name: &str, text: &str) -> Result<bool, IngestError> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(IngestError::Option(format!("{name}: {text:?} is neither true nor false"))),
        }
    }

    /// Like [`Self::set`], but also takes the names that DuckDB has for options.
    pub fn set_as_in_duckdb(&mut self, name: &str, text: &str) -> Result<(), IngestError> {
        match (name, text.to_ascii_lowercase().as_str()) {
            ("header", "true" | "1" | "on") => self.set("header_rows", "1"),
            ("header", "false" | "0" | "off") => self.set("header_rows", "0"),
            ("delimiter" | "delim" | "sep", _) => self.set("separator", text),
            ("decimal_separator", _) => self.set("decimal", text),
            ("nullstr", _) => self.set("null", text),
            ("dateformat", _) => self.set("date_format", text),
            ("timestampformat", _) => self.set("timestamp_format", text),
            ("auto_detect", "true" | "1") => Ok(()),
            _ => self.set(name, text),
        }
    }

    /// The table's name for a column of the file. `None` if it is not loaded.
    pub(crate) fn column_name<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        if self.exclude.iter().any(|excluded| excluded.eq_ignore_ascii_case(name)) {
            return None;
        }
        Some(self.rename.iter().find(|pair| pair.name.eq_ignore_ascii_case(name)).map_or(name, |pair| &pair.value))
    }

    pub(crate) fn ignores_unknown(&self) -> bool {
        self.ignore_unknown == Some(true)
    }

    pub(crate) fn unknown_fields(&self) -> UnknownFields {
        if self.ignores_unknown() { UnknownFields::Ignored } else { UnknownFields::Refused }
    }

    pub fn given_types(&self) -> impl Iterator<Item = &(String, raftduck_model::ColumnType)> {
        self.types.iter().flat_map(|types| &types.0)
    }

    pub(crate) fn header_row_count(&self) -> u8 {
        self.header_rows.unwrap_or(u8::from(self.header.is_none()))
    }
}
