//! When a statement gets a query process, and with how much memory.

use futures::FutureExt;
use raftduck_duckdb::ProcessMemory;
use raftduck_duckdb::lanes::{Slot, Ticket};
use raftduck_request::meter::Stage;
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;

use crate::remote::StoreRefusal;
use crate::{Execution, StatementError};

/// A statement whose result has more bytes cannot end in an express lane.
const EXPRESS_BYTES: usize = 1 << 20;

/// The right to use a query process.
pub(super) struct Turn {
    pub memory: ProcessMemory,
    _slot: Slot,
    /// Only in a turn that may expire. It is cancelled once the turn has become a regular one.
    promoted: Option<CancellationToken>,
}

impl Turn {
    /// Whether a statement has to keep the rows that it has, and read on: it could not give way once its reader has
    /// some. With too many, it waits here for a regular slot, or until its attempt is dropped.
    pub(super) async fn holds_back(&self, bytes: usize) -> bool {
        let Some(promoted) = &self.promoted else { return false };
        if bytes > EXPRESS_BYTES {
            promoted.cancelled().await;
        }
        !promoted.is_cancelled()
    }
}

impl Execution<'_> {
    /// Runs `attempt` in a turn. Runs it again if it is too long for an express lane, or lacks memory that it could have.
    pub(super) async fn in_turn<T, F>(self, attempt: impl Fn(Turn) -> F) -> Result<T, StoreRefusal>
    where
        F: Future<Output = Result<T, StoreRefusal>>,
    {
        let (shares, mut ticket) = (&self.control.process_shares, self.ticket());
        let slot = loop {
            let slot = self.wait_for_slot(&mut ticket).await?;
            let promoted = CancellationToken::new();
            let turn = Turn { promoted: slot.expires().map(|_| promoted.clone()), ..self.turn(slot.clone()) };
            let could_have_more = shares.has_more_than(&turn.memory, self.asked.call.bounds.memory.map(|own| own.0));
            let may_go_on = async {
                let is_regular = ticket.promote(&slot).await;
                if is_regular {
                    promoted.cancel();
                }
                is_regular
            };
            let outcome = tokio::select! {
                biased;
                outcome = attempt(turn) => outcome,
                false = may_go_on => continue,
            };
            match outcome {
                Err(StoreRefusal::Final(StatementError::Killed(_))) if could_have_more => {
                    if slot.expires().is_none() {
                        break slot;
                    }
                }
                outcome => return outcome,
            }
        };
        self.asked.call.meter.enter(Stage::Queue);
        let memory = timeout_at(self.asked.deadline, shares.wait_for_large()).await;
        let memory = memory.map_err(|_| self.asked.timeout_error())?;
        attempt(Turn { memory, _slot: slot, promoted: None }).await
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
        let memory = if slot.expires().is_some() { shares.share() } else { shares.take() };
        Turn { memory, _slot: slot, promoted: None }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use raftduck_cluster::testkit::control_with;
    use raftduck_duckdb::FairQueue;
    use raftduck_duckdb::lanes::Lanes;

    use super::*;
    use crate::Statements;
    use crate::testkit::{call, request};

    #[tokio::test]
    async fn a_small_result_passes_in_an_express_lane_and_a_large_one_gives_way() {
        let (control, asked) = (control_with(Default::default()), request("SELECT 1", call()));
        let statements = Statements { process_turns: Lanes::new(FairQueue::new(1, 0), 1), ..Statements::default() };
        let work = Execution { statements: &statements, control: &control, asked: &asked };
        let (long, attempts) = (Cell::new(Some(work.free_turn().unwrap())), Cell::new(0));

        let small = work.in_turn(|turn| async move { Ok(turn.holds_back(EXPRESS_BYTES).await) });
        assert_eq!(small.await.ok(), Some(true));

        let large = work.in_turn(|turn| {
            attempts.set(attempts.get() + 1);
            if attempts.get() == 2 {
                drop(long.take());
            }
            async move { Ok(turn.holds_back(EXPRESS_BYTES + 1).await) }
        });
        assert_eq!(large.await.ok(), Some(false));
        assert_eq!(attempts.get(), 2);
    }
}
