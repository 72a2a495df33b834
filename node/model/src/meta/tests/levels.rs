use super::*;

fn of_level(level: u32) -> StoreInfo {
    StoreInfo { level, ..info("a:1") }
}

fn register(meta: &mut Meta, number: u128, level: u32) -> Result<MetaReply, MetaError> {
    meta.apply(MetaCommand::RegisterStore { store: store(number), info: of_level(level) })
}

#[test]
fn a_level_is_raised_once_every_store_knows_it() {
    let mut meta = cluster();
    let first = meta.level;
    for number in 1..=3 {
        let left = (number..=3).map(store).collect();
        let raised = meta.apply(MetaCommand::RaiseLevel { to: first + 1, at: None });
        assert_eq!(raised, Err(MetaError::StoresBehind { level: first + 1, stores: left }));
        register(&mut meta, number, first + 1).unwrap();
    }
    // The other stores learn of the change only from a new epoch.
    raises_the_epoch_once(&mut meta, MetaCommand::RaiseLevel { to: first + 1, at: None });
    assert_eq!(meta.level, first + 1);
}

#[test]
fn until_then_a_release_can_be_taken_back_and_afterwards_not() {
    let mut meta = cluster();
    let first = meta.level;
    for level in [first + 1, first, first + 1] {
        for number in 1..=3 {
            register(&mut meta, number, level).unwrap();
        }
    }
    meta.apply(MetaCommand::RaiseLevel { to: first + 1, at: None }).unwrap();
    let refused = Err(MetaError::WrongLevel { level: first, cluster: first + 1 });
    assert_eq!(register(&mut meta, 1, first), refused);
    assert_eq!(register(&mut meta, 4, first), refused, "nor does an old release join");
    register(&mut meta, 4, first + 1).unwrap();
}

#[test]
fn no_level_is_left_out() {
    let mut meta = cluster();
    let first = meta.level;
    assert!(matches!(register(&mut meta, 1, first + 2), Err(MetaError::WrongLevel { .. })));
    assert!(matches!(meta.apply(MetaCommand::RaiseLevel { to: first + 2, at: None }), Err(MetaError::Invalid { .. })));
}

/// A replay by a later release gives the same level as the first execution.
#[test]
fn a_new_cluster_is_of_its_oldest_release() {
    let bootstrap = |levels: [u32; 2]| {
        let stores = levels.iter().zip(1..).map(|(level, number)| (store(number), of_level(*level))).collect();
        let mut meta = Meta::default();
        meta.apply(MetaCommand::Bootstrap {
            cluster: ClusterId(Uuid::from_u128(9)),
            stores,
            replicas: vec![Replica { id: ReplicaId(1), store: store(1) }],
            partitions: 1,
            replication: 1,
            placement: Default::default(),
        })
        .map(|_| meta.level)
    };
    assert_eq!(bootstrap([7, 7]), Ok(7));
    assert_eq!(bootstrap([8, 7]), Ok(7));
    assert!(matches!(bootstrap([9, 7]), Err(MetaError::BadBootstrap { .. })));
}

/// Releases of level 1 cannot read such a table.
#[test]
fn a_table_has_a_partition_key_until_every_release_knows_of_tables_without() {
    let create = || MetaCommand::CreateTable {
        name: "t".to_owned(),
        columns: vec![column("k", "DOUBLE")],
        key: None,
        if_not_exists: false,
    };
    let mut meta = Meta { level: 1, ..cluster() };
    assert!(matches!(meta.apply(create()), Err(MetaError::Invalid { .. })));
    assert_eq!(meta.default_key(), Some(0));
    meta.level = 2;
    meta.apply(create()).unwrap();
    assert_eq!((meta.default_key(), meta.tables[&TableId(1)].key()), (None, None));
}

#[test]
fn history_begins_with_its_level() {
    let (level, at) = (crate::Feature::Transactions.level(), Some(crate::Stamp::FIRST));
    let mut meta = Meta { level: level - 1, ..cluster() };
    meta.apply(create_t()).unwrap();
    let change = crate::catalog::TableChange::SetOptions([("history".to_owned(), Some("1 day".to_owned()))].into());
    let ops = vec![CatalogOp::AlterTable { table: crate::catalog::QualifiedName::main("t"), change }];
    assert!(meta.command(ops.clone()).is_err());
    refused(&mut meta, MetaCommand::ChangeCatalog { ops: ops.clone() });
    (1..=3).for_each(|number| drop(register(&mut meta, number, level).unwrap()));
    meta.apply(MetaCommand::RaiseLevel { to: level, at }).unwrap();
    assert_eq!(Some(meta.history_since), at);
    meta.apply(meta.command(ops).unwrap()).unwrap();
    assert_eq!(meta.table("t").unwrap().history_time().as_secs(), 86_400);
}

#[test]
fn data_roles_and_options_of_views_wait_for_their_level() {
    use crate::access::{AccessOp, READ_ALL_DATA};
    use crate::catalog::{CatalogOp, QualifiedName};

    let create = CatalogOp::from(AccessOp::CreateRole { name: "ann".to_owned(), id: 1 });
    let (role, member) = (READ_ALL_DATA.to_owned(), "ann".to_owned());
    let grant = CatalogOp::from(AccessOp::GrantRole { role, member, options: Default::default() });
    let set = CatalogOp::SetInvoker { view: QualifiedName::main("v"), is_invoker: true };
    let (mut meta, refusal) = (Meta { level: 9, ..cluster() }, MetaError::LevelTooLow { needed: 10, cluster: 9 });
    for op in [set, grant.clone()] {
        assert_eq!(meta.command(vec![op]).unwrap_err(), refusal);
    }
    // As a gateway of an older release would send it.
    let command = MetaCommand::ChangeCatalog { ops: vec![create, grant] };
    assert_eq!(meta.apply(command.clone()), Err(refusal));
    meta.level = 10;
    meta.apply(command).unwrap();
}
