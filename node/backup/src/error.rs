//! Why a backup cannot be written or read.

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Storage(#[from] raftduck_objects::Error),
    #[error("the backup's file {file} is missing")]
    Missing { file: String },
    #[error("the backup's file {file} is damaged: {reason}")]
    Damaged { file: String, reason: String },
    #[error("the backup's file {file} was written by a newer release of Raftduck: use that release to read it")]
    NewerFormat { file: String },
    #[error("{0}")]
    NotFound(String),
    /// Backups with different histories fit the request.
    #[error("{0}")]
    Ambiguous(String),
    #[error("{0:?} is no name of a backup: use up to 200 letters, digits, '.', '_' and '-', and no '.' at the start")]
    InvalidId(String),
    /// Somebody else has changed the backup's folder.
    #[error("{0}")]
    Conflict(String),
    #[error("the archive ends, since its read.sql cannot be replaced and would show an old restore point: {0}")]
    ScriptLocked(raftduck_objects::Error),
    /// The cluster cannot be read now.
    #[error("{0}")]
    Cluster(String),
    #[error("a file of the backup cannot be made: {0}")]
    Encode(String),
}

impl Error {
    /// Whether a file is missing or damaged, so that trying again does not help.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. })
    }

    pub(crate) fn encode(error: impl ToString) -> Self {
        Self::Encode(error.to_string())
    }
}
