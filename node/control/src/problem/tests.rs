use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::meta::MetaError;
use raftduck_wire::codes::StatusCode;
use raftduck_wire::http::WriteState;

use super::*;
use crate::catalog::ChangeError;
use crate::route::{AppendError, Failure, NotWrittenReason, PermanentFailure};
use crate::statement::StatementError;
use crate::write::WriteError;

#[test]
fn no_two_problems_share_a_code_and_each_has_an_errors_status() {
    let texts: BTreeSet<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
    assert_eq!(texts.len(), Code::ALL.len());
    for code in Code::ALL {
        assert!(code.status().is_client_error() || code.status().is_server_error(), "{code:?}");
    }
}

/// Client programs depend on these values.
#[test]
fn codes_and_statuses_keep_their_golden_values() {
    let golden: Vec<String> =
        Code::ALL.iter().map(|code| format!("{} {}", code.status().as_u16(), code.as_str())).collect();
    assert_eq!(golden.join("\n"), include_str!("golden.txt").trim_end());
}

#[test]
fn who_names_a_file_as_a_table_is_told_how_to_load_it() {
    for (name, is_file) in [("flights.CSV", true), ("logs/*.ndjson.gz", true), ("reedings", false), ("a.b", false)] {
        let hint = Problem::no_such_table(name).body().hint.clone().unwrap_or_default();
        assert_eq!(hint.contains("raftduck ingest"), is_file, "{name}");
    }
}

/// Each repetition could end another store.
#[test]
fn no_proxy_or_client_repeats_a_statement_that_ended_a_store() {
    let again = Duration::from_millis(29_500);
    let problem = Problem::from(StatementError::StoreEnded { why: "it was killed".to_owned(), again });
    assert!(problem.body().hint.as_deref().is_some_and(|hint| hint.ends_with("after 30 s")), "{problem:?}");
    // They repeat requests after 5xx, some 4xx, and `Retry-After`.
    assert_eq!(problem.code().status(), StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(problem.retry_delay(), None);
}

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
        {"outcome": "unknown", "detail": "no quorum responded in time", "partitions": [4]},
        {"outcome": "partly_written", "detail": "85 %", "partitions": [5]},
        {"outcome": "refused", "detail": "85 %", "partitions": [1, 7]},
        {"outcome": "written", "partitions": [3, 2]},
    ]);
    assert_eq!(outcomes, expected);
}

#[test]
fn the_catalogs_refusals_are_the_clients_to_mend() {
    let name = || "t".to_owned();
    for (error, code) in [
        (MetaError::TableExists { name: name() }, Code::TableExists),
        (MetaError::NoSuchTable { name: name() }, Code::NoSuchTable),
        (MetaError::ColumnExists { table: name(), column: name() }, Code::ColumnExists),
        (MetaError::TooManyColumns { columns: 2, limit: 1 }, Code::BadTable),
        (MetaError::Invalid { reason: name() }, Code::BadTable),
        (MetaError::NotBootstrapped, Code::NotReady),
    ] {
        assert_eq!(Problem::from(error).code(), code);
    }
}
