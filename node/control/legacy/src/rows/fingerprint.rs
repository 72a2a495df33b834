//! The fingerprint that is registered under an idempotency key: the body, and how its rows were first parsed and split.
//!
//! Partitions recognise rows by the key and their part's ordinal, so a repetition must split them in the same way. How
//! they are split depends on the body, the table's version and the release. The fingerprint contains the first two, and
//! the resulting layout. So a release that splits rows differently notices that before it writes anything.

use raftduck_cluster::route::Chunk;
use raftduck_model::hash::BodyHasher;
use raftduck_model::{BodyDigest, SchemaVersion, limits};
use raftduck_write::key::{GENERATED_PREFIX, fingerprint_in};

/// The bits, from the highest: the rule for splitting, the table's version, the body's digest, the layout's digest.
const VERSION_BITS: u32 = 12;
const BODY_BITS: u32 = 32;
const LAYOUT_BITS: u32 = 16;

/// The version of the rule by which [`split`](fn@raftduck_cluster::route::split) splits rows. A release that splits them
/// differently uses the next number, and keeps this rule for a day's repetitions.
const SPLIT_RULE: u64 = 1;

/// 64 bits that partitions remember, so their meaning must not change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fingerprint(pub u64);

impl Fingerprint {
    /// The fingerprint of a body that was parsed by the table at `version`, and split into `chunks`.
    pub(crate) fn new(version: SchemaVersion, body: BodyDigest, chunks: &[Chunk]) -> Self {
        let mut layout = BodyHasher::new();
        for chunk in chunks {
            layout.update(&chunk.partition.0.to_le_bytes());
            layout.update(&chunk.rows.to_le_bytes());
        }
        let layout = layout.finish().0 >> (u64::BITS - LAYOUT_BITS);
        let body = Self::body_bits(body) << LAYOUT_BITS;
        let version = u64::from(version.0) << (BODY_BITS + LAYOUT_BITS);
        Self(SPLIT_RULE << (VERSION_BITS + BODY_BITS + LAYOUT_BITS) | version | body | layout)
    }

    /// The table's version by which the rows were parsed.
    pub(crate) fn version(self) -> SchemaVersion {
        SchemaVersion((self.0 >> (BODY_BITS + LAYOUT_BITS)) as u32 & ((1 << VERSION_BITS) - 1))
    }

    /// Whether the fingerprint belongs to this body, however that was split.
    pub(crate) fn is_of(self, body: BodyDigest) -> bool {
        self.0 >> LAYOUT_BITS & ((1 << BODY_BITS) - 1) == Self::body_bits(body)
    }

    fn body_bits(body: BodyDigest) -> u64 {
        body.0 >> (u64::BITS - BODY_BITS)
    }

    /// The key of a request without a client's key. It contains the fingerprint, so no partition has to remember that.
    /// `name` is from [`name`](raftduck_write::key::name).
    pub(crate) fn generate_key(self, name: &str) -> String {
        format!("{name}-{:016x}", self.0)
    }

    /// The fingerprint in a key that [`Self::generate_key`] made; `None` for a client's own key.
    pub(crate) fn of_key(key: &str) -> Option<Self> {
        fingerprint_in(key).map(Self)
    }
}

const _: () = assert!(limits::TABLE_VERSIONS < 1 << VERSION_BITS);
const _: () = assert!(SPLIT_RULE.ilog2() + VERSION_BITS + BODY_BITS + LAYOUT_BITS < u64::BITS);
const _: () = assert!(GENERATED_PREFIX.len() + 32 + 1 + 16 <= limits::KEY_BYTES);

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use bytes::Bytes;
    use raftduck_model::PartitionId;

    use super::*;
    use raftduck_write::key::{home, name};

    fn chunks(rows: &[(u32, u32)]) -> Vec<Chunk> {
        let chunk = |&(partition, rows): &(u32, u32)| Chunk {
            partition: PartitionId(partition),
            ordinal: 0,
            count: 1,
            rows,
            data: Bytes::new(),
        };
        rows.iter().map(chunk).collect()
    }

    /// Partitions remember fingerprints for a day, across releases.
    #[test]
    fn a_fingerprint_keeps_its_golden_value() {
        let body = BodyDigest(0x0123_4567_89ab_cdef);
        let fingerprint = Fingerprint::new(SchemaVersion(3), body, &chunks(&[(1, 5), (2, 7)]));
        assert_eq!(format!("{:016x}", fingerprint.0), "1003012345675658");
    }

    #[test]
    fn a_fingerprint_tells_bodies_versions_and_layouts_apart() {
        let of = |version, body, rows: &[(u32, u32)]| {
            Fingerprint::new(SchemaVersion(version), BodyDigest(body), &chunks(rows))
        };
        let one = of(limits::COLUMNS as u32, u64::MAX, &[(1, 5)]);
        assert_eq!(one.version(), SchemaVersion(limits::COLUMNS as u32));
        assert!(one.is_of(BodyDigest(u64::MAX)) && !one.is_of(BodyDigest(1)));
        for other in [of(1, u64::MAX, &[(1, 5)]), of(1600, 1, &[(1, 5)]), of(1600, u64::MAX, &[(1, 4), (1, 1)])] {
            assert_ne!(one, other);
        }
    }

    #[test]
    fn only_generated_keys_contain_a_fingerprint() {
        let fingerprint = Fingerprint(0x0010_0000_0000_00ff);
        let key = fingerprint.generate_key(&name(None));
        assert_eq!(Fingerprint::of_key(&key), Some(fingerprint));
        let cut = &key[..key.len() - 1];
        for other in ["", "k-1", "raftduck-", "raftduck-1-2", cut, &Uuid::new_v4().to_string()] {
            assert_eq!(Fingerprint::of_key(other), None, "{other}");
        }
    }

    #[test]
    fn a_key_that_was_made_has_the_home_that_its_request_had() {
        let called = name(None);
        assert_ne!(called, name(None));
        let key = Fingerprint::new(SchemaVersion(1), BodyDigest(1), &[]).generate_key(&called);
        assert_eq!(name(Some(&key)), called);
        assert_eq!(home(&called).len(), 8);
    }
}
