//! Bugs that can be injected, to test that the checks find them.

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum InjectedBug {
    /// A leader acknowledges a write as soon as it has proposed it.
    AcknowledgeBeforeQuorum,
    /// A store loses its idempotency keys when it restarts.
    ForgetKeys,
    /// A store now and then loses a row that it has just applied.
    LoseRow,
    /// Reads do not ask the leader for the commit index.
    ReadWithoutIndex,
    /// Queries do not read the rows of entries that are not applied yet.
    SkipUnappliedRows,
    /// Queries see the writes of transactions that are still open.
    ReadOpenWrites,
    /// A gateway takes the lowest of the stores' stamps for a snapshot.
    LowestSnapshot,
    /// A commit's stamp need not be above those of its writes.
    CommitBelowWrites,
    /// A rollback to a savepoint leaves out one partition.
    PartialRollback,
    /// Queries still find rows in files that have returned from there.
    ReadRecalledRows,
}
