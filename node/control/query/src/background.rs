//! Requests for the statements that a gateway runs by itself, or on behalf of another statement.

use std::sync::Arc;

use raftduck_cluster::transaction::Transaction;
use raftduck_model::limits;
use raftduck_request::caller::{Bearer, Bodies, Caller, Role};
use raftduck_request::meter::Meter;
use raftduck_request::problem::Problem;
use raftduck_request::settings::Settings;
use raftduck_sql::{Clock, classify};
use raftduck_wire::http::{Consistency, Partial};
use tokio::time::Instant;
use uuid::Uuid;

use crate::prepare::clock;
use crate::{Options, Params, RequestContext, Snapshot, Statement, StatementError, StatementRequest};

impl StatementRequest {
    /// The request for work that nobody waits for.
    pub fn background(bodies: &Bodies) -> Result<Self, Problem> {
        let options = Options { timeout: Some(limits::INTERNAL_TIME), ..Options::default() };
        let call = RequestContext::of(Bearer::new(Caller::Jobs, Role::Write), Meter::default());
        let call = RequestContext { room: bodies.growing(Caller::Jobs, 0)?, ..call };
        Ok(Self::new(&Statement::parse("SELECT 1")?, Params::default(), &options, call)?)
    }

    /// The request for the queries by which a transaction checks a constraint. Their results are small.
    pub fn for_check(transaction: Arc<Transaction>, deadline: Instant) -> Result<Self, StatementError> {
        let call = RequestContext::of(Bearer::new(Caller::Views, Role::Write), Meter::default());
        let call = RequestContext { room: Arc::new(|_| Ok(())), transaction: Some(transaction), ..call };
        let statement = Statement::parse("SELECT 1").map_err(StatementError::Final)?;
        let asked = Self::new(&statement, Params::default(), &Options::default(), call)?;
        // A store that ends during one check must not keep all others from running.
        let params_text = asked.name.clone();
        Ok(Self { deadline, timeout: deadline.saturating_duration_since(Instant::now()), params_text, ..asked })
    }

    /// The request for another statement, which is a step of this one.
    pub fn for_statement(&self, sql: String) -> Result<Self, StatementError> {
        let head = classify(&sql).map_err(|error| StatementError::from(error).map_offset(|_| None))?;
        let part = self.for_part(&sql);
        Ok(Self { head: head.into(), sql, ..part })
    }

    /// A new request within this one's time and memory. It sees all tables and partitions, and nothing of the session.
    pub fn derived(&self) -> Self {
        let RequestContext { cancelled, room, bounds, caller, .. } = self.call.clone();
        // Its result must not depend on whose statement has caused it.
        let call = RequestContext::of(Bearer::new(Caller::Views, Role::Write), Meter::default());
        Self {
            name: Uuid::new_v4().to_string(),
            params: Default::default(),
            clock: clock(),
            consistency: Consistency::Linearizable,
            snapshot: Snapshot::Newest,
            read_indexes: Default::default(),
            partial: Partial::Deny,
            max_rows: None,
            led_by: None,
            is_generated: false,
            files: Default::default(),
            call: RequestContext { cancelled, room, bounds, caller, ..call },
            ..self.clone()
        }
    }

    /// The request with only these settings.
    pub fn with_settings<const N: usize>(self, values: [(&str, &String); N]) -> Result<Self, StatementError> {
        let mut settings = Settings::default();
        for (name, value) in values {
            settings.set(name, value).map_err(|problem| StatementError::statement(&problem.body().detail))?;
        }
        let clock = Clock { offset: settings.utc_offset(), ..self.clock };
        Ok(Self { clock, call: RequestContext { settings: Arc::new(settings), ..self.call }, ..self })
    }
}
