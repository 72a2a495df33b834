//! Default values of columns. They are checked to be constants before they are inserted into our own statements.

use arrow::array::ArrayRef;
use duckdb::Connection;
use raftduck_model::ColumnType;
use raftduck_model::ident::quote;
use serde_json::Value;

use crate::arrow_result;
use crate::fault::Fault;
use raftduck_rows::values;

/// Why a default is not a constant that has the same value on every replica.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LiteralError {
    #[error("{0}")]
    Syntax(String),
    #[error("{0:?} is not a constant: write the value itself, or leave the default out")]
    NotConstant(String),
    #[error("{0}")]
    Value(Fault),
}

impl From<LiteralError> for Fault {
    /// A failure of the store itself remains one, since other stores can read the literal.
    fn from(error: LiteralError) -> Self {
        match error {
            LiteralError::Value(fault) => fault,
            error => Self::Statement(error.to_string()),
        }
    }
}

impl From<duckdb::Error> for LiteralError {
    fn from(error: duckdb::Error) -> Self {
        Self::Value(error.into())
    }
}

/// DuckDB's syntax tree of `text`, which must be one constant expression: a literal, perhaps signed or cast, or a list
/// or struct of these.
pub(super) fn constant(connection: &Connection, text: &str) -> Result<Value, LiteralError> {
    let select = format!("SELECT ({text}\n)");
    let tree: String = connection.query_row("SELECT json_serialize_sql(?)", [select], |row| row.get(0))?;
    let tree: Value = serde_json::from_str(&tree).unwrap_or_default();
    if tree["error"] == Value::Bool(true) {
        return Err(LiteralError::Syntax(tree["error_message"].as_str().unwrap_or_default().to_owned()));
    }
    let not_constant = || LiteralError::NotConstant(text.to_owned());
    let [statement] = tree["statements"].as_array().map(Vec::as_slice).unwrap_or_default() else {
        return Err(not_constant());
    };
    let node = &statement["node"];
    let plain = node["type"] == "SELECT_NODE"
        && node["from_table"]["type"] == "EMPTY"
        && node["where_clause"].is_null()
        && is_empty(&node["modifiers"])
        && is_empty(&node["cte_map"]["map"]);
    match node["select_list"].as_array().map(Vec::as_slice) {
        Some([expression]) if plain && is_constant(expression) => Ok(expression.clone()),
        _ => Err(not_constant()),
    }
}

/// The texts that the constant itself casts to TIMESTAMP, as `TIMESTAMP '…'` does.
fn timestamp_texts(expression: &Value) -> Vec<&str> {
    match expression["class"].as_str() {
        Some("CAST") => {
            let kind = expression["type_expr"]["type_name"].as_str().unwrap_or_default().to_ascii_uppercase();
            let text = expression["child"]["literal"]["text"].as_str();
            let own = text.filter(|_| matches!(kind.as_str(), "TIMESTAMP" | "DATETIME"));
            own.into_iter().chain(timestamp_texts(&expression["child"])).collect()
        }
        Some("FUNCTION") => arguments(expression).flat_map(timestamp_texts).collect(),
        _ => Vec::new(),
    }
}

fn is_empty(list: &Value) -> bool {
    list.as_array().is_none_or(Vec::is_empty)
}

fn is_constant(expression: &Value) -> bool {
    match expression["class"].as_str() {
        Some("CONSTANT") => true,
        Some("CAST") => is_constant(&expression["child"]),
        Some("FUNCTION") => {
            matches!(expression["function_name"].as_str(), Some("-" | "+" | "list_value" | "struct_pack" | "row"))
                && arguments(expression).all(is_constant)
        }
        _ => false,
    }
}

fn arguments(function: &Value) -> impl Iterator<Item = &Value> {
    function["arguments"].as_array().into_iter().flatten().map(|argument| &argument["expression"])
}

/// SQL that casts a value to a column's type. Text with an offset is converted to UTC, as it is in rows; DuckDB's own
/// cast to TIMESTAMP drops the offset.
pub fn cast_sql(value: &str, kind: &ColumnType) -> String {
    let (kind, zoned) = (kind.to_string(), with_time_zone(kind));
    if zoned == kind { format!("CAST({value} AS {kind})") } else { format!("CAST(CAST({value} AS {zoned}) AS {kind})") }
}

fn with_time_zone(kind: &ColumnType) -> String {
    match kind {
        ColumnType::Timestamp => "TIMESTAMP WITH TIME ZONE".to_owned(),
        ColumnType::TimestampNs => "TIMESTAMPTZ_NS".to_owned(),
        ColumnType::Array(item, length) => format!("{}[{length}]", with_time_zone(item)),
        ColumnType::Map(key, value) => format!("MAP({}, {})", with_time_zone(key), with_time_zone(value)),
        ColumnType::List(item) => format!("{}[]", with_time_zone(item)),
        ColumnType::Struct(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|(name, kind)| format!("{} {}", quote(name), with_time_zone(kind))).collect();
            format!("STRUCT({})", fields.join(", "))
        }
        kind => kind.to_string(),
    }
}

/// Refuses a literal that would mean one time as a default and another in the rows of a request.
pub(crate) fn check_offset(connection: &Connection, text: &str, kind: &ColumnType) -> Result<(), LiteralError> {
    let constant = constant(connection, text)?;
    let own = timestamp_texts(&constant)
        .into_iter()
        .map(|text| (format!("'{}'", text.replace('\'', "''")), &ColumnType::Timestamp));
    for (value, kind) in own.chain([(format!("({text}\n)"), kind)]) {
        let sql = format!("SELECT CAST({value} AS {kind}) IS DISTINCT FROM {}", cast_sql(&value, kind));
        if connection.query_row(&sql, [], |row| row.get::<_, bool>(0))? {
            return Err(LiteralError::Syntax("it has an offset: write it in UTC".to_owned()));
        }
    }
    Ok(())
}

/// Refuses a literal that cannot be exported to Arrow, such as an INTERVAL of 3,000,000 hours: rows with it could not
/// be read.
pub(crate) fn check_exportable(connection: &Connection, text: &str, kind: &ColumnType) -> Result<(), LiteralError> {
    let mut prepared = arrow_result::prepare(connection, &format!("SELECT CAST(({text}\n) AS {kind}) AS v"))?;
    let mut answer = prepared.statement.stream_arrow([])?;
    // The result must be read to its end, or the connection accepts no other statement.
    Ok(answer.try_for_each(|batch| batch.map(drop))?)
}

/// The value of a literal as an array of one row, of the column's type.
pub fn value(connection: &Connection, text: &str, kind: &ColumnType) -> Result<ArrayRef, LiteralError> {
    constant(connection, text)?;
    let mut statement = connection.prepare(&format!("SELECT CAST(({text}\n) AS {kind}) AS v"))?;
    let batch = statement.stream_arrow([])?.next();
    let column = batch.transpose()?.and_then(|batch| batch.columns().first().cloned());
    let column = column.ok_or_else(|| LiteralError::NotConstant(text.to_owned()))?;
    let value =
        raftduck_rows::arrow_schema::conform(&column, kind).map_err(|error| LiteralError::Syntax(error.to_string()))?;
    match values::first_invalid(&raftduck_rows::arrow_schema::field("", kind), &value, None) {
        None => Ok(value),
        Some((_, what)) => Err(LiteralError::Syntax(format!("{text}: {what}"))),
    }
}
