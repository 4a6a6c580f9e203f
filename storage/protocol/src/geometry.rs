//! The mapping of pages to protection groups, and each group's segments and quorums.

use alloc::vec::Vec;
use core::ops::Range;
use redoubt_page::{Lsn, MembershipEpoch, PageId, PgId};

use crate::history::TruncationHistory;
use crate::ids::{NodeId, SegmentId, Zone};
use crate::quorum::{QuorumError, QuorumSet, quorums_always_intersect};

/// How a volume's pages are divided into protection groups. It is fixed when the volume is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeGeometry {
    segment_pages: u64,
}

impl VolumeGeometry {
    /// The default segment size: ten gigabytes of 8 KiB pages (SIGMOD 2017, section 2.2).
    pub const DEFAULT_SEGMENT_PAGES: u64 = 10 * 1024 * 1024 * 1024 / 8192;

    /// Creates a geometry with this many pages per segment. Returns `None` for zero.
    pub fn new(segment_pages: u64) -> Option<VolumeGeometry> {
        (segment_pages > 0).then_some(VolumeGeometry { segment_pages })
    }

    /// The number of pages in each segment.
    pub fn segment_pages(&self) -> u64 {
        self.segment_pages
    }

    /// The protection group that contains a page. A page that would lie beyond the highest possible group number maps
    /// to the highest group. That can only happen with very small segments, and no volume grows that far.
    pub fn pg_of(&self, page: PageId) -> PgId {
        let pg = page.get() / self.segment_pages;
        PgId::new(u32::try_from(pg).unwrap_or(u32::MAX))
    }

    /// The range of page numbers in a protection group.
    pub fn page_range_of_group(&self, pg: PgId) -> Range<u64> {
        let end = PageId::MAX.get() + 1;
        let first = u64::from(pg.get()).saturating_mul(self.segment_pages).min(end);
        first..first.saturating_add(self.segment_pages).min(end)
    }
}

/// The number of segments in each protection group. It is fixed when the volume is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyCount {
    /// One segment, in a single zone.
    One = 1,
    /// One segment in each of three zones.
    Three = 3,
    /// Two segments in each of three zones.
    #[default]
    Six = 6,
}

impl CopyCount {
    /// Converts a number of copies. Returns `None` unless `count` is 1, 3 or 6.
    pub fn new(count: usize) -> Option<Self> {
        [Self::One, Self::Three, Self::Six].into_iter().find(|copies| copies.count() == count)
    }

    /// The total number of segments in a group.
    pub fn count(self) -> usize {
        self as usize
    }

    /// The number of zones that the segments span.
    pub fn zone_count(self) -> usize {
        self.count().min(3)
    }

    /// The number of segments in each zone.
    pub fn copies_per_zone(self) -> usize {
        self.count() / self.zone_count()
    }
}

/// A segment of a protection group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The segment's ID.
    pub segment: SegmentId,
    /// The node that stores the segment.
    pub node: NodeId,
    /// The zone of the segment's node.
    pub zone: Zone,
    /// The group's durable LSN (PGCL) when the segment joined, or zero for an original member. The segment counts in no
    /// quorum for reads or for recovery until its SCL has reached this LSN.
    pub join_lsn: Lsn,
}

impl GroupMember {
    /// Whether this member, given its segment's `scl`, has all records that were durable when it joined the protection
    /// group.
    ///
    /// SCL may never reach the join LSN, because the group may have no record with that LSN: it was empty, or a
    /// recovery has truncated the record. `durable` covers that case. It holds a VDL, and the group's last record at or
    /// below that VDL.
    pub(crate) fn has_reached_join_lsn(
        &self,
        scl: Lsn,
        history: &TruncationHistory,
        durable: Option<(Lsn, Lsn)>,
    ) -> bool {
        scl >= self.join_lsn
            || durable.is_some_and(|(vdl, pg_tail)| {
                vdl >= history.clamp_to_untruncated(self.join_lsn) && scl >= pg_tail
            })
    }
}

