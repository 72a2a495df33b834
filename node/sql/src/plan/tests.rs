use proptest::prelude::*;
use raftduck_model::hash::partition_of_hash;

use raftduck_model::Distribution;
use raftduck_model::meta::StoreInfo;

use super::*;
use crate::check::check;
use crate::testkit::{catalog, store, tree};

fn holding(number: u128, partitions: impl IntoIterator<Item = u32>) -> StorePartitions {
    StorePartitions { store: store(number), partitions: partitions.into_iter().map(PartitionId).collect() }
}

fn planned(sql: &str, holdings: &[StorePartitions]) -> Vec<String> {
    let meta = catalog();
    explained(&check(&tree(sql), &meta).unwrap(), &meta, holdings)
}

fn explained(facts: &StatementInfo, meta: &Meta, holdings: &[StorePartitions]) -> Vec<String> {
    explain(&plan(facts, meta, holdings).unwrap(), meta)
        .into_iter()
        .map(|line| line.text.replace("00000000-0000-0000-0000-00000000000", "s"))
        .collect()
}

#[test]
fn the_first_store_that_holds_everything_runs_it() {
    assert_eq!(
        planned("SELECT count(*) FROM t", &[holding(2, 1..=12), holding(1, 1..=12)]),
        ["Local: store s2 runs it whole over t", "  partitions 1,2,3,4,5,6,7,8,9,10,11,12"]
    );
    assert_eq!(
        planned("SELECT count(*) FROM t", &[holding(1, 1..=11), holding(2, 1..=12)])[0],
        "Local: store s2 runs it whole over t"
    );
}

#[test]
fn where_no_store_holds_everything_rows_are_shipped() {
    assert_eq!(
        planned("SELECT x.a, u.c FROM t x JOIN u USING (k)", &[holding(1, 1..=8), holding(2, 5..=12)]),
        [
            "Ship: a query process runs it on rows from the stores, because no store holds every partition",
            "  ships t(k, a)",
            "  ships u(k, c)",
            "  from store s1: partitions 1,2,3,4,5,6,7,8",
            "  from store s2: partitions 9,10,11,12",
        ]
    );
}

/// Every store has the table u, in partition 13.
#[test]
fn replicated_tables_are_read_by_every_chosen_store() {
    let mut meta = catalog();
    meta.everywhere = Some(raftduck_model::meta::Partition { id: PartitionId(13), ..meta.partitions[0].clone() });
    meta.tables.get_mut(&TableId(2)).unwrap().distribution = Distribution::Replicated;
    let facts = check(&tree("SELECT x.a, u.c FROM t x JOIN u USING (k)"), &meta).unwrap();
    let asked = |facts: &StatementInfo, holdings: &[StorePartitions]| explained(facts, &meta, holdings).split_off(1);
    let one_has = [holding(1, 1..=12), holding(2, 1..=13)];

    let have = [holding(1, (1..=8).chain([13])), holding(2, 5..=13)];
    let by_both = ["  from store s1: partitions 1,2,3,4,5,6,7,8,13", "  from store s2: partitions 9,10,11,12,13"];
    assert_eq!(asked(&facts, &have)[2..], by_both);
    // The first store does not have partition 13 yet, and the others do not have all partitions. So one store sends it
    // for all.
    let have_not = [holding(1, 1..=8), holding(2, 5..=13)];
    let by_one = ["  from store s1: partitions 1,2,3,4", "  from store s2: partitions 5,6,7,8,9,10,11,12,13"];
    assert_eq!(asked(&facts, &have_not)[2..], by_one);
    assert_eq!(asked(&facts, &one_has), ["  partitions 1,2,3,4,5,6,7,8,9,10,11,12,13"]);

    // A single partition key needs one store. A statement that reads only replicated tables can run on any store.
    let of_keys = |keys: &[u64]| StatementInfo { keys: Some(keys.iter().copied().collect()), ..facts.clone() };
    let PartitionId(home) = partition_of_hash(7, meta.bucket_count().unwrap());
    assert_eq!(asked(&of_keys(&[7]), &one_has), [format!("  partitions {home},13")]);
    assert_eq!(asked(&of_keys(&[]), &have_not), ["  partitions 13"]);
}

#[test]
fn counting_rows_ships_the_key_or_else_some_column() {
    let lines = planned("SELECT count(*) FROM t", &[holding(1, 1..=11), holding(2, [12])]);
    assert_eq!(lines[1], "  ships t(k)");
    let table = Table { distribution: Distribution::Random, ..catalog().tables[&TableId(2)].clone() };
    assert_eq!(as_sent(&table, Vec::new()).columns, table.columns[..1]);
}

