//! The catalog's errors as clients see them.

use raftduck_request::problem::{Code, Problem, SOON};

use super::{CatalogUnavailable, ChangeError};

impl From<ChangeError> for Problem {
    fn from(error: ChangeError) -> Self {
        let detail = error.to_string();
        match error {
            ChangeError::Refused(error) => error.into(),
            ChangeError::NoLeader => Self::new(Code::NoLeader, detail).retry_after(SOON),
            ChangeError::Unknown => Self::new(Code::OutcomeUnknown, detail).hint("SHOW TABLES says whether it was"),
            ChangeError::Outdated => Self::new(Code::TableDropped, detail),
            ChangeError::Untried(_) => Self::busy(detail),
            ChangeError::Unsettled(partitions) => Self::new(Code::OutcomeUnknown, detail)
                .partitions(&[], partitions)
                .hint("do not retry it: it applies everywhere as soon as they have leaders"),
            ChangeError::Transaction(problem) => problem,
            ChangeError::Encode(error) => Self::internal(&error),
        }
    }
}

impl From<CatalogUnavailable> for Problem {
    fn from(error: CatalogUnavailable) -> Self {
        match error {
            CatalogUnavailable::NoCluster => Self::not_ready(),
            CatalogUnavailable::Late => Self::new(Code::NoLeader, error.to_string()).retry_after(SOON),
        }
    }
}
