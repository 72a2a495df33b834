//! Infers the narrowest type that holds all values of a column.
//!
//! A text column is a DATE or TIMESTAMP if all of its values are. In CSV, where everything is text, it can also be a
//! number or a BOOLEAN. A number that begins with a zero is a code, not a number. Columns with values of different
//! types are VARCHAR, which holds any value.

use std::collections::HashSet;

use raftduck_model::ColumnType;

use crate::parse::cell::Cell;
use crate::parse::number::{ExtraDigits, scaled};
use crate::parse::{json, time};

mod fields;

use fields::Fields;

/// The common type of a column's values so far.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) enum InferredType {
    /// Only NULLs.
    #[default]
    Nothing,
    Boolean,
    /// Integers of at most 38 digits.
    Integer {
        /// Some have more than 64 bits.
        huge: bool,
        /// Some would change in a DOUBLE, which keeps 53 bits.
        exact: bool,
    },
    Double,
    /// Words for NaN and infinity. They could also be names, unless there are numbers beside them.
    Special {
        with_integers: bool,
    },
    Date,
    Time,
    Timestamp {
        /// Some have an offset from UTC.
        is_zoned: bool,
    },
    List(Box<InferredType>),
    Struct(Box<Fields>),
    Text,
}

/// The type of one value. If it is `untyped`, text may stand for a value of any type, as in CSV.
pub(crate) fn infer_type(cell: Cell<'_>, untyped: bool) -> InferredType {
    match cell {
        Cell::Null | Cell::EmptyQuotes => InferredType::Nothing,
        Cell::Bool(_) => InferredType::Boolean,
        Cell::Number(text) => number(text),
        Cell::Text(text) | Cell::Unquoted(text) => match text {
            _ if is_dated(text) && time::date(text).is_some() => InferredType::Date,
            // Text with only a date was recognised above.
            _ if is_dated(text) && time::timestamp(text).is_some() => InferredType::of_timestamp(text),
            _ if is_special(text) => InferredType::Special { with_integers: false },
            _ if !untyped => InferredType::Text,
            _ if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") => InferredType::Boolean,
            _ if is_number(text) => number(text),
            _ => InferredType::Text,
        },
        Cell::Json(text) if text.starts_with('[') => {
            let mut item = InferredType::Nothing;
            let read = json::each_item(text, |cell| {
                item.take(infer_type(cell, false));
                Ok(())
            });
            read.map_or(InferredType::Text, |()| InferredType::List(Box::new(item)))
        }
        Cell::Json(text) => {
            let (mut fields, mut names) = (Fields::default(), HashSet::new());
            let read = json::each_field(text, |name, cell| {
                fields.add(name.to_owned(), infer_type(cell, false));
                if !names.insert(name.to_ascii_lowercase()) || fields.count > FIELDS {
                    return Err("it has a field twice, or too many".to_owned());
                }
                Ok(())
            });
            read.map_or(InferredType::Text, |()| InferredType::Struct(Box::new(fields)))
        }
    }
}

/// Whether text begins like a date with a year of four digits.
fn is_dated(text: &str) -> bool {
    text.as_bytes().get(4) == Some(&b'-')
}

/// Whether a person would call the text a number.
fn is_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let code = digits.starts_with('0') && digits.as_bytes().get(1).is_some_and(u8::is_ascii_digit);
    let unsigned = digits.strip_prefix('.').unwrap_or(digits);
    unsigned.starts_with(|first: char| first.is_ascii_digit()) && !code && text.parse::<f64>().is_ok_and(f64::is_finite)
}

/// Whether it is a word that a DOUBLE accepts, such as `NaN`, `inf` and `-Infinity`.
fn is_special(text: &str) -> bool {
    text.ends_with(|last: char| last.is_ascii_alphabetic()) && text.parse::<f64>().is_ok()
}

