//! Raftduck's operator: turns an `AnalyticsCluster` into Kubernetes objects, and changes them in a safe order.
//!
//! [`run`] starts the [`controller`] while this process holds the [`lease`]. For each resource, [`validate`] parses the
//! spec once. [`reconcile`] then reads the current state ([`observe`]), decides the next steps ([`decide`]), builds the
//! objects ([`build`]), and applies both. Deciding, building and reporting the [`status`] are pure functions. All reads
//! and writes go through the trait [`reconcile::Effects`], so tests run the same order against a simulation. `live`
//! implements it with [`apply`] and `act` for Kubernetes and with `dataplane` for the stores.

mod act;
pub mod apply;
pub mod backup;
pub mod build;
pub mod check;
pub mod context;
pub mod controller;
mod credential;
mod dataplane;
pub mod decide;
mod gateway;
mod kubernetes;
pub mod lease;
mod live;
pub mod metrics;
pub mod names;
pub mod observe;
mod publish;
pub mod quantity;
pub mod reconcile;
pub mod run;
pub mod state;
pub mod status;
pub mod validate;
