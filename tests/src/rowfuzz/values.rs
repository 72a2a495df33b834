//! Tables with random types and rows, and their bodies in the text formats.

use std::fmt::Write;

use raftduck_model::ColumnType;
use raftduck_wire::http::media;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};
use serde_json::{Map, Value, json};

/// The parts of random texts: everything that has a special meaning in one of the formats.
#[rustfmt::skip]
const PIECES: [&str; 22] = [
    "a", "B", "7", " ", "\"", "'", ",", ";", "\\", "\n", "\r\n", "\t", "\0", "{", "}", "[", "]", "NULL", "null",
    "é", "🦆", "2026-01-31",
];
const DATES: [&str; 7] =
    ["infinity", "-infinity", "0044-03-15 (BC)", "12024-02-29", "0001-01-01", "5881580-07-10", "1969-12-31"];
const OFFSETS: [&str; 6] = ["", "Z", "+02:00", "-0530", "+14", " UTC"];

pub(super) struct Table {
    columns: Vec<(String, ColumnType)>,
    rows: Vec<Vec<Value>>,
}

impl Table {
    pub(crate) fn random(random: &mut StdRng) -> Self {
        let columns: Vec<(String, ColumnType)> =
            (0..random.random_range(1..8)).map(|place| (format!("c {place}"), kind(random, 0))).collect();
        let row = |random: &mut StdRng| columns.iter().map(|(_, kind)| value(kind, random)).collect();
        let rows = (0..random.random_range(1..40)).map(|_| row(random)).collect();
        Self { columns, rows }
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn create(&self) -> String {
        let columns: Vec<String> = self.columns.iter().map(|(name, kind)| format!("\"{name}\" {kind}")).collect();
        format!("CREATE TABLE f (sent_as VARCHAR, id BIGINT, {}) PARTITIONED BY (id)", columns.join(", "))
    }

    /// SQL expressions for the text of every column.
    pub(crate) fn texts(&self) -> String {
        let texts: Vec<String> = self.columns.iter().map(|(name, _)| format!("CAST(\"{name}\" AS VARCHAR)")).collect();
        texts.join(", ")
    }

    /// The rows in a text format, whose name is in the column `source`.
    pub(crate) fn body(&self, format: &str) -> String {
        let objects = self.rows.iter().enumerate().map(|(id, row)| {
            let cells = self.columns.iter().zip(row).map(|((name, _), value)| (name.clone(), value.clone()));
            let head = [("sent_as".to_owned(), format.into()), ("id".to_owned(), id.into())];
            Value::Object(head.into_iter().chain(cells).collect())
        });
        match format {
            media::JSON => Value::Array(objects.collect()).to_string(),
            media::NDJSON => objects.map(|object| format!("{object}\n")).collect(),
            _ => self.csv(format),
        }
    }

    fn csv(&self, sent_as: &str) -> String {
        let names: Vec<&str> = self.columns.iter().map(|(name, _)| name.as_str()).collect();
        let mut csv = format!("sent_as,id,{}\n", names.join(","));
        for (id, row) in self.rows.iter().enumerate() {
            let _ = write!(csv, "{sent_as},{id}");
            for value in row {
                let _ = match value {
                    Value::Null => write!(csv, ","),
                    Value::String(text) => write!(csv, ",\"{}\"", text.replace('"', "\"\"")),
                    other => write!(csv, ",\"{}\"", other.to_string().replace('"', "\"\"")),
                };
            }
            csv.push('\n');
        }
        csv
    }
}

fn kind(random: &mut StdRng, depth: usize) -> ColumnType {
    let nested = depth < 3 && random.random_ratio(1, 4);
    if nested && random.random() {
        let item = Box::new(kind(random, depth + 1));
        return match random.random_range(0..4) {
            0 => ColumnType::Array(item, 2),
            1 => ColumnType::Map(Box::new(ColumnType::Integer), item),
            _ => ColumnType::List(item),
        };
    }
    if nested {
        let fields = (0..random.random_range(1..4)).map(|field| (format!("f\"{field}"), kind(random, depth + 1)));
        return ColumnType::Struct(fields.collect());
    }
    let precision = random.random_range(1..=38);
    #[rustfmt::skip]
    let kinds = [
        ColumnType::Boolean, ColumnType::TinyInt, ColumnType::SmallInt, ColumnType::Integer, ColumnType::BigInt,
        ColumnType::HugeInt, ColumnType::UTinyInt, ColumnType::USmallInt, ColumnType::UInteger, ColumnType::UBigInt,
        ColumnType::Float, ColumnType::Double,
        ColumnType::Decimal { precision, scale: random.random_range(0..=precision) }, ColumnType::Varchar,
        ColumnType::Varchar, ColumnType::Blob, ColumnType::Date, ColumnType::Time, ColumnType::Timestamp,
        ColumnType::Interval, ColumnType::Uuid, ColumnType::TimestampTz, ColumnType::TimestampNs, ColumnType::Json,
        ColumnType::Enum(vec!["z".into(), "it's".into()]),
    ];
    kinds.choose(random).cloned().unwrap_or(ColumnType::Varchar)
}

/// A random value or NULL, as JSON.
fn value(kind: &ColumnType, random: &mut StdRng) -> Value {
    if random.random_ratio(1, 6) {
        return Value::Null;
    }
    match kind {
        ColumnType::Boolean => random.random::<bool>().into(),
        ColumnType::TinyInt => extreme(random, i8::MIN, i8::MAX, |random| random.random()).into(),
        ColumnType::SmallInt => extreme(random, i16::MIN, i16::MAX, |random| random.random()).into(),
        ColumnType::Integer => extreme(random, i32::MIN, i32::MAX, |random| random.random()).into(),
        ColumnType::BigInt => extreme(random, i64::MIN, i64::MAX, |random| random.random()).into(),
        ColumnType::UTinyInt => extreme(random, 0, u8::MAX, |random| random.random()).into(),
        ColumnType::USmallInt => extreme(random, 0, u16::MAX, |random| random.random()).into(),
        ColumnType::UInteger => extreme(random, 0, u32::MAX, |random| random.random()).into(),
        ColumnType::UBigInt => extreme(random, 0, u64::MAX, |random| random.random()).into(),
        ColumnType::HugeInt => decimal(38, 0, random),
        ColumnType::Decimal { precision, scale } => decimal((*precision).into(), (*scale).into(), random),
        ColumnType::Float => float(f32::from_bits(random.next_u32()).into()),
        ColumnType::Double => float(f64::from_bits(random.next_u64())),
        ColumnType::Varchar => text(random).into(),
        ColumnType::Blob => {
            const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
            let length = 4 * random.random_range(0..5);
            let digits = (0..length).filter_map(|_| ALPHABET.choose(random).copied().map(char::from));
            digits.collect::<String>().into()
        }
        ColumnType::Date => date(random).into(),
        ColumnType::Time => time(random).into(),
        ColumnType::TimestampNs => format!("{}-02-28T{}001Z", random.random_range(1678..2262), time(random)).into(),
        ColumnType::Timestamp | ColumnType::TimestampTz => {
            let offset = OFFSETS.choose(random).copied().unwrap_or_default();
            let year = random.random_range(1..=9_999);
            format!("{year:04}-{:02}-28T{}{offset}", random.random_range(1..=12), time(random)).into()
        }
        ColumnType::Interval => {
            let part = |random: &mut StdRng| random.random_range(-5_000..5_000);
            let (months, days, sign) = (part(random), part(random), ["", "-"][random.random_range(0..2)]);
            format!("{months} months {days} days {sign}{}", time(random)).into()
        }
        ColumnType::Uuid => uuid::Uuid::from_u128(random.random()).to_string().into(),
        ColumnType::Json => Value::from(vec![text(random)]).to_string().into(),
        ColumnType::Enum(labels) => labels.choose(random).cloned().into(),
        ColumnType::Array(item, length) => (0..*length).map(|_| value(item, random)).collect(),
        ColumnType::Map(_, item) => {
            (0..random.random_range(0..4)).map(|key| (format!("{key}"), value(item, random))).collect()
        }
        ColumnType::List(item) => (0..random.random_range(0..4)).map(|_| value(item, random)).collect(),
        ColumnType::Struct(fields) => {
            let mut given = Map::new();
            for (name, kind) in fields {
                // A field that is left out is NULL.
                if !random.random_ratio(1, 8) {
                    given.insert(name.clone(), value(kind, random));
                }
            }
            Value::Object(given)
        }
    }
}

fn extreme<T>(random: &mut StdRng, least: T, most: T, other: impl Fn(&mut StdRng) -> T) -> T {
    match random.random_range(0..6) {
        0 => least,
        1 => most,
        _ => other(random),
    }
}

/// A number as text, with at most `precision` digits, `scale` of which follow the point.
fn decimal(precision: usize, scale: usize, random: &mut StdRng) -> Value {
    let count = random.random_range(1..=precision);
    let digits: String = (0..count).map(|_| char::from(b'0' + random.random_range(0..10_u8))).collect();
    let digits = format!("{digits:0>width$}", width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let sign = if random.random() { "-" } else { "" };
    if scale == 0 { format!("{sign}{whole}").into() } else { format!("{sign}{whole}.{fraction}").into() }
}

fn float(value: f64) -> Value {
    if value.is_finite() { json!(value) } else { value.to_string().into() }
}

fn text(random: &mut StdRng) -> String {
    let length = random.random_range(0..6);
    (0..length).filter_map(|_| PIECES.choose(random).copied()).collect()
}

fn date(random: &mut StdRng) -> String {
    match DATES.choose(random) {
        Some(date) if random.random_ratio(1, 3) => (*date).to_owned(),
        _ => format!("{:04}-{:02}-28", random.random_range(1..=9_999), random.random_range(1..=12)),
    }
}

fn time(random: &mut StdRng) -> String {
    let (hours, minutes, seconds) =
        (random.random_range(0..24), random.random_range(0..60), random.random_range(0..60));
    format!("{hours:02}:{minutes:02}:{seconds:02}.{:06}", random.random_range(0..1_000_000))
}