fn number(text: &str) -> InferredType {
    let written_whole = !text.contains(['.', 'e', 'E']);
    match scaled(text, 0, ExtraDigits::Refused).filter(|_| written_whole) {
        Some(value) if value.unsigned_abs() < 10_u128.pow(38) => {
            // Programs whose numbers are all DOUBLEs write large ones without a fraction, and with zeros at the end.
            let is_double = || text.parse::<f64>().is_ok_and(|double| double.to_string() == value.to_string());
            let exact = value.unsigned_abs() > 1_u128 << f64::MANTISSA_DIGITS && !is_double();
            InferredType::Integer { huge: i64::try_from(value).is_err(), exact }
        }
        // Longer integers are identifiers, such as UUIDs in decimal, of which a DOUBLE would keep 16 digits. Numbers
        // beyond a DOUBLE's range, such as the 1e999 that some programs write for infinity, are text as well.
        _ if written_whole || text.parse::<f64>().is_ok_and(f64::is_infinite) => InferredType::Text,
        _ => InferredType::Double,
    }
}

/// The most fields and lists in one value, at any depth. A value with more of them becomes text: DuckDB needs memory
/// for each field of the type in every row, whereas JSON text needs none for absent fields.
const FIELDS: usize = 1_000;

impl InferredType {
    /// For a valid one in ISO 8601.
    pub(crate) fn of_timestamp(text: &str) -> Self {
        let after_minutes = text.as_bytes().get("2026-01-31 12:00".len()..).unwrap_or_default();
        let is_zone = |byte: &u8| byte.is_ascii_alphabetic() || matches!(byte, b'+' | b'-');
        Self::Timestamp { is_zoned: after_minutes.iter().any(is_zone) }
    }

    /// Adds the type of one more value.
    pub(crate) fn take(&mut self, seen: Self) {
        *self = std::mem::replace(self, Self::Nothing).with(seen);
        if self.fields() > FIELDS {
            *self = Self::Text;
        }
    }

    /// The number of fields and lists in the type, at any depth.
    fn fields(&self) -> usize {
        match self {
            Self::List(item) => 1 + item.fields(),
            Self::Struct(fields) => fields.count,
            _ => 0,
        }
    }

    /// The common type of both.
    fn with(self, other: Self) -> Self {
        match (self, other) {
            (Self::Nothing, guess) | (guess, Self::Nothing) => guess,
            (one, other) if one == other => one,
            (Self::Integer { huge, exact }, Self::Integer { huge: or_huge, exact: or_exact }) => {
                Self::Integer { huge: huge || or_huge, exact: exact || or_exact }
            }
            (Self::Integer { exact: false, .. } | Self::Special { .. }, Self::Special { .. })
            | (Self::Special { .. }, Self::Integer { exact: false, .. }) => Self::Special { with_integers: true },
            (Self::Integer { exact: false, .. } | Self::Special { .. }, Self::Double)
            | (Self::Double, Self::Integer { exact: false, .. } | Self::Special { .. }) => Self::Double,
            (Self::Date, time @ Self::Timestamp { .. }) | (time @ Self::Timestamp { .. }, Self::Date) => time,
            (Self::Timestamp { .. }, Self::Timestamp { .. }) => Self::Timestamp { is_zoned: true },
            (Self::List(one), Self::List(other)) => Self::List(Box::new(one.with(*other))),
            (Self::Struct(mut fields), Self::Struct(more)) => {
                fields.join(*more);
                Self::Struct(fields)
            }
            _ => Self::Text,
        }
    }

    /// Unless it `keeps_zones`, times with an offset become those of UTC, without a zone.
    pub(crate) fn kind(self, keeps_zones: bool) -> ColumnType {
        match self {
            Self::Nothing | Self::Text | Self::Special { with_integers: false } => ColumnType::Varchar,
            Self::Boolean => ColumnType::Boolean,
            Self::Integer { huge: false, .. } => ColumnType::BigInt,
            Self::Integer { huge: true, .. } => ColumnType::HugeInt,
            Self::Double | Self::Special { with_integers: true } => ColumnType::Double,
            Self::Time => ColumnType::Time,
            Self::Date => ColumnType::Date,
            Self::Timestamp { is_zoned: true } if keeps_zones => ColumnType::TimestampTz,
            Self::Timestamp { .. } => ColumnType::Timestamp,
            Self::List(item) => ColumnType::List(Box::new(item.kind(keeps_zones))),
            // DuckDB has no STRUCT without fields.
            Self::Struct(fields) if fields.all.is_empty() => ColumnType::Varchar,
            Self::Struct(fields) => ColumnType::Struct(
                fields.all.into_iter().map(|(name, guess)| (name, guess.kind(keeps_zones))).collect(),
            ),
        }
    }
}

