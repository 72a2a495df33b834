//! Converts each error type to a problem. The matches are exhaustive, so a new error variant must get a code here.

use raftduck_auth::oidc::OidcError;
use raftduck_formats::IngestError;
use raftduck_model::access::AccessError;
use raftduck_model::meta::MetaError;

use super::{Code, Problem};

impl From<IngestError> for Problem {
    fn from(error: IngestError) -> Self {
        let detail = error.to_string();
        match error {
            IngestError::Value { row, column, .. } => Self::new(Code::BadValue, detail).row(row).column(column),
            IngestError::Null { row, column, .. } => Self::not_null(detail).row(row).column(column),
            IngestError::Omitted { column } => Self::not_null(detail).column(column),
            IngestError::UnknownColumn { row, column, .. } => {
                let hint = format!(
                    "leave it out (`exclude={column}`, or `ignore_unknown=true` for all such columns), load it into another (`rename={column}=NAME`), or add it with ALTER TABLE … ADD COLUMN"
                );
                let headless = if row == 0 { "; for CSV without a header, set `header_rows=0`" } else { "" };
                Self::no_such_column(detail, column).row(row).hint(hint + headless)
            }
            IngestError::Syntax { row, .. } => Self::new(Code::BadBody, detail).row(row),
            // The row is not named: the client may leave out the named rows, and this row is not at fault.
            IngestError::TooLarge { .. } => Self::new(Code::TooLarge, detail),
            IngestError::Busy { .. } => Self::busy(detail),
            IngestError::Unsupported { column, .. } => Self::new(Code::BadValue, detail).column(column),
            IngestError::Ambiguous { option, choices, .. } => {
                Self::new(Code::AmbiguousFile, detail).choices(option, choices)
            }
            IngestError::File(_) => Self::new(Code::BadBody, detail),
            IngestError::Option(_) => Self::new(Code::BadRequest, detail),
            IngestError::Unpacked { .. } => Self::new(Code::TooLarge, detail).hint("load it with `raftduck ingest`"),
            IngestError::Member { error, .. } => Self::from(*error).detail(detail),
            IngestError::Several { first, rows } => Self::from(*first).refused_rows(rows),
        }
    }
}

impl From<MetaError> for Problem {
    fn from(error: MetaError) -> Self {
        let code = match &error {
            MetaError::OtherCluster { .. } | MetaError::BadBootstrap { .. } => Code::BadRequest,
            MetaError::Access { cause } => return cause.clone().into(),
            MetaError::NotBootstrapped => Code::NotReady,
            // Errors of commands that the gateway never sends.
            MetaError::Retired { .. }
            | MetaError::NoSuchStore { .. }
            | MetaError::TooFewStores { .. }
            | MetaError::RestartTaken { .. }
            | MetaError::WrongLevel { .. }
            | MetaError::StoresBehind { .. } => Code::BadRequest,
            MetaError::TableExists { .. } | MetaError::ViewExists { .. } => Code::TableExists,
            MetaError::NoSuchTable { .. } => Code::NoSuchTable,
            MetaError::NoSuchColumn { column, .. } => return Self::no_such_column(error.to_string(), column.clone()),
            // Releases without schemas gave this code for a name in another one.
            MetaError::NoSuchSchema { .. } | MetaError::LevelTooLow { .. } => Code::NotSupported,
            MetaError::ColumnExists { .. } => Code::ColumnExists,
            MetaError::Locked { .. } => return Self::busy(error.to_string()),
            // The gateway sends such requests again with a new number.
            MetaError::RequestTooOld { .. } => Code::OutcomeUnknown,
            MetaError::TooManyColumns { .. } | MetaError::TooManyTables { .. } | MetaError::Invalid { .. } => {
                Code::BadTable
            }
        };
        Self::new(code, error.to_string())
    }
}

impl From<AccessError> for Problem {
    fn from(error: AccessError) -> Self {
        let (code, sqlstate) = match error {
            AccessError::Denied(_) => (Code::Forbidden, "42501"),
            AccessError::Missing(_) => (Code::BadStatement, "42704"),
            AccessError::Exists(_) => (Code::BadStatement, "42710"),
            AccessError::InUse(_) => (Code::BadStatement, "2BP01"),
            AccessError::Invalid(_) => (Code::BadStatement, "0LP01"),
        };
        Self::new(code, error.to_string()).with_sqlstate(sqlstate)
    }
}

impl From<OidcError> for Problem {
    fn from(error: OidcError) -> Self {
        match error {
            OidcError::Unavailable(_) => Self::new(Code::LocationUnavailable, error.to_string()),
            OidcError::Refused(_) => Self::new(Code::Unauthorized, error.to_string()),
        }
    }
}
