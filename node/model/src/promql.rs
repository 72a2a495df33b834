//! The names that PromQL has in SQL.

/// The table function.
pub const FUNCTION: &str = "promql";
pub const SAMPLES: &str = "metric_samples";
pub const HISTOGRAMS: &str = "metric_histograms";

/// The tables of the schema `main` that a text may read without naming them, if it has this word in lower case.
pub fn tables_behind(word: &str) -> &'static [&'static str] {
    if word == FUNCTION { &[SAMPLES, HISTOGRAMS] } else { &[] }
}
