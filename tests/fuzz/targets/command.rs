//! Decodes the commands in a partition's log entries. Any input is decoded or refused, and a decoded command stays the
//! same when it is encoded and decoded again.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use raftduck_fuzz::write_seeds;
use raftduck_model::kv::{Change, Compare, Expected, Transaction};
use raftduck_model::tier::TierChange;
use raftduck_model::{
    Append, BodyDigest, Column, Command, CommandBody, Distribution, KeyDigest, LogTime, Part, Rewrite, RowIds,
    SchemaVersion, Table, TableId,
};

fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    let Ok(command) = Command::decode(Bytes::copy_from_slice(input)) else { return };
    let again = Command::decode(command.encode()).expect("an encoded command decodes");
    assert_eq!(again, command);
});

fn seeds() -> Vec<Vec<u8>> {
    let part = |key: u128, data: &'static [u8]| Part {
        key: KeyDigest(key),
        body: BodyDigest(key as u64),
        rows: 3,
        data: Bytes::from_static(data),
    };
    let append = Append {
        table: TableId(7),
        version: SchemaVersion(2),
        parts: vec![part(1, b""), part(u128::MAX, b"an Arrow record batch would stand here")],
    };
    let column = |name: &str, kind: &str, default: Option<&str>| Column {
        nullable: default.is_none(),
        default: default.map(str::to_owned),
        ..Column::new(name, kind.parse().expect("a known type"))
    };
    let table = Table {
        id: TableId(7),
        name: "flights".to_owned(),
        version: SchemaVersion(2),
        columns: vec![
            column("id", "BIGINT", None),
            column("price", "DECIMAL(18,3)", Some("0.5")),
            column("tags", "STRUCT(a INTEGER, b VARCHAR[])[]", None),
        ],
        distribution: Distribution::Hash(0),
        ..Table::default()
    };
    let transaction = Transaction {
        request: KeyDigest(1),
        body: BodyDigest(2),
        compare: vec![
            Compare { key: Bytes::from_static(b"lock"), expected: Expected::Absent },
            Compare { key: Bytes::from_static(b"lock"), expected: Expected::Value(Bytes::from_static(b"me")) },
        ],
        then: vec![Change { key: Bytes::from_static(b"lock"), value: Some(Bytes::from_static(b"me")) }],
        otherwise: vec![Change { key: Bytes::from_static(b"lock"), value: None }],
    };
    let rewrite = Rewrite {
        table: TableId(7),
        version: SchemaVersion(2),
        part: part(2, b"rows"),
        gone: RowIds::new(vec![(3, 1), (3, 2), (4, 900)]),
    };
    let bodies = [
        CommandBody::Append(append),
        CommandBody::SetSchema(table),
        CommandBody::DropTable(TableId(9)),
        CommandBody::Maintenance(transaction.clone()),
        CommandBody::Tier(TierChange {
            table: TableId(7),
            keys: transaction.clone(),
            offloaded: rewrite.gone.clone(),
            recalled: Some((SchemaVersion(2), Bytes::from_static(b"rows"))),
        }),
        CommandBody::Transaction(transaction),
        CommandBody::Rewrite(rewrite),
    ];
    bodies.map(|body| Command::new(LogTime(1_700_000_000_000_000), body).encode().to_vec()).into()
}
