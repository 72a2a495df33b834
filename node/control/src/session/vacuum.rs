//! VACUUM: every store returns the free space in its file to its volume.

use futures::future::join_all;
use raftduck_model::Feature;
use raftduck_query::{Options, StatementError};
use raftduck_request::caller::Role;
use raftduck_request::problem::Problem;
use raftduck_wire::proto::store::VacuumRequest;
use tokio::time::timeout_at;

use super::Session;

impl Session {
    /// As in PostgreSQL, what it leaves out is no error. Stores do the same by themselves later.
    pub(super) async fn vacuum(&self, options: &Options) -> Result<(), Problem> {
        let (control, notices) = (&self.gateway().control, &self.0.notices);
        let meta = control.view().meta.clone();
        if self.require(Role::Admin).is_err() || !meta.has(Feature::Indexes) {
            notices.add("VACUUM has no effect: it needs an admin and level 10, and workers free space by themselves");
            return Ok(());
        }
        let asked = self.bare_request(options)?;
        let vacuum = async |store| control.stores.client(store)?.vacuum(VacuumRequest {}).await.ok();
        let all = timeout_at(asked.deadline, join_all(meta.stores.keys().copied().map(vacuum)));
        let answers = asked.call.cancelled.run_until_cancelled(all).await.ok_or(StatementError::Cancelled)?;
        let answers = answers.map_err(|_| asked.timeout_error())?;
        for (store, _) in meta.stores.keys().zip(answers).filter(|(_, answer)| answer.is_none()) {
            notices.warn(format!("store {store} has not answered, and may not be vacuumed"));
        }
        Ok(())
    }
}
