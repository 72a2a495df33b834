//! The forms of `time_bucket` that DuckDB lacks: for integers, and for a time zone together with an origin or offset.

use super::{Relations, arguments, given, invalid, without_casts};
use crate::ast::Expr;
use crate::node::{cast, function};
use crate::resolve::{Environment, Resolver};

const POSITIVE_WIDTH: &str =
    "CASE WHEN $width <= 0 THEN error('time_bucket: the width must be positive') ELSE $width END";
/// `%` has the sign of its left side, and buckets begin below negative numbers too.
const INTEGER_BUCKET: &str = "$time - ($shifted % $width + $width) % $width";
/// A time that the zone's clocks show twice means the later one, which may be after the row's.
const ZONED_BUCKET: &str = "CASE WHEN $start > $time THEN time_bucket($width, $time, $start) ELSE $start END";

/// How times are divided into buckets.
pub(super) struct Buckets {
    pub width: Expr,
    pub scale: Scale,
}

pub(super) enum Scale {
    Integers,
    /// Dates and timestamps, in UTC.
    Times,
    /// Timestamps, by the clocks of a time zone.
    Zoned(Expr),
}

impl Buckets {
    /// The integer for a time, by which distances are measured.
    pub(super) fn position(&self, time: Expr) -> Expr {
        match self.scale {
            Scale::Integers => cast(time, "HUGEINT"),
            Scale::Times | Scale::Zoned(_) => function("epoch_us", vec![time]),
        }
    }
}

impl<E: Environment> Resolver<'_, E> {
    pub(super) fn time_bucket(&mut self, node: &mut Expr, relations: &Relations) -> Result<(), E::Error> {
        let Some(call) = node.as_call() else { return Ok(()) };
        let (width, time, scale, origin, offset) = if relations.has_integers(node) {
            let [width, time, offset] = arguments(node, ["bucket_width", "ts", "offset"])?;
            (width, time, Scale::Integers, None, offset)
        } else if call.arguments.len() > 3 {
            let [width, time, zone, origin, offset] =
                arguments(node, ["bucket_width", "ts", "timezone", "origin", "offset"])?;
            let zone = zone.ok_or_else(|| invalid(node, "only with a time zone it takes an origin and an offset"))?;
            (width, time, Scale::Zoned(zone), given(origin), given(offset))
        } else {
            self.spell_as_duckdb(node);
            return Ok(());
        };
        let (width, time) = width.zip(time).ok_or_else(|| invalid(node, "it needs a width and a time"))?;
        let buckets = self.buckets(width, scale)?;
        node.kind = self.bucket(&buckets, time, origin, offset)?.kind;
        Ok(())
    }

    fn spell_as_duckdb(&mut self, node: &mut Expr) {
        let Some(call) = node.as_call_mut() else { return };
        for argument in call.arguments.iter_mut().filter(|argument| argument.name.eq_ignore_ascii_case("ts")) {
            (argument.name, argument.expr.alias) = ("timestamp".to_owned(), "timestamp".to_owned());
            self.changes += 1;
        }
        if call.schema.eq_ignore_ascii_case("public") {
            self.call_instead(node, "time_bucket");
        }
    }

    pub(super) fn buckets(&mut self, width: Expr, scale: Scale) -> Result<Buckets, E::Error> {
        let width = match scale {
            Scale::Integers if is_positive(&width) => width,
            Scale::Integers => self.expr_with(POSITIVE_WIDTH, &[("width", &cast(width, "BIGINT"))])?,
            Scale::Times | Scale::Zoned(_) => cast(width, "INTERVAL"),
        };
        Ok(Buckets { width, scale })
    }

    /// The start of a time's bucket. Only [`Scale::Zoned`] takes an origin, and [`Scale::Times`] no offset either.
    pub(super) fn bucket(
        &mut self,
        Buckets { width, scale }: &Buckets,
        time: Expr,
        origin: Option<Expr>,
        offset: Option<Expr>,
    ) -> Result<Expr, E::Error> {
        match scale {
            Scale::Integers => {
                let shifted = shifted(time.clone(), "-", offset);
                self.expr_with(INTEGER_BUCKET, &[("time", &time), ("shifted", &shifted), ("width", width)])
            }
            Scale::Times => Ok(function("time_bucket", vec![width.clone(), time])),
            Scale::Zoned(zone) => {
                let converted = |time: Expr| function("timezone", vec![zone.clone(), time]);
                let offset = offset.map(|offset| cast(offset, "INTERVAL"));
                let time = shifted(cast(time, "TIMESTAMPTZ"), "-", offset.clone());
                let mut local = vec![width.clone(), converted(time.clone())];
                local.extend(origin.map(|origin| converted(cast(origin, "TIMESTAMPTZ"))));
                let start = converted(function("time_bucket", local));
                let bucket = self.expr_with(ZONED_BUCKET, &[("start", &start), ("time", &time), ("width", width)])?;
                Ok(shifted(bucket, "+", offset))
            }
        }
    }
}

/// Whether it is a positive number, or a product of such, which needs no check.
fn is_positive(width: &Expr) -> bool {
    let value = without_casts(width);
    value.number().is_some_and(|number| number > 0) || value.calls("*") && value.operands().all(is_positive)
}

fn shifted(time: Expr, sign: &str, offset: Option<Expr>) -> Expr {
    match offset {
        Some(offset) => function(sign, vec![time, offset]),
        None => time,
    }
}