/// The type if a table can have it, and otherwise VARCHAR, which holds the same value as JSON. JSON objects may nest
/// deeper than types do, and may have more fields, empty names, and control characters in names.
pub(crate) fn storable(kind: ColumnType) -> ColumnType {
    let text = kind.to_string();
    let is_read = !text.contains('\0') && text.parse().as_ref() == Ok(&kind);
    if is_read { kind } else { ColumnType::Varchar }
}

#[cfg(test)]
mod tests {
    use crate::Format;
    use crate::IngestError;
    use crate::tests::infer;

    fn inferred(format: Format, body: &'static str) -> String {
        let columns = infer(format, &body.into()).unwrap();
        columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn json_values_say_their_types_and_whatever_differs_is_text() {
        for (values, kind) in [
            ("1|null|-3", "BIGINT"),
            ("1|2.5", "DOUBLE"),
            ("1|18446744073709551615", "HUGEINT"),
            ("9007199254740993|1", "BIGINT"),
            ("1|9007199254740993|1.5", "VARCHAR"),
            ("1.5|-9007199254740993", "VARCHAR"),
            ("36893488147419103000|1.5|9007199254740992", "DOUBLE"),
            ("1e40", "DOUBLE"),
            ("1.5|1e999", "VARCHAR"),
            ("1.5|\"NaN\"|\"-Infinity\"", "DOUBLE"),
            ("\"NaN\"|[\"NaN\"]", "VARCHAR"),
            ("[\"NaN\",1]", "DOUBLE[]"),
            ("1|340282366920938463463374607431768211455", "VARCHAR"),
            ("true|false", "BOOLEAN"),
            ("true|1", "VARCHAR"),
            ("null", "VARCHAR"),
            ("\"12\"", "VARCHAR"),
            ("\"2026-01-31\"", "DATE"),
            ("\"2026-01-31\"|\"2026-01-31T12:00:00Z\"", "TIMESTAMP"),
            ("\"2026-01-31\"|\"soon\"", "VARCHAR"),
            ("[1,2]|[]|[2.5]", "DOUBLE[]"),
            ("[]", "VARCHAR[]"),
            ("[{\"a\":[1]}]|[{\"b\":true,\"A\":[2.5]}]", "STRUCT(a DOUBLE[], b BOOLEAN)[]"),
            ("{}", "VARCHAR"),
            ("{\"a\":1}|{\"b\":[\"x\"],\"A\":null}", "STRUCT(a BIGINT, b VARCHAR[])"),
            ("{\"\":1}", "VARCHAR"),
            ("{\"a\\u0000\":1}", "VARCHAR"),
            ("\"epoch\"", "VARCHAR"),
        ] {
            let rows: Vec<String> = values.split('|').map(|value| format!("{{\"c\":{value}}}")).collect();
            let body: &'static str = rows.join("\n").leak();
            assert_eq!(inferred(Format::Ndjson, body), format!("c {kind}"), "{values}");
        }
    }

    #[test]
    fn an_answer_says_its_types() {
        let columns = r#"[{"name":"a","type":"DECIMAL(4,2)"},{"name":"a","type":"MAP(VARCHAR, INTEGER)"}]"#;
        let answer = format!(r#"{{"columns":{columns},"rows":[["1.50",{{"k":1}}]],"row_count":1}}"#);
        assert_eq!(inferred(Format::Json, answer.leak()), "a DECIMAL(4,2), a_1 STRUCT(k BIGINT)");
    }

    #[test]
    fn what_no_type_can_hold_is_text_that_holds_it() {
        let deep = format!("{{\"c\":{}1{}}}", "[".repeat(40), "]".repeat(40));
        assert_eq!(inferred(Format::Ndjson, deep.leak()), "c VARCHAR");
        let names: Vec<String> = (0..1_500).map(|field| format!("\"{field:060}\":1")).collect();
        for names in [&names[..], &names[..1_001]] {
            let wide = format!("{{\"c\":{{{}}}}}", names.join(","));
            assert_eq!(inferred(Format::Ndjson, wide.leak()), "c VARCHAR");
        }
        // Lists count like fields.
        let lists: Vec<String> = (0..400).map(|field| format!("\"f{field}\":[[1]]")).collect();
        for (count, is_text) in [(300, false), (400, true)] {
            let lists = format!("{{\"c\":{{{}}}}}", lists[..count].join(","));
            assert_eq!(inferred(Format::Ndjson, lists.leak()) == "c VARCHAR", is_text, "{count}");
        }
    }

    #[test]
    fn csv_text_stands_for_any_value_but_codes_stay_text() {
        let body =
            "id,zip,at,share,ok,name,empty\n1,01234,2026-01-31 12:00:00,0.5,true,x,\n2,99999,2026-02-01,-.5,FALSE,7,\n";
        assert_eq!(
            inferred(Format::Csv, body),
            "id BIGINT, zip VARCHAR, at TIMESTAMP, share DOUBLE, ok BOOLEAN, name VARCHAR, empty VARCHAR"
        );
        let spaced = ",sensor, celsius\n0,a, 20.5\n1,b, \n";
        assert_eq!(inferred(Format::Csv, spaced), "column0 BIGINT, sensor VARCHAR, celsius DOUBLE");
        let quoted = "\"n\",\"day\",\"none\"\n\"\",\"\",\"\"\n\"7\",\"2026-01-31\",\"\"\n";
        assert_eq!(inferred(Format::Csv, quoted), "n BIGINT, day DATE, none VARCHAR");
    }

    #[test]
    fn csv_may_have_decimal_commas() {
        for (values, kind) in [
            ("37,02|-1.234,5|7|", "DOUBLE"),
            ("1.5|2", "DOUBLE"),
            ("12,50|1.234", "DOUBLE"),
            ("1.234|7|12,50", "DOUBLE"),
            ("1,5|01,5", "VARCHAR"),
            ("1,5|9007199254740993", "VARCHAR"),
            ("1,234,567", "BIGINT"),
            ("7|inf|12,50|nan", "DOUBLE"),
            ("nan|-inf|7", "DOUBLE"),
            ("9007199254740993|nan", "VARCHAR"),
            ("nan|inf", "VARCHAR"),
            ("nan|1|ann", "VARCHAR"),
            ("Inf|true", "VARCHAR"),
        ] {
            let body: &'static str = format!("c;d\n{};1\n", values.replace('|', ";1\n")).leak();
            assert_eq!(inferred(Format::Csv, body), format!("c {kind}, d BIGINT"), "{values}");
        }
        for body in ["c\td\n1,5\t1\n", "c,d\n\"1,5\",1\n"] {
            assert_eq!(inferred(Format::Csv, body), "c VARCHAR, d BIGINT", "{body}");
        }
    }

    #[test]
    fn columns_stand_in_the_order_in_which_they_are_met_and_have_a_bound() {
        assert_eq!(inferred(Format::Json, "[{\"b\":1},{\"a\":1,\"B\":2}]"), "b BIGINT, a BIGINT");
        let wide: Vec<String> = (0..=raftduck_model::limits::COLUMNS).map(|place| format!("c{place}")).collect();
        let long = "x".repeat(raftduck_model::limits::NAME_BYTES + 1);
        for (header, said) in [(wide.join(","), "more than"), (long, "at most"), ("a,b".to_owned(), "no rows")] {
            let error = infer(Format::Csv, &header.into()).unwrap_err().to_string();
            assert!(error.contains(said), "{error}");
        }
        // The error names no row.
        let rows: Vec<String> = wide.iter().map(|name| format!("{{\"{name}\":1}}")).collect();
        let error = infer(Format::Ndjson, &rows.join("\n").into()).unwrap_err();
        assert!(matches!(error, IngestError::Unsupported { .. }), "{error}");
    }
}
