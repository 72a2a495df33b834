//! Parses types. The error for an unsupported type says what to use instead.

use std::collections::BTreeSet;

use crate::column::ColumnType;

/// How deep lists and structs may be nested.
pub(crate) const MAX_NESTING: usize = 16;
/// The longest text of a type in bytes. It also limits the number of a struct's fields.
pub(crate) const MAX_TYPE_BYTES: usize = 64 << 10;
/// The most values in an array of fixed length. Even a NULL takes their space, and DuckDB holds 2,048 rows at a time.
const MAX_ARRAY_VALUES: u32 = 4096;

/// Why a text is not a column type.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TypeError {
    /// A DuckDB type that is not supported.
    #[error("{name} is not supported: {advice}")]
    Unsupported { name: String, advice: &'static str },
    #[error("there is no type {0:?}")]
    Unknown(String),
    /// A text that does not follow the grammar.
    #[error("at byte {offset} of the type: {expected} expected")]
    Syntax {
        /// The position of the error, in bytes from the start.
        offset: usize,
        expected: &'static str,
    },
    #[error("DECIMAL takes a precision from 1 to 38 and a scale up to the precision")]
    Decimal,
    #[error("a struct has two fields {0:?}")]
    DuplicateField(String),
    #[error("an ENUM has the label {0:?} twice")]
    DuplicateLabel(String),
    #[error("an array of fixed length has from 1 to {MAX_ARRAY_VALUES} values, with those within it: use T[]")]
    ArrayLength,
    /// Lists and structs that are nested deeper than [`MAX_NESTING`].
    #[error("a type nests at most {MAX_NESTING} deep")]
    TooDeep,
    #[error("a type's text has at most {MAX_TYPE_BYTES} bytes")]
    TooLong,
}

pub(super) fn parse(text: &str) -> Result<ColumnType, TypeError> {
    if text.len() > MAX_TYPE_BYTES {
        return Err(TypeError::TooLong);
    }
    let mut parser = Parser { text, offset: 0 };
    let kind = parser.kind(0)?;
    if parser.rest().is_empty() { Ok(kind) } else { Err(parser.expected("the end of the type")) }
}

