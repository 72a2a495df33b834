//! The gateway's process: the core, and a server for each protocol on its port.

mod embedded;
mod run;
#[cfg(test)]
mod tests;

pub use embedded::plain_endpoints;
pub use run::run;

/// The OpenAPI document of all HTTP endpoints. `docs/openapi.json` is a copy.
pub fn openapi() -> serde_json::Value {
    raftduck_http::document(raftduck_compat::endpoints())
}
