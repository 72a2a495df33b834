//! Where and under what a request's idempotency key is remembered. Partitions keep these digests, so none may change.

use std::borrow::Cow;

use raftduck_cluster::control::Control;
use raftduck_cluster::route::Spread;
use raftduck_cluster::transaction::CommitKey;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::hash::key_digest;
use raftduck_model::meta::Meta;
use raftduck_model::{BodyDigest, Distribution, KeyDigest, PartitionId, Table, TableId};
use raftduck_wire::moment::moment;
use uuid::Uuid;

/// The prefix of keys that a gateway generated.
pub const GENERATED_PREFIX: &str = "raftduck-";
/// The digest of a committed body has [`COMMITTED_BITS`] at these places, and none from below level 9 has.
const MARKED_BITS: u64 = 0xf << 60 | 1 << 33;
const COMMITTED_BITS: u64 = 2 << 60;

/// The first digits of the UUID are a timestamp, so they are the same for requests of one moment.
const MOMENT_DIGITS: usize = 8;

/// The request's name. It is the same for each repetition, and known before the rows are split: the client's key, or
/// the beginning of the key that will be generated.
pub fn name(key: Option<&str>) -> Cow<'_, str> {
    let Some(key) = key else {
        let id = Uuid::new_v4();
        let (_, b, c, rest) = id.as_fields();
        return format!("{GENERATED_PREFIX}{}", Uuid::from_fields(moment(), b, c, rest).simple()).into();
    };
    match key.rsplit_once('-') {
        Some((name, _)) if fingerprint_in(key).is_some() => name.into(),
        _ => key.into(),
    }
}

/// The part of a name whose hash chooses the home partition. If it is equal, small requests of the same moment share
/// log entries. In a client's key, it is the text in the first braces, as in Redis Cluster, or else the whole key.
pub fn home(name: &str) -> &str {
    let made = name.strip_prefix(GENERATED_PREFIX).filter(|id| Uuid::try_parse(id).is_ok());
    let moment = made.and_then(|id| id.get(..MOMENT_DIGITS));
    let braces = || name.split_once('{')?.1.split_once('}').map(|(tag, _)| tag).filter(|tag| !tag.is_empty());
    moment.or_else(braces).unwrap_or(name)
}

/// The number at the end of a key that a gateway has generated below level 9. None for any other key.
pub fn fingerprint_in(key: &str) -> Option<u64> {
    let (id, fingerprint) = key.strip_prefix(GENERATED_PREFIX)?.split_once('-')?;
    let made = Uuid::try_parse(id).is_ok() && fingerprint.len() == 16;
    made.then(|| u64::from_str_radix(fingerprint, 16).ok()).flatten()
}

/// The key for a retry of a request that had none, and whose commit is in this partition.
pub(crate) fn generate(home: PartitionId) -> String {
    format!("{GENERATED_PREFIX}p{home}-{}", Uuid::new_v4().simple())
}

/// The key of a transaction that a script begins under a client's key. It belongs to no table.
pub fn of_script(control: &Control, key: &str, digest: BodyDigest) -> Result<CommitKey, WriteError> {
    Ok(CommitKey { home: home_of(control, key)?, key: key_digest(TableId::OF_TRANSACTIONS, key), body: digest })
}

/// The partitions of a request with this key.
pub(crate) fn spread(control: &Control, key: Option<&str>) -> Result<Spread, WriteError> {
    let meta = &control.view().meta;
    let mut spread = Spread::of(home(&name(key)), meta.partitioning().ok_or(WriteError::NotReady)?);
    let named = key.and_then(|key| named_home(meta, key));
    spread.home = named.map_or(spread.home, |home| spread.map.ancestor(home));
    Ok(spread)
}

/// The partition that remembers a client's key. It stays the same after splits, so that one log decides among all
/// transactions with the key, whenever they began.
pub(crate) fn home_of(control: &Control, key: &str) -> Result<PartitionId, WriteError> {
    let meta = &control.view().meta;
    let buckets = meta.bucket_count().ok_or(WriteError::NotReady)?;
    Ok(named_home(meta, key).unwrap_or_else(|| Spread::of(home(&name(Some(key))), buckets).home))
}

/// The partition in a key from [`generate`]. Another gateway may have known of a split before this one.
fn named_home(meta: &Meta, key: &str) -> Option<PartitionId> {
    let home = PartitionId(key.strip_prefix(GENERATED_PREFIX)?.strip_prefix('p')?.split_once('-')?.0.parse().ok()?);
    (meta.partition(home).is_some() || meta.pending_splits().any(|split| split.child == home)).then_some(home)
}

/// Whether a request's first rows go to the key's home partition, and so register a client's key.
pub fn first_rows_register(key: &str, table: &Table) -> bool {
    table.distribution == Distribution::Random && fingerprint_in(key).is_none()
}

/// What the key's home remembers it as.
pub fn registered_as(key: &str, table: &Table) -> KeyDigest {
    if first_rows_register(key, table) {
        return key_digest(table.id, key);
    }
    // No header contains a NUL, so neither a request's rows nor another request can have this key.
    key_digest(table.id, &format!("{key}\0request"))
}

pub(crate) fn committed_body(digest: BodyDigest) -> BodyDigest {
    BodyDigest(digest.0 & !MARKED_BITS | COMMITTED_BITS)
}

pub(crate) fn is_committed_body(digest: BodyDigest) -> bool {
    digest.0 & MARKED_BITS == COMMITTED_BITS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_key_chooses_by_its_first_braces_or_as_a_whole() {
        for (key, expected) in [
            ("{a}1", "a"),
            ("x{a}{b}", "a"),
            ("a-1", "a-1"),
            ("{}a", "{}a"),
            ("{a", "{a"),
            ("}a{", "}a{"),
            ("", ""),
            ("raftduck-12", "raftduck-12"),
        ] {
            assert_eq!((name(Some(key)).as_ref(), home(key)), (key, expected));
        }
    }
}
