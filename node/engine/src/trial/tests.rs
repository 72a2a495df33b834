use raftduck_duckdb::Scratch;
use raftduck_model::{Column, Distribution};

use super::*;

fn table(columns: Vec<(&str, ColumnType)>) -> Table {
    let column = |(name, kind): (&str, ColumnType)| Column::new(name, kind);
    let columns = columns.into_iter().map(column).collect();
    Table {
        id: TableId(7),
        name: "a \"b\" c".into(),
        version: SchemaVersion(1),
        columns,
        distribution: Distribution::Hash(0),
        ..Table::default()
    }
}

fn of_field(name: &str) -> ColumnType {
    ColumnType::Struct(vec![(name.into(), ColumnType::BigInt)])
}

fn refusal(table: &Table) -> String {
    match Scratch::with_trial(try_table).unwrap().try_table(table) {
        Err(CreateError::Statement(text)) => text,
        other => unreachable!("{other:?}"),
    }
}

#[test]
fn names_in_a_table_are_tried_at_every_depth() {
    let list = |kind| ColumnType::List(Box::new(kind));
    for bad in ["a\0b", "\0", ""] {
        for kind in [of_field(bad), list(of_field(bad)), ColumnType::Struct(vec![("x".into(), list(of_field(bad)))])] {
            let text = refusal(&table(vec![("id", ColumnType::BigInt), ("o", kind)]));
            assert!(text.contains("\"o\""), "{text}");
        }
    }
    let deep = (0..17).fold(ColumnType::BigInt, |kind, _| list(kind));
    assert!(refusal(&table(vec![("id", ColumnType::BigInt), ("deep", deep)])).contains("16"));
}

#[test]
fn unusual_names_that_duckdb_accepts_are_accepted() {
    let odd = ["a b", "\"", "select", "é", "\u{1}", "'", "\n", "_part", "item", "😀", "a.b", "\\", ";--", "/*"];
    let fields = odd.iter().map(|name| (name.to_string(), ColumnType::Interval)).collect();
    let mut columns: Vec<_> =
        odd.iter().filter(|name| **name != "_part").map(|name| (*name, ColumnType::Uuid)).collect();
    columns.push(("struct", ColumnType::Struct(fields)));
    Scratch::with_trial(try_table).unwrap().try_table(&table(columns)).unwrap();
}

#[test]
fn a_column_that_was_added_is_tried_with_its_default() {
    let mut wide = table(vec![("id", ColumnType::BigInt), ("d", ColumnType::Date)]);
    wide.version = SchemaVersion(2);
    let mut with_default = |text: &str| {
        wide.columns[1].default = Some(text.into());
        Scratch::with_trial(try_table).unwrap().try_table(&wide)
    };
    with_default("'2026-01-31'").unwrap();
    for bad in ["'never'", "now()", "1; DROP TABLE t7", "'a\0b'"] {
        assert!(matches!(with_default(bad), Err(CreateError::Statement(_))), "{bad}");
    }
}

/// The spare instance is reused.
#[test]
fn a_tried_table_leaves_nothing_in_the_instance() {
    let scratch = Scratch::with_trial(try_table).unwrap();
    for round in 0..3 {
        scratch.try_table(&table(vec![("id", ColumnType::BigInt)])).unwrap();
        let columns = scratch.read_definition("CREATE TABLE t (a INTEGER)").unwrap().columns;
        assert_eq!(columns.len(), 1, "round {round}");
    }
    // The table exists already when this is refused.
    assert!(scratch.read_definition("CREATE TABLE t (a INTEGER UNIQUE)").is_err());
    scratch.read_definition("CREATE TABLE t (a INTEGER)").unwrap();
}

#[tokio::test]
async fn an_outcome_is_remembered_for_exactly_one_definition() {
    let (trials, running) = (Arc::<TableValidator>::default(), RunningQueries::start().unwrap());
    let of = |kind| Arc::new(table(vec![("id", kind)]));
    let (good, bad) = (of(ColumnType::BigInt), of(of_field("\0")));
    for _ in 0..2 {
        trials.try_table(&running, &good).await.unwrap();
        assert!(trials.try_table(&running, &bad).await.is_err());
    }
}

/// Regression: a store that was short of memory ended trials, and clients that created a table were told to retry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trial_is_not_ended_for_the_memory_of_the_store() {
    let (trials, running) = (Arc::<TableValidator>::default(), RunningQueries::start().unwrap());
    let trial = tokio::spawn({
        let (running, table) = (running.clone(), Arc::new(table(vec![("id", ColumnType::BigInt)])));
        async move { trials.try_table(&running, &table).await }
    });
    while !trial.is_finished() {
        assert!(running.reading() == 0 && !running.interrupt_longest());
        tokio::task::yield_now().await;
    }
    trial.await.unwrap().unwrap();
}
