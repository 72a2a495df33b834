//! Injects faults for a minute. `cargo xtask chaos --minutes 8` injects more of them, for longer.

use raftduck_tests::chaos::{self, ChaosConfig};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_no_row_is_lost_or_doubled_and_no_read_is_wrong_under_faults() -> anyhow::Result<()> {
    let _turn = crate::turn().await;
    // The outages' durations are printed next to their goals, but not asserted.
    chaos::run(ChaosConfig::short()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_transactions_are_whole_and_isolated_under_faults() -> anyhow::Result<()> {
    let _turn = crate::turn().await;
    raftduck_tests::transactions::run(1).await
}
