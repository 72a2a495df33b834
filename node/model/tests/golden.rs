//! Checks the formats on volumes and on the wire, byte for byte. If a test fails, add a new version of the format, and
//! do not change the expected bytes.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::fmt::Debug;
use std::num::NonZeroU32;

use bytes::Bytes;
use proptest::prelude::*;
use raftduck_model::codec::{Reader, Write};
use raftduck_model::hash::{KeyValue, body_digest, key_digest, key_hash, partition_of};
use raftduck_model::ids::{ClusterId, LogTime};
use raftduck_model::kv::{self, Compare, Expected, Transaction};
use raftduck_model::meta::{
    Change, Growth, Location, Meta, MetaCommand, MetaError, MetaReply, Partition, PartitionState, PartitionTarget,
    RecoveredPartition, Recovery, Replica, SplitRecord, StoreInfo,
};
use raftduck_model::tier::TierChange;
use raftduck_model::{
    Append, BodyDigest, Column, Command, CommandBody, Distribution, Epoch, GroupId, KeyDigest, LogId, LogIndex,
    OnConflict, Part, PartitionId, Partitioning, ReplicaId, Rewrite, RowIds, SchemaVersion, Split, StoreId, Table,
    TableId,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn table() -> Table {
    let column = |name: &str, kind: &str, nullable, default: Option<&str>| Column {
        nullable,
        default: default.map(str::to_owned),
        ..Column::new(name, kind.parse().unwrap())
    };
    Table {
        id: TableId(7),
        name: "t".to_owned(),
        version: SchemaVersion(2),
        columns: vec![column("k", "BIGINT", false, None), column("v", "DECIMAL(9,2)[]", true, Some("[]"))],
        distribution: Distribution::Hash(0),
        ..Table::default()
    }
}

fn rewrite() -> Rewrite {
    let part = Part { key: KeyDigest(3), body: BodyDigest(4), rows: 1, data: Bytes::from_static(b"rows") };
    let gone = RowIds::new(vec![(300, 1), (300, 2), (300, 700), (301, 0)]);
    Rewrite { table: TableId(7), version: SchemaVersion(2), part, gone }
}

fn transaction() -> Transaction {
    let key = |text: &'static str| Bytes::from_static(text.as_bytes());
    let compare = [Expected::Absent, Expected::Present, Expected::Revision(LogIndex(5)), Expected::Value(key("v"))];
    Transaction {
        request: KeyDigest(1),
        body: BodyDigest(2),
        compare: compare.map(|expected| Compare { key: key("a/b"), expected }).to_vec(),
        then: vec![kv::Change { key: key("a/b"), value: Some(key("new")) }],
        otherwise: vec![kv::Change { key: key("a/c"), value: None }],
    }
}

/// The value's JSON. Also checks that it can be read back.
fn json<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) -> String {
    let json = serde_json::to_string(value).unwrap();
    assert_eq!(serde_json::from_str::<T>(&json).unwrap(), *value);
    json
}

/// A store as level 1 writes it.
fn at(address: &str) -> StoreInfo {
    StoreInfo { level: 1, ..StoreInfo::at(address) }
}

