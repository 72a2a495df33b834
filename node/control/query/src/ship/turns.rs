//! When a statement gets a query process, and with how much memory.

use futures::FutureExt;
use raftduck_duckdb::ProcessMemory;
use raftduck_duckdb::lanes::{Slot, Ticket};
use raftduck_request::meter::Stage;
use tokio::time::timeout_at;

use crate::remote::StoreRefusal;
use crate::{Execution, StatementError};

/// The right to use a query process.
pub(super) struct Turn {
    pub memory: ProcessMemory,
    _slot: Slot,
}

impl Execution<'_> {
    /// Runs `attempt` in a turn. Runs it again if it is too long for an express lane, or lacks memory that it could have.
    pub(super) async fn in_turn<T, F>(self, attempt: impl Fn(Turn) -> F) -> Result<T, StoreRefusal>
    where
        F: Future<Output = Result<T, StoreRefusal>>,
    {
        let (shares, mut ticket) = (&self.control.process_shares, self.ticket());
        let (slot, error) = loop {
            let slot = self.wait_for_slot(&mut ticket).await?;
            let turn = self.turn(slot.clone());
            let could_have_more = shares.has_more_than(&turn.memory, self.asked.call.bounds.memory.map(|own| own.0));
            let outcome = tokio::select! {
                biased;
                outcome = attempt(turn) => outcome,
                false = ticket.promote(&slot) => continue,
            };
            match outcome {
                Err(StoreRefusal::Final(error @ StatementError::Killed(_))) if could_have_more => {
                    if slot.expires().is_none() {
                        break (slot, error);
                    }
                }
                outcome => return outcome,
            }
        };
        self.asked.call.meter.enter(Stage::Queue);
        let memory = timeout_at(self.asked.deadline, shares.wait_for_large()).await.map_err(|_| error)?;
        attempt(Turn { memory, _slot: slot }).await
    }

    /// A regular turn, if one is free now.
    pub(super) fn free_turn(self) -> Result<Turn, StatementError> {
        let permit = self.statements.process_turns.regular.take(self.asked.call.caller.number()).now_or_never();
        Ok(self.turn(Slot::regular(permit.flatten().ok_or(StatementError::Busy)?)))
    }

    /// The next turn in any lane. It does not expire.
    pub(super) async fn any_turn(self) -> Result<Turn, StatementError> {
        Ok(self.turn(self.wait_for_slot(&mut self.ticket()).await?))
    }

    fn ticket(self) -> Ticket {
        self.statements.process_turns.ticket(self.asked.call.caller.number())
    }

    async fn wait_for_slot(self, ticket: &mut Ticket) -> Result<Slot, StatementError> {
        self.asked.call.meter.enter(Stage::Queue);
        timeout_at(self.asked.deadline, ticket.slot()).await.ok().flatten().ok_or(StatementError::Busy)
    }

    fn turn(self, slot: Slot) -> Turn {
        let shares = &self.control.process_shares;
        Turn { memory: if slot.expires().is_some() { shares.share() } else { shares.take() }, _slot: slot }
    }
}
