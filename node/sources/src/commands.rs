//! Runs CREATE, ALTER and DROP SOURCE.

use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_cluster::source_status::Board;
use raftduck_control::{Code, Problem, Role, Session, SourceCommands};
use raftduck_model::Feature;
use raftduck_model::access::{Privileges, Securable};
use raftduck_model::catalog::QualifiedName;
use raftduck_model::ident::quote;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::definition::{Definition, Options, Upstream};
use crate::error::Error;
use crate::state::{self, State, TaskRow};
use crate::syntax::{self, Action, Command};
use crate::{Sources, dropped, files, kafka, postgres};

/// For all that a statement asks of an upstream.
const UPSTREAM_TIME: Duration = Duration::from_secs(40);
/// For a check that only gives warnings.
const WARNING_TIME: Duration = Duration::from_secs(5);
/// How long a statement waits until `raftduck.sources` shows its effect.
const STATUS_WAIT: Duration = Duration::from_secs(5);
const STATUS_POLL: Duration = Duration::from_millis(50);

impl SourceCommands for Sources {
    fn run<'a>(&'a self, session: &'a Session, sql: &'a str) -> BoxFuture<'a, Result<Vec<String>, Problem>> {
        Box::pin(async move {
            let command = syntax::parse(sql).map_err(|error| {
                Problem::new(Code::BadStatement, error.message).offset(error.offset).with_sqlstate(error.sqlstate)
            })?;
            authorize(session, &command)?;
            let (client, name) = (Client::new(session.gateway())?, command.name.clone());
            let warnings = self.apply(session, &client, command).await?;
            self.changed.notify_one();
            // The statement has taken effect, whether or not that shows in time.
            let _ = timeout(STATUS_WAIT, until_published(&client, &name)).await;
            Ok(warnings)
        })
    }

    fn warnings_of_drop<'a>(&'a self, session: &'a Session, tables: &'a [QualifiedName]) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            // The tables are gone, so the statement must not fail.
            let found = timeout(WARNING_TIME, dropped::warnings(session, tables)).await;
            found.ok().and_then(Result::ok).unwrap_or_default()
        })
    }
}

impl Sources {
    async fn apply(&self, session: &Session, client: &Client, command: Command) -> Result<Vec<String>, Problem> {
        let Command { name, is_conditional, action } = command;
        let refuse = |what: &str, sqlstate| match format!("source {name:?} {what}") {
            text if is_conditional => Ok(vec![text]),
            text => Err(Problem::new(Code::BadStatement, text).with_sqlstate(sqlstate)),
        };
        let Some(mut source) = state::tasks(client, "source = $1", &[&name]).await?.pop() else {
            let Action::Create(definition) = action else { return refuse("does not exist", "42704") };
            return self.create(session, client, &name, definition).await;
        };
        let assignments = match action {
            Action::Create(_) => return refuse("exists already", "42710"),
            Action::Drop { is_forced } => return self.drop(client, &source, is_forced).await,
            Action::Pause => "state = 'paused'",
            Action::Resume => "state = 'running', error = NULL",
            Action::Resync => "state = 'running', error = NULL, needs_resync = true",
            Action::Verify { repairs } => return verify(client, &source, repairs).await.map(|()| Vec::new()),
            Action::Set(names, options) => {
                let TaskRow { id, definition, .. } = &mut source;
                definition.options.0.retain(|(name, _)| !names.contains(name));
                definition.options.0.extend(options.0.iter().cloned());
                definition.check_options()?;
                check_level(session, &options)?;
                state::update(client, "definition = $2", &[id, &json!(definition)]).await?;
                return Ok(self.warnings_of_set(&definition.upstream, options).await);
            }
        };
        state::update(client, assignments, &[&source.id]).await.map(|()| Vec::new())
    }

    /// Options can be set while the upstream is away.
    async fn warnings_of_set(&self, upstream: &Upstream, options: Options) -> Vec<String> {
        let Upstream::Postgres(publication) = upstream else { return Vec::new() };
        if options.all("text_column").next().is_none() {
            return Vec::new();
        }
        let checked =
            timeout(WARNING_TIME, postgres::check_text_columns(&self.connections, publication, options)).await;
        checked
            .unwrap_or_else(|late| Err(late.into()))
            .unwrap_or_else(|error| vec![format!("text_column is set, but its name was not checked: {error}")])
    }

    async fn create(
        &self,
        session: &Session,
        client: &Client,
        name: &str,
        mut definition: Definition,
    ) -> Result<Vec<String>, Problem> {
        definition.check_options()?;
        check_level(session, &definition.options)?;
        if !matches!(definition.upstream, Upstream::Postgres(_)) {
            let QualifiedName { schema, name } = session.table(&definition.target).await?.qualified_name();
            if !schema.is_permanent() {
                return Err(Error::fatal("a source needs a permanent table").into());
            }
            definition.target = vec![schema.to_string(), name];
        }
        let checked = timeout(UPSTREAM_TIME, self.check_upstream(client, &mut definition)).await;
        let (checkpoints, warnings) = checked.map_err(Error::from)??;
        state::create(client).await?;
        let id = format!("{:016x}", rand::random::<u64>());
        client.execute("BEGIN", &[]).await?;
        for (task, checkpoint) in checkpoints.iter().enumerate() {
            let sql = "INSERT INTO raftduck_sources.tasks (source, task, id, definition, checkpoint) VALUES ($1, $2, $3, $4, $5)";
            client.execute(sql, &[&name, &task, &id, &json!(definition), checkpoint]).await?;
        }
        client.execute("COMMIT", &[]).await.map(|_| warnings)
    }

