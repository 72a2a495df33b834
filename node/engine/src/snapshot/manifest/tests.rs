use proptest::prelude::*;
use raftduck_model::meta::LEVEL;
use raftduck_model::{Column, ColumnType, Distribution, ReplicaId, SchemaVersion};

use super::*;

const GOLDEN: &str = "\
    72616674736e617001030000000107000000000000000200000000000000090000000000000005000000000000000200\
    0000abcd01000000740000007b226964223a342c226e616d65223a226576656e7473222c2276657273696f6e223a322c\
    22636f6c756d6e73223a5b7b226e616d65223a226b222c2274797065223a22424947494e54222c226e756c6c61626c65\
    223a66616c73652c2264656661756c74223a2237227d5d2c226b6579223a307d02000000010000000000000000030000\
    00000000000400000000000000050000000000000002040000000100000006000000000000000700000000000000ffff\
    ffffffffffff";

fn table(id: u32, version: u32) -> Table {
    let column = Column { nullable: false, default: Some("7".into()), ..Column::new("k", ColumnType::BigInt) };
    let (id, version) = (TableId(id), SchemaVersion(version));
    Table {
        id,
        name: "events".into(),
        version,
        columns: vec![column],
        distribution: Distribution::Hash(0),
        ..Table::default()
    }
}

fn sample() -> Manifest {
    Manifest {
        partition: PartitionId(3),
        last: Some(LogId { term: 7, leader: ReplicaId(2), index: 9 }),
        time: LogTime(5),
        membership: Bytes::from_static(b"\xab\xcd"),
        tables: vec![table(4, 2)],
        versions: BTreeSet::from([(TableId(4), SchemaVersion(2))]),
        files: vec![
            DataFile { content: Content::Keys, number: 0, rows: 3, length: 4, hash: 5 },
            DataFile { content: Content::Rows(TableId(4)), number: 1, rows: 6, length: 7, hash: u64::MAX },
        ],
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn a_manifest_keeps_its_bytes() {
    let bytes = sample().encode(LEVEL).unwrap();
    let (content, hash) = bytes.split_at(bytes.len() - HASH_BYTES);
    assert_eq!(hex(content), GOLDEN);
    assert_eq!(hash, xxh3_64(content).to_le_bytes());
    assert_eq!(Manifest::decode(bytes.into()).unwrap(), sample());
    let names: Vec<_> = sample().files.iter().map(DataFile::name).collect();
    assert_eq!(names, ["keys-0.parquet", "t4-1.parquet"]);
}

#[test]
fn a_manifest_that_is_cut_or_changed_anywhere_is_refused() {
    let bytes = sample().encode(LEVEL).unwrap();
    for length in 0..bytes.len() {
        assert!(Manifest::decode(Bytes::copy_from_slice(&bytes[..length])).is_err(), "{length} bytes");
    }
    for place in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[place] ^= 1;
        assert!(Manifest::decode(damaged.into()).is_err(), "byte {place}");
    }
    let mut longer = bytes;
    longer.push(0);
    assert!(Manifest::decode(longer.into()).is_err());
}

#[test]
fn a_later_version_of_the_format_is_named() {
    let mut bytes = sample().encode(LEVEL).unwrap();
    bytes[MAGIC.len()] = 3;
    let error = Manifest::decode(bytes.into()).unwrap_err();
    assert_eq!(error, DecodeError::Unknown { what: "manifest version", value: 3 });
}

#[test]
fn the_newest_version_of_a_table_says_what_the_others_are() {
    let mut wide = table(1, 3);
    wide.columns = ["a", "b", "c"].map(|name| Column { name: name.into(), ..wide.columns[0].clone() }).into();
    let versions = [(1, 1), (1, 3), (2, 1)].map(|(id, version)| (TableId(id), SchemaVersion(version))).into();
    let manifest = Manifest { tables: vec![wide, table(2, 1)], versions, ..sample() };
    for (level, columns_of_first) in [(6, 1), (7, 0)] {
        let found = Manifest::decode(manifest.encode(level).unwrap().into()).unwrap();
        assert_eq!(found, manifest);
        let all = found.every_version(level).map(|table| (table.id.0, table.version.0, table.columns.len()));
        assert_eq!(all.collect::<Vec<_>>(), [(1, 1, columns_of_first), (1, 3, 3), (2, 1, 1)]);
    }
}

/// Previously, all versions of four such tables together exceeded the size limit of a manifest, and no replica could be
/// copied.
#[test]
fn a_table_that_got_its_columns_one_by_one_takes_little() {
    let mut wide = table(1, 1_600);
    wide.columns = (0..1_600).map(|place| Column { name: format!("{place:010}"), ..wide.columns[0].clone() }).collect();
    let versions = (1..=1_600).map(|version| (TableId(1), SchemaVersion(version))).collect();
    let manifest = Manifest { tables: vec![wide], versions, ..sample() };
    assert!(manifest.encode(LEVEL).unwrap().len() < 1 << 20);
}

proptest! {
    #[test]
    fn no_bytes_make_decoding_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..200), sealed: bool) {
        if sealed {
            // Add a valid hash, which random bytes never have.
            let mut whole = MAGIC.to_vec();
            whole.push(VERSION);
            whole.append(&mut bytes);
            whole.put_u64_le(xxh3_64(&whole));
            bytes = whole;
        }
        let _ = Manifest::decode(bytes.into());
    }
}
