//! Runs the statements for settings and transactions.

use std::sync::atomic::Ordering;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::catalog::confirm_rights;
use raftduck_cluster::query_log::Logged;
use raftduck_model::limits;
use raftduck_query::{Options, StatementOutcome};
use raftduck_request::answer::{Answer, Coverage, record_batch, string_array};
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem};
use raftduck_request::settings::{self, Settings};
use raftduck_sql::session::{Ending, Modes, SessionStatement};
use raftduck_wire::http::DdlAnswer;
use tokio::time::Instant;

use super::commit::transaction_row;
use super::{Session, TransactionStatus, results};

impl Session {
    pub fn setting(&self, name: &str) -> Option<String> {
        if name.eq_ignore_ascii_case("is_superuser") && self.bearer().has_all_of(Role::Admin) {
            return Some("on".to_owned());
        }
        self.0.state.lock().settings().get(name).map(str::to_owned)
    }

    pub fn settings(&self) -> Vec<(String, String)> {
        self.0.state.lock().settings().all()
    }

    /// Applies a setting that the client sent when it connected. RESET returns to this value.
    pub fn set(&self, name: &str, value: &str) -> Result<(), Problem> {
        self.0.state.lock().set_initial(name, value)
    }

    pub fn transaction_status(&self) -> TransactionStatus {
        self.0.state.lock().status()
    }

    /// Begins a transaction that [`Self::end_implicit`] ends, unless one is open already.
    pub fn begin_implicit(&self) {
        self.0.state.lock().begin();
    }