    /// Returns the first position of each task, and warnings.
    async fn check_upstream(
        &self,
        client: &Client,
        definition: &mut Definition,
    ) -> Result<(Vec<Value>, Vec<String>), Error> {
        let (declared, connections) = (&definition.clone(), &self.connections);
        Ok(match &mut definition.upstream {
            Upstream::Kafka(topic) => (kafka::check(client, connections, declared, topic).await?, Vec::new()),
            Upstream::Postgres(from) => {
                (vec![Value::Null], postgres::check(client, connections, declared, from).await?)
            }
            Upstream::Files { path } => (vec![Value::Null], files::check(client, path).await?),
        })
    }

    async fn drop(&self, client: &Client, source: &TaskRow, is_forced: bool) -> Result<Vec<String>, Problem> {
        let mut warnings = Vec::new();
        if let Upstream::Postgres(publication) = &source.definition.upstream {
            state::update(client, "state = 'paused'", &[&source.id]).await?;
            self.changed.notify_one();
            let freed = timeout(UPSTREAM_TIME, postgres::drop_slots(&self.connections, publication, &source.id)).await;
            if let Err(error) = freed.unwrap_or_else(|late| Err(late.into())) {
                let error = error.at(format!("the slot {}… stays, and holds WAL", postgres::slot_prefix(&source.id)));
                if !is_forced {
                    return Err(Problem::from(error).hint("the source is paused; try again, or add FORCE"));
                }
                warnings.push(error.to_string());
            }
        }
        revoke_grants(client, &source.source).await?;
        state::delete(client, source).await.map(|()| warnings)
    }
}

async fn verify(client: &Client, source: &TaskRow, repairs: bool) -> Result<(), Problem> {
    let obstacle = if !matches!(source.definition.upstream, Upstream::Postgres(_)) {
        "is not from PostgreSQL"
    } else if source.state != State::Running {
        "is not running: resume it first"
    } else {
        state::create(client).await?;
        if postgres::request_verification(client, &source.source, repairs).await? > 0 {
            return Ok(());
        }
        "has no tables yet"
    };
    let text = format!("source {:?} cannot be verified, since it {obstacle}", source.source);
    Err(Problem::new(Code::BadStatement, text).with_sqlstate("55000"))
}

/// A gateway of an earlier release would stop the source at an option that it does not know.
fn check_level(session: &Session, options: &Options) -> Result<(), Problem> {
    let is_known = session.gateway().control.view().meta.has(Feature::IgnoreUnknown);
    if is_known || options.all("ignore_unknown").next().is_none() {
        return Ok(());
    }
    Err(Problem::new(Code::NotSupported, "ignore_unknown is not supported during an upgrade")
        .hint("`raftduck finalise` ends the upgrade once every store runs this release"))
}

/// A source writes with all rights, so only admins define one.
fn authorize(session: &Session, command: &Command) -> Result<(), Problem> {
    let bearer = session.bearer();
    match (&bearer.acting, &command.action) {
        (Some(acting), Action::Pause | Action::Resume | Action::Resync | Action::Verify { .. }) => Ok(acting
            .access
            .check(&acting.rights, &Securable::Source(command.name.to_ascii_lowercase()), Privileges::UPDATE)?),
        _ => bearer.check_unlimited(Role::Admin, "change sources"),
    }
}

/// A later source of the name must not get them.
async fn revoke_grants(client: &Client, name: &str) -> Result<(), Problem> {
    let access = client.session.catalog().await?.access.clone();
    let grantees =
        Vec::from_iter(access.acl(&Securable::Source(name.to_ascii_lowercase())).grants.keys().map(|role| quote(role)));
    if !grantees.is_empty() {
        client
            .execute(&format!("REVOKE ALL ON SOURCE {} FROM {} CASCADE", quote(name), grantees.join(", ")), &[])
            .await?;
    }
    Ok(())
}

async fn until_published(client: &Client, name: &str) -> Result<(), Problem> {
    let tasks = state::tasks(client, "source = $1", &[&name]).await?;
    loop {
        let board = Board::read(&client.session.gateway().control).await?;
        let shown = Vec::from_iter(board.statuses.into_values().filter(|status| status.source == name));
        if shown.len() == tasks.len() && shown.iter().zip(&tasks).all(|(status, task)| status.epoch >= task.epoch) {
            return Ok(());
        }
        sleep(STATUS_POLL).await;
    }
}
