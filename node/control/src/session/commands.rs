//! Runs the statements for settings and transactions.

use arrow::array::RecordBatch;
use raftduck_query::{Options, StatementOutcome};
use raftduck_request::answer::{Answer, Coverage, record_batch, string_array};
use raftduck_request::problem::{Code, Problem};
use raftduck_request::settings;
use raftduck_sql::session::{Modes, SessionStatement};
use raftduck_wire::http::DdlAnswer;

use super::{Session, TransactionStatus};

impl Session {
    pub fn setting(&self, name: &str) -> Option<String> {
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

    /// Fails the open transaction. Servers call it for errors of their own.
    pub fn fail(&self) {
        if let Some(transaction) = &mut self.0.state.lock().transaction {
            transaction.has_failed = true;
        }
    }

    /// Holds inserted rows until [`Self::end_implicit`], unless a transaction is open already.
    pub fn begin_implicit(&self) {
        self.0.state.lock().begin();
    }

    /// Commits an implicit transaction. After an error, drops its rows and warns of what stays.
    pub async fn end_implicit(&self) -> Result<(), Problem> {
        if self.transaction_status() != TransactionStatus::Idle {
            return Ok(());
        }
        if !self.0.state.lock().has_failed() {
            // The log has the statements as done, since their rows were only held then.
            return self.commit(None).await.inspect_err(|problem| self.log("COMMIT", "COMMIT").end(Err(problem)));
        }
        if let Some(effects) = self.abandon() {
            self.0.notices.warn(format!("this took effect before the error, and stays: {effects}"));
        }
        Ok(())
    }

    /// Ends the transaction without its held rows, and names what stays.
    pub(super) fn abandon(&self) -> Option<String> {
        self.0.state.lock().end(false).effects_after(0)
    }

    async fn commit(&self, key: Option<&str>) -> Result<(), Problem> {
        let Err(problem) = self.store_held(key).await else {
            self.0.state.lock().end(true);
            return Ok(());
        };
        let Some(effects) = self.abandon() else { return Err(problem) };
        // Clients repeat a transaction after some errors, and would write this twice.
        let detail = format!("{problem}. This stays of the transaction: {effects}");
        Err(Problem::new(Code::PartlyWritten, detail))
    }

    pub(super) async fn run_command(
        &self,
        command: &SessionStatement,
        options: &Options,
    ) -> Result<StatementOutcome, Problem> {
        let has_failed = self.0.state.lock().has_failed();
        let command =
            if has_failed && *command == SessionStatement::Commit { &SessionStatement::Rollback } else { command };
        self.change_state(command)?;
        if *command == SessionStatement::Commit {
            self.commit(options.key.as_deref()).await?;
        }
        Ok(match self.show(command)? {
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
        if let Some(warning) = warning(command, state.status()) {
            self.0.notices.warn(warning);
        }
        if let Begin(_) = command {
            state.begin().is_explicit = true;
        }
        let mut set_modes = |modes: &Modes, name, is_local| {
            modes.is_read_only.map_or(Ok(()), |is_on| state.set(name, Some(&is_on.to_string()), is_local))
        };
        match command {
            Begin(modes) | SetTransaction(modes) => set_modes(modes, "transaction_read_only", true)?,
            SetDefaultModes(modes) => set_modes(modes, "default_transaction_read_only", false)?,
            Set { name, value, is_local } => {
                state.set(name, value.as_deref(), *is_local || name == "transaction_read_only")?
            }
            DiscardAll if state.status() != TransactionStatus::Idle => {
                return Err(
                    Problem::new(Code::BadStatement, "DISCARD ALL cannot run in a transaction").with_sqlstate("25001")
                );
            }
            ResetAll => state.reset_all(),
            DiscardAll => {
                state.reset_all();
                *self.0.temporary.lock() = Default::default();
            }
            Rollback => state.end(false).roll_back(0)?,
            Savepoint(name) => state.savepoint(name)?,
            Release(name) => state.release(name)?,
            RollbackTo(name) => state.roll_back_to(name)?,
            Commit | Show(_) => {}
        }
        Ok(())
    }

    /// The rows of SHOW. `None` for other statements.
    pub(super) fn show(&self, command: &SessionStatement) -> Result<Option<RecordBatch>, Problem> {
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
            _ => return Ok(None),
        };
        rows.map(Some).map_err(|error| Problem::internal(&error))
    }
}

fn warning(command: &SessionStatement, status: TransactionStatus) -> Option<&'static str> {
    use SessionStatement::*;
    match (command, status) {
        (Begin(modes) | SetTransaction(modes) | SetDefaultModes(modes), _) if modes.wants_snapshot => {
            Some("the isolation level stays READ COMMITTED: the statements of a transaction share no snapshot")
        }
        (Begin(_), TransactionStatus::Open) => Some("there is already a transaction in progress"),
        (Commit | Rollback | SetTransaction(_) | Set { is_local: true, .. }, TransactionStatus::Idle) => {
            Some("there is no transaction in progress")
        }
        _ => None,
    }
}
