//! Durations, and the arithmetic on them that a range or an offset may have.

use super::cursor::{self, Cursor};
use crate::error::{Error, Result, excerpt};
use crate::grid::{MAX_DURATION, Times};

const MAX_DEPTH: usize = 32;
/// How tightly a sign binds: less than `^`, and more than `*`.
const SIGN: u8 = 3;
/// No operator binds so tightly.
const OPERAND: u8 = 4;

/// The milliseconds of a parameter such as `5m`, `1h30m`, or seconds such as `15` and `0.5`.
pub fn parse_duration(text: &str) -> Result<i64> {
    let seconds = text.parse().ok().or_else(|| cursor::seconds(text));
    let invalid = || Error::Invalid(format!("cannot parse {} to a valid duration", excerpt(text)));
    seconds.and_then(milliseconds).ok_or_else(invalid)
}

fn milliseconds(seconds: f64) -> Option<i64> {
    // It is rounded first because 1.001 times 1000 is less than 1001.
    (seconds.abs() * 1000.0 <= MAX_DURATION as f64).then(|| (seconds * 1e6).round() as i64 / 1000)
}

/// The range or the step of a selector or a subquery.
pub(super) fn range(cursor: &mut Cursor, times: Times) -> Result<i64> {
    let start = *cursor;
    let range = evaluate(cursor, times, 0)?;
    if range > 0 { Ok(range) } else { Err(start.error("duration must be greater than 0")) }
}

/// Here arithmetic needs parentheses: `x offset 1m * 2` doubles `x`.
pub(super) fn offset(cursor: &mut Cursor, times: Times) -> Result<i64> {
    let sign = if cursor.eat_any(&["+", "-"]) == Some("-") { -1 } else { 1 };
    Ok(sign * evaluate(cursor, times, OPERAND)?)
}

fn evaluate(cursor: &mut Cursor, times: Times, binding: u8) -> Result<i64> {
    let start = *cursor;
    let seconds = Arithmetic { cursor, times }.expression(binding, 0)?;
    milliseconds(seconds).ok_or_else(|| start.error("duration out of range"))
}

/// Computes in seconds.
struct Arithmetic<'a, 'b> {
    cursor: &'a mut Cursor<'b>,
    times: Times,
}

impl Arithmetic<'_, '_> {
    /// Goes on as long as operators bind at least so tightly.
    fn expression(&mut self, binding: u8, depth: usize) -> Result<f64> {
        if depth > MAX_DEPTH {
            return Err(self.cursor.error(&format!("the duration is nested more than {MAX_DEPTH} levels deep")));
        }
        let mut value = self.operand(depth + 1)?;
        loop {
            let start = *self.cursor;
            let (symbol, left, right) = match self.cursor.eat_any(&["+", "-", "*", "/", "%", "^"]) {
                Some(symbol @ ("+" | "-")) => (symbol, 1, 2),
                Some("^") => ("^", SIGN, SIGN),
                Some(symbol) => (symbol, 2, SIGN),
                None => return Ok(value),
            };
            if left < binding {
                *self.cursor = start;
                return Ok(value);
            }
            value = match (symbol, self.expression(right, depth + 1)?) {
                ("/" | "%", 0.0) => return Err(start.error("division by zero")),
                ("+", other) => value + other,
                ("-", other) => value - other,
                ("*", other) => value * other,
                ("/", other) => value / other,
                ("%", other) => value % other,
                (_, other) => value.powf(other),
            };
        }
    }

    fn operand(&mut self, depth: usize) -> Result<f64> {
        if let Some(sign) = self.cursor.eat_any(&["+", "-"]) {
            return self.expression(SIGN, depth).map(|value| if sign == "-" { -value } else { value });
        } else if let Some(number) = self.cursor.number()? {
            return Ok(number);
        }
        let start = *self.cursor;
        let function = ["step", "range", "min_of", "max_of"].into_iter().find(|name| self.cursor.eat_keyword(name));
        if !self.cursor.eat("(") {
            return Err(start.expected("a duration"));
        }
        let value = match (function, self.times) {
            (None, _) => self.expression(0, depth)?,
            (Some("step" | "range"), Times::Instant(_)) => 0.0,
            (Some("step"), Times::Range { step, .. }) => step as f64 / 1000.0,
            (Some("range"), Times::Range { start, end, .. }) => (end - start) as f64 / 1000.0,
            (Some(function), _) => {
                let first = self.expression(0, depth)?;
                self.cursor.expect(",")?;
                let second = self.expression(0, depth)?;
                if first.is_nan()
                    || (function == "min_of" && first < second)
                    || (function == "max_of" && first > second)
                {
                    first
                } else {
                    second
                }
            }
        };
        self.cursor.expect(")")?;
        Ok(value)
    }
}
