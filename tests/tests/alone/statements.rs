//! A short form of `cargo xtask statements`: sends every statement unchanged, and then some variations.

use std::time::Duration;

use anyhow::Result;
use raftduck_tests::statements;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn no_statement_ends_or_stops_a_process() -> Result<()> {
    let _turn = crate::turn().await;
    statements::run(Duration::ZERO, 1).await
}
