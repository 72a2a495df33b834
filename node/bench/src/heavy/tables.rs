//! The tables, whose rows depend only on their number. So a cluster can keep them from one run to the next.

use std::time::Instant;

use raftduck_wire::client::Client;

use crate::compare::{BATCH_ROWS, answer, have_equal_rows};
use crate::dataset::Dataset;

pub(super) const LARGE: &str = "bench_heavy";
pub(super) const SMALL: &str = "bench_heavy_small";
pub(super) const SMALL_ROWS: u64 = 1_000;
/// These two are dropped after their part.
pub(super) const COPY: &str = "bench_heavy_copy";
pub(super) const LOADED: &str = "bench_heavy_load";

pub(super) struct Table {
    pub name: &'static str,
    pub rows: u64,
}

impl Table {
    /// Loads the cluster, unless it has the table. The plain DuckDB gets it for that, or if results are compared.
    pub(super) async fn prepare(
        &self,
        dataset: &mut Dataset,
        client: &Client,
        is_compared: bool,
    ) -> anyhow::Result<()> {
        let Self { name, rows } = *self;
        let is_loaded = client.definition(name).await?.is_some() && {
            let count = answer(client, &format!("SELECT count(*) FROM {name}")).await?;
            have_equal_rows(&count, &dataset.plain.query(&format!("SELECT {rows}"))?)?
        };
        if is_compared || !is_loaded {
            dataset.plain.execute(&format!("{}; CHECKPOINT", self.create()))?;
        }
        if is_loaded {
            print_line!("{name} has its {rows} rows already");
            return Ok(());
        }
        remove(client, name).await?;
        dataset.tables = vec![(name.to_owned(), None)];
        let began = Instant::now();
        dataset.load(client, BATCH_ROWS, &[]).await?;
        print_line!("{name}: {rows} rows loaded in {:.1} s", began.elapsed().as_secs_f64());
        Ok(())
    }

    /// Twenty rows have three users, and each row's parent is any row.
    pub(super) fn create(&self) -> String {
        let Self { name, rows } = *self;
        format!(
            "CREATE TABLE {name} AS SELECT i AS id, (hash(i) % {users})::BIGINT AS user_id, \
             (hash(i + {rows}) % {rows})::BIGINT AS parent_id, (hash(i + 2 * {rows}::BIGINT) % 100000)::BIGINT AS cents, \
             md5(i::VARCHAR) AS note FROM range({rows}) AS numbers(i)",
            users = rows * 3 / 20
        )
    }
}

pub(super) fn checksum(table: &str) -> String {
    format!("SELECT count(*), bit_xor(hash(id, user_id, parent_id, cents, note)) FROM {table}")
}

pub(super) async fn remove(client: &Client, table: &str) -> anyhow::Result<()> {
    client.ddl(&format!("DROP TABLE IF EXISTS {table} PURGE")).await?;
    Ok(())
}
