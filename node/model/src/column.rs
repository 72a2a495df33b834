//! The types that columns can have, and their text in DuckDB.
//!
//! Types are stored, sent and shown as text. Parsing accepts DuckDB's aliases (`INT`, `TEXT`, `DOUBLE PRECISION`, …).
//! `TIMESTAMP_S` and `TIMESTAMP_MS` become `TIMESTAMP`, which can represent all of their values.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ident;

mod parse;

pub use parse::TypeError;

/// A column's type. [`fmt::Display`] writes DuckDB's text, and [`FromStr`] parses it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ColumnType {
    Boolean,
    /// TINYINT, 8 bits.
    TinyInt,
    /// SMALLINT, 16 bits.
    SmallInt,
    /// INTEGER, 32 bits.
    Integer,
    /// BIGINT, 64 bits.
    BigInt,
    /// HUGEINT, 128 bits.
    HugeInt,
    /// UTINYINT, 8 bits, unsigned.
    UTinyInt,
    /// USMALLINT, 16 bits, unsigned.
    USmallInt,
    /// UINTEGER, 32 bits, unsigned.
    UInteger,
    /// UBIGINT, 64 bits, unsigned.
    UBigInt,
    /// FLOAT, 32 bits.
    Float,
    /// DOUBLE, 64 bits.
    Double,
    /// DECIMAL(precision,scale).
    Decimal {
        /// The total number of digits, from 1 to 38.
        precision: u8,
        /// The digits after the decimal point, at most `precision`.
        scale: u8,
    },
    /// VARCHAR, UTF-8.
    Varchar,
    Blob,
    /// DATE, days since 1970-01-01.
    Date,
    /// TIME, microseconds since midnight.
    Time,
    /// TIMESTAMP, microseconds since 1970-01-01 00:00:00, UTC by convention.
    Timestamp,
    /// TIMESTAMP WITH TIME ZONE, microseconds since 1970-01-01 00:00:00 UTC.
    TimestampTz,
    /// TIMESTAMP_NS, nanoseconds since 1970-01-01 00:00:00, UTC by convention.
    TimestampNs,
    /// INTERVAL: months, days and microseconds.
    Interval,
    Uuid,
    /// JSON, as the text that was written.
    Json,
    /// ENUM('label', …). The labels differ, and values sort in their order.
    Enum(Vec<String>),
    /// `T[length]`.
    Array(Box<ColumnType>, u32),
    /// MAP(K, V). The keys of a value differ, and none is NULL.
    Map(Box<ColumnType>, Box<ColumnType>),
    /// T[].
    List(Box<ColumnType>),
    /// STRUCT(name T, …). The names differ by more than ASCII case.
    Struct(Vec<(String, ColumnType)>),
}

impl ColumnType {
    /// Whether a column of this type can be a partition key, because [`crate::hash::KeyValue`] has a canonical form for
    /// it.
    pub fn is_key(&self) -> bool {
        matches!(self, Self::Boolean | Self::Varchar | Self::Date | Self::Uuid | Self::Enum(_))
            || self.is_timestamp()
            || self.is_integer()
    }

    pub fn is_timestamp(&self) -> bool {
        matches!(self, Self::Timestamp | Self::TimestampTz | Self::TimestampNs)
    }

    /// Whether its values consist of other values.
    pub fn is_nested(&self) -> bool {
        matches!(self, Self::List(_) | Self::Array(..) | Self::Map(..) | Self::Struct(_))
    }

    /// Whether it is or contains a type that stores know only from level 8 on.
    pub fn is_extended(&self) -> bool {
        self.contains(&|kind| {
            matches!(
                kind,
                Self::TimestampTz | Self::TimestampNs | Self::Json | Self::Enum(_) | Self::Array(..) | Self::Map(..)
            )
        })
    }

    /// Whether `is_it` holds for this type, or for one at any depth within it.
    pub fn contains(&self, is_it: &dyn Fn(&Self) -> bool) -> bool {
        is_it(self) || self.children().into_iter().any(|child| child.contains(is_it))
    }

    /// The types directly within this one.
    pub fn children(&self) -> Vec<&Self> {
        match self {
            Self::List(item) | Self::Array(item, _) => vec![item],
            Self::Map(key, value) => vec![key, value],
            Self::Struct(fields) => fields.iter().map(|(_, kind)| kind).collect(),
            _ => Vec::new(),
        }
    }

    /// Replaces each type within this one, from the inside out, and then this one.
    pub fn transform(&self, replace: &dyn Fn(Self) -> Self) -> Self {
        let inner = |kind: &Self| Box::new(kind.transform(replace));
        replace(match self {
            Self::List(item) => Self::List(inner(item)),
            Self::Array(item, length) => Self::Array(inner(item), *length),
            Self::Map(key, value) => Self::Map(inner(key), inner(value)),
            Self::Struct(fields) => {
                Self::Struct(fields.iter().map(|(name, kind)| (name.clone(), kind.transform(replace))).collect())
            }
            scalar => scalar.clone(),
        })
    }

    /// Whether it is an integer of any width.
    pub fn is_integer(&self) -> bool {
        let signed = matches!(self, Self::TinyInt | Self::SmallInt | Self::Integer | Self::BigInt | Self::HugeInt);
        signed || matches!(self, Self::UTinyInt | Self::USmallInt | Self::UInteger | Self::UBigInt)
    }
}

impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Boolean => "BOOLEAN",
            Self::TinyInt => "TINYINT",
            Self::SmallInt => "SMALLINT",
            Self::Integer => "INTEGER",
            Self::BigInt => "BIGINT",
            Self::HugeInt => "HUGEINT",
            Self::UTinyInt => "UTINYINT",
            Self::USmallInt => "USMALLINT",
            Self::UInteger => "UINTEGER",
            Self::UBigInt => "UBIGINT",
            Self::Float => "FLOAT",
            Self::Double => "DOUBLE",
            Self::Varchar => "VARCHAR",
            Self::Blob => "BLOB",
            Self::Date => "DATE",
            Self::Time => "TIME",
            Self::Timestamp => "TIMESTAMP",
            Self::TimestampTz => "TIMESTAMP WITH TIME ZONE",
            Self::TimestampNs => "TIMESTAMP_NS",
            Self::Json => "JSON",
            Self::Interval => "INTERVAL",
            Self::Uuid => "UUID",
            Self::Decimal { precision, scale } => return write!(f, "DECIMAL({precision},{scale})"),
            Self::List(item) => return write!(f, "{item}[]"),
            Self::Array(item, length) => return write!(f, "{item}[{length}]"),
            Self::Map(key, value) => return write!(f, "MAP({key}, {value})"),
            Self::Enum(labels) => {
                let labels: Vec<String> = labels.iter().map(|label| label.replace('\'', "''")).collect();
                return write!(f, "ENUM('{}')", labels.join("', '"));
            }
            Self::Struct(fields) => {
                f.write_str("STRUCT(")?;
                for (place, (name, kind)) in fields.iter().enumerate() {
                    let comma = if place == 0 { "" } else { ", " };
                    write!(f, "{comma}{} {kind}", ident::quote(name))?;
                }
                ")"
            }
        };
        f.write_str(name)
    }
}

impl FromStr for ColumnType {
    type Err = TypeError;

    fn from_str(text: &str) -> Result<Self, TypeError> {
        parse::parse(text)
    }
}

impl Serialize for ColumnType {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ColumnType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests;
