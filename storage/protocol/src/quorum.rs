//! Quorums as data (SIGMOD 2018, section 4.1): `k of {segments}`, **and**, **or**.
//!
//! A quorum expression is monotone: a set that meets it still does after a segment is added. Everything here relies on
//! that, and the three forms cannot express anything else.

use alloc::vec::Vec;
use redoubt_page::Lsn;

use crate::ids::SegmentId;

/// The maximum number of distinct segments in two quorum expressions that are checked for overlap. A protection group
/// has six, or eight during two nested replacements.
pub const MAX_QUORUM_SEGMENTS: usize = 16;

/// The maximum nesting depth of `And` and `Or` in a quorum expression.
pub const MAX_QUORUM_DEPTH: usize = 6;

/// The maximum total number of terms in an expression. Three nested replacements in a group with full and tail segments
/// need 31.
pub const MAX_QUORUM_TERMS: usize = 128;

/// A quorum expression: a condition on a set of segments, such as those that have acknowledged a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumSet {
    /// Satisfied by a set that contains at least `min_count` of `segments`.
    AtLeast {
        /// The number of segments needed, from 1 to `segments.len()`.
        min_count: u8,
        /// The segments that count, without duplicates.
        segments: Vec<SegmentId>,
    },
    /// Satisfied if every term is satisfied.
    And(Vec<QuorumSet>),
    /// Satisfied if any term is satisfied.
    Or(Vec<QuorumSet>),
}

/// Why an expression, or a pair of them, cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    /// The required number of segments is zero, or more than there are.
    #[error("a quorum count is zero or above the number of its segments")]
    ImpossibleCount,
    /// A segment appears twice in one `AtLeast`.
    #[error("a quorum names a segment twice")]
    DuplicateSegment,
    /// An `And` or `Or` has no terms.
    #[error("a quorum has no terms")]
    NoTerms,
    /// The expression is nested deeper than `MAX_QUORUM_DEPTH`.
    #[error("a quorum is nested too deeply")]
    TooDeep,
    /// There are more than `MAX_QUORUM_TERMS` terms or `MAX_QUORUM_SEGMENTS` segments.
    #[error("a quorum has too many terms or segments")]
    TooLarge,
    /// A write quorum and a read quorum could be disjoint, so a read could miss a write.
    #[error("a read quorum could miss a write quorum")]
    ReadMissesWrite,
    /// Two disjoint sets meet the write quorum, so two writers could both succeed.
    #[error("two write quorums could be disjoint")]
    WritesDisjoint,
    /// A quorum includes a segment that is not a member, or a member is in no quorum.
    #[error("the quorums and the members name different segments")]
    MembersMismatch,
    /// The segment to replace is not a member, or the new one already is.
    #[error("the segment cannot be replaced by the one given")]
    NotReplaceable,
    /// A change would leave no quorum expression at all.
    #[error("the change would leave no quorum")]
    NoQuorumLeft,
}

impl QuorumSet {
    /// A quorum of at least `min_count` of the given segments.
    pub fn at_least(min_count: u8, of: &[SegmentId]) -> QuorumSet {
        QuorumSet::AtLeast { min_count, segments: of.to_vec() }
    }

    /// Whether the segments for which `has` is true satisfy this quorum expression.
    pub fn is_satisfied(&self, has: impl Fn(SegmentId) -> bool) -> bool {
        self.is_satisfied_by(&has)
    }

    fn is_satisfied_by(&self, has: &impl Fn(SegmentId) -> bool) -> bool {
        match self {
            QuorumSet::AtLeast { min_count, segments } => {
                segments.iter().filter(|s| has(**s)).count() >= usize::from(*min_count)
            }
            QuorumSet::And(terms) => terms.iter().all(|t| t.is_satisfied_by(has)),
            QuorumSet::Or(terms) => terms.iter().any(|t| t.is_satisfied_by(has)),
        }
    }

    /// The highest LSN that a quorum has reached: the highest `l` for which the segments with `position(s) >= l` meet
    /// this expression. This computes PGCL from the SCLs.
    ///
    /// Because expressions are monotone, the threshold distributes over them: the k-th highest for `AtLeast`, the
    /// minimum for **and**, and the maximum for **or**. Nothing is allocated.
    pub fn quorum_lsn(&self, position: impl Fn(SegmentId) -> Lsn) -> Lsn {
        self.quorum_lsn_recursive(&position)
    }

    fn quorum_lsn_recursive(&self, position: &impl Fn(SegmentId) -> Lsn) -> Lsn {
        match self {
            QuorumSet::AtLeast { min_count, segments } => {
                // Track the k highest so far, in descending order, by insertion sort over at most sixteen entries.
                let mut highest = [Lsn::ZERO; MAX_QUORUM_SEGMENTS];
                let k = usize::from(*min_count);
                for segment in segments {
                    let mut lsn = position(*segment);
                    for held in &mut highest[..k] {
                        (*held, lsn) = (lsn.max(*held), lsn.min(*held));
                    }
                }
                highest[k - 1]
            }
            QuorumSet::And(terms) => {
                terms.iter().map(|t| t.quorum_lsn_recursive(position)).min().unwrap_or(Lsn::ZERO)
            }
            QuorumSet::Or(terms) => {
                terms.iter().map(|t| t.quorum_lsn_recursive(position)).max().unwrap_or(Lsn::ZERO)
            }
        }
    }

