//! Writes rows whose fields may have changed. Rows that fit take the usual path, at no further cost.

use std::sync::Arc;

use raftduck_cluster::transaction::Transaction;
use raftduck_formats::{Body, MemoryReserver};
use raftduck_model::Table;
use raftduck_query::RequestContext;
use raftduck_request::caller::{Bearer, Caller, Role};
use raftduck_request::meter::Meter;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::RowsAnswer;
use raftduck_write::alter;
use raftduck_write::rows::Target;
use tokio::time::Instant;

use super::{Options, Upload};

impl Upload<'_> {
    /// Calls `write`, and alters the table for as long as that helps it to accept the rows.
    pub(super) async fn evolving<F>(
        &self,
        within: Option<&Arc<Transaction>>,
        name: &str,
        options: &Options,
        write: impl Fn() -> F,
    ) -> Result<RowsAnswer, Problem>
    where
        F: Future<Output = Result<RowsAnswer, Problem>>,
    {
        let (gateway, bearer) = (self.session.gateway(), self.session.bearer());
        let control = &self.session.acting().within(within.cloned());
        let catalog_version = || gateway.control.view().meta.catalog_version;
        loop {
            let known = catalog_version();
            let refusal = match write().await {
                Err(problem) if options.evolve && matches!(problem.code(), Code::NoSuchColumn | Code::BadValue) => {
                    problem
                }
                done => return done,
            };
            if Instant::now() >= self.deadline {
                return Err(Problem::busy("the table was not altered for these rows in time"));
            }
            let Target::Table(table) = self.target(control, name, options).await? else { return Err(refusal) };
            let parsed_by = gateway.statements.with_defaults(&gateway.control, self.deadline, &table).await?;
            let (body, room) =
                (self.body.clone(), gateway.bodies.growing(Caller::Anonymous, self.reservation.bytes())?);
            let evolve = move || evolved(&body, &parsed_by, &room);
            match gateway.run_blocking(self.reservation.caller(), self.deadline, evolve).await? {
                Some(wanted) => {
                    self.session.require(Role::Admin)?;
                    let call = RequestContext::of(Bearer::clone(&bearer), Meter::default());
                    let call = RequestContext { transaction: within.cloned(), ..call };
                    alter::evolve(control, &gateway.statements, call, &table, &wanted, self.deadline).await?;
                }
                // Another request may have altered the table.
                None if catalog_version() > known => {}
                None => return Err(refusal),
            }
        }
    }
}

/// The table that the body needs, if that is another one.
fn evolved(body: &Body, table: &Table, room: &MemoryReserver) -> Result<Option<Table>, Problem> {
    let mut wanted = body.evolve(table, room)?;
    // A column that the table has in another spelling is not new.
    let files = body.plan(Some(table), false).map(|plan| plan.files).unwrap_or_default();
    for (_, renaming) in files.iter().flat_map(|file| file.options.pairs()).filter(|pair| pair.0 == "rename") {
        if let Some((from, _)) = renaming.split_once('=')
            && table.column(from).is_none()
        {
            wanted.columns.retain(|column| column.name != from);
        }
    }
    Ok((wanted.columns != table.columns).then_some(wanted))
}
