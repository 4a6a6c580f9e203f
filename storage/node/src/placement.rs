//! Which of a node's shards holds which protection group.
//!
//! A segment stays in the shard that it was made in, so nothing about this is stored: it follows at every start from
//! what the shards hold and how many take new segments.

use std::collections::BTreeMap;
use std::fmt;

use redoubt_page::PgId;
use redoubt_protocol::Address;

/// The most shards of one node.
pub const MAX_SHARDS: usize = 64;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Groups go round so many shards,
    spread: usize,
    /// but for those that were placed under another count.
    elsewhere: BTreeMap<PgId, usize>,
}

impl Placement {
    /// New groups go round `spread` shards; the segments that shards hold already stay where they are.
    ///
    /// # Panics
    /// When `spread` is zero.
    pub fn new(spread: usize, held: impl Iterator<Item = (usize, Address)>) -> Self {
        assert!(spread > 0, "a node has a shard");
        let mut held: Vec<(usize, Address)> = held.collect();
        // Of two segments of a group the later one counts: it has replaced the other.
        held.sort_by_key(|(_, address)| address.segment);
        let mut elsewhere = BTreeMap::new();
        elsewhere.extend(held.iter().map(|(shard, address)| (address.pg, *shard)));
        elsewhere.retain(|pg: &PgId, shard| pg.get() as usize % spread != *shard);
        Self { spread, elsewhere }
    }

    /// The shard that holds a group, or will.
    pub fn shard_of(&self, pg: PgId) -> usize {
        self.elsewhere.get(&pg).copied().unwrap_or(pg.get() as usize % self.spread)
    }

    /// Reads what `Display` wrote; nothing when it is something else, or names more than so many shards.
    pub fn parse(text: &str, shards: usize) -> Option<Self> {
        let mut words = text.split(',');
        let spread = words.next()?.parse().ok().filter(|spread| (1..=shards).contains(spread))?;
        let place = |word: &str| {
            let (pg, shard) = word.split_once(':')?;
            Some((PgId::new(pg.parse().ok()?), shard.parse().ok().filter(|shard| *shard < shards)?))
        };
        Some(Self { spread, elsewhere: words.map(place).collect::<Option<_>>()? })
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.spread)?;
        self.elsewhere.iter().try_for_each(|(pg, shard)| write!(f, ",{}:{shard}", pg.get()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_protocol::SegmentId;

    #[test]
    fn segments_stay_and_new_groups_go_round() {
        let check = |spread: usize, held: &[(usize, u32, u64)], expect: [usize; 5]| {
            let held = held
                .iter()
                .map(|&(shard, pg, id)| (shard, Address { pg: PgId::new(pg), segment: SegmentId::new(id) }));
            let placement = Placement::new(spread, held);
            assert_eq!([0, 1, 2, 3, 4].map(|pg| placement.shard_of(PgId::new(pg))), expect);
            assert_eq!(Placement::parse(&placement.to_string(), 3), Some(placement));
        };
        check(2, &[], [0, 1, 0, 1, 0]);
        check(3, &[(0, 0, 1), (0, 1, 7)], [0, 0, 2, 0, 1]);
        check(1, &[(0, 0, 1), (1, 1, 7), (2, 2, 13)], [0, 1, 2, 0, 0]);
        check(1, &[(0, 1, 20), (1, 1, 7)], [0; 5]);
        for nonsense in ["", "0", "4", "1,2:3", "1,2", "1,x:0"] {
            assert_eq!(Placement::parse(nonsense, 3), None, "{nonsense}");
        }
    }
}