    /// Commits an implicit transaction. After an error, rolls it back and warns of what stays.
    pub fn end_implicit(&self) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            if self.transaction_status() != TransactionStatus::Idle {
                return Ok(());
            }
            if !self.0.state.lock().has_failed() {
                // The log has the statements as done, since their rows were only held then.
                let committed =
                    self.commit(None).await.inspect_err(|problem| self.log("COMMIT", "COMMIT").end(Err(problem)));
                self.settle_changes().await;
                return committed;
            }
            if let Some(effects) = self.abandon() {
                self.0.notices.warn(format!("this took effect before the error, and stays: {effects}"));
            }
            self.audit_rollback().await;
            Ok(())
        })
    }

    /// For a rollback that no statement names.
    async fn audit_rollback(&self) {
        if self.0.has_changes.load(Ordering::Relaxed) {
            self.audit("ROLLBACK", "", "-- after an error".to_owned(), None).await;
            self.settle_changes().await;
        }
    }

    /// Rolls the transaction back, and names what stays.
    pub(super) fn abandon(&self) -> Option<String> {
        self.0.state.lock().end(false).effects_after(0)
    }

    /// Ends the transaction, and begins one with the same modes. If the end is an error, none begins.
    pub(super) async fn chain(
        &self,
        ending: Ending,
        options: Options,
        logged: Logged,
    ) -> Result<StatementOutcome, Problem> {
        let (command, settings) = (SessionStatement::from(ending), self.0.state.lock().settings());
        if self.transaction_status() == TransactionStatus::Idle {
            let detail = format!("{} AND CHAIN needs a transaction", command.tag());
            return results::logged(Err(Problem::new(Code::BadStatement, detail).with_sqlstate("25P01")), logged);
        }
        let outcome = results::logged(self.run_command(&command, &options).await, logged)?;
        // It does nothing once the next transaction is open.
        self.settle_changes().await;
        {
            let mut state = self.0.state.lock();
            state.begin().is_explicit = true;
            state.set("transaction_isolation", Some(settings.isolation()), true)?;
            state.set("transaction_read_only", Some(if settings.is_read_only() { "on" } else { "off" }), true)?;
        }
        // The commit may have written rows under the statement's own key.
        let key = options.key.as_ref().map(|key| format!("{key}-chain"));
        self.take_key(&Options { key, ..options }).await?;
        Ok(outcome)
    }

    pub(super) async fn run_command(
        &self,
        command: &SessionStatement,
        options: &Options,
    ) -> Result<StatementOutcome, Problem> {
        let (has_failed, is_commit) = (self.0.state.lock().has_failed(), *command == SessionStatement::Commit);
        let command = if has_failed && is_commit { &SessionStatement::Rollback } else { command };
        if matches!(command, SessionStatement::Savepoint(_)) && !has_failed && self.has_transactions() {
            self.store_held(None, false).await?;
        }
        if let SessionStatement::Set { name, value: Some(value), .. } = command
            && name == "role"
            && !has_failed
        {
            let mut wanted = Settings::default();
            wanted.set(name, value)?;
            if wanted.role().is_some() {
                confirm_rights(&self.gateway().control).await?;
            }
            self.bearer_as(wanted.role())?;
        }
        self.change_state(command)?;
        if has_failed && is_commit {
            self.audit_rollback().await;
        }
        let mut rows = self.result_of(command)?;
        match command {
            SessionStatement::Begin(_) => self.take_key(options).await?,
            SessionStatement::Commit => self.commit(options.key.as_deref()).await?,
            SessionStatement::DiscardAll => self.release_advisory_locks().await,
            SessionStatement::Rollback => {
                let ended = self.0.state.lock().rolled_back.clone();
                if let Some(ended) = ended {
                    super::locks::release(&ended).await;
                    self.finish_rollback().await;
                }
            }
            SessionStatement::RollbackTo(_) => {
                if let Some(started) = self.in_transaction(|open| open.started.clone()).flatten() {
                    started.check_alive()?;
                    started.undo_failed(Instant::now() + limits::INTERNAL_TIME).await?;
                }
            }
            SessionStatement::ShowTransaction(id) => rows = Some(self.show_transaction(id.as_deref()).await?),
            SessionStatement::Lock(tables) => Box::pin(self.lock_tables(tables, options)).await?,
            SessionStatement::Source { tag, sql } => Box::pin(self.run_source_command(tag, sql)).await?,
            SessionStatement::Vacuum => Box::pin(self.vacuum(options)).await?,
            SessionStatement::KillTransaction(id) => self.kill_transaction(id).await?,
            _ => {}
        }
        Ok(match rows {
            Some(rows) => StatementOutcome::Answer(Answer::of(rows, Coverage::default(), options.max_rows)),
            None => StatementOutcome::Done(DdlAnswer {
                notes: Vec::new(),
                done: command.tag().to_owned(),
                table: None,
                elapsed_ms: options.meter.elapsed_ms(),
            }),
        })
    }

    fn change_state(&self, command: &SessionStatement) -> Result<(), Problem> {
        use SessionStatement::*;
        let mut state = self.0.state.lock();
        if !matches!(command, Rollback | RollbackTo(_)) {
            state.check_not_failed()?;
        }
        if let Some(warning) = warning(command, state.status(), self.has_transactions()) {
            self.0.notices.warn(warning);
        }
        if let Begin(_) = command {
            state.begin().is_explicit = true;
        }
        let mut set_modes = |modes: &Modes, prefix, is_local| {
            let values = [
                ("read_only", modes.is_read_only.map(|is_on| is_on.to_string())),
                ("isolation", modes.isolation.map(str::to_owned)),
            ];
            let mut given =
                values.into_iter().filter_map(|(name, value)| Some((format!("{prefix}transaction_{name}"), value?)));
            given.try_for_each(|(name, value)| state.set(&name, Some(&value), is_local))
        };
        match command {
            Begin(modes) | SetTransaction(modes) => set_modes(modes, "", true)?,
            SetDefaultModes(modes) => set_modes(modes, "default_", false)?,
            Set { name, value, is_local } => {
                state.set(name, value.as_deref(), *is_local || name.starts_with("transaction_"))?
            }
            DiscardAll if state.status() != TransactionStatus::Idle => {
                return Err(
                    Problem::new(Code::BadStatement, "DISCARD ALL cannot run in a transaction").with_sqlstate("25001")
                );
            }
            ResetAll => {
                let role = state.settings().role().map(str::to_owned);
                state.reset_all();
                role.map_or(Ok(()), |role| state.set("role", Some(&role), false))?;
            }
            DiscardAll => {
                state.reset_all();
                *self.0.temporary.lock() = Default::default();
            }
            Rollback => state.end(false).roll_back(0)?,
            Savepoint(name) => state.savepoint(name)?,
            Release(name) => state.release(name)?,
            RollbackTo(name) => state.roll_back_to(name)?,
            Commit
            | Chain(_)
            | Show(_)
            | ShowTransaction(_)
            | KillTransaction(_)
            | Lock(_)
            | Vacuum
            | Source { .. } => {}
            Ignored { tag, reason } => self.0.notices.add(format!("{tag} has no effect: {reason}")),
        }
        Ok(())
    }

    /// The rows of SHOW, as far as the session knows them. `None` for other statements.
    pub(super) fn result_of(&self, command: &SessionStatement) -> Result<Option<RecordBatch>, Problem> {
        let rows = match command {
            SessionStatement::Show(Some(name)) => {
                let found = settings::canonical_name(name).zip(self.setting(name));
                let (name, value) = found.ok_or_else(|| settings::unknown(name))?;
                record_batch(vec![(&name, string_array([value]))])
            }
            SessionStatement::Show(None) => {
                let (names, values): (Vec<_>, Vec<_>) = self.settings().into_iter().unzip();
                record_batch(vec![("name", string_array(names)), ("setting", string_array(values))])
            }
            SessionStatement::ShowTransaction(_) => return transaction_row(None, None).map(Some),
            _ => return Ok(None),
        };
        rows.map(Some).map_err(|error| Problem::internal(&error))
    }
}

fn warning(command: &SessionStatement, status: TransactionStatus, has_snapshots: bool) -> Option<&'static str> {
    use SessionStatement::*;
    let isolation = match command {
        Begin(modes) | SetTransaction(modes) | SetDefaultModes(modes) => modes.isolation,
        Set { name, value, .. } if name.ends_with("transaction_isolation") => value.as_deref(),
        _ => None,
    };
    let is = |level: &str| isolation.is_some_and(|wanted| wanted.eq_ignore_ascii_case(level));
    match (command, status) {
        _ if !has_snapshots && (is("repeatable read") || is("serializable")) => {
            Some("the isolation level stays READ COMMITTED until the upgrade is finalised")
        }
        _ if is("serializable") => Some("SERIALIZABLE is treated as REPEATABLE READ: write skew is possible"),
        (Begin(_), TransactionStatus::Open) => Some("there is already a transaction in progress"),
        (Commit | Rollback | SetTransaction(_) | Set { is_local: true, .. }, TransactionStatus::Idle) => {
            Some("there is no transaction in progress")
        }
        _ => None,
    }
}
