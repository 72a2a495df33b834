//! The program's exit codes, which `docs/reference/cli.md` lists, and what errors say at their end.

pub(crate) mod statement;

use std::io;

use raftduck_wire::admin::{AdminError, Code};
use raftduck_wire::client::ClientError;

use self::statement::StatementError;

/// The command failed, and would fail again.
const FAILED: u8 = 1;
/// A temporary failure: no server answered, or it was busy or had no quorum. Clap uses 2 for a wrong command line.
const RETRYABLE: u8 = 3;
/// A write may be done, wholly or in part. The same command could write it twice.
const UNKNOWN: u8 = 4;
/// Interrupted by Ctrl-C, as shells report it.
const INTERRUPTED: u8 = 130;
/// The reader of the output has closed the pipe, as shells report it.
const BROKEN_PIPE: u8 = 141;

/// Ctrl-C was pressed while a statement ran.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cancelled {
    /// The statement was stopped before it wrote anything.
    #[error("cancelled")]
    Ended,
    /// The statement wrote what it had to before it could be stopped.
    #[error("cancelled too late")]
    TooLate,
    /// A statement that writes continues at the server.
    #[error("it continues on the server")]
    StillRunning,
}

/// An error whose exit code only the command knows.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct WithCode {
    text: String,
    code: u8,
}

/// An error that ends by itself, so that scripts may try again.
pub(crate) fn not_yet(text: String) -> anyhow::Error {
    WithCode { text, code: RETRYABLE }.into()
}

/// Adds to the error of a command that has written something, or may have, how to repeat it. `is_safe` says that the
/// same command writes nothing twice.
pub(crate) fn advise(error: anyhow::Error, advice: &str, is_safe: bool) -> anyhow::Error {
    // Some writes cannot be completed, however often they are repeated.
    let may_succeed = client_error(&error).is_none_or(ClientError::is_retryable_for_statement);
    let code = match code(&error) {
        BROKEN_PIPE => return error,
        UNKNOWN if is_safe && may_succeed => RETRYABLE,
        RETRYABLE if !is_safe => UNKNOWN,
        FAILED if !is_safe && may_be_written(&error) => UNKNOWN,
        code => code,
    };
    WithCode { text: format!("{}\n  {advice}", text(&error)), code }.into()
}

/// The error in other words, with the same exit code.
pub(crate) fn reworded(error: anyhow::Error, reword: impl Fn(&str) -> String) -> anyhow::Error {
    let (before, code) = (text(&error), code(&error));
    let text = reword(&before);
    if text == before { error } else { WithCode { text, code }.into() }
}

/// The error of a single write, with `advice` if it may be done. See [`advise`].
pub(crate) fn of_write(error: ClientError, advice: &str, is_safe: bool) -> anyhow::Error {
    if error.may_be_written() { advise(error.into(), advice, is_safe) } else { error.into() }
}

/// If the command was writing, whether that may be done, wholly or in part.
pub(crate) fn may_be_written(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Cancelled::TooLate | Cancelled::StillRunning))
        || client_error(error).is_some_and(ClientError::may_be_written)
}

/// The error of the client for gateways, if that is what failed.
fn client_error(error: &anyhow::Error) -> Option<&ClientError> {
    let of_statement = error.downcast_ref::<StatementError>().map(|error| &error.source);
    of_statement.or_else(|| error.downcast_ref())
}

/// Whether the error only means that the reader of the output has closed the pipe.
pub(crate) fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

pub(crate) fn code(error: &anyhow::Error) -> u8 {
    if let Some(WithCode { code, .. }) = error.downcast_ref() {
        return *code;
    }
    if error.is::<Cancelled>() {
        return INTERRUPTED;
    }
    if is_broken_pipe(error) {
        return BROKEN_PIPE;
    }
    let client_error = client_error(error);
    // Of a connection that broke, only the command knows whether it was writing.
    if client_error.is_some_and(|error| error.code().is_some() && error.may_be_written()) {
        return UNKNOWN;
    }
    let may_pass = match error.downcast_ref() {
        Some(AdminError::Refused(problem)) => matches!(problem.status, 502..=504),
        Some(AdminError::Unreachable(_) | AdminError::Silent(_)) => true,
        None => {
            // A result that breaks off while it is written is an error of the HTTP client.
            client_error.is_some_and(ClientError::is_retryable_for_statement)
                || error.downcast_ref::<reqwest::Error>().is_some_and(|error| !error.is_builder())
        }
    };
    if may_pass { RETRYABLE } else { FAILED }
}

