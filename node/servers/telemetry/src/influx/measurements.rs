//! Lines as rows, in a table for each measurement.
//!
//! A body is parsed twice: for the columns that it needs, and once the tables have them, for the rows. So the catalog
//! decides between senders that disagree about a type, and a retry rejects the same lines.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};

use jiff::Timestamp;
use raftduck_control::upload::SENDER_TABLES;
use raftduck_control::{Code, Problem, Session};
use raftduck_model::table::point::{FIELD_COMMENT, NANOS_COLUMN, TAG_COMMENT, TIME_COLUMN};
use raftduck_model::table_options::EVOLVE_OPTION;
use raftduck_model::{Column, ColumnType, Table, limits};

use super::line::{Line, lines};
use crate::batch::{Batch, Budget};
use crate::rows::Value;
use crate::status::is_transient;
use crate::tables::is_builtin;

/// The memory for a column's definitions and its empty builder.
const COLUMN_BYTES: usize = 4 << 10;

/// By their names in lower case.
pub(super) struct Measurements(HashMap<String, Measurement>);

struct Measurement {
    /// The columns that the body uses, after the time.
    table: Table,
    /// By their names in lower case.
    positions: HashMap<String, usize>,
    /// Why it has no table.
    refusal: Option<Problem>,
    /// Some line's time is not a whole microsecond.
    has_nanos: bool,
    /// The position of the column for the nanoseconds within a microsecond.
    nanos_position: Option<usize>,
    /// Whether points with the same time and tags are merged.
    merges: bool,
}

impl Measurements {
    pub(super) fn survey(body: &[u8], unit_nanos: i64, budget: &mut Budget) -> Result<Self, Problem> {
        let mut all = HashMap::new();
        for line in lines(body, unit_nanos).filter_map(|(_, line)| line.ok()) {
            let name = lower_case(&line.measurement);
            if !all.contains_key(&*name) && all.len() < SENDER_TABLES {
                all.insert(name.to_string(), Measurement::new(&line.measurement));
            }
            if let Some(measurement) = all.get_mut(&*name) {
                measurement.add_columns(&line, budget)?;
            }
        }
        Ok(Self(all))
    }

    /// Creates tables and adds columns, as far as the sender may.
    pub(super) async fn prepare_tables(&mut self, session: &Session) -> Result<(), Problem> {
        for measurement in self.0.values_mut().filter(|measurement| measurement.refusal.is_none()) {
            match measurement.prepare_table(session).await {
                Ok(()) => {}
                // Telegraf keeps a batch until its token is corrected.
                Err(problem)
                    if is_transient(&problem) || matches!(problem.code(), Code::Unauthorized | Code::Forbidden) =>
                {
                    return Err(problem);
                }
                Err(problem) => measurement.refusal = Some(problem),
            }
        }
        Ok(())
    }

    pub(super) fn push(&self, body: &[u8], unit_nanos: i64, batch: &mut Batch) -> Result<(), Problem> {
        let (now, mut row) = (arrival_time(), Vec::new());
        for (offset, line) in lines(body, unit_nanos) {
            let has_time = line.as_ref().is_ok_and(|line| line.nanos.is_some());
            match line.map_err(String::from).and_then(|line| self.fill(&mut row, line, now)) {
                Ok(table) => {
                    batch.push(table, &row)?;
                    if !has_time {
                        batch.used_clock(table);
                    }
                }
                Err(reason) => {
                    let number = || 1 + body.iter().take(offset).filter(|byte| **byte == b'\n').count();
                    batch.rejected.add(1, std::fmt::from_fn(|out| write!(out, "line {}: {reason}", number())));
                }
            }
        }
        for measurement in self.0.values() {
            if let Some(rows) = batch.tables.get_mut(&measurement.table.name) {
                rows.merges = measurement.merges;
            }
        }
        Ok(())
    }

    /// Makes `row` that of the line, and returns its table.
    fn fill<'a>(&self, row: &mut Vec<Value<'a>>, line: Line<'a>, now: i128) -> Result<&Table, String> {
        let measurement = self.0.get(&*lower_case(&line.measurement));
        let Measurement { table, positions, refusal, nanos_position, .. } =
            measurement.ok_or_else(|| format!("the body has more than {SENDER_TABLES} measurements"))?;
        if let Some(refusal) = refusal {
            return Err(refusal.to_string());
        }
        row.clear();
        let time = line.nanos.unwrap_or(now);
        row.push(Value::Time(time));
        row.resize(table.columns.len(), Value::Null);
        if let Some((cell, column)) = nanos_position.and_then(|at| row.get_mut(at).zip(table.columns.get(at))) {
            // The rows from before the column was added have NULL for 0.
            let nanos = Some(time.rem_euclid(1_000) as i64).filter(|nanos| *nanos > 0 || !column.nullable);
            *cell = nanos.map_or(Value::Null, Value::Int);
        }
        for (key, value) in line.values {
            let place = positions.get(&*lower_case(&key)).and_then(|at| row.get_mut(*at).zip(table.columns.get(*at)));
            let (cell, column) = place.ok_or_else(|| {
                format!("table {:?} has no column {key:?}, and is full or lacks the option {EVOLVE_OPTION}", table.name)
            })?;
            if *cell != Value::Null {
                return Err(format!("{key:?} is there twice; tags and fields share their names, which ignore case"));
            }
            let sent = type_of(&value);
            *cell = convert(value, &column.kind).ok_or_else(|| {
                format!("field type conflict: {key:?} of {:?} takes {}, not this {sent}", table.name, column.kind)
            })?;
        }
        Ok(table)
    }
}

