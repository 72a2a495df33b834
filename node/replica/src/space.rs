//! Which entries a store proposes and accepts, depending on how full its volume is.

use std::sync::Arc;

use raftduck_consensus::Group;
use raftduck_wire::http::Space;

/// The largest entry that a full volume accepts. It is enough to drop a table, change voters, delete keys, keep a lock
/// alive or finish a job.
pub(crate) const SMALL_BYTES: usize = 64 << 10;

/// Returns how full this store's volume is.
pub(crate) type SpaceNow = Arc<dyn Fn() -> Space + Send + Sync>;

/// How full the fullest volume is that the group's next entry needs, as far as this leader knows. `now` returns the
/// space on this store's volume.
pub(crate) fn space_for(group: &Group, now: &SpaceNow) -> Space {
    if group.followers_lack_space() { now().max(Space::Full) } else { now() }
}

/// Whether a store accepts an entry of this size from a partition's leader. The leader itself refuses rows if its own
/// volume has no room.
pub(crate) fn accepts(space: Space, bytes: usize) -> bool {
    match space {
        Space::Enough | Space::Tight => true,
        // Entries that free space are small.
        Space::Full => bytes <= SMALL_BYTES,
        Space::Spent => false,
    }
}

/// Whether a leader may propose an entry with so many bytes of content. Followers whose volumes are as full have to
/// accept the whole entry, which is a little longer. While they refuse it, no later entry gets through either.
pub(crate) fn may_propose(space: Space, bytes: usize) -> bool {
    accepts(space, bytes + bytes / 16 + 1024)
}

/// The most bytes that one proposal may have: `most` if there is space, and less on a full volume. None if the volume
/// is so full that nothing may be proposed.
pub(crate) fn proposal_bytes(space: Space, most: usize) -> Option<usize> {
    match space {
        Space::Spent => None,
        space if may_propose(space, most) => Some(most),
        // Followers whose volumes are as full have to accept the proposal, even if one more part was added to it.
        _ => Some(SMALL_BYTES / 4),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_volume_takes_what_makes_room_until_it_is_spent() {
        for (space, small, large) in
            [(Space::Tight, true, true), (Space::Full, true, false), (Space::Spent, false, false)]
        {
            assert_eq!((accepts(space, 100), accepts(space, 1 << 20)), (small, large), "{space:?}");
        }
    }

    #[test]
    fn a_proposal_that_grows_stays_so_small_that_full_volumes_take_it() {
        assert_eq!(proposal_bytes(Space::Tight, 1 << 20), Some(1 << 20));
        assert!(proposal_bytes(Space::Full, 1 << 20).is_some_and(|bytes| may_propose(Space::Full, 3 * bytes)));
        assert_eq!(proposal_bytes(Space::Spent, 1 << 20), None);
    }
}
