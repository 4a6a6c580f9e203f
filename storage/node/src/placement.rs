//! The assignment of protection groups to a node's shards.
//!
//! A segment stays in the shard in which it was created, so the assignment is not stored. It is derived at every start
//! from the segments that the shards hold, and from the number of shards that accept new segments.

use std::collections::BTreeMap;
use std::fmt;

use redoubt_page::PgId;
use redoubt_protocol::Address;

/// The maximum number of shards in one node.
pub const MAX_SHARDS: usize = 64;

/// Maps each protection group to one of a node's shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardPlacement {
    /// The number of shards to which protection groups are assigned round-robin.
    shard_count: usize,
    /// The shard of each protection group that is not where round-robin would put it, because it was assigned when the
    /// shard count was different.
    shard_overrides: BTreeMap<PgId, usize>,
}

impl ShardPlacement {
    /// Creates a placement that assigns new protection groups round-robin to `shard_count` shards. The existing
    /// segments, listed in `held` with their shards, stay where they are.
    ///
    /// # Panics
    /// When `shard_count` is zero.
    pub fn new(shard_count: usize, held: impl Iterator<Item = (usize, Address)>) -> Self {
        assert!(shard_count > 0, "a node has a shard");
        let mut held: Vec<(usize, Address)> = held.collect();
        // If a group has two segments, the later one counts, because it has replaced the other.
        held.sort_by_key(|(_, address)| address.segment);
        let mut shard_overrides = BTreeMap::new();
        shard_overrides.extend(held.iter().map(|(shard, address)| (address.pg, *shard)));
        shard_overrides.retain(|pg: &PgId, shard| pg.get() as usize % shard_count != *shard);
        Self { shard_count, shard_overrides }
    }

    /// Returns the shard that holds, or will hold, a protection group.
    pub fn shard_of_group(&self, pg: PgId) -> usize {
        self.shard_overrides.get(&pg).copied().unwrap_or(pg.get() as usize % self.shard_count)
    }

    /// Parses the output of this type's `Display` implementation. Returns `None` if the text is malformed or needs more
    /// than `shards` shards.
    pub fn parse(text: &str, shards: usize) -> Option<Self> {
        let mut words = text.split(',');
        let shard_count = words.next()?.parse().ok().filter(|spread| (1..=shards).contains(spread))?;
        let place = |word: &str| {
            let (pg, shard) = word.split_once(':')?;
            Some((PgId::new(pg.parse().ok()?), shard.parse().ok().filter(|shard| *shard < shards)?))
        };
        Some(Self { shard_count, shard_overrides: words.map(place).collect::<Option<_>>()? })
    }
}

impl fmt::Display for ShardPlacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.shard_count)?;
        self.shard_overrides.iter().try_for_each(|(pg, shard)| write!(f, ",{}:{shard}", pg.get()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_protocol::SegmentId;

    #[test]
    fn existing_segments_stay_and_new_groups_are_assigned_round_robin() {
        let check = |spread: usize, held: &[(usize, u32, u64)], expect: [usize; 5]| {
            let held = held
                .iter()
                .map(|&(shard, pg, id)| (shard, Address { pg: PgId::new(pg), segment: SegmentId::new(id) }));
            let placement = ShardPlacement::new(spread, held);
            assert_eq!([0, 1, 2, 3, 4].map(|pg| placement.shard_of_group(PgId::new(pg))), expect);
            assert_eq!(ShardPlacement::parse(&placement.to_string(), 3), Some(placement));
        };
        check(2, &[], [0, 1, 0, 1, 0]);
        check(3, &[(0, 0, 1), (0, 1, 7)], [0, 0, 2, 0, 1]);
        check(1, &[(0, 0, 1), (1, 1, 7), (2, 2, 13)], [0, 1, 2, 0, 0]);
        check(1, &[(0, 1, 20), (1, 1, 7)], [0; 5]);
        for nonsense in ["", "0", "4", "1,2:3", "1,2", "1,x:0"] {
            assert_eq!(ShardPlacement::parse(nonsense, 3), None, "{nonsense}");
        }
    }
}
