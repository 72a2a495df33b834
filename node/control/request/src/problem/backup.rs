//! The errors of backups.

use raftduck_backup::Error;

use super::{Code, Problem};

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let code = match error {
            Error::Storage(error) => return error.into(),
            Error::Missing { .. } | Error::Damaged { .. } => Code::BackupDamaged,
            Error::NewerFormat { .. } => Code::NotSupported,
            Error::NotFound(_) => Code::NoSuchBackup,
            Error::Ambiguous(_) | Error::InvalidId(_) => Code::BadRequest,
            Error::Conflict(_) | Error::ScriptLocked(_) => Code::BackupConflict,
            Error::Cluster(_) => Code::PartitionsMissing,
            Error::Encode(_) => Code::Internal,
        };
        Self::new(code, error.to_string())
    }
}

impl From<raftduck_objects::Error> for Problem {
    fn from(error: raftduck_objects::Error) -> Self {
        use raftduck_objects::Error::{Denied, Exists, Invalid, NotFound, Unavailable};
        let code = match error {
            // Not `Forbidden`: no other token would help.
            Invalid(_) | NotFound(_) | Exists(_) | Denied(_) => Code::BadRequest,
            Unavailable(_) => Code::LocationUnavailable,
        };
        Self::new(code, error.to_string())
    }
}
