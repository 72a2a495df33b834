//! The functions that change something, which DuckDB cannot do for them.

use pgwire::api::Type;
use raftduck_control::LockScope;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    Lock { scope: LockScope, is_shared: bool, waits: bool },
    Unlock { is_shared: bool },
    UnlockAll,
    SetSequence,
    SetConfig,
    Cancel,
    Terminate,
}

impl Effect {
    pub(super) fn named(name: &str) -> Option<Self> {
        let (stem, is_shared) = name.strip_suffix("_shared").map_or((name, false), |stem| (stem, true));
        let lock = |scope, waits| Self::Lock { scope, is_shared, waits };
        Some(match (stem, is_shared) {
            ("pg_advisory_lock", _) => lock(LockScope::Session, true),
            ("pg_try_advisory_lock", _) => lock(LockScope::Session, false),
            ("pg_advisory_xact_lock", _) => lock(LockScope::Transaction, true),
            ("pg_try_advisory_xact_lock", _) => lock(LockScope::Transaction, false),
            ("pg_advisory_unlock", _) => Self::Unlock { is_shared },
            ("pg_advisory_unlock_all", false) => Self::UnlockAll,
            ("setval", false) => Self::SetSequence,
            ("set_config", false) => Self::SetConfig,
            ("pg_cancel_backend", false) => Self::Cancel,
            ("pg_terminate_backend", false) => Self::Terminate,
            _ => return None,
        })
    }

    /// Whether it acts on another session.
    pub(crate) fn is_signal(self) -> bool {
        matches!(self, Self::Cancel | Self::Terminate)
    }

    /// The types of so many arguments, if it takes them.
    pub(super) fn parameters(self, count: usize) -> Option<&'static [&'static str]> {
        Some(match (self, count) {
            (Self::Lock { .. } | Self::Unlock { .. }, 1) => &["BIGINT"],
            (Self::Lock { .. } | Self::Unlock { .. }, 2) => &["INTEGER", "INTEGER"],
            (Self::UnlockAll, 0) => &[],
            (Self::SetSequence, 2 | 3) => &["VARCHAR", "BIGINT", "BOOLEAN"],
            (Self::SetConfig, 3) => &["VARCHAR", "VARCHAR", "BOOLEAN"],
            (Self::Cancel | Self::Terminate, 1) => &["INTEGER"],
            _ => return None,
        })
    }

    pub(crate) fn result(self) -> Type {
        match self {
            Self::Lock { waits: false, .. } | Self::Unlock { .. } | Self::Cancel | Self::Terminate => Type::BOOL,
            Self::SetSequence => Type::INT8,
            Self::Lock { waits: true, .. } | Self::UnlockAll | Self::SetConfig => Type::TEXT,
        }
    }
}