fn commands() -> Vec<(Command, &'static str)> {
    let part = Part { key: KeyDigest(1), body: BodyDigest(2), rows: 3, data: Bytes::from_static(b"arrow") };
    let append = Append { table: TableId(7), version: SchemaVersion(2), parts: vec![part.clone(), part] };
    let command = |body| Command::new(LogTime(1_000_000), body);
    vec![
        (command(CommandBody::Append(append)), include_str!("golden/append.hex")),
        (command(CommandBody::SetSchema(table())), include_str!("golden/set_schema.hex")),
        (
            command(CommandBody::SetSchema(Table { distribution: Distribution::Random, ..table() })),
            include_str!("golden/set_schema_without_key.hex"),
        ),
        (
            command(CommandBody::SetSchema(Table { distribution: Distribution::Replicated, ..table() })),
            include_str!("golden/set_schema_everywhere.hex"),
        ),
        (command(CommandBody::DropTable(TableId(7))), include_str!("golden/drop_table.hex")),
        (command(CommandBody::Transaction(transaction())), include_str!("golden/transaction.hex")),
        (
            command(CommandBody::Transaction(Transaction {
                then: vec![kv::with_lease(b"a/b", b"a/l")],
                ..transaction()
            })),
            include_str!("golden/transaction_with_lease.hex"),
        ),
        (command(CommandBody::Rewrite(rewrite())), include_str!("golden/rewrite.hex")),
        (command(CommandBody::Upsert(rewrite(), OnConflict::Ignore)), include_str!("golden/upsert.hex")),
        (command(CommandBody::Maintenance(transaction())), include_str!("golden/upkeep.hex")),
        (
            command(CommandBody::Cut(Split { number: 4, parent: PartitionId(1), child: PartitionId(8), bit: 1 })),
            include_str!("golden/cut.hex"),
        ),
        (
            command(CommandBody::Tier(TierChange {
                table: TableId(7),
                keys: transaction(),
                offloaded: rewrite().gone,
                recalled: Some((SchemaVersion(2), Bytes::from_static(b"arrow"))),
            })),
            include_str!("golden/tier.hex"),
        ),
    ]
}

#[test]
fn commands_have_these_bytes() {
    for (command, expected) in commands() {
        assert_eq!(hex(&command.encode()), expected.trim(), "{command:?}");
        assert_eq!(Command::decode(command.encode()).unwrap(), command);
    }
}

#[test]
fn a_command_cut_anywhere_or_with_more_behind_it_is_an_error() {
    for (command, _) in commands() {
        let bytes = command.encode();
        for end in 0..bytes.len() {
            assert!(Command::decode(bytes.slice(..end)).is_err(), "{end}");
        }
        assert!(Command::decode([bytes.as_ref(), &[0]].concat().into()).is_err());
    }
}

#[test]
fn a_log_position_has_these_bytes() {
    let mut out = Vec::new();
    out.put_log_id(LogId { term: 1, leader: ReplicaId(2), index: 3 });
    assert_eq!(hex(&out), "010000000000000002000000000000000300000000000000");
}

#[test]
fn meta_and_its_commands_have_this_json() {
    let store = |number| StoreId(Uuid::from_u128(number));
    let columns = table().columns;
    let commands = [
        MetaCommand::Bootstrap {
            cluster: ClusterId(Uuid::from_u128(9)),
            stores: vec![(store(1), at("a:1"))],
            replicas: vec![Replica { id: ReplicaId(1), store: store(1) }],
            partitions: 1,
            replication: 1,
            placement: Default::default(),
        },
        MetaCommand::RegisterStore { store: store(2), info: at("b:1") },
        MetaCommand::PartitionCreated { partition: PartitionId(1) },
        MetaCommand::CreateTable { name: "t".to_owned(), columns: columns.clone(), key: Some(0), if_not_exists: true },
        MetaCommand::AddColumn {
            table: "t".to_owned(),
            column: Column { name: "w".to_owned(), ..columns[1].clone() },
            if_not_exists: false,
        },
        MetaCommand::DropTable { name: "u".to_owned(), if_exists: true },
        MetaCommand::RegisterStore { store: store(3), info: at("c:1") },
        MetaCommand::LocateStore {
            store: store(2),
            location: Location { node: Some("n".to_owned()), zone: Some("z".to_owned()) },
        },
        MetaCommand::DrainStore { store: store(1), draining: true },
        MetaCommand::RetireStore { store: store(3) },
        MetaCommand::BeginChange { group: GroupId(1), add: Some(store(2)), remove: Some(ReplicaId(2)) },
        MetaCommand::EndChange {
            group: GroupId(1),
            change: Change {
                add: Some(Replica { id: ReplicaId(3), store: store(2) }),
                remove: Some(ReplicaId(2)),
                cancelled: false,
            },
            voters: vec![Replica { id: ReplicaId(3), store: store(2) }],
        },
        MetaCommand::BeginChange { group: GroupId(1), add: Some(store(1)), remove: None },
        MetaCommand::BeginChange { group: GroupId::META, add: Some(store(2)), remove: None },
        MetaCommand::CancelChange { group: GroupId::META },
        MetaCommand::CountGroups { store: store(2) },
        MetaCommand::PermitRestart { store: store(1), now: 5, until: 9 },
        MetaCommand::EndRestart { store: store(1) },
        MetaCommand::PermitRestart { store: store(2), now: 6, until: 10 },
    ];
    let mut meta = Meta::default();
    let mut lines = Vec::new();
    for command in commands {
        lines.push(json(&command));
        let reply: MetaReply = meta.apply(command).unwrap();
        lines.push(json(&reply));
    }
    lines.push(json(&meta));
    let errors = [
        MetaError::NoSuchTable { name: "x".to_owned() },
        MetaError::Retired { store: store(3) },
        MetaError::NoSuchStore { store: store(4) },
        MetaError::TooFewStores { left: 2, copies: 3 },
        MetaError::RestartTaken { store: store(1) },
    ];
    lines.extend(errors.iter().map(json));
    assert_eq!(lines.join("\n"), include_str!("golden/meta.jsonl").trim_end());
}

