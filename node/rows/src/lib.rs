//! The format of rows in transit: from the gateways through the logs to the stores, and back in query results.
//!
//! [`arrow_schema`] maps column types to Arrow types, [`batch`] encodes and decodes batches, [`keys`] distributes rows,
//! and [`values`] refuses values that Arrow can hold and DuckDB cannot. This crate does not depend on DuckDB.

pub mod answer;
pub mod arrow_schema;
pub mod batch;
pub mod draft;
pub mod intervals;
pub mod json;
pub mod keys;
pub mod primary_key;
pub mod size;
pub mod statistics;
pub mod values;