/// What to do about a token or an address that is wrong. Begins with a line break.
pub(crate) fn advice(error: &anyhow::Error) -> &'static str {
    if error.downcast_ref::<AdminError>().and_then(AdminError::code) == Some(Code::Unauthorized) {
        return "\n  Name the file with the cluster token: --cluster-token-file or RAFTDUCK_CLUSTER_TOKEN_FILE.\
                \n  On Kubernetes, the Secret NAME-credential of the cluster NAME has the token; for `raftduck dev`,\
                \n  the file cluster-token in its --data directory.";
    }
    match client_error(error) {
        // Some calls take no token at all, and their hint says what to do instead.
        Some(ClientError::Problem(problem))
            if problem.code == "unauthorized"
                || problem.code == "forbidden"
                    && problem.hint.is_none()
                    && !problem.detail.contains("permission denied") =>
        {
            "\n  Sign in with `raftduck login`, or pass another token: --token-file, --token or RAFTDUCK_TOKEN.\
             \n  On Kubernetes, the Secret NAME-tokens of the cluster NAME has one for each role."
        }
        Some(ClientError::Transport { source, .. }) if source.is_connect() => {
            "\n  If no gateway runs there, name one: --url or RAFTDUCK_URL. `raftduck dev` starts a cluster here."
        }
        _ => "",
    }
}

/// The error with its causes, for people. Of a failed connection, only the last cause is useful.
pub(crate) fn text(error: &anyhow::Error) -> String {
    let mut reasons = Vec::new();
    for reason in error.chain() {
        if reason.is::<reqwest::Error>() {
            reasons.extend(error.chain().last().map(ToString::to_string));
            break;
        }
        reasons.push(reason.to_string());
    }
    reasons.join(": ")
}

#[cfg(test)]
mod tests {
    use raftduck_wire::http::Problem;

    use super::*;

    fn problem(status: u16, code: &str) -> ClientError {
        ClientError::Problem(Box::new(Problem { status, code: code.to_owned(), ..Problem::default() }))
    }

    #[test]
    fn temporary_failures_have_their_own_code() {
        assert_eq!(code(&problem(503, "").into()), RETRYABLE);
        assert_eq!(code(&anyhow::Error::new(problem(503, "")).context("a file")), RETRYABLE);
        assert_eq!(code(&problem(422, "").into()), FAILED);
        assert_eq!(code(&problem(504, "statement_timeout").into()), FAILED);
        assert_eq!(code(&AdminError::Unreachable(String::new()).into()), RETRYABLE);
        assert_eq!(code(&AdminError::from(Code::NoQuorum).into()), RETRYABLE);
        assert_eq!(code(&AdminError::from(Code::StoreRuns).into()), FAILED);
        assert_eq!(code(&Cancelled::Ended.into()), INTERRUPTED);
    }

    #[test]
    fn what_may_be_written_is_no_temporary_failure_unless_the_same_command_is_safe() {
        let (unknown, refused) = (|| problem(504, "outcome_unknown"), || problem(503, "no_leader"));
        assert_eq!(code(&unknown().into()), UNKNOWN);
        assert_eq!([unknown(), refused()].map(|error| code(&of_write(error, "", false))), [UNKNOWN, RETRYABLE]);
        for (is_safe, expected) in [(true, RETRYABLE), (false, UNKNOWN)] {
            assert_eq!([unknown(), refused()].map(|error| code(&advise(error.into(), "", is_safe))), [expected; 2]);
        }
        assert_eq!(code(&advise(problem(422, "bad_value").into(), "", false)), FAILED);
        assert_eq!(code(&advise(Cancelled::StillRunning.into(), "", false)), INTERRUPTED);
        assert_eq!(
            text(&advise(anyhow::Error::msg("no").context("a file"), "Do this.", true)),
            "a file: no\n  Do this."
        );
    }

    #[test]
    fn an_error_of_a_token_says_where_another_one_is() {
        let of_workers = anyhow::Error::from(AdminError::from(Code::Unauthorized));
        for (error, place) in [
            (of_workers, "NAME-credential"),
            (problem(401, "unauthorized").into(), "NAME-tokens"),
            (problem(403, "forbidden").into(), "RAFTDUCK_TOKEN"),
        ] {
            assert!(advice(&error).contains(place), "{error}");
        }
        assert_eq!(advice(&problem(404, "no_such_table").into()), "");
    }
}
