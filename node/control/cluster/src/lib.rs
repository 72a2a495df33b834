//! A gateway's view of the cluster, and its calls to the stores that are no queries.
//!
//! `view` follows the stores and the meta group. `route` sends rows to the leaders of their partitions, alone or in
//! a `transaction`, and `wait` is how these wait for each other. `catalog`, `keys` and `lease` read and change what
//! their names say.

pub mod activity;
pub mod advisory;
pub mod archive_status;
pub mod audit;
pub mod catalog;
pub mod control;
mod figures;
pub mod history_holds;
mod insert_queue;
mod keeper;
pub mod keys;
pub mod lease;
pub mod metrics;
pub mod query_log;
pub mod route;
pub mod running;
pub mod scratch;
pub mod source_status;
pub mod startup;
pub mod table_locks;
pub mod testkit;
pub mod transaction;
pub mod view;
mod wait;
pub mod waiter;
pub mod write_error;