/// The write quorum and read quorum over one set of segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadWriteQuorums {
    /// The segments that must have a record for it to be durable.
    pub write: QuorumSet,
    /// The segments that must respond for every durable record to be seen.
    pub read: QuorumSet,
}

/// The segments of one protection group at one membership epoch, and the quorums over them.
///
/// While segments are being replaced there are several alternatives, one for each set of segments that the change could
/// end with. A write must reach the write quorum of **every** alternative, and a read needs the read quorum of **any**
/// (SIGMOD 2018, section 4.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    epoch: MembershipEpoch,
    members: Vec<GroupMember>,
    quorum_alternatives: Vec<ReadWriteQuorums>,
    write_quorum: QuorumSet,
    read_quorum: QuorumSet,
}

impl Membership {
    /// Creates a membership from its parts.
    ///
    /// # Errors
    /// Fails if a quorum expression is malformed or does not match the members, if a read could miss a write, or if two
    /// write quorums could be disjoint.
    pub fn new(
        epoch: MembershipEpoch,
        members: Vec<GroupMember>,
        quorum_alternatives: Vec<ReadWriteQuorums>,
    ) -> Result<Membership, QuorumError> {
        let write_quorum = combine_quorums(&quorum_alternatives, |p| p.write.clone(), QuorumSet::And)?;
        let read_quorum = combine_quorums(&quorum_alternatives, |p| p.read.clone(), QuorumSet::Or)?;
        write_quorum.check()?;
        read_quorum.check()?;
        let mut segments: Vec<SegmentId> = members.iter().map(|m| m.segment).collect();
        segments.sort_unstable();
        let mut named = write_quorum.segments();
        named.extend(read_quorum.segments());
        named.sort_unstable();
        named.dedup();
        if segments != named {
            return Err(QuorumError::MembersMismatch);
        }
        let membership = Membership { epoch, members, quorum_alternatives, write_quorum, read_quorum };
        membership.check_read_write_quorum_overlap(&membership.write_quorum)?;
        if !quorums_always_intersect(&membership.write_quorum, &membership.write_quorum, &[])? {
            return Err(QuorumError::WritesDisjoint);
        }
        Ok(membership)
    }

    /// Creates a membership with the default quorums over equal members. Of `n` members, writes need `n/2 + 1` and
    /// reads `n - n/2`: 4 and 3 of six, 2 and 2 of three, and 1 and 1 of one.
    ///
    /// # Errors
    /// Fails if there are no members, too many, or a duplicate.
    pub fn with_default_quorums(
        epoch: MembershipEpoch,
        members: Vec<GroupMember>,
    ) -> Result<Membership, QuorumError> {
        let segments: Vec<SegmentId> = members.iter().map(|m| m.segment).collect();
        let count = u8::try_from(segments.len()).map_err(|_| QuorumError::TooLarge)?;
        let write = QuorumSet::at_least(count / 2 + 1, &segments);
        let read = QuorumSet::at_least(count - count / 2, &segments);
        Membership::new(epoch, members, alloc::vec![ReadWriteQuorums { write, read }])
    }

    /// Creates a membership with full segments and log-only tail segments (SIGMOD 2018, section 4.2). The first member
    /// in each zone is the full segment.
    ///
    /// The quorums are those of [`Membership::with_default_quorums`], except that a read also needs a full segment.
    /// That part of the read quorum is what defines which segments are full, so a replacement segment inherits the
    /// role.
    ///
    /// # Errors
    /// Same as [`Membership::with_default_quorums`].
    pub fn with_tail_segments(
        epoch: MembershipEpoch,
        members: Vec<GroupMember>,
    ) -> Result<Membership, QuorumError> {
        let Membership { members, write_quorum, read_quorum, .. } =
            Membership::with_default_quorums(epoch, members)?;
        let is_first = |m: &&GroupMember| members.iter().find(|first| first.zone == m.zone) == Some(m);
        let segments = members.iter().filter(is_first).map(|m| m.segment).collect();
        let read = QuorumSet::And(alloc::vec![read_quorum, QuorumSet::AtLeast { min_count: 1, segments }]);
        Membership::new(epoch, members, alloc::vec![ReadWriteQuorums { write: write_quorum, read }])
    }

