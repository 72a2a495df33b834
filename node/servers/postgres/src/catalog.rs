//! `pg_catalog` and `information_schema`, as PostgreSQL's clients expect them.
//!
//! Their tables are [`views`], which the dialect adds to a statement as WITH clauses. Their rows come from a
//! [`snapshot`] of what the token may see, and reach the core as further parameters. So the core knows nothing of them,
//! and a statement's text does not change with the catalog.

mod builtin;
pub(crate) mod snapshot;
pub(crate) mod views;
