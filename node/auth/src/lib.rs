//! The credentials by which users prove who they are. Nothing here knows a cluster.

pub mod api_token;
pub mod oidc;
pub mod scram;
pub mod throttle;
