//! The settings and the tables of the audit log.

use super::Access;
use crate::table::Table;

pub const AUDIT: &str = "audit";
pub const AUDIT_RETENTION: &str = "audit_retention";
/// The name under which the schema `raftduck` has the log, and that of the table to which this cluster writes it.
pub const AUDIT_TABLE: &str = "audit_log";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AuditLevel {
    Off,
    /// Logins, refusals, backups, and changes of rights and definitions.
    On,
    /// Every statement and upload too.
    All,
}

impl AuditLevel {
    pub fn named(name: &str) -> Option<Self> {
        let levels = [("off", Self::Off), ("on", Self::On), ("all", Self::All)];
        levels.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, level)| level)
    }
}

impl Access {
    /// The first role turns it on.
    pub fn audit_level(&self) -> AuditLevel {
        self.settings.get(AUDIT).map_or(AuditLevel::Off, |name| AuditLevel::named(name).unwrap_or(AuditLevel::On))
    }

    pub fn audit_retention(&self) -> &str {
        self.settings.get(AUDIT_RETENTION).map_or("90 days", String::as_str)
    }
}

/// The logs that a restore has brought have longer names.
pub fn is_audit_table(table: &Table) -> bool {
    table.schema.is_storage() && table.name.starts_with(AUDIT_TABLE)
}
