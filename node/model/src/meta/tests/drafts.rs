use proptest::test_runner::RngSeed;

use super::catalog::{batch, drop_until, schema, table};
use super::*;
use crate::access::{AccessOp, Policy, Securable};
use crate::catalog::{ObjectKind, QualifiedName, TableChange};
use crate::ledger::TxnId;
use crate::table::{ColumnChange, Conversion};
use crate::{ColumnType, SchemaVersion};

fn txn(number: u64) -> TxnId {
    TxnId { home: PartitionId(1), number }
}

fn act(meta: &mut Meta, number: u64, action: DraftAction) -> Result<MetaReply, MetaError> {
    meta.apply(MetaCommand::ChangeDraft { txn: txn(number), begun: Stamp::FIRST, action })
}

fn change(meta: &mut Meta, number: u64, ops: Vec<CatalogOp>) -> Result<MetaReply, MetaError> {
    act(meta, number, DraftAction::Change { step: 0, ops })
}

fn alter(change: TableChange) -> CatalogOp {
    CatalogOp::AlterTable { table: QualifiedName::main("t"), change }
}

/// What statements see of the tables.
fn shape(meta: &Meta) -> BTreeMap<String, Vec<Column>> {
    let plain = |column: &Column| Column { id: None, ..column.clone() };
    meta.tables.values().map(|table| (table.name.clone(), table.columns.iter().map(plain).collect())).collect()
}

#[test]
fn a_draft_locks_its_objects_names_and_schemas_until_it_ends() {
    let mut meta = cluster();
    batch(&mut meta, vec![schema("s", None), table("main", "t")]).unwrap();
    let committed = meta.catalog.tables.clone();
    change(&mut meta, 1, vec![drop_until("t", 9), table("s", "new"), schema("own", None)]).unwrap();
    assert_eq!(meta.catalog.tables, committed);
    assert!(!meta.is_purged(TableId(2)));
    let drop_schema = CatalogOp::DropSchema { name: "s".into(), if_exists: false, cascade: false, keep_until: None };
    for op in [drop_until("t", 9), table("s", "NEW"), schema("own", None), drop_schema] {
        let locked = Err(MetaError::Locked { holder: txn(1) });
        assert_eq!((batch(&mut meta, vec![op.clone()]), change(&mut meta, 2, vec![op])), (locked.clone(), locked));
    }
    change(&mut meta, 2, vec![table("s", "other")]).unwrap();
    assert_eq!(serde_json::from_slice::<Meta>(&serde_json::to_vec(&meta).unwrap()).unwrap(), meta);
    act(&mut meta, 1, DraftAction::End { is_committed: false }).unwrap();
    act(&mut meta, 2, DraftAction::End { is_committed: true }).unwrap();
    assert_eq!(Vec::from_iter(shape(&meta).into_keys()), ["other", "t"]);
    assert!(meta.is_purged(TableId(2)) && meta.drafts.is_empty());
}

#[test]
fn a_new_policy_and_a_change_of_the_table_that_it_reads_wait_for_each_other() {
    let mut meta = Meta { level: crate::Feature::DependencyLocks.level(), ..cluster() };
    batch(&mut meta, vec![table("main", "t"), table("main", "guarded"), table("main", "other")]).unwrap();
    let relation = |name| Securable::relation(&QualifiedName::main(name));
    let policy = |on| {
        let names = std::collections::BTreeSet::from(["a".to_owned()]);
        let policy = Policy { bare_names: names.clone(), uses: vec![(relation("t"), names)], ..Policy::default() };
        vec![AccessOp::SetPolicy { on: relation(on), name: "p".into(), exists: false, policy: Some(policy) }.into()]
    };
    let rename =
        vec![alter(TableChange::AlterColumn { column: "a".into(), change: ColumnChange::Rename { to: "b".into() } })];
    for (first, second) in [(rename.clone(), policy("guarded")), (policy("guarded"), rename)] {
        let mut meta = meta.clone();
        change(&mut meta, 1, first).unwrap();
        assert_eq!(batch(&mut meta, second.clone()), Err(MetaError::Locked { holder: txn(1) }));
        act(&mut meta, 1, DraftAction::End { is_committed: true }).unwrap();
        let error = batch(&mut meta, second).unwrap_err().to_string();
        assert!(error.contains("names column \"a\""), "{error}");
    }
    change(&mut meta, 1, policy("guarded")).unwrap();
    change(&mut meta, 2, policy("other")).unwrap();
}

fn operation(kind: u8, column: &str, other: &str) -> CatalogOp {
    let (other, t) = (other.to_owned(), QualifiedName::main("t"));
    let of_column = |change| alter(TableChange::AlterColumn { column: column.to_owned(), change });
    match kind {
        0 => table("main", "t"),
        1 => drop_until("t", 9),
        2 => CatalogOp::Undrop { name: t },
        3 => CatalogOp::Rename { kind: ObjectKind::Table, name: t, to: other },
        4..=6 => {
            alter(TableChange::AddColumn { column: Column::new(other, ColumnType::Integer), if_not_exists: false })
        }
        7 | 8 => of_column(ColumnChange::Drop),
        9 => of_column(ColumnChange::Rename { to: other }),
        10 => of_column(ColumnChange::SetType { kind: ColumnType::BigInt, conversion: Conversion::Cast }),
        _ => of_column(ColumnChange::SetDefault { literal: Some("1".to_owned()), expression: None }),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_transaction_sees_what_it_would_without_a_draft_and_no_version_changes_its_meaning(
        actions in prop::collection::vec((0..14_u8, "[abc]", "[abc]", 0..30_usize), 0..30),
        is_committed: bool,
    ) {
        let mut meta = cluster();
        batch(&mut meta, vec![table("main", "t")]).unwrap();
        let (mut expected, mut versions) = (vec![meta.clone()], BTreeMap::<(TableId, SchemaVersion), _>::new());
        let mut check_versions = |meta: &Meta| {
            for table in meta.stored_tables() {
                for version in (1..=table.version.0).map(SchemaVersion) {
                    let columns = table.at(version).columns;
                    assert_eq!(*versions.entry((table.id, version)).or_insert(columns.clone()), columns);
                }
            }
        };
        for (kind, column, other, step) in actions {
            if kind >= 12 {
                let step = step % expected.len();
                act(&mut meta, 1, DraftAction::RollBack { step: step as u32 }).unwrap();
                expected.truncate(step + 1);
            } else {
                let (ops, mut plain) = (vec![operation(kind, &column, &other)], expected.last().unwrap().clone());
                let drafted = act(&mut meta, 1, DraftAction::Change { step: expected.len() as u32 - 1, ops: ops.clone() });
                assert_eq!(drafted.err(), batch(&mut plain, ops).err());
                expected.push(plain);
            }
            assert_eq!(shape(&meta.seen_in(txn(1)).unwrap_or(meta.clone())), shape(expected.last().unwrap()));
            assert_eq!(shape(&meta), shape(&expected[0]));
            check_versions(&meta);
        }
        act(&mut meta, 1, DraftAction::End { is_committed }).unwrap();
        assert_eq!(shape(&meta), shape(&expected[if is_committed { expected.len() - 1 } else { 0 }]));
        check_versions(&meta);
    }
}
