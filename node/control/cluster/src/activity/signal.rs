//! Cancels or terminates a session by its pid, on whichever gateway it is.
//!
//! Gateways choose pids without asking each other. So it first looks for the pid everywhere, and acts only if one
//! session has it.

use futures::future::BoxFuture;
use raftduck_request::caller::Bearer;
use raftduck_request::problem::{Code, Problem};

use super::survey::Survey;
use crate::control::Control;
use crate::running::report::{Question, Selection, Signal};
use crate::transaction;

/// Returns whether there is such a session.
pub fn signal<'a>(
    control: &'a Control,
    sender: &Bearer,
    pid: i32,
    signal: Signal,
) -> BoxFuture<'a, Result<bool, Problem>> {
    let allowed = Selection::of(sender);
    Box::pin(async move {
        let Survey { mut sessions, gaps, .. } = Survey::with_transactions(control, Selection::Pid(pid), None).await;
        if sessions.is_empty() {
            let unknown = |gap: &String| Problem::busy(format!("no session {pid} was found, but {gap}"));
            return gaps.first().map_or(Ok(false), |gap| Err(unknown(gap)));
        }
        sessions.retain(|session| allowed.includes(session.caller, None));
        let session = match sessions.as_slice() {
            [session] => session,
            [] => {
                return Err(Problem::new(
                    Code::Forbidden,
                    format!("only an admin may end session {pid} of another user"),
                ));
            }
            _ => {
                return Err(Problem::new(Code::BadRequest, format!("several sessions have the pid {pid}"))
                    .hint("cancel the statement by its id, or use KILL TRANSACTION"));
            }
        };
        match (session.route, session.transactions.first()) {
            (Some(route), _) => route.ask::<bool>(control, Question::Signal(pid, signal)).await.ok_or_else(|| {
                Problem::busy(format!("the gateway {} has not answered: session {pid} may go on", session.gateway))
            }),
            (None, Some(txn)) if signal == Signal::Terminate => {
                Ok(transaction::end(control, *txn, control.deadline()).await?)
            }
            // A transaction by itself has no statement to cancel.
            (None, _) => Ok(true),
        }
    })
}
