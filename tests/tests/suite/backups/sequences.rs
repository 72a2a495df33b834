//! After a restore, no sequence hands out a value that a row has. That includes the backups of earlier releases.

use std::path::Path;

use anyhow::Result;
use raftduck_tests::content::rows;
use serde_json::json;

use super::{Shell, start};
use crate::volumes::shop;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn sequences_go_on_where_they_stood_also_if_the_catalog_has_not_changed_since() -> Result<()> {
    let ((source, old), (target, new)) = tokio::try_join!(start(3), start(2))?;
    let folder = tempfile::tempdir()?;
    let (source, target) = (Shell(&source, folder.path()), Shell(&target, folder.path()));
    let script = "CREATE SEQUENCE tickets; CREATE SEQUENCE loose;
        CREATE TABLE t (id SERIAL PRIMARY KEY, ticket BIGINT DEFAULT nextval('tickets'), v INTEGER);
        INSERT INTO t (v) VALUES (1), (2); INSERT INTO t VALUES (1000, 0, 3); SELECT nextval('loose')";
    assert_eq!(rows(&old, script).await?, json!([[1]]));
    source.succeeds("backup create --to ./b", "wrote backup")?;

    target.succeeds("restore --from ./b", "3 rows")?;
    let insert = |table| format!("INSERT OR REPLACE INTO {table} (v) VALUES (4) RETURNING id, ticket");
    assert_eq!(rows(&new, &insert("t")).await?, json!([[3, 3]]));
    assert_eq!(rows(&new, "SELECT nextval('loose')").await?, json!([[2]]));

    // A table that is restored alone calls the cluster's sequence of that name, which has started over.
    rows(&old, "DROP TABLE t PURGE; CREATE OR REPLACE SEQUENCE tickets; SELECT 1").await?;
    source.succeeds("restore --from ./b --table t --as again", "3 rows")?;
    assert_eq!(rows(&old, &insert("again")).await?, json!([[3, 3]]));
    Ok(())
}

/// That release recorded sequences as they stood at the last change of the catalog.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_backup_of_92085f8a_is_restored_with_sequences_beyond_its_rows() -> Result<()> {
    let (target, client) = start(2).await?;
    let fixture = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("fixtures/backup-92085f8a");
    let warning = "may repeat values that restored rows have: replace each by one with a later START: invoices";
    Shell(&target, &fixture).succeeds("restore --from ./backups", warning)?;
    let insert = "INSERT OR REPLACE INTO shop.orders (cents) VALUES (40) RETURNING id, countdown";
    assert_eq!(rows(&client, insert).await?, json!([[4, -16]]));
    assert_eq!(rows(&client, "INSERT INTO returns DEFAULT VALUES RETURNING countdown").await?, json!([[-19]]));
    let views = "SELECT * FROM shop.revenue, shop.stale, shop.large, shop.above(15)";
    assert_eq!(rows(&client, views).await?, json!([[4, 0, 2, 3]]));
    let others = "SELECT key, value, schedule FROM raftduck.kv, raftduck.schedules";
    assert_eq!(rows(&client, others).await?, json!([["app/a", "1", "digest"]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_backup_of_343a1d38_is_restored_with_its_sequences_users_and_policies() -> Result<()> {
    let (target, _) = start(3).await?;
    let fixture = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("fixtures/backup-343a1d38");
    Shell(&target, &fixture).succeeds("restore --from ./backups", "restored")?;
    shop::check_and_write(&target).await
}
