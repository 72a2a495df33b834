//! What an error says about its call: whether a retry may succeed, and whether a write may be done nevertheless.

use std::sync::atomic::{AtomicBool, Ordering};

use reqwest::StatusCode;

use super::{Client, ClientError};
use crate::http::{Problem, WriteOutcome, WriteState};

/// The server's error code for a write of unknown outcome.
const OUTCOME_UNKNOWN: &str = "outcome_unknown";

impl ClientError {
    /// The server's error code, if the server returned an error.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Problem(problem) => Some(&problem.code),
            _ => None,
        }
    }

    /// Whether the call certainly had no effect, so that anything may be retried: the connection failed, or the server
    /// refused the call because of its load.
    pub(super) fn is_without_effect(&self) -> bool {
        match self {
            Self::Problem(problem) => problem.status == StatusCode::TOO_MANY_REQUESTS.as_u16(),
            Self::Transport { source, .. } => source.is_connect(),
            Self::Unreadable { .. } | Self::TooLong { .. } | Self::BadAddress(_) | Self::BadName(_) => false,
        }
    }

    /// If the call was a write, whether it may be done, wholly or in part.
    pub fn may_be_written(&self) -> bool {
        let may_be_in = |part: &WriteOutcome| !matches!(part.outcome, WriteState::Refused | WriteState::NotWritten);
        match self {
            Self::Problem(problem) => {
                matches!(&*problem.code, OUTCOME_UNKNOWN | "partly_written") || problem.outcomes.iter().any(may_be_in)
            }
            // An invalid request is never sent.
            Self::Transport { source, .. } => !source.is_connect() && !source.is_builder(),
            // A proxy answers this if the server closed the connection or took too long.
            Self::Unreadable { status, .. } => matches!(status, 502 | 504),
            Self::TooLong { .. } | Self::BadAddress(_) | Self::BadName(_) => false,
        }
    }

    /// Whether a retry of a statement may succeed. A statement that timed out would time out again.
    pub fn is_retryable_for_statement(&self) -> bool {
        self.is_retryable() && !self.is_statement_timeout() && !self.is_half_done()
    }

    /// Whether the statement took too long for the server, or for a proxy before it. After the latter, the server may
    /// still run it, and a retry would start another copy.
    fn is_statement_timeout(&self) -> bool {
        let is_of_proxy = matches!(self, Self::Unreadable { status: 504, .. });
        is_of_proxy || self.code() == Some("statement_timeout")
    }

    /// Whether the write was partly done and cannot be completed by a retry, because the problem has no idempotency
    /// key.
    fn is_half_done(&self) -> bool {
        let is_in = |part: &WriteOutcome| matches!(part.outcome, WriteState::PartlyWritten | WriteState::Written);
        matches!(self, Self::Problem(problem) if problem.idempotency_key.is_none() && (problem.code == "partly_written" || problem.outcomes.iter().any(is_in)))
    }

    /// Whether the server refused what was sent, and so all earlier attempts, too. A full disk, a cancelled attempt or
    /// the end of a store says nothing about them.
    fn is_refused_for_good(&self) -> bool {
        let Self::Problem(problem) = self else { return false };
        matches!(problem.status, 400..=428 | 430..=499) && !matches!(&*problem.code, "cancelled" | "store_ended")
    }

    /// Whether a retry may succeed.
    pub fn is_retryable(&self) -> bool {
        let status = match self {
            Self::Problem(problem) => problem.status,
            // A proxy, such as an Ingress, answers in its own format while the server is unavailable.
            Self::Unreadable { status, .. } => *status,
            // An invalid request is never sent, such as one whose token has two lines.
            Self::Transport { source, .. } => return !source.is_builder(),
            Self::TooLong { .. } | Self::BadAddress(_) | Self::BadName(_) => return false,
        };
        matches!(status, 429 | 502 | 503 | 504)
    }
}

impl Client {
    /// Like [`Client::retrying`], for a write whose attempts all have this idempotency key.
    ///
    /// # Errors
    /// That of the last attempt. If that one wrote nothing, but an earlier one may have, the error is
    /// `outcome_unknown`: the caller must not take the write for one that can be sent under another key.
    pub(super) async fn retrying_write<T, F>(
        &self,
        key: &str,
        is_retryable: impl Fn(&ClientError) -> bool,
        attempt: impl FnMut() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let may_be_written = AtomicBool::new(false);
        let may_retry = |error: &ClientError| {
            may_be_written.fetch_or(error.may_be_written(), Ordering::Relaxed);
            is_retryable(error)
        };
        let outcome = self.retrying(may_retry, attempt).await;
        let is_open = may_be_written.into_inner();
        outcome.map_err(|last| {
            if !is_open || last.may_be_written() || last.is_refused_for_good() {
                return last;
            }
            ClientError::Problem(Box::new(Problem {
                status: StatusCode::GATEWAY_TIMEOUT.as_u16(),
                code: OUTCOME_UNKNOWN.to_owned(),
                detail: format!("an attempt got no response, and may be done; the last one failed: {last}"),
                idempotency_key: Some(key.to_owned()),
                ..Problem::default()
            }))
        })
    }
}
