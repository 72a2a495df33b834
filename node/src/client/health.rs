//! `raftduck health`: a health check for container runtimes that cannot send HTTP requests themselves.

use std::net::SocketAddr;

use crate::admin::bootstrap;
use crate::cli::HealthOptions;
use crate::exit;

pub(crate) async fn run(HealthOptions { path, port, host }: HealthOptions) -> anyhow::Result<()> {
    let mut reasons = Vec::new();
    for port in port {
        let address = SocketAddr::new(host, port);
        match bootstrap::get(&format!("http://{address}{path}")).await {
            Ok(()) => return Ok(()),
            Err(error) => reasons.push(format!("{address}: {}", exit::text(&error))),
        }
    }
    anyhow::bail!("{path} reports no healthy process: {}", reasons.join("; "))
}
