use std::collections::BTreeSet;

use raftduck_model::meta::MetaError;

use super::*;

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
