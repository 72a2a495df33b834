//! `raftduck health`: a health check for container runtimes that cannot send HTTP requests themselves.

use std::net::SocketAddr;

use anyhow::Context;
use raftduck_wire::client::{ClientError, builder_for, direct};

use crate::admin::bootstrap;
use crate::cli::HealthOptions;
use crate::exit;

pub(crate) async fn run(HealthOptions { path, url, port, host }: HealthOptions) -> anyhow::Result<()> {
    if let Some(url) = url.filter(|url| !url.is_empty()) {
        let http =
            url.parse().ok().as_ref().and_then(builder_for).ok_or_else(|| ClientError::BadAddress(url.clone()))?;
        let url = format!("{}{path}", url.trim_end_matches('/'));
        return bootstrap::get(http, &url).await.with_context(|| format!("{url} reports no healthy process"));
    }
    let mut reasons = Vec::new();
    for port in port {
        let address = SocketAddr::new(host, port);
        match bootstrap::get(direct(), &format!("http://{address}{path}")).await {
            Ok(()) => return Ok(()),
            Err(error) => reasons.push(format!("{address}: {}", exit::text(&error))),
        }
    }
    anyhow::bail!("{path} reports no healthy process: {}", reasons.join("; "))
}
