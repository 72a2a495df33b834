//! Prepares a SELECT so that Arrow can represent its result without loss.
//!
//! DuckDB has types that Arrow lacks. It exports BIT and BIGNUM as their internal bytes, drops the offset of TIME WITH
//! TIME ZONE, and wraps values that do not fit, such as UHUGEINT beyond 127 bits. So DuckDB casts every type that is
//! not known to survive the export, at any depth, to its own text. This is right for types of later releases too. Each
//! field's metadata has the column's type under [`TYPE_KEY`].

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{Field, Schema, SchemaRef};
use duckdb::core::{LogicalTypeHandle, LogicalTypeId};
use duckdb::{CachedStatement, Connection};
use raftduck_model::ident::quote;

use crate::error::QueryError;
use crate::sql;
use raftduck_rows::arrow_schema::TYPE_KEY;

/// The longest statement that a connection keeps prepared, in bytes. What DuckDB parsed takes about ten times as much.
pub const MAX_CACHED_SQL_BYTES: usize = 8 << 10;

/// From this number of hours on, an INTERVAL's time does not fit into Arrow's nanoseconds.
const INTERVAL_HOURS: u32 = 2_562_047;
/// Matches [`INTERVAL_HOURS`] or more in the text of a value that contains an INTERVAL. Minutes and seconds must follow
/// the hours, and no colon after them: other texts in the value may have numbers before a colon too.
const INTERVAL_TEXT: &str = "([0-9]{8}|[3-9][0-9]{6}|2[6-9][0-9]{5}|25[7-9][0-9]{4}|256[3-9][0-9]{3}|\
                             2562[1-9][0-9]{2}|25620[5-9][0-9]|256204[7-9]):[0-9]{2}:[0-9]{2}([^0-9:]|$)";

/// A statement that is ready to run. Its connection caches it for the next time, unless it is discarded.
pub struct Prepared<'a> {
    pub statement: CachedStatement<'a>,
    /// The SQL types of its columns, as DuckDB writes them.
    pub kinds: Vec<String>,
}

/// The schema of a result: Arrow's, with the columns' SQL types in the metadata.
pub fn schema(schema: &Schema, kinds: &[String]) -> SchemaRef {
    let fields = schema.fields().iter().zip(kinds).map(|(field, kind)| {
        let mut metadata = field.metadata().clone();
        metadata.insert(TYPE_KEY.to_owned(), kind.clone());
        Field::clone(field).with_metadata(metadata)
    });
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

pub fn prepare<'a>(connection: &'a Connection, sql: &str) -> Result<Prepared<'a>, duckdb::Error> {
    prepare_with(connection, sql, conversion)
}

/// Does the same for a SELECT of stored values. Their intervals fit into Arrow, and the check, which refuses a few that
/// do, is left out.
pub fn prepare_stored<'a>(connection: &'a Connection, sql: &str) -> Result<Prepared<'a>, duckdb::Error> {
    prepare_with(connection, sql, |kind| Conversion { interval: Interval::Nowhere, ..conversion(kind) })
}

fn prepare_with<'a>(
    connection: &'a Connection,
    sql: &str,
    conversion: fn(&LogicalTypeHandle) -> Conversion,
) -> Result<Prepared<'a>, duckdb::Error> {
    let statement = connection.prepare_cached(sql)?;
    let columns: Vec<Conversion> =
        (0..statement.column_count()).map(|place| conversion(&statement.column_logical_type(place))).collect();
    if columns.iter().all(Conversion::is_plain) {
        return Ok(Prepared { statement, kinds: columns.into_iter().map(|column| column.kind).collect() });
    }
    statement.discard();

    let mut described = connection.prepare(&format!("DESCRIBE {sql}"))?;
    let rows = described.query_map([], |row| Ok((row.get::<_, String>(0)?, row.get::<_, String>(1)?)))?;
    let (names, kinds): (Vec<String>, Vec<String>) = rows.collect::<Result<Vec<_>, _>>()?.into_iter().unzip();
    let item = |(place, (column, name)): (usize, (&Conversion, &String))| {
        format!("{} AS {}", column.expression(&format!("c{place}")), sql::quoted(name))
    };
    let items: Vec<String> = columns.iter().zip(&names).enumerate().map(item).collect();
    let places: Vec<String> = (0..items.len()).map(|place| format!("c{place}")).collect();
    let sql = format!("SELECT {} FROM ({sql}\n) AS answer({})", items.join(", "), places.join(", "));
    Ok(Prepared { statement: connection.prepare_cached(&sql)?, kinds })
}

/// Runs a SELECT, and returns its whole result.
pub(crate) fn answer(connection: &Connection, sql: &str) -> Result<RecordBatch, QueryError> {
    let mut prepared = prepare(connection, sql)?;
    let batches = prepared.statement.stream_arrow([])?;
    let schema = schema(&batches.get_schema(), &prepared.kinds);
    let batches = batches.collect::<Result<Vec<_>, _>>()?;
    concat_batches(&schema, &batches).map_err(|error| QueryError::Store(error.to_string()))
}

