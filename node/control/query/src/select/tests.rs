use raftduck_cluster::testkit::{control_with, store};
use raftduck_model::Feature;
use raftduck_sql::{StorePartitions, plan};

use super::attempts::may_be_at_fault;
use super::*;
use crate::Statements;
use crate::testkit::{call, request, view};

#[tokio::test]
async fn several_stores_run_a_query_in_full_only_if_all_report_column_types() {
    let control = control_with(view(&[]));
    let (statements, asked) = (Statements::default(), request("SELECT * FROM t", call()));
    let work = Execution { statements: &statements, control: &control, asked: &asked };
    let holding =
        |number: u32| StorePartitions { store: store(number.into()), partitions: [PartitionId(number)].into() };
    for level in [Feature::TypedAnswers.level() - 1, Feature::TypedAnswers.level()] {
        let catalog = Arc::new(Meta { level, ..Meta::clone(&control.view().meta) });
        let query = work.prepare(&asked.sql, &catalog).await.unwrap();
        let shipped = plan(&query.facts, &catalog, &[1, 2, 3].map(holding)).unwrap();
        let reduced = work.reduced(&query, &catalog, shipped, Means::default()).await.unwrap();
        assert_eq!(matches!(reduced, Plan::PerStore { .. }), level == Feature::TypedAnswers.level());
    }
}

#[test]
fn a_query_that_fails_on_several_stores_runs_on_their_rows_unless_it_is_invalid() {
    let each = Plan::PerStore { from: Vec::new(), tables: Vec::new(), missing: Vec::new() };
    assert!(may_be_at_fault(&each, &StatementError::Resources("it takes too much".to_owned())));
    assert!(may_be_at_fault(&each, &StatementError::Internal("their types differ".to_owned())));
    assert!(!may_be_at_fault(&each, &StatementError::statement("a text is no number")));
}
