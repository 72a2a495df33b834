//! Numbers as Prometheus writes them.

use std::ops::Range;

/// A value as Prometheus' HTTP API writes it.
pub fn format_float(value: f64) -> String {
    format_with_exponent_outside(1e-6..1e21, value)
}

pub(crate) fn format_with_exponent_outside(plain: Range<f64>, value: f64) -> String {
    if value.is_finite() && value != 0.0 && !plain.contains(&value.abs()) {
        let text = format!("{value:e}");
        if let Some((digits, exponent)) = text.split_once('e') {
            let (sign, exponent) = exponent.strip_prefix('-').map_or(('+', exponent), |exponent| ('-', exponent));
            return format!("{digits}e{sign}{exponent:0>2}");
        }
    }
    format_decimal(value)
}

/// A value without an exponent.
pub(crate) fn format_decimal(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".into(),
        f64::NEG_INFINITY => "-Inf".into(),
        _ => value.to_string(),
    }
}