/// How values of a type are converted before they are exported to Arrow.
struct Conversion {
    /// The SQL type of the exported values.
    kind: String,
    /// Whether DuckDB has to cast the values to `kind`.
    cast: bool,
    /// Whether the original type has another name, which only DuckDB knows.
    renamed: bool,
    interval: Interval,
}

/// Where a value may have an INTERVAL whose time does not fit into Arrow's nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Interval {
    Nowhere,
    Itself,
    /// Parts of the value are INTERVALs.
    Within,
}

impl Conversion {
    fn plain(kind: impl Into<String>) -> Self {
        Self { kind: kind.into(), cast: false, renamed: false, interval: Interval::Nowhere }
    }

    fn cast(kind: &str) -> Self {
        Self { cast: true, ..Self::plain(kind) }
    }

    fn of(kind: String, parts: &[Self]) -> Self {
        let any_interval = parts.iter().any(|part| part.interval != Interval::Nowhere);
        Self {
            kind,
            cast: parts.iter().any(|part| part.cast),
            renamed: parts.iter().any(|part| part.renamed),
            interval: if any_interval { Interval::Within } else { Interval::Nowhere },
        }
    }

    fn is_plain(&self) -> bool {
        !self.cast && !self.renamed && self.interval == Interval::Nowhere
    }

    /// The expression that the statement selects for a column.
    fn expression(&self, column: &str) -> String {
        let value = if self.cast { format!("CAST({column} AS {})", self.kind) } else { column.to_owned() };
        let beyond = match self.interval {
            Interval::Nowhere => return value,
            Interval::Itself => format!("abs(date_part('hour', {column})) >= {INTERVAL_HOURS}"),
            Interval::Within => format!("regexp_matches(CAST({column} AS VARCHAR), '{INTERVAL_TEXT}')"),
        };
        format!(
            "CASE WHEN {beyond} THEN error('an INTERVAL of {INTERVAL_HOURS} hours or more cannot be sent: cast it to \
             VARCHAR') ELSE {value} END"
        )
    }
}

fn conversion(kind: &LogicalTypeHandle) -> Conversion {
    use LogicalTypeId as Id;
    let name = match kind.id() {
        Id::Boolean => "BOOLEAN",
        Id::Tinyint => "TINYINT",
        Id::Smallint => "SMALLINT",
        Id::Integer => "INTEGER",
        Id::Bigint => "BIGINT",
        Id::Hugeint => "HUGEINT",
        Id::UTinyint => "UTINYINT",
        Id::USmallint => "USMALLINT",
        Id::UInteger => "UINTEGER",
        Id::UBigint => "UBIGINT",
        Id::Float => "FLOAT",
        Id::Double => "DOUBLE",
        Id::Decimal => return Conversion::plain(format!("DECIMAL({},{})", kind.decimal_width(), kind.decimal_scale())),
        // JSON is a VARCHAR with a name of its own.
        Id::Varchar => return Conversion::plain(kind.get_alias().unwrap_or_else(|| "VARCHAR".to_owned())),
        Id::Blob => "BLOB",
        Id::Date => "DATE",
        Id::Time => "TIME",
        Id::Timestamp => "TIMESTAMP",
        Id::TimestampNs => "TIMESTAMP_NS",
        Id::TimestampTZ => "TIMESTAMP WITH TIME ZONE",
        // Their infinity does not fit into microseconds.
        Id::TimestampS | Id::TimestampMs => return Conversion::cast("TIMESTAMP"),
        Id::Interval => return Conversion { interval: Interval::Itself, ..Conversion::plain("INTERVAL") },
        Id::Uuid => "UUID",
        Id::SqlNull => "\"NULL\"",
        Id::List => {
            let item = conversion(&kind.child(0));
            return Conversion::of(format!("{}[]", item.kind), &[item]);
        }
        // An ARRAY remains one, unless its items have to be cast: then it becomes a list.
        Id::Array => {
            let item = conversion(&kind.child(0));
            return Conversion { renamed: true, ..Conversion::of(format!("{}[]", item.kind), &[item]) };
        }
        Id::Map => {
            let (key, value) = (conversion(&kind.child(0)), conversion(&kind.child(1)));
            return Conversion::of(format!("MAP({}, {})", key.kind, value.kind), &[key, value]);
        }
        Id::Struct => return structure(kind),
        _ => return Conversion::cast("VARCHAR"),
    };
    Conversion::plain(name)
}

/// A STRUCT becomes text if it has no fields or if they have no names.
fn structure(kind: &LogicalTypeHandle) -> Conversion {
    let names: Vec<String> = (0..kind.num_children()).map(|place| kind.child_name(place)).collect();
    if names.is_empty() || names.iter().any(String::is_empty) {
        return Conversion::cast("VARCHAR");
    }
    let fields: Vec<Conversion> = (0..names.len()).map(|place| conversion(&kind.child(place))).collect();
    let text: Vec<String> =
        names.iter().zip(&fields).map(|(name, field)| format!("{} {}", quote(name), field.kind)).collect();
    Conversion::of(format!("STRUCT({})", text.join(", ")), &fields)
}

#[cfg(test)]
mod tests;
