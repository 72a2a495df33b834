//! One store joins and one is removed. `cargo xtask scale --minutes 5` does this repeatedly with more stores and kills.

use raftduck_tests::scale::{self, ScaleConfig};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_no_row_is_lost_or_doubled_while_a_store_comes_and_another_goes() -> anyhow::Result<()> {
    let _turn = crate::turn().await;
    scale::run(ScaleConfig::short()).await
}
