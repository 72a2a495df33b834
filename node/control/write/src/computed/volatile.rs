//! Draws the values of volatile calls. All values of a call follow from one or two numbers: the time, a random seed, or
//! the first value of a sequence. If those are recorded under the client's key, a repetition draws the same values.

use std::sync::Arc;

use arrow::array::{ArrayRef, FixedSizeBinaryArray, Float64Array, Int64Array, TimestampMicrosecondArray};
use raftduck_model::ColumnType;
use raftduck_model::catalog::SearchPath;
use raftduck_query::error::internal;
use raftduck_query::{StatementError, sequences};
use raftduck_request::answer::string_array;
use raftduck_sql::expression::Volatile;
use sha2::{Digest, Sha256};
use tokio::task::spawn_blocking;
use uuid::Builder;

use super::Evaluator;
use crate::rows::remember;

impl Evaluator<'_> {
    /// `count` values of a call, and their type. `name` distinguishes the calls of one request.
    pub(super) async fn draw(
        &self,
        call: &Volatile,
        path: &SearchPath,
        name: &str,
        count: usize,
        now: i64,
    ) -> Result<(ColumnType, ArrayRef), StatementError> {
        match call {
            Volatile::Now(_) => {
                let now = self.first_attempts("now", now).await?;
                Ok((ColumnType::Timestamp, Arc::new(TimestampMicrosecondArray::from_value(now, count))))
            }
            Volatile::User => {
                Ok((ColumnType::Varchar, string_array(std::iter::repeat_n(&self.bearer.rights().user, count))))
            }
            Volatile::NextValue(sequence) => {
                let view = self.control.view();
                let (object, sequence) = sequences::find(&view.meta, sequence, path)?;
                let first = self
                    .statements
                    .sequences
                    .reserve(self.control, object.id, &sequence, count as u64, self.deadline)
                    .await?;
                let first = self.first_attempts(&format!("{name} {count}"), first).await?;
                Ok((
                    ColumnType::BigInt,
                    Arc::new(Int64Array::from_iter_values(sequence.values_from(first).take(count))),
                ))
            }
            Volatile::Uuid | Volatile::UuidV7 | Volatile::Random => {
                let seed = match self.repeatable {
                    Some((key, _)) => {
                        Sha256::new_with_prefix(self.first_attempts(name, rand::random()).await?.to_le_bytes())
                            .chain_update(key)
                    }
                    None => Sha256::new_with_prefix(rand::random::<[u8; 32]>()),
                };
                let now = if *call == Volatile::UuidV7 { self.first_attempts("now", now).await? } else { now };
                let call = call.clone();
                spawn_blocking(move || random_values(&call, &seed, count, now)).await.map_err(internal)?
            }
        }
    }

    /// The number that the request's first attempt had under this name.
    async fn first_attempts(&self, name: &str, own: i64) -> Result<i64, StatementError> {
        let Some((key, body)) = self.repeatable else { return Ok(own) };
        // After a refused request, its key may be used for another body.
        let name = format!("{name} {}", body.0);
        Ok(remember(self.control, self.table, key, &name, own as u64, self.deadline).await? as i64)
    }
}

/// Every release has to derive the same values from a seed, which the generators of `rand` do not promise.
fn random_values(
    call: &Volatile,
    seed: &Sha256,
    count: usize,
    now: i64,
) -> Result<(ColumnType, ArrayRef), StatementError> {
    let random = (0..count as u64).map(|row| {
        let digest = seed.clone().chain_update(row.to_le_bytes()).finalize();
        std::array::from_fn::<u8, 16, _>(|place| digest[place])
    });
    if *call == Volatile::Random {
        let fraction = |bytes| (u128::from_le_bytes(bytes) >> (128 - f64::MANTISSA_DIGITS)) as f64 * f64::EPSILON / 2.0;
        return Ok((ColumnType::Double, Arc::new(Float64Array::from_iter_values(random.map(fraction)))));
    }
    let uuid = |bytes: [u8; 16]| match call {
        Volatile::UuidV7 => {
            Builder::from_unix_timestamp_millis(now as u64 / 1_000, &std::array::from_fn(|place| bytes[place]))
        }
        _ => Builder::from_random_bytes(bytes),
    };
    let uuids = FixedSizeBinaryArray::try_from_iter(random.map(|bytes| uuid(bytes).into_uuid().into_bytes()));
    Ok((ColumnType::Uuid, Arc::new(uuids.map_err(internal)?)))
}
