//! Asks the stores for the newest commit to some tables. That takes none of them a query.

use futures::future::try_join_all;
use raftduck_cluster::view::ClusterView;
use raftduck_model::{Stamp, Table};
use raftduck_sql::{Columns, Plan, StatementInfo, plan};

use crate::remote::{Holdings, StoreRefusal};
use crate::request::StatementRequest;
use crate::{Execution, StatementError};

impl Execution<'_> {
    /// A stamp at which the table has all commits from before the call. It stays the same while the table does.
    pub async fn newest_commit_to(self, view: &ClusterView, table: &Table) -> Result<Stamp, StatementError> {
        self.newest_commit_to_all(view, std::slice::from_ref(table)).await
    }

    /// The same for several tables of the view.
    pub async fn newest_commit_to_all(self, view: &ClusterView, tables: &[Table]) -> Result<Stamp, StatementError> {
        let first_store = tables.iter().map(|table| table.id.0 as usize).sum::<usize>();
        let (mut holdings, mut facts) = (Holdings::of(view, first_store), StatementInfo::default());
        facts.tables.extend(tables.iter().map(|table| (table.id, Columns::All)));
        let work = Execution { asked: &StatementRequest { splits: view.meta.splits(), ..self.asked.clone() }, ..self };
        loop {
            let from = match plan(&facts, &view.meta, holdings.list())? {
                Plan::Local { store, partitions, missing, .. } if missing.is_empty() => vec![(store, partitions)],
                Plan::Ship { from, missing, .. } if missing.is_empty() => from,
                _ => return Err(StatementError::NoQuorum("no store answers for some partitions".to_owned())),
            };
            let stamps = from.iter().map(|(store, held)| work.newest_commit(*store, held, tables));
            match self.asked.in_time(try_join_all(stamps)).await? {
                Ok(stamps) => return Ok(stamps.into_iter().map(|(stamp, _)| stamp).max().unwrap_or_default()),
                Err(StoreRefusal::Elsewhere { store, partitions, .. }) => holdings.refuse(store, &partitions),
                Err(StoreRefusal::Final(error)) => return Err(error),
                Err(other) => return Err(StatementError::Internal(format!("a store has no snapshot: {other:?}"))),
            }
        }
    }
}
