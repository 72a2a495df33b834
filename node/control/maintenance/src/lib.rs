//! What gateways do by themselves: they refresh materialized views, delete expired rows and dead files, and keep an
//! archive.

pub mod archive;
pub mod dead_files;
pub mod retention;
pub mod views;
