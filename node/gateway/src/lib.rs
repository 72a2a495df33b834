//! The gateway's process: the core, and a server for each protocol on its port.

use raftduck_http::Endpoints;

mod embedded;
mod loader;
mod run;
#[cfg(test)]
mod tests;

pub use embedded::plain_endpoints;
pub use loader::loader_endpoint;
pub use run::run;

/// What a gateway serves beside the API.
fn endpoints() -> Endpoints {
    Endpoints { protocols: raftduck_telemetry::protocols(), ..raftduck_compat::endpoints() }
}

/// The OpenAPI document of all HTTP endpoints. `docs/openapi.json` is a copy.
pub fn openapi() -> serde_json::Value {
    raftduck_http::document(endpoints())
}
pub use raftduck_sources::Connections;
