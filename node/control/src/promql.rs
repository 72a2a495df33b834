//! The types of a [`crate::Session`]'s methods for PromQL.

pub use raftduck_promql::*;
pub use raftduck_query::promql::{Listed, PromQuery, SeriesQuery};
