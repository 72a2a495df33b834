//! The description of a query.

use std::collections::BTreeMap;
use std::time::Duration;

use raftduck_duckdb::QueryTable;
use raftduck_model::indexed_expression::IndexedExpression;
use raftduck_model::tier::Slices;
use raftduck_model::{CommittedAppend, PartitionId, Table, TableId};
use raftduck_txn::{TableSnapshot, Visibility};

/// Which of a table's rows a query sees.
#[derive(Clone, Debug, Default)]
pub enum Tiers {
    #[default]
    Both,
    /// Those on the volume.
    Local,
    /// Those of these slices of its only table and partition.
    Moved(Slices),
}

/// A query to a store, with its limits.
#[derive(Clone, Debug)]
pub struct QuerySpec {
    /// One SELECT over the tables' public names, checked by `sql`.
    pub sql: String,
    /// Whether a DuckDB of this build has already checked that `sql` is one SELECT, so that the check can be skipped.
    pub is_one_select: bool,
    /// The definitions of the tables that `sql` names, in the versions to use.
    pub tables: Vec<Table>,
    /// The further columns of some of these tables, by the tables' names. The store itself sets them: see
    /// [`crate::StoreOptions::read_expressions`].
    pub expressions: BTreeMap<String, Vec<(String, IndexedExpression)>>,
    /// Read only the rows of these partitions. `None` reads all partitions that the store holds. Naming all of them
    /// costs nothing, and excludes partitions that are added meanwhile.
    pub partitions: Option<Vec<PartitionId>>,
    pub tiers: Tiers,
    /// Tables that are sent with this query and exist only for it. Their names differ from those of `tables`.
    pub query_tables: Vec<QueryTable>,
    /// Entries whose rows the query sees even if they are not applied yet, oldest first. They have the versions of
    /// `tables`, and no other entry before them that changes these tables may be unapplied.
    pub unapplied: Vec<CommittedAppend>,
    /// The snapshot to read. The store must have applied its writes, except for those in `unapplied`.
    pub visibility: Visibility,
    /// The snapshots of the tables with a [`Table::time_travel`], by their names. `unapplied` has no rows of their sources.
    pub table_snapshots: BTreeMap<String, TableSnapshot>,
    /// For these tables, the result also says which entries changed them last: see [`crate::ResultInfo::changed`].
    pub watched: Vec<TableId>,
    /// Whether rows may come in another order than they are stored in. An ORDER BY is kept anyway. To keep the order
    /// through a join, DuckDB uses only one thread.
    pub in_any_order: bool,
    /// Whether to measure each operator: see [`crate::QueryStream::profile`].
    pub is_profiled: bool,
    /// The number of rows after which the result is truncated.
    pub max_rows: Option<u64>,
    /// A memory limit, if it is to be lower than the store's. It applies to all of `query_tables` together, and to each
    /// sort, join and grouping, which spills to files beyond it.
    pub memory_bytes: Option<u64>,
    /// Distinguishes callers, who get slots in turn. 0 stands for all unknown ones.
    pub caller: u64,
    /// Names the gateway's statement in [`crate::Store::queries`]. 0 if there is none.
    pub statement: u64,
    /// How long the query may take, including the time that it waits for a slot and for its reader.
    pub timeout: Duration,
}

impl QuerySpec {
    /// A query over all partitions of the store, without a limit of rows.
    pub fn new(sql: impl Into<String>, tables: Vec<Table>, timeout: Duration) -> Self {
        Self {
            sql: sql.into(),
            is_one_select: false,
            tables,
            expressions: BTreeMap::new(),
            partitions: None,
            tiers: Tiers::Both,
            query_tables: Vec::new(),
            unapplied: Vec::new(),
            visibility: Visibility::ALL,
            table_snapshots: BTreeMap::new(),
            watched: Vec::new(),
            in_any_order: false,
            is_profiled: false,
            max_rows: None,
            memory_bytes: None,
            caller: 0,
            statement: 0,
            timeout,
        }
    }
}
