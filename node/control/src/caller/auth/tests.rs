use std::time::Duration;

use futures::FutureExt;
use raftduck_model::ByteSize;

use super::*;

fn code(result: Result<Bearer, Problem>) -> Result<Role, Code> {
    result.map(|bearer| bearer.role).map_err(|problem| problem.code())
}

#[test]
fn each_token_has_its_role_and_others_have_none() {
    let file = written("# ours\n\nalpha read\n  beta\twrite \ngamma admin\n");
    let auth = Auth::load(Some("epsilon"), Some(file.path())).unwrap();
    for (sent, role) in [
        ("alpha", Ok(Role::Read)),
        ("beta", Ok(Role::Write)),
        ("gamma", Ok(Role::Admin)),
        ("epsilon", Ok(Role::Admin)),
        ("alph", Err(Code::Unauthorized)),
        ("alphaa", Err(Code::Unauthorized)),
        ("# ours", Err(Code::Unauthorized)),
    ] {
        assert_eq!(code(auth.bearer(Some(sent.as_bytes()))), role, "{sent:?}");
    }
    assert_eq!(code(auth.bearer(None)), Err(Code::Unauthorized));
}

#[test]
fn a_token_without_a_role_is_an_admins_and_can_be_replaced() {
    // Secrets that are made from literals have no line break at their end.
    let auth = Auth::load(None, Some(written("reader read\nold==").path())).unwrap();
    let roles = || ["reader", "old==", "new"].map(|token| code(auth.bearer(Some(token.as_bytes()))).ok());
    assert_eq!(roles(), [Some(Role::Read), Some(Role::Admin), None]);
    auth.take(Ok("new"), false);
    assert_eq!(roles(), [None, None, Some(Role::Admin)]);
    auth.take(Ok("reader read\n"), false);
    auth.take(Ok("reader "), false);
    assert_eq!(roles(), [Some(Role::Read), None, None]);
    auth.take(Ok("reader read\nnew\n"), false);
    assert_eq!(roles(), [Some(Role::Read), None, Some(Role::Admin)]);
}

#[test]
fn the_process_own_token_may_end_in_a_newline_and_an_empty_one_lets_nobody_in() {
    let auth = Auth::load(Some("alpha\n"), None).unwrap();
    assert_eq!(code(auth.bearer(Some(b"alpha"))), Ok(Role::Admin));
    let auth = Auth::load(Some("\n"), None).unwrap();
    assert_eq!(code(auth.bearer(Some(b""))), Err(Code::Unauthorized));
}

#[test]
fn a_role_may_do_what_lesser_roles_may() {
    assert!(Role::Admin.require(Role::Write).is_ok());
    assert!(Role::Write.require(Role::Read).is_ok());
    assert_eq!(Role::Write.require(Role::Admin).unwrap_err().code(), Code::Forbidden);
    assert_eq!(Role::Read.require(Role::Write).unwrap_err().code(), Code::Forbidden);
}

#[test]
fn without_any_token_everybody_may_do_anything() {
    let auth = Auth::load(None, None).unwrap();
    assert!(auth.is_open());
    assert_eq!(code(auth.bearer(None)), Ok(Role::Admin));
}

#[test]
fn behind_its_role_stands_what_a_tokens_bearer_may_take() {
    let tokens = parse("a read time=1m30s memory=1GiB statements=4\nb write\n").unwrap().tokens;
    let bounds: Vec<_> = tokens.iter().map(|(_, bearer)| bearer.bounds).collect();
    let all = TokenLimits {
        statements: 4.try_into().ok(),
        time: Some(Duration::from_secs(90)),
        memory: Some(ByteSize(1 << 30)),
    };
    assert_eq!(bounds, [all, TokenLimits::default()]);
}

#[test]
fn an_invalid_tokens_file_is_refused_and_the_error_contains_no_token() {
    let bounds = [
        "more",
        "time",
        "time=",
        "time=soon",
        "time=-1s",
        "time=0s",
        "statements=0",
        "time=1s time=2s",
        "memory=1",
        "memory=lots",
        "size=1",
        "keys=",
        "keys=users/*/name",
        "queue=emails",
        "queues=raftduck.sql",
    ];
    let wrong = bounds.map(|bounds| format!("secret read {bounds}\n"));
    let others = ["", "# only\n", "secret king\n", "secret read\nsecret write\n"];
    let without_role = [" read\n", "secret read\nkeys=a/\n", "secret read\ntime=1s\n", "a read time=1s\nsecret\n"];
    for text in wrong.iter().map(String::as_str).chain(others).chain(without_role) {
        let error = parse(text).unwrap_err().to_string();
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn a_changed_file_replaces_the_tokens_and_a_broken_one_changes_nothing() {
    let auth = Auth::load(None, Some(written("old write\n").path())).unwrap();
    for broken in [Ok("old king"), Ok("old"), Ok("ol"), Ok("old write\nnew"), Ok(""), Err("gone")] {
        auth.take(broken, false);
        assert_eq!(code(auth.bearer(Some(b"old"))), Ok(Role::Write));
    }
    auth.take(Ok("old write\nnew read\n"), false);
    assert_eq!(code(auth.bearer(Some(b"new"))), Ok(Role::Read));
    auth.take(Ok("new read\n"), false);
    assert_eq!(code(auth.bearer(Some(b"old"))), Err(Code::Unauthorized));
}

#[tokio::test]
async fn responses_without_an_end_are_ended_when_their_token_gets_other_keys() {
    let auth = Auth::load(None, Some(written("a write keys=users/ queues=emails\n").path())).unwrap();
    let bearer = auth.bearer(Some(b"a")).unwrap();
    let watcher = Bearer { role: Role::Read, ..bearer.clone() };
    let has_ended = || auth.clone().until_removed(watcher.clone()).now_or_never().is_some();
    auth.take(Ok("a read keys=users/ time=1s queues=emails\n"), false);
    assert!(!has_ended());
    assert!(auth.clone().until_removed(bearer).now_or_never().is_some(), "a connection that may write ends");
    auth.take(Ok("a read keys=users/1 queues=emails\n"), false);
    assert!(has_ended());
}

#[tokio::test]
async fn a_file_is_followed_while_the_process_runs() {
    let file = written("old write\n");
    let auth = Auth::load(None, Some(file.path())).unwrap();
    let following = tokio::spawn(auth.clone().follow());
    std::fs::write(file.path(), "new read\n").unwrap();
    let seen = async {
        while auth.bearer(Some(b"new")).is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), seen).await.unwrap();
    assert_eq!(code(auth.bearer(Some(b"old"))), Err(Code::Unauthorized));
    following.abort();
}

fn written(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}
