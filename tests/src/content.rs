//! Rows that are computed from (seed, client, batch) alone. So the expected content of the table can be computed
//! afterwards, independently of the path that the rows took.

use std::fmt::Write;

use anyhow::{Context, Result};
use raftduck_wire::client::{Client, Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};
use serde_json::{Value, json};

/// The table that the load writes.
pub const CREATE: &str = "CREATE TABLE load (id BIGINT, client INTEGER, batch BIGINT, ordinal INTEGER, \
                          value BIGINT, text VARCHAR) PARTITIONED BY (id)";

/// Creates the table, with this many rows.
pub async fn load(client: &Client, rows: u32) -> Result<()> {
    client.ddl(CREATE).await?;
    let batch = Batch { seed: 1, client: 0, number: 0, rows };
    client.insert("load", &batch.body(), &RowsOptions::default()).await?;
    Ok(())
}

pub async fn rows(client: &Client, sql: &str) -> Result<Value> {
    Ok(json!(client.query(&SqlRequest::new(sql)).await.with_context(|| sql.to_owned())?.rows))
}

/// A query that returns for each batch of one client what [`Batch::digest`] computes. The text is a function of the
/// value, so that SQL can count wrong texts.
pub(crate) fn digest_sql(client: u32) -> String {
    format!(
        "SELECT batch, count(*), count(DISTINCT ordinal), sum(value), bit_xor(xor(value, id)), \
         count(*) FILTER (WHERE text IS DISTINCT FROM \
         CASE WHEN ordinal % 7 = 0 THEN NULL ELSE 'r' || value::VARCHAR || ' ü,\"' END) \
         FROM load WHERE client = {client} GROUP BY batch ORDER BY batch"
    )
}

/// Rows in batches up to this size have a partition key each. All rows of a larger batch share one key, so that they go
/// to one partition and take several log entries.
pub(crate) const SPREAD_ROWS: u32 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    pub seed: u64,
    pub client: u32,
    /// The batch's number among those of the client.
    pub number: u64,
    pub rows: u32,
}

/// A summary of a batch's rows, which both Rust and SQL can compute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    pub count: u64,
    /// The number of different ordinals, which is less than `count` if a row is duplicated.
    pub distinct: u64,
    pub sum: i128,
    /// The exclusive or of all values and ids.
    pub xor: i64,
    /// Rows whose text does not match their value.
    pub wrong_texts: u64,
}

struct Row {
    id: i64,
    value: i64,
}

impl Batch {
    pub fn key(&self) -> String {
        format!("load-{:016x}-{}-{}", self.seed, self.client, self.number)
    }

    /// A batch with other rows, which must be refused under this batch's idempotency key.
    pub(crate) fn other_rows(&self, rows: u32) -> Self {
        Self { number: self.number | 1 << 40, rows, ..*self }
    }

    pub fn ordinals(&self) -> u64 {
        let rows = u64::from(self.rows);
        rows * rows.saturating_sub(1) / 2
    }

    fn row(&self, ordinal: u32) -> Row {
        let place =
            |ordinal| mix(self.seed ^ mix(u64::from(self.client)) ^ mix(self.number << 20 | u64::from(ordinal)));
        let of_id = if self.rows > SPREAD_ROWS { 0 } else { ordinal };
        // Ids are positive, and values have either sign. Both have more digits than a double can represent.
        Row { id: (place(of_id) >> 1) as i64, value: mix(place(ordinal)) as i64 }
    }

    fn text(ordinal: u32, value: i64) -> Option<String> {
        (!ordinal.is_multiple_of(7)).then(|| format!("r{value} ü,\""))
    }

    /// The digest that the table's rows must have.
    pub fn digest(&self) -> Digest {
        let rows = (0..self.rows).map(|ordinal| self.row(ordinal));
        let (sum, xor) = rows.fold((0, 0), |(sum, xor), row| (sum + i128::from(row.value), xor ^ row.value ^ row.id));
        Digest { count: self.rows.into(), distinct: self.rows.into(), sum, xor, wrong_texts: 0 }
    }

    /// The request's body. The formats alternate between JSON, NDJSON and CSV.
    pub fn body(&self) -> Rows {
        let (body, content_type) = match self.number % 3 {
            0 => (format!("[{}]", self.objects().collect::<Vec<_>>().join(",")), media::JSON),
            1 => (self.objects().fold(String::new(), |text, object| text + &object + "\n"), media::NDJSON),
            _ => (self.csv(), media::CSV),
        };
        Rows { body: body.into(), content_type }
    }

    fn objects(&self) -> impl Iterator<Item = String> {
        (0..self.rows).map(|ordinal| {
            let Row { id, value } = self.row(ordinal);
            json!({"id": id, "client": self.client, "batch": self.number, "ordinal": ordinal, "value": value,
                   "text": Self::text(ordinal, value)})
            .to_string()
        })
    }

    fn csv(&self) -> String {
        let mut out = "id,client,batch,ordinal,value,text\n".to_owned();
        for ordinal in 0..self.rows {
            let Row { id, value } = self.row(ordinal);
            let text =
                Self::text(ordinal, value).map(|text| format!("\"{}\"", text.replace('"', "\"\""))).unwrap_or_default();
            // Writing to a String cannot fail.
            let _ = writeln!(out, "{id},{},{},{ordinal},{value},{text}", self.client, self.number);
        }
        out
    }
}

/// splitmix64's finaliser (Steele, Lea and Flood 2014).
pub fn mix(seed: u64) -> u64 {
    let z = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(number: u64, rows: u32) -> Batch {
        Batch { seed: 42, client: 3, number, rows }
    }

    #[test]
    fn a_batch_is_the_same_bytes_each_time_and_no_other_batch_is() {
        assert_eq!(batch(5, 40).body().body, batch(5, 40).body().body);
        assert_ne!(batch(5, 40).digest(), batch(6, 40).digest());
        assert_ne!(batch(5, 40).digest(), Batch { seed: 43, ..batch(5, 40) }.digest());
    }

    #[test]
    fn a_large_batch_has_one_partition_key_and_a_value_for_each_row() {
        let rows: Vec<Row> = (0..=SPREAD_ROWS).map(|ordinal| batch(1, SPREAD_ROWS + 1).row(ordinal)).collect();
        assert!(rows.iter().all(|row| row.id == rows[0].id));
        assert!(rows.windows(2).all(|pair| pair[0].value != pair[1].value));
    }
}