#[test]
fn a_recovery_has_this_json() {
    let store = StoreId(Uuid::from_u128(1));
    let replica = |id| Replica { id: ReplicaId(id), store };
    let command = MetaCommand::Recover(Recovery {
        stores: [store].into(),
        meta: replica(20),
        partitions: vec![
            RecoveredPartition { replica: replica(21), empty: false },
            RecoveredPartition { replica: replica(22), empty: true },
        ],
        tables: vec![table()],
        epoch: Epoch(30),
        catalog_version: 31,
        next_replica: ReplicaId(40),
        next_table: TableId(41),
        stamp: Default::default(),
    });
    assert_eq!(json(&command), include_str!("golden/recover.json").trim_end());
}

/// A store of level 1 is written as before levels existed.
#[test]
fn levels_have_this_json() {
    let (store, at) = (StoreId(Uuid::from_u128(1)), |level| StoreInfo { level, ..StoreInfo::at("a:1") });
    let id = "00000000-0000-0000-0000-000000000001";
    for (command, text) in [
        (
            MetaCommand::RegisterStore { store, info: at(1) },
            format!(r#"{{"do":"register_store","store":"{id}","info":{{"address":"a:1"}}}}"#),
        ),
        (
            MetaCommand::RegisterStore { store, info: at(2) },
            format!(r#"{{"do":"register_store","store":"{id}","info":{{"address":"a:1","level":2}}}}"#),
        ),
        (MetaCommand::RaiseLevel { to: 2, at: None }, r#"{"do":"raise_level","to":2}"#.to_owned()),
    ] {
        assert_eq!(json(&command), text);
    }
    for (error, text) in [
        (MetaError::WrongLevel { level: 1, cluster: 2 }, r#"{"error":"wrong_level","level":1,"cluster":2}"#.to_owned()),
        (
            MetaError::StoresBehind { level: 2, stores: vec![store] },
            format!(r#"{{"error":"stores_behind","level":2,"stores":["{id}"]}}"#),
        ),
    ] {
        assert_eq!(json(&error), text);
    }
}

/// From level 2 on.
#[test]
fn a_table_without_a_partition_key_has_this_json() {
    let table = Table { distribution: Distribution::Random, ..table() };
    let definition = json(&table);
    let create = MetaCommand::CreateTable { name: table.name, columns: table.columns, key: None, if_not_exists: false };
    assert_eq!([definition, json(&create)].join("\n"), include_str!("golden/table_without_key.jsonl").trim_end());
}

/// From level 7 on.
#[test]
fn a_table_that_every_store_has_and_its_partition_have_this_json() {
    let replicas = vec![Replica { id: ReplicaId(1), store: StoreId(Uuid::from_u128(1)) }];
    let mut meta = Meta {
        cluster: Some(ClusterId(Uuid::from_u128(9))),
        level: 7,
        partitions: vec![Partition { id: PartitionId(1), replicas, state: PartitionState::Created, change: None }],
        next_replica: ReplicaId(2),
        ..Meta::default()
    };
    let (Table { name, columns, .. }, key) = (table(), Distribution::Replicated.into());
    let create = MetaCommand::CreateTable { name, columns, key, if_not_exists: false };
    let command = json(&create);
    meta.apply(create).unwrap();
    assert_eq!([command, json(&meta)].join("\n"), include_str!("golden/table_everywhere.jsonl").trim_end());
}

/// From level 8 on. A field that is no longer read would be missing when the text is written again.
#[test]
fn a_catalog_and_its_operations_have_this_json() {
    fn read<T: Serialize + DeserializeOwned + PartialEq + Debug>(text: &str) -> T {
        let value = serde_json::from_str(text).unwrap();
        assert_eq!(json(&value), text.trim_end());
        value
    }
    for line in include_str!("golden/catalog_commands.jsonl").lines() {
        read::<MetaCommand>(line);
    }
    read::<MetaReply>(r#"{"is":"values","first":2,"increment":1,"count":2}"#);
    read::<MetaError>(r#"{"error":"view_exists","name":"v"}"#);
    read::<MetaError>(r#"{"error":"no_such_schema","name":"s"}"#);
    read::<MetaError>(r#"{"error":"no_such_column","table":"t","column":"c"}"#);
    read::<MetaError>(r#"{"error":"level_too_low","needed":9,"cluster":8}"#);
    let meta: Meta = read(include_str!("golden/catalog.json"));
    let command = Command::new(LogTime(1_000_000), CommandBody::SetSchema(meta.tables[&TableId(1)].clone()));
    assert_eq!(hex(&command.encode()), include_str!("golden/set_schema_json.hex").trim_end());
    assert_eq!(Command::decode(command.encode()).unwrap(), command);
}

/// From level 6 on.
#[test]
fn a_table_that_is_renamed_has_this_json() {
    let command = MetaCommand::RenameTable { table: "t".to_owned(), to: "u".to_owned() };
    assert_eq!(json(&command), r#"{"do":"rename_table","table":"t","to":"u"}"#);
}

/// From level 2 on.
#[test]
fn a_change_that_is_done_once_has_this_json() {
    let mut meta = Meta { cluster: Some(ClusterId(Uuid::from_u128(9))), level: 2, ..Meta::default() };
    let table = table();
    let once = |request, since, change| MetaCommand::ChangeOnce {
        request: Uuid::from_u128(request),
        since,
        change: Box::new(change),
        at: None,
    };
    let create =
        MetaCommand::CreateTable { name: table.name, columns: table.columns, key: Some(0), if_not_exists: false };
    let mut lines = Vec::new();
    for command in [once(5, 0, create), once(6, 1, MetaCommand::DropTable { name: "t".to_owned(), if_exists: false })] {
        lines.push(json(&command));
        meta.apply(command).unwrap();
    }
    lines.extend([json(&meta), json(&MetaError::RequestTooOld { catalog_version: 7 })]);
    assert_eq!(lines.join("\n"), include_str!("golden/change_once.jsonl").trim_end());
}

#[test]
fn a_state_from_before_replicas_moved_is_read() {
    let old = include_str!("golden/meta_before_changes.json");
    let meta: Meta = serde_json::from_str(old).unwrap();
    assert_eq!((meta.replication, meta.change, meta.partitions[0].change), (0, None, None));
    let written = serde_json::to_string(&meta).unwrap();
    assert_eq!(written.replace(r#""replication":0,"#, ""), old.trim_end());
}

#[test]
fn keys_hash_and_map_like_this() {
    let uuid = Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff);
    let keys = [
        KeyValue::Null,
        KeyValue::Boolean(false),
        KeyValue::Boolean(true),
        KeyValue::Integer(0),
        KeyValue::Integer(-1),
        KeyValue::Integer(42),
        KeyValue::Integer(i128::MAX),
        KeyValue::Text(""),
        KeyValue::Text("duck"),
        KeyValue::Text("Zürich"),
        KeyValue::Uuid(uuid),
        KeyValue::Date(20_778),
        KeyValue::Timestamp(1_795_264_496_123_456),
    ];
    let count = |partitions| NonZeroU32::new(partitions).unwrap();
    let mut lines: Vec<String> = keys
        .into_iter()
        .map(|key| {
            let (twelve, many) = (partition_of(key, count(12)), partition_of(key, count(512)));
            format!("{key:?} {:016x} {twelve} {many}", key_hash(key))
        })
        .collect();
    lines.push(format!("key {:032x}", key_digest(TableId(7), "order-1").0));
    lines.push(format!("body {:016x}", body_digest(b"[1,2]").0));
    assert_eq!(lines.join("\n"), include_str!("golden/hash.txt").trim_end());
    assert_ne!(key_digest(TableId(7), "a"), key_digest(TableId(8), "a"));
}

#[test]
fn hashes_have_these_partitions_after_splits() {
    let map = Partitioning { buckets: NonZeroU32::new(12).unwrap(), splits: 60 };
    assert_eq!(Vec::from_iter((1..=8).map(|hash| map.of_hash(hash).0)), [32, 44, 70, 2, 60, 47, 49, 30]);
}

#[test]
fn splits_have_this_json() {
    let done = vec![SplitRecord { cut: LogIndex(9), heirs: Vec::new() }];
    let growth = Growth { wanted: 2, max_bytes: Some(5), is_cutting: true, done };
    let lines = [
        MetaCommand::Resize { partitions: Some(PartitionTarget::Count(4)), replication: Some(3) },
        MetaCommand::Resize { partitions: Some(PartitionTarget::Auto { max_bytes: 5 }), replication: None },
        MetaCommand::WantSplits { splits: 2 },
        MetaCommand::BeginCut { split: 1 },
        MetaCommand::EndCut { split: 1, index: LogIndex(9) },
    ];
    let lines = Vec::from_iter(lines.iter().map(json).chain([json(&growth)]));
    assert_eq!(lines.join("\n"), include_str!("golden/splits.jsonl").trim_end());
}

proptest! {
    #[test]
    fn garbage_is_an_error_and_no_panic(bytes in any::<Vec<u8>>(), tag in 0..12_u8) {
        let _ = Command::decode(bytes.clone().into());
        let _ = Command::decode([[1, 0, 0, 0, 0, 0, 0, 0, 0, tag].as_slice(), &bytes].concat().into());
        let mut reader = Reader::new(bytes.into());
        let _ = reader.log_id();
        let _ = reader.option("x", |reader| reader.text("x"));
        let _ = reader.count("x", 8);
        let _ = reader.finish();
    }

    #[test]
    fn a_flipped_byte_never_panics_and_what_decodes_encodes_to_the_same(
        at in any::<prop::sample::Index>(), flip in 1..=255_u8, which in 0..9_usize
    ) {
        let mut bytes = commands()[which].0.encode().to_vec();
        let at = at.index(bytes.len());
        bytes[at] ^= flip;
        if let Ok(command) = Command::decode(bytes.clone().into()) {
            // A type may be written with an alias (INT for INTEGER), so only the decoded values are compared.
            prop_assert_eq!(Command::decode(command.encode()).unwrap(), command);
        }
    }
}
