//! Makes sure that no sequence hands out a value that a restored row has.

use raftduck_cluster::catalog;
use raftduck_model::catalog::{Catalog, Definition, NextValues, Object, ObjectKind, Sequence};
use raftduck_model::ident::quote;
use raftduck_model::meta::MetaCommand;
use raftduck_request::problem::Problem;

use super::plan::{Plan, PlannedTable};
use super::{Restore, live_catalog, note};
use crate::backup::retry::retry;

impl Restore<'_> {
    /// Sets the next value of each sequence in the plan, whose tables have to be staged. Returns notes for the user.
    pub(super) async fn position_sequences(&self, plan: &mut Plan) -> Result<Vec<String>, Problem> {
        let live = retry(|| live_catalog(self.control)).await?;
        let (mut inferred, mut positioned) = (Vec::new(), Vec::new());
        for object in &mut plan.objects {
            let Definition::Sequence(mut sequence) = object.definition else { continue };
            let mut is_safe = true;
            if let Some(next) = self.manifest.next_values().get(&object.id) {
                sequence.next = *next;
            } else {
                // Earlier releases recorded only where it stood at the last change of the catalog.
                let used = self.last_values(&plan.tables, object, &sequence).await?;
                is_safe = !used.is_empty();
                sequence.next = used.into_iter().flatten().fold(sequence.next, |next, used| sequence.past(next?, used));
                inferred.extend(is_safe.then(|| object.name.to_string()));
            }
            object.definition = Definition::Sequence(sequence);
            positioned.push((&*object, sequence, is_safe));
        }
        let current = match positioned.iter().any(|(it, ..)| live.object(ObjectKind::Sequence, &it.name).is_some()) {
            true => retry(|| catalog::next_values(self.control, &live)).await?,
            false => NextValues::default(),
        };
        let mut unsafe_names = Vec::new();
        for (object, sequence, is_safe) in positioned {
            if !(self.advance_namesake(&live, &current, object, &sequence).await? && is_safe) {
                unsafe_names.push(object.name.to_string());
            }
        }
        let inferred = note(
            "the backup does not say where these sequences stood, so they continue after the last value in their \
             columns, and may repeat that of a deleted row",
            inferred,
        );
        let warning = note(
            "these sequences may repeat values that restored rows have: replace each by one with a later START",
            unsafe_names,
        );
        Ok(inferred.into_iter().chain(warning).collect())
    }

    /// For each column whose default is the sequence, the value in it that the sequence reaches last.
    async fn last_values(
        &self,
        tables: &[PlannedTable],
        object: &Object,
        Sequence { increment, min, max, .. }: &Sequence,
    ) -> Result<Vec<Option<i64>>, Problem> {
        let (call, last) = (Sequence::call(&object.name), if *increment > 0 { "max" } else { "min" });
        let mut values = Vec::new();
        for planned in tables {
            for column in planned.staged.columns.iter().filter(|column| column.default_sql() == Some(&call)) {
                // An earlier attempt may have given the table its name.
                let staged = self.staged(planned).await?.map(|table| table.qualified_name());
                let (table, column) = (staged.as_ref().unwrap_or(&planned.name).sql(), quote(&column.name));
                let value = format!("TRY_CAST({column} AS BIGINT)");
                let sql = format!("SELECT {last}({value}) FROM {table} WHERE {value} BETWEEN {min} AND {max}");
                values.push(retry(|| self.select_number(&sql)).await?);
            }
        }
        Ok(values)
    }

    /// If the cluster has a sequence of this name already, restored tables call that one. Moves it to where the backup's
    /// stands, which leaves a gap. Returns false if it would end before.
    async fn advance_namesake(
        &self,
        live: &Catalog,
        current: &NextValues,
        object: &Object,
        restored: &Sequence,
    ) -> Result<bool, Problem> {
        let Some(Object { id, definition: Definition::Sequence(namesake), .. }) =
            live.object(ObjectKind::Sequence, &object.name)
        else {
            return Ok(true);
        };
        let Some(Some(next)) = current.get(id).copied() else { return Ok(true) };
        let is_same_direction = namesake.increment.signum() == restored.increment.signum();
        let target = restored.next.filter(|_| is_same_direction);
        let Some(count) = target.and_then(|target| namesake.steps_to(next, target)) else { return Ok(false) };
        if count > 0 {
            let command = MetaCommand::ReserveValues { sequence: *id, count };
            retry(|| catalog::change(self.control, None, command.clone(), self.control.deadline())).await?;
        }
        Ok(true)
    }
}
