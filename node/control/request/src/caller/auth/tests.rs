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
    auth.take("new").unwrap();
    assert_eq!(roles(), [None, None, Some(Role::Admin)]);
    auth.take("reader read\n").unwrap();
    auth.take("reader ").unwrap_err();
    assert_eq!(roles(), [Some(Role::Read), None, None]);
    auth.take("reader read\nnew\n").unwrap();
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
    let tokens = TokensFile::parse("a read time=1m30s memory=1GiB statements=4\nb write\n", None, false);
    let bounds: Vec<_> = tokens.tokens().map(|(_, bearer)| bearer.bounds).collect();
    let all = TokenLimits {
        statements: 4.try_into().ok(),
        time: Some(Duration::from_secs(90)),
        memory: Some(ByteSize(1 << 30)),
    };
    assert_eq!(bounds, [all, TokenLimits::default()]);
}

#[test]
fn an_invalid_line_is_reported_and_the_error_contains_no_token() {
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
        let error = TokensFile::parse(text, None, false).error().unwrap();
        assert!(!error.contains("secret"), "{error}");
    }
}

fn roles<const N: usize>(auth: &Auth, tokens: [&str; N]) -> [Option<Role>; N] {
    tokens.map(|token| code(auth.bearer(Some(token.as_bytes()))).ok())
}

fn loaded(text: &str) -> Auth {
    Auth::load(None, Some(written(text).path())).unwrap()
}

#[test]
fn a_mistake_takes_out_its_own_token_and_delays_no_revocation() {
    for line in [
        "bob wrte",
        "bob",
        "bobwrite",
        "bo",
        "bob\nwrite",
        "bob write tabels=t",
        "bob write\ntables=t",
        "bob write\ntabels=t",
        "bob write tables=t,\nu",
        "bob write\nbob admin",
        "bob raed\nbob write",
        "bob write tables=caf\u{fffd}",
    ] {
        let auth = loaded("ann admin\nleaver write\nbob write\n");
        let connection = auth.bearer(Some(b"leaver")).unwrap();
        // The second time, the earlier line is no longer in force.
        for _ in 0..2 {
            let error = auth.take(&format!("ann admin\n{line}\nnew read\n")).unwrap_err();
            assert!(error.starts_with("line ") && !error.contains("bob"), "{line:?}: {error}");
            assert_eq!(roles(&auth, ["ann", "new"]), [Some(Role::Admin), Some(Role::Read)], "{line:?}");
            assert_eq!(roles(&auth, ["leaver", "bob", "bobwrite", "bo", "u", "tabels=t"]), [None; 6], "{line:?}");
        }
        assert!(auth.clone().until_removed(connection).now_or_never().is_some());
        auth.take("ann admin\nbob read\n").unwrap();
        assert_eq!(roles(&auth, ["bob"]), [Some(Role::Read)]);
    }
}

#[test]
fn a_process_starts_with_the_valid_lines() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), b"\xef\xbb\xbfann admin\n# J\xfcrgen\nbob wrte\neve read\neve read\n").unwrap();
    let auth = Auth::load(None, Some(file.path())).unwrap();
    assert_eq!(roles(&auth, ["ann", "bob", "eve"]), [Some(Role::Admin), None, Some(Role::Read)]);
    assert!(Auth::load(None, Some(written("bob wrte\n").path())).is_err());
}

#[test]
fn a_file_without_a_valid_line_keeps_the_tokens_that_it_still_names() {
    for (text, expected) in [
        ("old king\n", [Some(Role::Write), None]),
        ("old", [Some(Role::Write), None]),
        ("ol", [Some(Role::Write), None]),
        ("\n", [Some(Role::Write), Some(Role::Read)]),
        ("# old write\n", [None, None]),
    ] {
        let auth = loaded("old write\nleaver read\n");
        auth.take(text).unwrap_err();
        assert_eq!(roles(&auth, ["old", "leaver"]), expected, "{text:?}");
    }
    // Nobody is locked out here.
    let auth = Auth::load(Some("own"), Some(written("leaver read\n").path())).unwrap();
    auth.take("").unwrap_err();
    assert_eq!(roles(&auth, ["own", "leaver"]), [Some(Role::Admin), None]);
}

#[test]
fn a_mistake_elsewhere_does_not_lock_out_an_admin_without_a_role() {
    let auth = loaded("ann\nleaver\n");
    auth.take("ann\nbob wrte\neve read\nnew\n").unwrap_err();
    assert_eq!(roles(&auth, ["ann", "leaver", "new"]), [Some(Role::Admin), None, None]);
}

#[test]
fn no_beginning_of_a_file_grants_more_than_the_whole() {
    let whole = "ann admin\nbob write tables=orders_eu time=10s\n";
    let all: Vec<_> = TokensFile::parse(whole, None, false).tokens().collect();
    for end in 0..whole.len() {
        let auth = loaded(whole);
        let _ = auth.take(&whole[..end]);
        assert!(auth.tokens.borrow().iter().flatten().all(|token| all.contains(token)), "{:?}", &whole[..end]);
        assert_eq!(roles(&auth, ["ann"]), [Some(Role::Admin)], "{:?}", &whole[..end]);
    }
    // Secrets that are made from literals have no line break at their end.
    loaded("bob write tables=a,b").take("bob write tables=a").unwrap();
}

#[tokio::test]
async fn responses_without_an_end_are_ended_when_their_token_gets_other_keys() {
    let auth = Auth::load(None, Some(written("a write keys=users/ queues=emails\n").path())).unwrap();
    let bearer = auth.bearer(Some(b"a")).unwrap();
    let watcher = Bearer { role: Role::Read, ..bearer.clone() };
    let has_ended = || auth.clone().until_removed(watcher.clone()).now_or_never().is_some();
    auth.take("a read keys=users/ time=1s queues=emails\n").unwrap();
    assert!(!has_ended());
    assert!(auth.clone().until_removed(bearer).now_or_never().is_some(), "a connection that may write ends");
    auth.take("a read keys=users/1 queues=emails\n").unwrap();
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
