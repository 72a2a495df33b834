//! Sets where sequences stand.

use futures::future::BoxFuture;
use raftduck_model::access::Privileges;
use raftduck_model::catalog::{CatalogOp, ObjectKind, ObjectName, Sequence};
use raftduck_query::{Execution, Options, sequences};
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem};
use raftduck_write::ddl;

use super::Session;

impl Session {
    /// PostgreSQL's `setval`: the next value is this one, or the one after it if it `is_used`.
    pub fn set_sequence(&self, name: ObjectName, value: i64, is_used: bool) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(self.or_fail(async move {
            self.require(Role::Write)?;
            let (meta, mut asked) = (self.catalog().await?, self.bare_request(&Options::default())?);
            let (object, old) = sequences::find(&meta, &name, &self.search_path())?;
            asked.call.authorize_change(&meta, ObjectKind::Sequence, &object.name, Privileges::UPDATE)?;
            if !(old.min..=old.max).contains(&value) {
                let detail = format!("{value} is out of range for sequence {name}: {} to {}", old.min, old.max);
                return Err(Problem::new(Code::BadValue, detail));
            }
            // No rollback undoes it, unless the transaction has made or altered the sequence.
            if self.gateway().control.view().meta.objects.iter().any(|committed| **committed == *object) {
                asked.call.transaction = None;
            }
            let control = &self.gateway().control.within(asked.call.transaction.clone());
            let work = Execution { control, statements: &self.gateway().statements, asked: &asked };
            let sequence = Sequence { next: old.after(value, is_used.into()), ..old };
            let op = CatalogOp::AlterSequence { name: object.name.clone(), sequence, restarts: true };
            Ok(ddl::apply(work, vec![op], "SELECT").await.map(drop)?)
        }))
    }
}
