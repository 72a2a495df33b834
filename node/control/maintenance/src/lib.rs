//! What gateways do by themselves: they refresh materialized views, delete expired rows, and keep an archive.

pub mod archive;
pub mod retention;
pub mod views;
