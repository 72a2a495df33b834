//! What a request has been decoded to: rows by table, what was rejected, and the memory for it.

use std::collections::BTreeMap;
use std::fmt::Display;

use raftduck_control::Problem;
use raftduck_control::caller::Reservation;
use raftduck_formats::MESSAGE_BYTES;
use raftduck_model::{ByteSize, Table};

use crate::rows::{Rows, Value};

/// Rows are in memory as they were built, as a stream for the core, and split by partition.
const ROW_COPIES: usize = 3;

/// A request's share of the gateway's memory for bodies.
pub(crate) struct Budget {
    pub reservation: Reservation,
    used: usize,
    /// The limit of the request's token.
    limit: Option<ByteSize>,
}

impl Budget {
    pub(crate) fn new(reservation: Reservation, limit: Option<ByteSize>) -> Self {
        Self { used: reservation.bytes(), reservation, limit }
    }

    #[cfg(test)]
    pub(crate) fn of(bytes: usize) -> Self {
        use raftduck_control::caller::{Bodies, Caller};
        Self::new(Bodies::new(bytes).reserve_none(Caller::Anonymous).unwrap(), None)
    }

    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), Problem> {
        self.used = self.used.saturating_add(bytes);
        if let Some(ByteSize(limit)) = self.limit.filter(|limit| self.used as u64 > limit.0) {
            return Err(Problem::too_large(limit as usize, "the request, with its decoded rows,")
                .hint("that is the memory limit of its token: send or ask for less at once"));
        }
        self.reservation.grow_to(self.used)
    }
}

/// The samples, lines, records or spans that can never be stored.
#[derive(Default)]
pub(crate) struct Rejected {
    pub count: usize,
    first_reason: String,
}

impl Rejected {
    pub(crate) fn add(&mut self, count: usize, reason: impl Display) {
        if self.count == 0 {
            self.first_reason = reason.to_string();
        }
        self.count += count;
    }

    /// Telegraf knows by the words "partial write" that it must not send the batch again.
    pub(crate) fn message(&self) -> Option<String> {
        let Self { count, first_reason } = self;
        (*count > 0)
            .then(|| format!("partial write: {count} rejected, any others stored; the first: {first_reason:.1000}"))
    }
}

pub(crate) struct Batch {
    pub tables: BTreeMap<String, Rows>,
    pub rejected: Rejected,
    pub budget: Budget,
    rows_bytes: usize,
}

impl Batch {
    pub(crate) fn new(budget: Budget) -> Self {
        Self { tables: BTreeMap::new(), rejected: Rejected::default(), budget, rows_bytes: 0 }
    }

    /// Adds a row with a value for each of the table's columns.
    pub(crate) fn push(&mut self, table: &Table, row: &[Value<'_>]) -> Result<(), Problem> {
        let bytes: usize = row.iter().map(Value::size).sum();
        self.rows_bytes += bytes;
        if self.rows_bytes > MESSAGE_BYTES {
            return Err(Problem::too_large(MESSAGE_BYTES, "the body, as rows,"));
        }
        self.budget.take(ROW_COPIES * bytes)?;
        let pushed = match self.tables.get_mut(&table.name) {
            Some(rows) => rows.push(row),
            None => self.tables.entry(table.name.clone()).or_insert(Rows::new(table.clone())).push(row),
        };
        pushed.map_err(|error| Problem::internal(&error))
    }

    /// Notes that a row of the table has got the time of its arrival.
    pub(crate) fn used_clock(&mut self, table: &Table) {
        if let Some(rows) = self.tables.get_mut(&table.name) {
            rows.uses_clock = true;
        }
    }

    /// A table's rows as text.
    #[cfg(test)]
    pub(crate) fn lines(&mut self, table: &str) -> Vec<String> {
        let rows = self.tables.get_mut(table).unwrap().finish(&Table::default()).unwrap();
        let line = |row| {
            let cells = rows.columns().iter().map(|column| arrow::util::display::array_value_to_string(column, row));
            cells.map(Result::unwrap).collect::<Vec<_>>().join("|")
        };
        (0..rows.num_rows()).map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use raftduck_control::Code;

    use super::*;

    #[test]
    fn a_request_takes_no_more_memory_than_its_token_may() {
        let mut budget = Budget::new(Budget::of(8 << 20).reservation, Some(ByteSize(1 << 20)));
        budget.take(1 << 20).unwrap();
        assert_eq!(budget.take(1).unwrap_err().code(), Code::TooLarge);
    }
}
