//! Tests the HTTP API with other people's programs.

use anyhow::Result;

use crate::{ignored, python};

const CLIENT_PACKAGES: &[&str] = &["pandas==3.1.2", "polars==2.2.0", "pyarrow==26.0.1", "requests==2.34.2"];

/// Runs the clients of docs/examples.
pub(crate) fn clients() -> Result<()> {
    test("clients::every_published_client", "clients", CLIENT_PACKAGES)
}

/// Runs Schemathesis.
pub(crate) fn http() -> Result<()> {
    test("clients::the_api_does", "schemathesis", &["schemathesis==4.32.5"])
}

fn test(name: &str, environment: &str, packages: &[&str]) -> Result<()> {
    let tools = python::environment(environment, packages)?;
    ignored::tests(name)?.env("RAFTDUCK_HTTP_TOOLS", tools.join("bin")).run()
}