    /// Whether a segment must store page images. That includes a full segment for which a tail substitutes.
    pub fn is_full_segment(&self, segment: SegmentId) -> bool {
        self.counts_as_full_segment(segment) || self.is_first_in_zone(segment)
    }

    /// Whether a segment was created as its zone's full segment, or has replaced that one. A replacement takes its
    /// predecessor's place in the quorums, while the order of the members changes.
    pub fn is_first_in_zone(&self, segment: SegmentId) -> bool {
        let Some(own) = self.member(segment) else { return false };
        let is_in_zone =
            |other: &&SegmentId| self.member(**other).is_some_and(|other| other.zone == own.zone);
        self.quorum_alternatives.iter().any(|pair| match &pair.write {
            QuorumSet::AtLeast { segments, .. } => segments.iter().find(is_in_zone) == Some(&segment),
            _ => false,
        })
    }

    /// Whether read quorums and tail segments rely on a segment for the pages.
    pub fn counts_as_full_segment(&self, segment: SegmentId) -> bool {
        self.quorum_alternatives.iter().any(|pair| match &pair.read {
            QuorumSet::And(terms) => terms.last().is_some_and(|full| full.contains(segment)),
            _ => true,
        })
    }

    /// The number of segments that the group has when no change is in progress.
    pub fn copies(&self) -> CopyCount {
        CopyCount::new(self.quorum_alternatives[0].write.segments().len()).unwrap_or_default()
    }

    /// Whether some members are tail segments, which store only records.
    pub fn has_tail_segments(&self) -> bool {
        self.members.iter().any(|m| !self.is_full_segment(m.segment))
    }

    /// The membership epoch.
    pub fn epoch(&self) -> MembershipEpoch {
        self.epoch
    }

    /// The segments, in the order they were given.
    pub fn members(&self) -> &[GroupMember] {
        &self.members
    }

    /// The read and write quorums for each possible outcome of the membership change in progress, that is, for each set
    /// of segments that the group could end up with. With no change in progress there is one entry.
    pub fn quorum_alternatives(&self) -> &[ReadWriteQuorums] {
        &self.quorum_alternatives
    }

    /// The write quorum.
    pub fn write_quorum(&self) -> &QuorumSet {
        &self.write_quorum
    }

    /// The read quorum.
    pub fn read_quorum(&self) -> &QuorumSet {
        &self.read_quorum
    }

    /// The member with this segment ID, if any.
    pub fn member(&self, segment: SegmentId) -> Option<&GroupMember> {
        self.members.iter().find(|m| m.segment == segment)
    }

    /// Returns the next membership, in which `joining` is replacing `failed`. Writes must then reach a quorum both with
    /// the old segment and with the new one. Replacements can be nested.
    ///
    /// # Errors
    /// Fails if `failed` is not a member, `joining` already is one, or the quorums would not overlap, including those
    /// of the previous membership.
    pub fn with_replacement(
        &self,
        failed: SegmentId,
        joining: GroupMember,
    ) -> Result<Membership, QuorumError> {
        if self.member(failed).is_none() || self.member(joining.segment).is_some() {
            return Err(QuorumError::NotReplaceable);
        }
        let mut alternatives = self.quorum_alternatives.clone();
        alternatives.extend(self.quorum_alternatives.iter().map(|pair| ReadWriteQuorums {
            write: pair.write.with_segment_replaced(failed, joining.segment),
            read: pair.read.with_segment_replaced(failed, joining.segment),
        }));
        let mut members = self.members.clone();
        members.push(joining);
        let next = Membership::new(self.epoch.next(), members, alternatives)?;
        next.check_read_write_quorum_overlap(&self.write_quorum)?;
        Ok(next)
    }