    /// A lower bound on the number of segments needed to meet the expression.
    pub(crate) fn min_segments(&self) -> usize {
        match self {
            QuorumSet::AtLeast { min_count, .. } => usize::from(*min_count),
            QuorumSet::And(terms) => terms.iter().map(Self::min_segments).max().unwrap_or(0),
            QuorumSet::Or(terms) => terms.iter().map(Self::min_segments).min().unwrap_or(0),
        }
    }

    /// Calls `visit` for every segment in the expression, including repeats.
    pub fn for_each_segment(&self, visit: &mut dyn FnMut(SegmentId)) {
        match self {
            QuorumSet::AtLeast { segments, .. } => segments.iter().for_each(|s| visit(*s)),
            QuorumSet::And(terms) | QuorumSet::Or(terms) => {
                terms.iter().for_each(|t| t.for_each_segment(visit));
            }
        }
    }

    /// The distinct segments in the expression, in ascending order.
    pub fn segments(&self) -> Vec<SegmentId> {
        let mut all = Vec::new();
        self.for_each_segment(&mut |s| all.push(s));
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Whether this segment appears anywhere in the expression.
    pub fn contains(&self, segment: SegmentId) -> bool {
        let mut found = false;
        self.for_each_segment(&mut |s| found |= s == segment);
        found
    }

    /// Returns the expression with the segment `old` replaced by `new`.
    pub fn with_segment_replaced(&self, old: SegmentId, new: SegmentId) -> QuorumSet {
        match self {
            QuorumSet::AtLeast { min_count, segments } => QuorumSet::AtLeast {
                min_count: *min_count,
                segments: segments.iter().map(|s| if *s == old { new } else { *s }).collect(),
            },
            QuorumSet::And(terms) => {
                QuorumSet::And(terms.iter().map(|t| t.with_segment_replaced(old, new)).collect())
            }
            QuorumSet::Or(terms) => {
                QuorumSet::Or(terms.iter().map(|t| t.with_segment_replaced(old, new)).collect())
            }
        }
    }

    /// Checks that the expression is well formed: its counts, terms, depth and size.
    pub fn check(&self) -> Result<(), QuorumError> {
        let mut terms_left = MAX_QUORUM_TERMS;
        self.check_term(MAX_QUORUM_DEPTH, &mut terms_left)?;
        if self.segments().len() > MAX_QUORUM_SEGMENTS {
            return Err(QuorumError::TooLarge);
        }
        Ok(())
    }

    fn check_term(&self, depth_left: usize, terms_left: &mut usize) -> Result<(), QuorumError> {
        *terms_left = terms_left.checked_sub(1).ok_or(QuorumError::TooLarge)?;
        match self {
            QuorumSet::AtLeast { min_count, segments } => {
                if segments.len() > MAX_QUORUM_SEGMENTS {
                    return Err(QuorumError::TooLarge);
                }
                if *min_count == 0 || usize::from(*min_count) > segments.len() {
                    return Err(QuorumError::ImpossibleCount);
                }
                let repeated = segments.iter().enumerate().any(|(i, s)| segments[..i].contains(s));
                if repeated { Err(QuorumError::DuplicateSegment) } else { Ok(()) }
            }
            QuorumSet::And(terms) | QuorumSet::Or(terms) => {
                if terms.is_empty() {
                    return Err(QuorumError::NoTerms);
                }
                let depth_left = depth_left.checked_sub(1).ok_or(QuorumError::TooDeep)?;
                terms.iter().try_for_each(|t| t.check_term(depth_left, terms_left))
            }
        }
    }
}

/// Whether every set that meets `first` shares a segment with every set that meets `second`. The segments in
/// `uncounted` never count toward `first`. Examines every subset of the segments.
///
/// # Errors
/// Returns `TooLarge` if the two expressions together have more than `MAX_QUORUM_SEGMENTS` segments.
pub fn quorums_always_intersect(
    first: &QuorumSet,
    second: &QuorumSet,
    uncounted: &[SegmentId],
) -> Result<bool, QuorumError> {
    let mut named = first.segments();
    named.extend(second.segments());
    named.sort_unstable();
    named.dedup();
    if named.len() > MAX_QUORUM_SEGMENTS {
        return Err(QuorumError::TooLarge);
    }
    if uncounted.is_empty() && overlap_proven_by_counts(first, second) {
        return Ok(true);
    }
    let place = |s: SegmentId| named.binary_search(&s).expect("both expressions' segments were collected");
    for subset in 0_u32..1 << named.len() {
        let in_subset = |s: SegmentId| subset & 1 << place(s) != 0;
        let outside = |s: SegmentId| !in_subset(s) && !uncounted.contains(&s);
        // By monotonicity, it suffices to test each subset against its full complement.
        if second.is_satisfied(in_subset) && first.is_satisfied(outside) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether two quorum expressions provably overlap, judging only by their segment counts. This is a fast path for the
/// common memberships. It matters because a recovery decodes and checks one membership for every segment.
fn overlap_proven_by_counts(first: &QuorumSet, second: &QuorumSet) -> bool {
    match (first, second) {
        (
            QuorumSet::AtLeast { min_count, segments },
            QuorumSet::AtLeast { min_count: other_k, segments: other },
        ) => segments == other && usize::from(*min_count) + usize::from(*other_k) > segments.len(),
        (QuorumSet::Or(terms), _) => terms.iter().all(|term| overlap_proven_by_counts(term, second)),
        (QuorumSet::And(terms), _) => terms.iter().any(|term| overlap_proven_by_counts(term, second)),
        (_, QuorumSet::And(terms)) => terms.iter().any(|term| overlap_proven_by_counts(first, term)),
        (_, QuorumSet::Or(_)) => false,
    }
}
