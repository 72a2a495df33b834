//! Writes the points of line protocol.

use futures::future::BoxFuture;
use raftduck_cluster::catalog::with_current_catalog;
use raftduck_cluster::control::Control;
use raftduck_cluster::transaction::{Claim, begin_attempt};
use raftduck_formats::MESSAGE_BYTES;
use raftduck_legacy::WritePath;
use raftduck_model::meta::Meta;
use raftduck_model::table::point;
use raftduck_model::{OnConflict, Table};
use raftduck_query::RequestContext;
use raftduck_request::caller::{Caller, Role};
use raftduck_request::meter::{Meter, Stage};
use raftduck_request::problem::Problem;
use raftduck_write::computed::Evaluator;
use raftduck_write::dml::points::{Points, merge_points};
use tracing::Instrument;

use crate::upload::{Upload, staleness};

impl Upload<'_> {
    /// Writes to a table from [`crate::Session::sender_table`]. The values of a point that is stored already are merged
    /// into its row. `sent` has the body's columns.
    pub fn merge_into<'a>(&'a self, table: &'a Table, sent: &'a Table) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move {
            let logged = self.session.log("UPLOAD", &table.name);
            let control = &self.session.waiting(None);
            let merge = || self.merge_into_current(control, table, sent);
            let rows = with_current_catalog(control, self.deadline, false, staleness, merge).await;
            logged.end(rows.as_ref().map(|rows| Some(*rows)));
            rows.map(|rows| control.metrics.rows(rows, false))
        })
    }

    /// Returns the number of the body's rows.
    async fn merge_into_current(&self, control: &Control, table: &Table, sent: &Table) -> Result<u64, Problem> {
        let Self { session, reservation, deadline, .. } = *self;
        let target = |meta: &Meta| Some((meta.table_named(&table.qualified_name())?.id, Claim::Shared));
        begin_attempt(control, None, &target, deadline).await?;
        session.require(Role::Write)?;
        let (gateway, caller, table) = (session.gateway(), reservation.caller(), self.current(table)?);
        let statements = &gateway.statements;
        let (bearer, checker) = (&*session.bearer(), self.permit(control, &table, OnConflict::Replace)?);
        let (body, with_defaults) = (self.body.clone(), statements.with_defaults(control, deadline, &table).await?);
        let room = gateway.bodies.growing(Caller::Anonymous, reservation.bytes())?;
        let read = move || Ok((body.read(&with_defaults, MESSAGE_BYTES, &room)?, room));
        let ((rows, _), room) = gateway.run_blocking(caller, deadline, read).await?;
        let evaluator =
            Evaluator { control, statements, table: &table, caller, bearer, room: &room, deadline, repeatable: None };
        let rows = evaluator.complete(rows).await?;
        self.check_rows(control, checker, &table, &rows).await?;

        self.meter.enter(Stage::Run);
        let key = point::key(&table, sent);
        let sent: Vec<usize> = sent.columns.iter().filter_map(|column| Some(table.column(&column.name)?.0)).collect();
        let call = RequestContext::of(bearer.clone(), Meter::default());
        let (call, owned) = (RequestContext { room: session.reserve()?, ..call }, gateway.clone());
        let control = control.clone();
        // It continues if the sender times out, since it has to merge its rows with those of the sender's retry.
        let merge = async move {
            let _room = room;
            let points = Points { table: &table, rows: &rows, key: &key, sent: &sent };
            let append = WritePath::of(&control).append_points();
            let merged = merge_points(&control, &owned.statements, call, points, append).await;
            merged.map(|()| rows.num_rows() as u64)
        };
        gateway.writes.spawn(merge.in_current_span()).await.map_err(|error| Problem::internal(&error))?
    }
}