impl Measurement {
    fn new(name: &str) -> Self {
        let table = Table {
            name: name.to_owned(),
            columns: vec![Column::new(TIME_COLUMN, ColumnType::Timestamp)],
            options: [(EVOLVE_OPTION.to_owned(), true.to_string())].into(),
            ..Table::default()
        };
        let reserved = || Problem::new(Code::BadTable, format!("the table {name:?} is for another protocol"));
        let refusal = is_builtin(name).then(reserved);
        Self { table, positions: HashMap::new(), refusal, has_nanos: false, nanos_position: None, merges: false }
    }

    fn add_columns(&mut self, line: &Line<'_>, budget: &mut Budget) -> Result<(), Problem> {
        self.has_nanos |= line.nanos.is_some_and(|nanos| nanos % 1_000 != 0);
        for (place, (key, value)) in line.values.iter().enumerate() {
            let (name, count, is_tag) = (lower_case(key), self.table.columns.len(), place < line.tag_count);
            match self.positions.get(&*name).and_then(|position| self.table.columns.get_mut(*position)) {
                Some(Column { kind: kind @ (ColumnType::BigInt | ColumnType::UBigInt), .. })
                    if matches!(value, Value::Float(_)) =>
                {
                    *kind = ColumnType::Double;
                }
                Some(Column { comment: Some(role), .. }) if is_tag && role != TAG_COMMENT => {
                    TAG_COMMENT.clone_into(role)
                }
                None if count < limits::COLUMNS => {
                    budget.take(COLUMN_BYTES)?;
                    self.positions.insert(name.into_owned(), count);
                    let role = if is_tag { TAG_COMMENT } else { FIELD_COMMENT };
                    let comment = matches!(value, Value::Text(_)).then(|| role.to_owned());
                    self.table.columns.push(Column { comment, ..Column::new(&**key, type_of(value)) });
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn prepare_table(&mut self, session: &Session) -> Result<(), Problem> {
        let mut stored = session.sender_table(&self.table).await?;
        let time = stored.column(TIME_COLUMN).map(|(position, column)| (position, column.kind.clone()));
        let has_micros = matches!(time, Some((_, ColumnType::Timestamp | ColumnType::TimestampTz)));
        let is_nanos = |column: &Column| column.name.eq_ignore_ascii_case(NANOS_COLUMN) && column.kind.is_integer();
        if has_micros && self.has_nanos && stored.primary_key.is_empty() {
            let mut wanted = self.table.clone();
            wanted.columns.push(Column::new(NANOS_COLUMN, ColumnType::SmallInt));
            stored = session.sender_table(&wanted).await?;
        }
        self.conform_to(&stored);
        if let Some(column) = stored.columns.iter().find(|column| has_micros && is_nanos(column)) {
            self.nanos_position = Some(self.table.columns.len());
            let sent = Column::new(NANOS_COLUMN, ColumnType::BigInt);
            self.table.columns.push(Column { nullable: column.nullable, ..sent });
        }
        self.merges = match time {
            // A key without the time asks for the latest point alone.
            Some((position, _)) if !stored.primary_key.is_empty() => stored.primary_key_positions().contains(&position),
            Some((_, ColumnType::TimestampNs)) => true,
            // Points that the table cannot tell apart are all kept.
            _ => has_micros && (!self.has_nanos || self.nanos_position.is_some()),
        };
        Ok(())
    }

    /// Keeps the columns that the table has, in the types from which the core converts to its own.
    fn conform_to(&mut self, stored: &Table) {
        use ColumnType::*;
        self.table.columns.retain_mut(|column| {
            if column.name == TIME_COLUMN {
                return true;
            }
            let Some((_, stored)) = stored.column(&column.name) else { return false };
            column.kind = match stored.kind {
                Boolean => Boolean,
                TinyInt | SmallInt | Integer | BigInt | HugeInt => BigInt,
                UTinyInt | USmallInt | UInteger | UBigInt => UBigInt,
                Float | Double | Decimal { .. } => Double,
                _ => Varchar,
            };
            // A line that sends a tag for a column of numbers is rejected.
            column.comment.take_if(|_| column.kind != Varchar);
            true
        });
        self.positions = self.table.columns.iter().map(|column| column.name.to_ascii_lowercase()).zip(0..).collect();
    }
}

/// The time of a request's lines without one. No two requests get the same, or their points would be merged.
fn arrival_time() -> i128 {
    static LAST: AtomicI64 = AtomicI64::new(0);
    LAST.fetch_max(Timestamp::now().as_microsecond(), Ordering::Relaxed);
    i128::from(LAST.fetch_add(1, Ordering::Relaxed)) * 1_000
}

fn lower_case(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) { name.to_ascii_lowercase().into() } else { name.into() }
}

fn type_of(value: &Value<'_>) -> ColumnType {
    match value {
        Value::Bool(_) => ColumnType::Boolean,
        Value::Int(_) => ColumnType::BigInt,
        Value::UInt(_) => ColumnType::UBigInt,
        Value::Float(_) => ColumnType::Double,
        _ => ColumnType::Varchar,
    }
}

/// An integer fits any column of numbers that holds it exactly.
fn convert<'a>(value: Value<'a>, kind: &ColumnType) -> Option<Value<'a>> {
    let integer = match value {
        Value::Int(integer) => i128::from(integer),
        Value::UInt(integer) => i128::from(integer),
        value => return (type_of(&value) == *kind).then_some(value),
    };
    match kind {
        ColumnType::BigInt => integer.try_into().ok().map(Value::Int),
        ColumnType::UBigInt => integer.try_into().ok().map(Value::UInt),
        ColumnType::Double => Some(integer as f64).filter(|float| *float as i128 == integer).map(Value::Float),
        _ => None,
    }
}
