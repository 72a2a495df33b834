//! Ties temporary schemas to their sessions.
//!
//! A temporary table is an ordinary one in a schema that only its session sees. The gateway drops the schema when the
//! session ends, and renews it until then. After a crash nobody does, so the meta group's leader drops it as expired.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use raftduck_model::catalog::{Catalog, CatalogOp, SchemaName};
use uuid::Uuid;

/// How long a schema outlives its last renewal. It allows for an outage of the meta group, and for clocks that differ.
const LEASE: Duration = Duration::from_secs(300);
/// A renewal is a new version of the catalog, which empties the gateways' caches. So it is rare.
const RENEW_AFTER: Duration = Duration::from_secs(60);

/// A session's temporary schema, which exists from its first temporary object until this is dropped.
#[derive(Debug)]
pub struct TemporarySchema {
    pub name: SchemaName,
    pub is_created: AtomicBool,
}

impl Default for TemporarySchema {
    fn default() -> Self {
        Self { name: SchemaName::temporary(Uuid::from_u128(rand::random())), is_created: AtomicBool::new(false) }
    }
}

impl TemporarySchema {
    /// Whether it was created, and this catalog lacks it.
    pub fn is_missing(&self, catalog: &Catalog) -> bool {
        self.is_created.load(Ordering::Relaxed) && !catalog.has_schema(&self.name)
    }
}

/// The temporary schemas of this gateway's sessions.
#[derive(Default)]
pub struct TemporarySchemas(Mutex<Vec<(SchemaName, Weak<TemporarySchema>)>>);

impl TemporarySchemas {
    /// Takes charge of the schema, and returns the operation that creates it.
    pub fn register(&self, schema: &Arc<TemporarySchema>) -> CatalogOp {
        let mut all = self.0.lock();
        if all.iter().all(|(name, _)| *name != schema.name) {
            all.push((schema.name.clone(), Arc::downgrade(schema)));
        }
        CatalogOp::CreateSchema { name: schema.name.clone(), if_not_exists: true, expires: Some(from_now(LEASE)) }
    }

    pub(super) fn due(&self, catalog: &Catalog) -> Vec<CatalogOp> {
        let mut all = self.0.lock();
        all.retain(|(name, session)| session.strong_count() > 0 || catalog.has_schema(name));
        let (mut ops, mut alive) = (Vec::new(), Vec::new());
        for (name, session) in all.iter().cloned() {
            if session.strong_count() > 0 {
                alive.push(name);
            } else {
                ops.push(CatalogOp::DropSchema { name, if_exists: true, cascade: true, keep_until: None });
            }
        }
        let soon = from_now(LEASE - RENEW_AFTER);
        if alive.iter().filter_map(|name| catalog.schema(name)?.expires).any(|expires| expires < soon) {
            ops.push(CatalogOp::Renew { schemas: alive, expires: from_now(LEASE) });
        }
        ops
    }
}

/// A time in the catalog's unit, microseconds since the Unix epoch.
pub fn from_now(after: Duration) -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_add(after);
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use raftduck_model::ObjectId;
    use raftduck_model::catalog::Schema;

    use super::*;

    #[test]
    fn a_schema_is_renewed_while_its_session_lasts_and_dropped_afterwards() {
        let (schemas, session) = (TemporarySchemas::default(), Arc::new(TemporarySchema::default()));
        let name = session.name.clone();
        let expiring = |expires| Catalog {
            schemas: vec![Schema { id: ObjectId(1), name: name.clone(), comment: None, expires: Some(expires) }],
            ..Catalog::default()
        };
        schemas.register(&session);
        assert!(schemas.due(&expiring(u64::MAX)).is_empty());
        assert!(matches!(schemas.due(&expiring(1))[..], [CatalogOp::Renew { .. }]));
        drop(session);
        assert!(matches!(schemas.due(&expiring(1))[..], [CatalogOp::DropSchema { cascade: true, .. }]));
        assert!(schemas.due(&Catalog::default()).is_empty());
        assert!(schemas.0.lock().is_empty());
    }
}
