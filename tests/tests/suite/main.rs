//! Tests of clusters with real processes, from the users' and operators' point of view. They are one program, because
//! each further one would compile the client and the cluster code again.

mod alter;
mod archive;
mod backups;
mod bad_input;
mod catalog;
mod changes;
mod clients;
mod commands;
mod copy;
mod demo;
mod durability;
mod encryption;
mod history;
mod http;
mod key_values;
mod keys;
mod lost_store;
mod machines;
mod many_workers;
mod materialized_views;
mod memory;
mod plain_endpoints;
mod postgres;
mod primary_keys;
mod queues;
mod recovery;
mod replicated;
mod schedules;
mod scripts;
mod slow_readers;
mod snapshots;
mod telemetry;
mod tokens;
mod types;
mod volumes;
