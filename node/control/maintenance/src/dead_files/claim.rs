//! What a cluster tells others that share its folder: a file in `claims`, which each round replaces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::TryStreamExt;
use jiff::Timestamp;
use raftduck_objects::Location;
use serde::{Deserialize, Serialize};

use super::Failure;

const MAX_BYTES: u64 = 1 << 30;

#[derive(Serialize, Deserialize)]
pub(super) struct Claim {
    /// These two tell a person whose it is, and whether that cluster still runs.
    addresses: BTreeSet<String>,
    written: Timestamp,
    /// The files that nobody may delete.
    pub named: BTreeSet<String>,
    /// Those that no cluster has named since these times.
    pub dead: BTreeMap<String, Timestamp>,
}

impl Claim {
    /// For a folder with the `listed` files, given this cluster's earlier claims and those of others.
    pub(super) fn new(
        addresses: BTreeSet<String>,
        named: BTreeSet<String>,
        listed: &BTreeSet<String>,
        (earlier, others): (&[Self], &[Self]),
        now: Timestamp,
    ) -> Self {
        let dead = listed.difference(&named).filter(|path| others.iter().all(|other| !other.named.contains(*path)));
        let latest = earlier.iter().max_by_key(|claim| claim.written);
        let since = |path: &String| latest.and_then(|claim| claim.dead.get(path)).map_or(now, |since| now.min(*since));
        let dead = dead.map(|path| (path.clone(), since(path))).collect();
        Self { addresses, written: now, named, dead }
    }

    /// The files that have been dead for so long.
    pub(super) fn due(&self, time: Duration) -> impl Iterator<Item = &str> {
        let is_due = move |since: &Timestamp| self.written.duration_since(*since).unsigned_abs() >= time;
        self.dead.iter().filter(move |(_, since)| is_due(since)).map(|(path, _)| path.as_str())
    }
}

/// All in the folder, with their names. Fails if one is replaced meanwhile, since a listing might have missed both.
pub(super) async fn read_all(folder: &Location) -> Result<Vec<(String, Claim)>, Failure> {
    let list = || folder.list("").map_ok(|object| object.path).try_collect::<BTreeSet<String>>();
    let (names, mut claims) = (list().await?, Vec::new());
    for name in names.iter().filter(|name| name.ends_with(".json")) {
        let claim = serde_json::from_slice(&folder.read(name, MAX_BYTES).await?);
        claims.push((name.clone(), claim.map_err(|error| format!("{folder}/{name} is damaged: {error}"))?));
    }
    if list().await? == names { Ok(claims) } else { Err(format!("{folder} has changed while it was read").into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(named: &[&str], earlier: &[Claim], others: &[Claim], second: i64) -> Claim {
        let set = |paths: &[&str]| paths.iter().map(ToString::to_string).collect();
        let now = Timestamp::from_second(second).unwrap();
        Claim::new(BTreeSet::new(), set(named), &set(&["a", "b", "c"]), (earlier, others), now)
    }

    #[test]
    fn a_file_goes_once_no_cluster_has_named_it_for_long_enough() {
        let due = |claim: &Claim| Vec::from_iter(claim.due(Duration::from_secs(10))).concat();
        let first = claim(&["a"], &[], &[], 100);
        assert_eq!(due(&first), "");
        let second = claim(&["a"], &[first], &[claim(&["b"], &[], &[], 0)], 110);
        assert_eq!(due(&second), "c");
        let third = claim(&[], &[second], &[], 115);
        assert_eq!(due(&third), "c");
        assert_eq!(due(&claim(&[], &[third], &[], 50)), "", "the clock was set back");
    }
}