#[test]
fn unbounded_functions_run_in_a_process() {
    let all = [holding(1, 1..=12)];
    assert_eq!(
        planned("SELECT repeat('a', 1500000000)", &all),
        ["Process: a query process runs it, because the output of repeat is not bounded by its input"]
    );
    assert!(planned("SELECT a FROM t WHERE len(repeat('a', 1500000000)) > 1", &all)[0].starts_with("Ship: "));
    assert_eq!(planned("SELECT 1 + 1", &all), ["Catalog: the gateway runs it, no table is read"]);
}

#[test]
fn partitions_without_a_store_are_reported_missing() {
    let lines = planned("SELECT count(*) FROM t", &[holding(1, 1..=10)]);
    assert_eq!(lines.last().unwrap(), "  missing partitions 11,12: the result is partial");
    let meta = catalog();
    let facts = check(&tree("SELECT count(*) FROM t"), &meta).unwrap();
    assert_eq!(plan(&facts, &meta, &[]), Err(PlanError::Unavailable));
}

#[test]
fn the_clusters_own_tables_are_read_without_any_store() {
    let mut meta = catalog();
    let own =
        Table { id: TableId::FIRST_RESERVED, name: "raftduck.stores".to_owned(), ..meta.tables[&TableId(2)].clone() };
    meta.tables.insert(own.id, own);
    let mut facts = StatementInfo { process: Some("it reads them".to_owned()), ..StatementInfo::default() };
    facts.tables.insert(TableId::FIRST_RESERVED, Columns::All);
    assert_eq!(explained(&facts, &meta, &[])[1..], ["  ships raftduck.stores(k, c)"]);
    // Other tables have their rows on stores.
    facts.tables.insert(TableId(1), Columns::All);
    assert_eq!(plan(&facts, &meta, &[]), Err(PlanError::Unavailable));
}

#[test]
fn of_sixty_four_stores_less_than_half_are_asked() {
    let (mut meta, partitions) = (catalog(), 64 * 12_u32);
    let first = meta.partitions[0].clone();
    meta.partitions =
        (1..=partitions).map(|id| raftduck_model::meta::Partition { id: PartitionId(id), ..first.clone() }).collect();
    let held = |store: u32| (0..36).map(move |place| (store * 12 + place) % partitions + 1);
    let holdings: Vec<StorePartitions> = (0..64).map(|store| holding(store.into(), held(store))).collect();
    let facts = check(&tree("SELECT x.a, u.c FROM t x JOIN u USING (k)"), &meta).unwrap();
    let began = std::time::Instant::now();
    let Ok(Plan::Ship { from, .. }) = plan(&facts, &meta, &holdings) else { panic!("no plan") };
    println!("{} of 64 stores were chosen in {:?}", from.len(), began.elapsed());
    assert!(from.len() < 30, "{} stores", from.len());
}

proptest! {
    #[test]
    fn every_partition_is_read_from_one_store_or_missing(
        holders in prop::collection::vec(prop::collection::btree_set(1..=12_u32, 0..12), 0..6)
    ) {
        let holdings: Vec<StorePartitions> =
            holders.into_iter().enumerate().map(|(at, held)| holding(at as u128 + 1, held)).collect();
        let wanted: BTreeSet<PartitionId> = (1..=12).map(PartitionId).collect();
        let Cover { from, missing } = cover(&wanted, &holdings);
        let mut seen: Vec<PartitionId> = missing.clone();
        for (store, partitions) in &from {
            let holding = holdings.iter().find(|holding| holding.store == *store).unwrap();
            prop_assert!(partitions.iter().all(|partition| holding.partitions.contains(partition)));
            seen.extend(partitions);
        }
        seen.sort();
        prop_assert_eq!(seen, wanted.into_iter().collect::<Vec<_>>());
        for partition in missing {
            prop_assert!(holdings.iter().all(|holding| !holding.partitions.contains(&partition)));
        }
    }
}

#[test]
fn a_store_is_named_by_the_first_label_of_its_host_if_that_tells_it_from_the_others() {
    let addresses = ["db-0.db.svc:9000", "db-1.db.svc:9000", "box:1", "box:2", "10.0.0.1:9000", "[::1]:9000"];
    let mut cluster = Meta::default();
    let info = |address: &str| StoreInfo { address: address.to_owned(), level: 1 };
    cluster.stores.extend((1..).map(store).zip(addresses.map(info)));
    let names = Vec::from_iter((1..=6).map(|number| store_name(store(number), &cluster)));
    assert_eq!(names, ["db-0", "db-1", "box:1", "box:2", "10.0.0.1:9000", "[::1]:9000"]);
}
