//! Materialized views.
//!
//! A *complete* view stores its query's result, which a refresh replaces. An *incremental* one stores partial results of
//! `segments` of its source, and a `read` merges them with those of all other rows. Rows never change, and new ones lie
//! behind all segments. So a segment is right for as long as none of its rows is deleted, which a count shows. Writers
//! know nothing of views. If the source is joined with other tables, segments also depend on the rows of these (`joins`).

pub mod joins;
mod read;
pub mod record;
pub mod segments;
pub mod source;
mod status;
#[cfg(test)]
mod tests;
