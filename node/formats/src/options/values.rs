//! The values of options, and their text.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use encoding_rs::Encoding;
use jiff::fmt::{strtime, temporal::DateTimeParser};
use jiff::tz::TimeZone;
use raftduck_model::ColumnType;

/// Defines an enum whose values are words. The first word of each is the one that is printed.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $word:literal $(| $alias:literal)*,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $name {
            $($variant,)*
        }

        impl FromStr for $name {
            type Err = String;
            fn from_str(text: &str) -> Result<Self, String> {
                match text.to_ascii_lowercase().as_str() {
                    $($word $(| $alias)* => Ok(Self::$variant),)*
                    _ => Err(format!("it is one of {:?}", [$($word),*])),
                }
            }
        }

        impl Display for $name {
            fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $word,)*
                })
            }
        }
    };
}

words! {
    /// The decimal mark. With `Both`, a single point or comma is one.
    Decimal { Point = "." | "point", Comma = "," | "comma", Both = "both", }
}
words! {
    DateOrder { Dmy = "dmy", Mdy = "mdy", Ymd = "ymd", }
}
words! {
    Epoch {
        Seconds = "s" | "seconds",
        Millis = "ms" | "milliseconds",
        Micros = "us" | "microseconds",
        Nanos = "ns" | "nanoseconds",
        Excel = "excel",
    }
}

impl DateOrder {
    pub(crate) const ALL: [Self; 3] = [Self::Dmy, Self::Mdy, Self::Ymd];
}

/// An ASCII character with a meaning in CSV, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Character(pub Option<u8>);

impl FromStr for Character {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.as_bytes() {
            b"none" | b"" => Ok(Self(None)),
            b"tab" | b"\\t" => Ok(Self(Some(b'\t'))),
            b"space" => Ok(Self(Some(b' '))),
            [byte] if !matches!(byte, b'\r' | b'\n') => Ok(Self(Some(*byte))),
            _ => Err("it is one ASCII character, tab, space or none"),
        }
    }
}

impl Display for Character {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("none"),
            Some(b'\t') => f.write_str("tab"),
            Some(b' ') => f.write_str("space"),
            Some(byte) => char::from(byte).fmt(f),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Charset(pub &'static Encoding);

impl FromStr for Charset {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Python's names, where they are not also the web's.
        let label = match text.to_ascii_lowercase().as_str() {
            "latin-1" => "latin1",
            "utf-8-sig" => "utf-8",
            "cp932" => "shift_jis",
            "cp936" => "gbk",
            "cp949" => "euc-kr",
            "mac-roman" | "mac_roman" | "macroman" => "macintosh",
            _ => text,
        };
        let encoding = Encoding::for_label_no_replacement(label.as_bytes());
        encoding.map(Self).ok_or("it is a name such as utf-8, utf-16le, windows-1252 or shift_jis")
    }
}

impl Display for Charset {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.name().to_ascii_lowercase())
    }
}

/// A pattern as for `strptime`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pattern(pub String);

impl FromStr for Pattern {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if !text.contains('%') {
            return Err("a pattern has fields such as %Y, %m, %d, %H, %M and %S".to_owned());
        }
        let any_time = jiff::Timestamp::UNIX_EPOCH.to_zoned(TimeZone::UTC);
        strtime::format(text, &any_time).map(|_| Self(text.to_owned())).map_err(|error| error.to_string())
    }
}

impl Display for Pattern {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DateFormat {
    Order(DateOrder),
    Pattern(Pattern),
}

impl DateFormat {
    /// The order of day, month and year. That of a pattern also applies to timestamps.
    pub(crate) fn order(&self) -> DateOrder {
        let pattern = match self {
            Self::Order(order) => return *order,
            Self::Pattern(Pattern(pattern)) => pattern,
        };
        let order = |field: &str| match field.trim_start_matches(['-', '_', '0']).chars().next()? {
            'd' | 'e' => Some(DateOrder::Dmy),
            'm' | 'b' | 'B' | 'D' => Some(DateOrder::Mdy),
            'y' | 'Y' => Some(DateOrder::Ymd),
            _ => None,
        };
        pattern.split('%').skip(1).find_map(order).unwrap_or(DateOrder::Ymd)
    }
}

impl FromStr for DateFormat {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let pattern =
            |_| text.parse().map(Self::Pattern).map_err(|error| format!("it is dmy, mdy, ymd or a pattern; {error}"));
        text.parse().map(Self::Order).or_else(pattern)
    }
}

impl Display for DateFormat {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Order(order) => order.fmt(f),
            Self::Pattern(pattern) => pattern.fmt(f),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Zone {
    name: String,
    pub rules: TimeZone,
}

impl FromStr for Zone {
    type Err = jiff::Error;
    fn from_str(text: &str) -> Result<Self, jiff::Error> {
        Ok(Self { name: text.to_owned(), rules: DateTimeParser::new().parse_time_zone(text)? })
    }
}

impl Display for Zone {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// `NAME=VALUE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pair {
    pub name: String,
    pub value: String,
}

impl FromStr for Pair {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) = text.split_once('=').ok_or("it is a column's name, = and a value")?;
        Ok(Self { name: name.to_owned(), value: value.to_owned() })
    }
}

impl Display for Pair {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

/// `COLUMN=TYPE`, or several with commas between them. Names and types may contain commas too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColumnTypes(pub Vec<(String, ColumnType)>);

impl FromStr for ColumnTypes {
    type Err = String;
    fn from_str(mut text: &str) -> Result<Self, String> {
        let mut types = Vec::new();
        while !text.is_empty() {
            let (name, rest) = text.split_once('=').ok_or("it is COLUMN=TYPE, such as zip=VARCHAR")?;
            let mut depth = 0;
            let ends_type = |next: char| {
                depth += i32::from(next == '(') - i32::from(next == ')');
                next == ',' && depth == 0
            };
            let (kind, rest) = rest.split_once(ends_type).unwrap_or((rest, ""));
            types.push((name.to_owned(), kind.trim().parse::<ColumnType>().map_err(|error| error.to_string())?));
            text = rest.trim_start();
        }
        Ok(Self(types))
    }
}

impl Display for ColumnTypes {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let types: Vec<String> = self.0.iter().map(|(name, kind)| format!("{name}={kind}")).collect();
        f.write_str(&types.join(","))
    }
}
