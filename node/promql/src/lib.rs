//! Evaluates PromQL with the results of Prometheus 3. No I/O: an [`Evaluation`] says which series it
//! needs, and its caller adds them one by one. Times are milliseconds since 1970.
//!
//! `syntax` parses a text, and `plan` lowers it into pipelines. A `pipeline` passes one series at a time through its
//! stages into a sink. Only sinks keep anything, so an aggregation needs memory for its groups and not for its input.

mod aggregate;
mod annotations;
mod answer;
mod context;
mod distinct;
mod error;
mod evaluation;
mod format;
mod grid;
mod groups;
mod histogram;
mod labels;
mod matcher;
mod matching;
mod math;
mod matrix;
mod memory;
mod native;
mod operator;
mod pattern;
mod pipeline;
mod plan;
mod pointwise;
mod re2;
mod relabel;
mod scalar;
mod selector;
mod series;
mod syntax;
mod top;
mod window;

pub use answer::{Answer, Value};
pub use error::Error;
pub use evaluation::Evaluation;
pub use format::format_float;
pub use grid::Times;
pub use labels::{Labels, METRIC_NAME};
pub use matcher::{MatchOp, Matcher};
pub use native::{Bucket, Histogram};
pub use plan::Options;
pub use selector::Selector;
pub use series::{Sample, Series};
pub use syntax::{parse_duration, parse_selector};