    /// Returns the next membership, without `leaving`. This ends a replacement, by either completing or reverting it.
    /// Completing requires that the new segment has caught up. Reverting is always allowed.
    ///
    /// # Errors
    /// Fails if every quorum alternative includes `leaving`, or the quorums would not overlap.
    pub fn without_segment(&self, leaving: SegmentId) -> Result<Membership, QuorumError> {
        let alternatives: Vec<ReadWriteQuorums> =
            self.quorum_alternatives.iter().filter(|p| !p.write.contains(leaving)).cloned().collect();
        if alternatives.is_empty() {
            return Err(QuorumError::NoQuorumLeft);
        }
        let members = self.members.iter().filter(|m| m.segment != leaving).copied().collect();
        let next = Membership::new(self.epoch.next(), members, alternatives)?;
        if !quorums_always_intersect(&next.read_quorum, &self.write_quorum, &[])? {
            return Err(QuorumError::ReadMissesWrite);
        }
        Ok(next)
    }

    /// Returns the next membership, in which `next` counts as a full segment instead of `previous` (README, rule 19).
    ///
    /// # Errors
    /// Fails during a replacement, or unless `previous` counts as a full segment and the member `next` does not.
    pub fn with_substitute(&self, previous: SegmentId, next: SegmentId) -> Result<Membership, QuorumError> {
        let mut alternatives = self.quorum_alternatives.clone();
        let [ReadWriteQuorums { read: QuorumSet::And(terms), .. }] = &mut alternatives[..] else {
            return Err(QuorumError::NotReplaceable);
        };
        let full =
            terms.last_mut().filter(|full| full.contains(previous)).ok_or(QuorumError::NotReplaceable)?;
        *full = full.with_segment_replaced(previous, next);
        Membership::new(self.epoch.next(), self.members.clone(), alternatives)
    }

    /// Returns the protection group's membership after a repair. It retains only the read and write quorums in `kept`.
    /// Each entry of `swaps` names a segment in those quorums and the new member that replaces it.
    pub(crate) fn with_repair(
        &self,
        epoch: MembershipEpoch,
        kept: &ReadWriteQuorums,
        swaps: &[(SegmentId, GroupMember)],
    ) -> Result<Membership, QuorumError> {
        let pair = swaps.iter().fold(kept.clone(), |pair, (old, new)| ReadWriteQuorums {
            write: pair.write.with_segment_replaced(*old, new.segment),
            read: pair.read.with_segment_replaced(*old, new.segment),
        });
        let all = self.members.iter().chain(swaps.iter().map(|(_, new)| new));
        let members = all.filter(|member| pair.write.contains(member.segment)).copied().collect();
        let next = Membership::new(epoch, members, alloc::vec![pair])?;
        next.check_read_write_quorum_overlap(&self.write_quorum)?;
        Ok(next)
    }

    /// Checks that every read quorum intersects every set of segments that satisfies the quorum expression `write`.
    /// Members that are still joining do not count toward a read quorum.
    fn check_read_write_quorum_overlap(&self, write: &QuorumSet) -> Result<(), QuorumError> {
        let joining: Vec<SegmentId> =
            self.members.iter().map(|m| m.segment).filter(|s| !write.contains(*s)).collect();
        if quorums_always_intersect(&self.read_quorum, write, &joining)? {
            Ok(())
        } else {
            Err(QuorumError::ReadMissesWrite)
        }
    }
}

/// Takes one quorum expression from each of the `alternatives`, as selected by `part`, and joins them with `combine`.
/// With only one alternative, returns its expression unchanged.
fn combine_quorums(
    alternatives: &[ReadWriteQuorums],
    part: impl Fn(&ReadWriteQuorums) -> QuorumSet,
    combine: impl Fn(Vec<QuorumSet>) -> QuorumSet,
) -> Result<QuorumSet, QuorumError> {
    match alternatives {
        [] => Err(QuorumError::NoQuorumLeft),
        [only] => Ok(part(only)),
        several => Ok(combine(several.iter().map(part).collect())),
    }
}
