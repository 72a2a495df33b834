//! Calls the functions that change something. The core returns their arguments, and each row is one call.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use futures::{StreamExt, TryStreamExt, stream};
use pgwire::api::Type;
use raftduck_control::{AdvisoryLock, Answer, Options, Params, Statement};
use raftduck_model::ident::quote;
use raftduck_sql::expression::object_name;

use super::{Backend, Query};
use crate::cursor::Cursor;
use crate::dialect::Effect;
use crate::error::{Error, Result, from_core, sqlstate, terminated};

const MOST_CALLS: usize = 10_000;

impl Backend {
    pub(super) async fn run_effects(&self, query: &Query, answer: Answer) -> Result<Cursor> {
        let (columns, mut batches) = (query.columns(&answer.schema), answer.batches());
        // The query ends first, so that it holds nothing while a lock is waited for.
        let (mut all, mut calls, room, mut bytes) = (Vec::new(), 0, self.session.reserve().map_err(from_core)?, 0);
        while let Some(rows) = batches.try_next().await.map_err(from_core)? {
            (calls, bytes) = (calls + rows.num_rows(), bytes + rows.get_array_memory_size());
            if calls > MOST_CALLS || room(bytes).is_err() {
                return Err(Error::limit(format!(
                    "a query that sets, locks or ends something has at most {MOST_CALLS} short rows"
                )));
            }
            all.push(rows);
        }
        for rows in &mut all {
            let mut arrays = rows.columns().to_vec();
            for (effect, array) in query.translation.effects.iter().zip(&mut arrays) {
                if let Some(effect) = effect {
                    *array = self.call_for_each(*effect, array).await?;
                }
            }
            *rows = RecordBatch::try_from_iter(arrays.into_iter().map(|array| ("", array))).map_err(Error::internal)?;
        }
        // A session that has ended itself gets no result.
        if self.session.terminated().is_cancelled() {
            return Err(terminated());
        }
        Ok(Cursor::new(columns, stream::iter(all).map(Ok).boxed()))
    }

    async fn call_for_each(&self, effect: Effect, lists: &ArrayRef) -> Result<ArrayRef> {
        let unexpected = || Error::internal("the arguments of a call are no list of texts");
        let mut results = Vec::new();
        for list in lists.as_list_opt::<i32>().ok_or_else(unexpected)?.iter().flatten() {
            let arguments: Vec<&str> = list.as_string_opt::<i32>().ok_or_else(unexpected)?.iter().flatten().collect();
            results.push(if list.null_count() == 0 { Some(self.call(effect, &arguments).await?) } else { None });
        }
        let results: ArrayRef = Arc::new(StringArray::from(results));
        match effect.result() {
            Type::BOOL => cast(&results, &DataType::Boolean).map_err(Error::internal),
            Type::INT8 => cast(&results, &DataType::Int64).map_err(Error::internal),
            _ => Ok(results),
        }
    }

    /// Returns the result as text.
    async fn call(&self, effect: Effect, arguments: &[&str]) -> Result<String> {
        let number = |text: &&str| text.parse::<i64>().map_err(Error::internal);
        let pid = |text: &str| text.parse::<i32>().map_err(Error::internal);
        let lock = |is_shared| {
            Ok::<_, Error>(AdvisoryLock { key: arguments.iter().map(number).collect::<Result<_>>()?, is_shared })
        };
        let outcome = match (effect, arguments) {
            (Effect::Lock { scope, is_shared, waits }, _) => {
                let taken = self.session.take_advisory_lock(lock(is_shared)?, scope, waits).await;
                taken.map(|taken| if waits { String::new() } else { taken.to_string() })
            }
            (Effect::Unlock { is_shared }, _) => {
                self.session.release_advisory_lock(lock(is_shared)?).await.map(|it| it.to_string())
            }
            (Effect::UnlockAll, _) => {
                self.session.release_advisory_locks().await;
                Ok(String::new())
            }
            (Effect::SetSequence, [name, value, is_used @ ..]) => {
                let set = self.session.set_sequence(object_name(name), number(value)?, is_used != ["false"]);
                set.await.map(|()| (*value).to_owned())
            }
            (Effect::SetConfig, [name, value, is_local]) => {
                return self.set_config(name, value, *is_local == "true").await.map(|()| (*value).to_owned());
            }
            (Effect::Cancel, [target]) => self.session.cancel_session(pid(target)?).await.map(|it| it.to_string()),
            (Effect::Terminate, [target]) => {
                self.session.terminate_session(pid(target)?).await.map(|it| it.to_string())
            }
            _ => return Err(Error::new(sqlstate::INTERNAL_ERROR, "a call has lost arguments")),
        };
        outcome.map_err(from_core)
    }

    pub(super) async fn set_config(&self, name: &str, value: &str, is_local: bool) -> Result<()> {
        let (scope, value) = (if is_local { "LOCAL" } else { "SESSION" }, value.replace('\'', "''"));
        let set = Statement::parse(&format!("SET {scope} {} = '{value}'", quote(name))).map_err(from_core)?;
        self.session.execute(&set, Params::default(), Options::default()).await.map(drop).map_err(from_core)
    }
}
