//! Keeps OTLP's deltas from the functions for counters, which would take each smaller delta for a reset.

use raftduck_promql::{Labels, METRIC_NAME};
use raftduck_request::problem::{Code, Problem};

use crate::StatementError;

const COUNTER_FUNCTIONS: [&str; 4] = ["rate", "irate", "increase", "resets"];

/// One of these functions that a query may call, with whichever of its selectors.
pub(super) fn counter_function(query: &str) -> Option<&'static str> {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | ':');
    COUNTER_FUNCTIONS.into_iter().find(|name| {
        query.match_indices(name).any(|(at, _)| {
            let (before, after) = (&query[..at], &query[at + name.len()..]);
            // A comment may precede the parenthesis.
            !before.ends_with(is_in_name) && after.trim_start().starts_with(['(', '#'])
        })
    })
}

pub(super) fn refuse(labels: &Labels, function: &str) -> Result<(), StatementError> {
    if labels.get("__temporality__") != Some("delta") {
        return Ok(());
    }
    let name = labels.get(METRIC_NAME).unwrap_or_default();
    let detail = format!("{name:.200} has deltas, which a query with {function}() cannot select: use sum_over_time()");
    let hint = "divide by the range's seconds for a rate, or have the sender export cumulative values";
    Err(StatementError::Final(Problem::new(Code::BadValue, detail).hint(hint)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_count() {
        for (query, expected) in [
            ("sum(irate (x[5m]))", Some("irate")),
            ("-rate # why\n(x[5m])", Some("rate")),
            (r#"sum_over_time(error_rate{kind="rate"}[5m]) / rate"#, None),
        ] {
            assert_eq!(counter_function(query), expected, "{query}");
        }
    }
}
