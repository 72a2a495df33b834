//! The gates of all feature levels.

/// A format or behaviour that older releases do not know. It is used only once the cluster has reached its level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// A repeated change of the catalog is recognised.
    ChangeOnce,
    /// Tables without a partition key.
    RandomDistribution,
    /// Leaders say whether they know an idempotency key.
    KeyLookup,
    /// A store that is being drained gets no new replicas.
    StrictDrain,
    /// Keys, transactions and queues.
    KeyValues,
    /// Stores' results carry DuckDB's types.
    TypedAnswers,
    /// Log entries that delete rows.
    Rewrite,
    /// Queries that bring tables to a store.
    BroadcastTables,
    /// Padding rows, and long values in pieces.
    Padding,
    /// [`crate::CommandBody::Maintenance`].
    Maintenance,
    /// Definitions are limited in bytes.
    BoundedDefinitions,
    RenameTable,
    /// A store may split a change into several transactions. After a crash between them, an older release would show
    /// deleted rows.
    SplitEntries,
    ReplicatedTables,
    Leases,
    /// A job's lease names its holder.
    JobHolders,
    /// Older versions of a table are recorded without their columns.
    NewestColumns,
    /// Batches of [`crate::catalog::CatalogOp`], and all that a catalog has besides tables of the schema `main`.
    Catalog,
    /// Changes of columns other than adding one.
    AlterColumns,
    /// Column types such as TIMESTAMPTZ, JSON and MAP.
    ExtendedTypes,
    /// Computed defaults, generated columns and CHECK.
    ColumnExpressions,
    PrimaryKeys,
    /// UPDATE, DELETE and INSERT … SELECT of any size.
    LargeChanges,
    /// Rows are deleted by [`crate::EntrySpan`]s.
    EntrySpans,
    /// Stores sort their rows, and record how far they are.
    Compaction,
    /// Queries carry their session's settings.
    SessionSettings,
    /// Workers keep the query log.
    QueryLog,
    /// Stores hold read transactions for backups, and take the keys under [`crate::kv::BACKUPS`].
    Backups,
    /// Large queries are spread over all replicas.
    SpreadQueries,
    /// Views with a [`crate::catalog::Materialization`], and the keys under [`crate::kv::VIEWS`].
    MaterializedViews,
    /// Stamps, the ledger of transactions, and past tables.
    Transactions,
    /// Every store keeps broadcast tables under their ids, without saying so first.
    KeptBroadcastTables,
    /// [`crate::meta::InitialPlacement::Consecutive`].
    ConsecutivePlacement,
    /// [`crate::Table::constraints`], [`crate::Column::declared`], and changes of sequences.
    Declarations,
    /// [`crate::access`].
    AccessControl,
    /// [`crate::meta::Growth`], and changes of the replication factor.
    Resize,
    /// Stores stage the rows of a snapshot in their tables while it arrives.
    StreamedSnapshots,
    /// [`crate::meta::TableDates`].
    TableDates,
    /// An uncommitted default or policy, and a change of what it uses, wait for each other.
    DependencyLocks,
    /// Domains, the precisions and user's types of columns, and the original texts of views.
    DeclaredTypes,
    /// [`crate::Table::lineage`].
    Lineage,
    /// [`crate::ledger::LedgerOp::Release`].
    ReleaseTables,
    /// [`crate::ledger::LedgerOp::Abort`].
    AbortRecords,
    /// Stores may hide the rows of [`crate::EntrySpan`]s instead of moving them. So a span may have any number, or none.
    HiddenSpans,
    /// Stores build filters for [`crate::Table::indexed_keys`], and take the call Vacuum.
    Indexes,
    /// [`crate::Table::relaxations`].
    Relaxations,
    /// The option `ignore_unknown` in a source's definition.
    IgnoreUnknown,
    /// [`crate::catalog::CatalogOp::SetInvoker`].
    ViewOptions,
    /// The roles [`crate::access::READ_ALL_DATA`] and [`crate::access::WRITE_ALL_DATA`].
    DataRoles,
    /// [`crate::catalog::Incremental::joined`].
    JoinedRollups,
    /// The table function [`crate::promql::FUNCTION`], which a view may call.
    Promql,
    /// Views that call TimescaleDB's functions.
    TimescaleViews,
    /// Views that read files.
    FileViews,
    /// Workers take the call Load.
    DelegatedWrites,
    /// Workers have the functions for sketches, such as `percentile_agg`.
    Sketches,
    /// [`crate::tier`], and the options of a table for it.
    Tiering,
}

impl Feature {
    /// The level that introduced it.
    pub const fn level(self) -> u32 {
        match self {
            Self::ChangeOnce | Self::RandomDistribution | Self::KeyLookup | Self::StrictDrain => 2,
            Self::KeyValues | Self::TypedAnswers => 3,
            Self::Rewrite | Self::BroadcastTables => 4,
            Self::Padding => 5,
            Self::Maintenance | Self::BoundedDefinitions | Self::RenameTable | Self::SplitEntries => 6,
            Self::ReplicatedTables | Self::Leases | Self::JobHolders | Self::NewestColumns => 7,
            Self::Catalog
            | Self::AlterColumns
            | Self::ExtendedTypes
            | Self::ColumnExpressions
            | Self::PrimaryKeys
            | Self::LargeChanges
            | Self::EntrySpans
            | Self::Compaction
            | Self::SessionSettings
            | Self::SpreadQueries
            | Self::Backups
            | Self::MaterializedViews
            | Self::QueryLog => 8,
            Self::Transactions
            | Self::KeptBroadcastTables
            | Self::ConsecutivePlacement
            | Self::Declarations
            | Self::AccessControl
            | Self::Resize
            | Self::StreamedSnapshots => 9,
            Self::TableDates
            | Self::DependencyLocks
            | Self::DeclaredTypes
            | Self::Lineage
            | Self::ReleaseTables
            | Self::AbortRecords
            | Self::HiddenSpans
            | Self::Indexes
            | Self::ViewOptions
            | Self::DataRoles
            | Self::Promql
            | Self::JoinedRollups
            | Self::TimescaleViews
            | Self::FileViews
            | Self::DelegatedWrites
            | Self::Sketches
            | Self::Tiering
            | Self::Relaxations
            | Self::IgnoreUnknown => 10,
        }
    }

    /// Whether a cluster at `level` may use it.
    pub const fn is_at(self, level: u32) -> bool {
        level >= self.level()
    }
}
