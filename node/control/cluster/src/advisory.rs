//! An advisory lock is a named lock whose name has the client's key.

use raftduck_txn::Claim;
use serde::{Deserialize, Serialize};

const PREFIX: &str = "advisory ";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct AdvisoryLock {
    /// One number or two.
    pub key: Vec<i64>,
    pub is_shared: bool,
}

impl AdvisoryLock {
    /// None if the name is that of another kind of lock.
    pub(crate) fn of(name: &str, claim: &Claim) -> Option<Self> {
        let key = serde_json::from_str(name.strip_prefix(PREFIX)?).ok()?;
        Some(Self { key, is_shared: *claim == Claim::Shared })
    }

    /// Gateways of all releases have to agree on it.
    pub fn name(&self) -> String {
        format!("{PREFIX}[{}]", self.key_text())
    }

    pub fn claim(&self) -> Claim {
        if self.is_shared { Claim::Shared } else { Claim::Exclusive }
    }

    /// As the arguments of `pg_advisory_lock` are written.
    pub(crate) fn key_text(&self) -> String {
        Vec::from_iter(self.key.iter().map(i64::to_string)).join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advisory_lock_is_known_by_its_name() {
        for (key, is_shared, name) in
            [(vec![i64::MIN], false, "advisory [-9223372036854775808]"), (vec![1, -2], true, "advisory [1, -2]")]
        {
            let lock = AdvisoryLock { key, is_shared };
            assert_eq!(lock.name(), name);
            assert_eq!(AdvisoryLock::of(name, &lock.claim()), Some(lock));
        }
        assert_eq!(AdvisoryLock::of("unique 7", &Claim::Exclusive), None);
    }
}
