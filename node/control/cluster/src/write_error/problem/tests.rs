use raftduck_wire::codes::StatusCode;

use super::*;

/// The error of a write under the key `k`: `written` partitions have all their rows, and `partly` have some.
fn write_error(written: &[u32], partly: &[u32], failed: &[(u32, Failure)]) -> Problem {
    let failed: BTreeMap<_, _> = failed.iter().map(|(id, failure)| (PartitionId(*id), failure.clone())).collect();
    let ids = |ids: &[u32]| ids.iter().copied().map(PartitionId).collect();
    let error = AppendError { written: ids(written), failed, partly: ids(partly), ..AppendError::default() };
    WriteError::Append { error, key: Some("k".to_owned()), created: false }.into()
}

#[test]
fn a_failed_write_has_the_code_of_the_worst_that_may_have_happened() {
    let busy = Failure::NotWritten(NotWrittenReason::Busy { why: "its log is full".into(), retry_after_ms: 2500 });
    let unsent = Failure::NotWritten(NotWrittenReason::Unsent);
    let leaderless = Failure::NotWritten(NotWrittenReason::NoLeader);
    let full = Failure::Final(PermanentFailure::DiskFull("85 %".into()));
    let reused = Failure::Final(PermanentFailure::KeyReused { remembered: None });
    let dropped = Failure::Final(PermanentFailure::TableDropped);
    let cases = [
        (write_error(&[], &[], &[(1, busy.clone())]), Code::Busy),
        (write_error(&[], &[], &[(1, leaderless.clone())]), Code::NoLeader),
        (write_error(&[], &[], &[(1, leaderless.clone()), (2, unsent.clone())]), Code::NoLeader),
        (write_error(&[], &[], &[(1, unsent)]), Code::Busy),
        // 429 and no_leader promise that nothing was written.
        (write_error(&[2], &[], &[(1, busy.clone())]), Code::PartlyWritten),
        (write_error(&[], &[1], &[(1, busy)]), Code::PartlyWritten),
        (write_error(&[2], &[], &[(1, leaderless.clone())]), Code::PartlyWritten),
        (write_error(&[], &[], &[(1, Failure::Unknown), (2, leaderless.clone())]), Code::OutcomeUnknown),
        // A refusal hides neither an unknown outcome nor written rows.
        (write_error(&[], &[], &[(1, Failure::Unknown), (2, reused.clone())]), Code::OutcomeUnknown),
        (write_error(&[3], &[], &[(1, full.clone()), (2, Failure::Unknown)]), Code::OutcomeUnknown),
        (write_error(&[3], &[], &[(1, full.clone())]), Code::DiskFull),
        (write_error(&[], &[], &[(1, full), (2, leaderless)]), Code::DiskFull),
        (write_error(&[], &[], &[(1, reused)]), Code::KeyReused),
        (write_error(&[], &[], &[(1, dropped.clone())]), Code::TableDropped),
        // The rows may have been read before the drop.
        (write_error(&[3], &[], &[(1, dropped.clone())]), Code::OutcomeUnknown),
        (write_error(&[], &[], &[(1, dropped), (2, Failure::Unknown)]), Code::OutcomeUnknown),
    ];
    for (problem, code) in cases {
        assert_eq!(problem.code(), code, "{problem:?}");
        // Proxies repeat requests after 503, and without an idempotency key that writes rows twice.
        assert!(code == Code::NoLeader || code.status() != StatusCode::SERVICE_UNAVAILABLE, "{problem:?}");
        // Some clients do the same after any error with `Retry-After`.
        assert_eq!(problem.retry_after.is_some(), matches!(code, Code::Busy | Code::NoLeader), "{problem:?}");
        assert!(!problem.body().failed_partitions.is_empty());
        let states = || problem.body().outcomes.iter().map(|outcome| outcome.outcome);
        let some = states()
            .any(|state| matches!(state, WriteState::Unknown | WriteState::Written | WriteState::PartlyWritten));
        let repeat = some && code != Code::TableDropped;
        assert_eq!(problem.body().idempotency_key.as_deref(), repeat.then_some("k"), "{problem:?}");
    }
}

#[test]
fn a_busy_stores_own_reason_is_passed_on() {
    let busy = NotWrittenReason::Busy { why: "its log is full".to_owned(), retry_after_ms: 1 };
    let problem = write_error(&[], &[], &[(7, Failure::NotWritten(busy))]);
    assert_eq!(problem.body().detail, "partition 7: its log is full");
}

#[test]
fn a_load_whose_table_may_have_been_created_says_that_it_wrote_no_row() {
    for error in [ChangeError::Unknown, ChangeError::Unsettled([PartitionId(1)].into())] {
        let problem = Problem::from(WriteError::Create(error));
        assert!(problem.body().hint.as_deref().is_some_and(|hint| hint.contains("no row was written")), "{problem:?}");
    }
}

#[test]
fn a_write_whose_rows_change_with_every_attempt_names_no_key() {
    let error = AppendError { failed: BTreeMap::from([(PartitionId(1), Failure::Unknown)]), ..AppendError::default() };
    let problem = Problem::from(WriteError::Append { error, key: None, created: false });
    assert_eq!(problem.body().idempotency_key, None);
    assert!(problem.body().hint.as_deref().is_some_and(|hint| hint.contains("check what was done")), "{problem:?}");
}

#[test]
fn a_failed_write_lists_every_partition_once_with_the_worst_first() {
    let full = Failure::Final(PermanentFailure::DiskFull("85 %".into()));
    let failed = [(7, full.clone()), (1, full.clone()), (4, Failure::Unknown), (5, full)];
    let outcomes = serde_json::to_value(&write_error(&[3, 2], &[5], &failed).body().outcomes).unwrap();
    let expected = serde_json::json!([
        {"outcome": "unknown", "detail": "it was not confirmed in time", "partitions": [4]},
        {"outcome": "partly_written", "detail": "85 %", "partitions": [5]},
        {"outcome": "refused", "detail": "85 %", "partitions": [1, 7]},
        {"outcome": "written", "partitions": [3, 2]},
    ]);
    assert_eq!(outcomes, expected);
}
