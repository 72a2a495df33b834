//! TRUNCATE of several tables, or with RESTART IDENTITY.

use raftduck_model::catalog::{CatalogOp, ObjectName, Sequence};
use raftduck_query::{Execution, StatementError};
use raftduck_wire::http::DdlAnswer;

use crate::ddl;
use crate::enclosing::Enclosing;

const DONE: &str = "TRUNCATE TABLE";

pub(super) async fn run(
    work: Execution<'_>,
    tables: &[ObjectName],
    restarts: bool,
) -> Result<DdlAnswer, StatementError> {
    let Some(enclosing) = Enclosing::begin(work).await? else { return ddl::apply(work, Vec::new(), DONE).await };
    let work = enclosing.work();
    let truncated = async {
        ddl::lock(work, tables).await?;
        let (meta, mut ops) = (work.control.view().meta.clone(), Vec::new());
        for name in tables {
            let asked = &work.asked.for_statement(format!("TRUNCATE {}", name.sql()))?;
            super::run(Execution { asked, ..work }).await?;
            let owned = work.target(&meta, name)?.columns.iter().filter_map(|column| meta.owned_sequence(column));
            ops.extend(owned.filter(|_| restarts).map(|(object, old)| {
                let sequence = Sequence { next: Some(old.start), ..*old };
                CatalogOp::AlterSequence { name: object.name.clone(), sequence, restarts }
            }));
        }
        ddl::apply(work, ops, DONE).await
    };
    let outcome = truncated.await;
    enclosing.end(outcome).await
}
