//! The stateless gateway: HTTP in, rows and statements out to the stores.
//!
//! Path of a row: `api::rows` or `statement::dml` → `write` → `route::split` → `route::Router`.
//! Path of a statement: `api::sql` → `statement` → `answer` → `render`. Both read the cluster's state from `view`, and
//! stay within the limits of their `caller`.

mod answer;
mod api;
mod caller;
mod catalog;
mod config;
mod control;
mod embedded;
mod jobs;
mod keys;
mod meter;
mod metrics;
mod problem;
mod render;
mod result_format;
mod route;
mod run;
mod running;
mod scratch;
mod service;
mod statement;
#[cfg(test)]
mod testkit;
mod view;
mod write;

pub use api::document as openapi;
pub use config::{ControlConfig, Limits, SpillConfig, TlsFiles};
pub use embedded::plain_endpoints;
pub use metrics::DEFINITIONS as METRICS;
pub use problem::Code as ErrorCode;
use raftduck_formats::Format;
pub use render::ndjson;
use result_format::ResultFormat;
pub use run::run;