/// Parses `text` from `offset`, which is always at a character boundary.
struct Parser<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Parser<'a> {
    /// The remaining text, without leading spaces.
    fn rest(&mut self) -> &'a str {
        let rest = self.text.get(self.offset..).unwrap_or_default();
        let trimmed = rest.trim_start();
        self.offset += rest.len() - trimmed.len();
        trimmed
    }

    fn expected(&self, expected: &'static str) -> TypeError {
        TypeError::Syntax { offset: self.offset, expected }
    }

    fn take(&mut self, symbol: char) -> bool {
        let found = self.rest().starts_with(symbol);
        self.offset += if found { symbol.len_utf8() } else { 0 };
        found
    }

    fn need(&mut self, symbol: char, expected: &'static str) -> Result<(), TypeError> {
        if self.take(symbol) { Ok(()) } else { Err(self.expected(expected)) }
    }

    /// The next word in upper case. Empty if there is none.
    fn peek_word(&mut self) -> String {
        let rest = self.rest();
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
        rest.get(..end).unwrap_or_default().to_ascii_uppercase()
    }

    fn word(&mut self) -> String {
        let word = self.peek_word();
        self.offset += word.len();
        word
    }

    fn take_word(&mut self, word: &str) -> bool {
        let found = self.peek_word() == word;
        self.offset += if found { word.len() } else { 0 };
        found
    }

    fn number(&mut self) -> Result<u32, TypeError> {
        let rest = self.rest();
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let number = rest.get(..end).and_then(|digits| digits.parse().ok()).ok_or(self.expected("a number"))?;
        self.offset += end;
        Ok(number)
    }

    /// Numbers in parentheses, if there are any: `(18, 3)`.
    fn modifiers(&mut self) -> Result<Vec<u32>, TypeError> {
        let mut numbers = Vec::new();
        if self.take('(') {
            numbers.push(self.number()?);
            while self.take(',') {
                numbers.push(self.number()?);
            }
            self.need(')', "',' or ')'")?;
        }
        Ok(numbers)
    }

    /// A type with its list brackets, at nesting depth `depth`.
    fn kind(&mut self, depth: usize) -> Result<ColumnType, TypeError> {
        if depth > MAX_NESTING {
            return Err(TypeError::TooDeep);
        }
        let mut kind = self.scalar_or_struct(depth)?;
        let mut nesting = depth + nesting_of(&kind);
        loop {
            let mut length = None;
            if self.take('[') {
                if !self.take(']') {
                    length = Some(self.number()?);
                    self.need(']', "']'")?;
                }
            } else if !self.take_word("ARRAY") {
                return Ok(kind);
            }
            nesting += 1;
            if nesting > MAX_NESTING {
                return Err(TypeError::TooDeep);
            }
            kind = match length {
                None => ColumnType::List(Box::new(kind)),
                Some(length) if (1..=MAX_ARRAY_VALUES).contains(&length.saturating_mul(fixed_values(&kind))) => {
                    ColumnType::Array(Box::new(kind), length)
                }
                Some(_) => return Err(TypeError::ArrayLength),
            };
        }
    }

    fn scalar_or_struct(&mut self, depth: usize) -> Result<ColumnType, TypeError> {
        let word = self.word();
        Ok(match word.as_str() {
            "" => return Err(self.expected("a type's name")),
            "BOOLEAN" | "BOOL" | "LOGICAL" => ColumnType::Boolean,
            "TINYINT" | "INT1" => ColumnType::TinyInt,
            "SMALLINT" | "INT2" | "INT16" | "SHORT" => ColumnType::SmallInt,
            "INTEGER" | "INT" | "INT4" | "INT32" | "INTEGRAL" | "SIGNED" => ColumnType::Integer,
            "BIGINT" | "INT8" | "INT64" | "LONG" | "OID" => ColumnType::BigInt,
            "HUGEINT" | "INT128" => ColumnType::HugeInt,
            "UTINYINT" | "UINT8" => ColumnType::UTinyInt,
            "USMALLINT" | "UINT16" => ColumnType::USmallInt,
            "UINTEGER" | "UINT32" => ColumnType::UInteger,
            "UBIGINT" | "UINT64" => ColumnType::UBigInt,
            "REAL" | "FLOAT4" => ColumnType::Float,
            "FLOAT" => match self.modifiers()?.as_slice() {
                [] | [1..=24] => ColumnType::Float,
                [25..=53] => ColumnType::Double,
                _ => return Err(self.expected("a precision from 1 to 53")),
            },
            "DOUBLE" => {
                self.take_word("PRECISION");
                ColumnType::Double
            }
            "FLOAT8" => ColumnType::Double,
            "DECIMAL" | "NUMERIC" | "DEC" => decimal(&self.modifiers()?)?,
            "VARCHAR" | "TEXT" | "STRING" | "CHAR" | "NCHAR" | "BPCHAR" | "NVARCHAR" => {
                // DuckDB accepts a length and ignores it.
                self.modifiers()?;
                ColumnType::Varchar
            }
            "BLOB" | "BYTEA" | "BINARY" | "VARBINARY" => ColumnType::Blob,
            "DATE" => ColumnType::Date,
            "TIME" if self.with_time_zone()? => return Err(refused("TIMETZ")),
            "TIME" => ColumnType::Time,
            "DATETIME" | "TIMESTAMP_US" | "TIMESTAMP_S" | "TIMESTAMP_MS" => ColumnType::Timestamp,
            "TIMESTAMP" => match (self.modifiers()?.iter().any(|digits| *digits > 6), self.with_time_zone()?) {
                (false, false) => ColumnType::Timestamp,
                (false, true) => ColumnType::TimestampTz,
                (true, false) => ColumnType::TimestampNs,
                (true, true) => return Err(refused("TIMESTAMPTZ_NS")),
            },
            "TIMESTAMPTZ" => ColumnType::TimestampTz,
            "TIMESTAMP_NS" => ColumnType::TimestampNs,
            "JSON" => ColumnType::Json,
            "ENUM" => self.labels()?,
            "MAP" => self.map(depth)?,
            "INTERVAL" => ColumnType::Interval,
            "UUID" | "GUID" => ColumnType::Uuid,
            "STRUCT" | "ROW" => self.fields(depth)?,
            other => return Err(refused(other)),
        })
    }

    fn with_time_zone(&mut self) -> Result<bool, TypeError> {
        let zoned = self.take_word("WITH");
        if !zoned && !self.take_word("WITHOUT") {
            return Ok(false);
        }
        if !(self.take_word("TIME") && self.take_word("ZONE")) {
            return Err(self.expected("TIME ZONE"));
        }
        Ok(zoned)
    }

    fn labels(&mut self) -> Result<ColumnType, TypeError> {
        self.need('(', "'('")?;
        let (mut labels, mut seen) = (Vec::new(), BTreeSet::new());
        loop {
            let label = self.quoted('\'').filter(|label| !label.contains('\0')).ok_or(self.expected("a label"))?;
            if !seen.insert(label.clone()) {
                return Err(TypeError::DuplicateLabel(label));
            }
            labels.push(label);
            if !self.take(',') {
                self.need(')', "',' or ')'")?;
                return Ok(ColumnType::Enum(labels));
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<ColumnType, TypeError> {
        self.need('(', "'('")?;
        // In Arrow, a map is a list of structs.
        let key = self.kind(depth + 2)?;
        self.need(',', "','")?;
        let value = self.kind(depth + 2)?;
        self.need(')', "')'")?;
        // Keys are told apart by their bytes, but 0.0 equals -0.0, and a day equals 24 hours.
        if key.contains(&|kind| {
            matches!(kind, ColumnType::Float | ColumnType::Double | ColumnType::Interval | ColumnType::Map(..))
        }) {
            return Err(unsupported(
                &format!("a MAP with keys of {key}"),
                "use DECIMAL keys, or STRUCT(key K, value V)[]",
            ));
        }
        Ok(ColumnType::Map(Box::new(key), Box::new(value)))
    }

    fn fields(&mut self, depth: usize) -> Result<ColumnType, TypeError> {
        if !self.take('(') {
            return Err(unsupported("a STRUCT without fields", "give it fields, or use VARCHAR"));
        }
        let mut fields: Vec<(String, ColumnType)> = Vec::new();
        let mut names = BTreeSet::new();
        loop {
            let name = self.name()?;
            if !names.insert(name.to_ascii_lowercase()) {
                return Err(TypeError::DuplicateField(name));
            }
            fields.push((name, self.kind(depth + 1)?));
            if !self.take(',') {
                self.need(')', "',' or ')'")?;
                return Ok(ColumnType::Struct(fields));
            }
        }
    }

    /// A field's name, with or without quotes.
    fn name(&mut self) -> Result<String, TypeError> {
        let rest = self.rest();
        let name = if rest.starts_with('"') {
            self.quoted('"')
        } else {
            let end = rest.find(|c: char| c.is_whitespace() || "(),[]\"".contains(c)).unwrap_or(rest.len());
            self.offset += end;
            rest.get(..end).map(str::to_owned)
        };
        name.filter(|name| !name.is_empty()).ok_or(self.expected("a field's name"))
    }

    /// A text between two quotes, in which a quote is written twice.
    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        let mut characters = self.rest().strip_prefix(quote)?.char_indices().peekable();
        while let Some((place, character)) = characters.next() {
            if character == quote && characters.next_if(|(_, next)| *next == quote).is_none() {
                self.offset += place + 2; // both quotes
                return Some(text);
            }
            text.push(character);
        }
        None
    }
}

fn nesting_of(kind: &ColumnType) -> usize {
    let own = if matches!(kind, ColumnType::Map(..)) { 2 } else { 1 };
    kind.children().into_iter().map(|child| own + nesting_of(child)).max().unwrap_or(0)
}

/// The number of values that even a NULL of this type has room for.
fn fixed_values(kind: &ColumnType) -> u32 {
    match kind {
        ColumnType::Array(item, length) => length.saturating_mul(fixed_values(item)),
        ColumnType::Struct(fields) => fields.iter().map(|(_, kind)| fixed_values(kind)).sum(),
        _ => 1,
    }
}

fn decimal(modifiers: &[u32]) -> Result<ColumnType, TypeError> {
    let (precision, scale) = match modifiers {
        [] => (18, 3),
        [precision] => (*precision, 0),
        [precision, scale] => (*precision, *scale),
        _ => return Err(TypeError::Decimal),
    };
    match (u8::try_from(precision), u8::try_from(scale)) {
        (Ok(precision @ 1..=38), Ok(scale)) if scale <= precision => Ok(ColumnType::Decimal { precision, scale }),
        _ => Err(TypeError::Decimal),
    }
}

fn unsupported(name: &str, advice: &'static str) -> TypeError {
    TypeError::Unsupported { name: name.to_owned(), advice }
}

/// The error for a type that is not supported, or that DuckDB does not have either.
fn refused(name: &str) -> TypeError {
    let (name, advice) = match name {
        "TIMESTAMPTZ_NS" => (name, "use TIMESTAMPTZ for microseconds, or store UTC in TIMESTAMP_NS"),
        "TIMETZ" => ("TIME WITH TIME ZONE", "store UTC in TIME"),
        "TIME_NS" => (name, "TIME holds microseconds; keep nanoseconds in a BIGINT"),
        "UHUGEINT" | "UINT128" => ("UHUGEINT", "use HUGEINT or DECIMAL(38,0)"),
        "BIGNUM" | "VARINT" => ("BIGNUM", "use HUGEINT, DECIMAL(38,0) or VARCHAR"),
        "UNION" => (name, "use a STRUCT with one field for each alternative"),
        "VARIANT" => (name, "use JSON, which a query can cast to VARIANT"),
        "BIT" | "BITSTRING" => ("BIT", "use BLOB, BOOLEAN[] or VARCHAR"),
        "GEOMETRY" => (name, "use BLOB that holds WKB, or VARCHAR that holds WKT"),
        "NULL" => (name, "give the column the type of its values"),
        "ARRAY" | "LIST" | "TUPLE" | "TYPE" => (name, "use T[] or STRUCT(name T, …)"),
        _ => return TypeError::Unknown(name.to_owned()),
    };
    unsupported(name, advice)
}
