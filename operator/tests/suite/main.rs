//! Tests the operator against a simulated Kubernetes and simulated stores.

#![allow(clippy::unwrap_used, clippy::panic)]

mod backups;
mod changes;
mod credential;
mod decisions;
mod effects;
mod failures;
mod gateways;
mod lease;
mod monitoring;
mod requeue;
mod roles;
mod status;
mod stores;
mod world;
