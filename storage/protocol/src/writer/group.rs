//! The writer's state for one protection group: its batches, segments and PGCL.

use ::bytes::Bytes;

use super::*;

use super::batches::{ClosedBatch, OpenBatch};
use super::link::{LinkState, SegmentLink, SendContext};
use super::positions::SegmentView;
use crate::ids::SegmentId;
use crate::quorum::QuorumSet;
use redoubt_page::MembershipEpoch;

#[derive(Debug)]
pub(super) struct ProtectionGroupState {
    pg: PgId,
    membership: Arc<Membership>,
    /// A membership that is being installed. Until it takes effect, writes must meet its quorum too.
    pending_membership: Option<Arc<Membership>>,
    /// A membership that is about to be written to the metadata store. Its new segment must catch up to a join LSN.
    /// Records above that LSN count toward PGCL only if they also reach this membership's write quorum.
    expected_membership: Option<Arc<Membership>>,
    /// While a group that has lost its write quorum is being repaired: the quorum of surviving segments that must store
    /// the new membership before it takes effect.
    repair_quorum: Option<QuorumSet>,
    pub(super) segment_links: Vec<SegmentLink>,
    /// The records that have not been sent yet.
    open_batch: OpenBatch,
    /// The batches that may still have to be sent to some segment, oldest first.
    retained_batches: VecDeque<ClosedBatch>,
    /// The sequence number of the oldest retained batch, counted from the writer's start.
    first_batch_seq: u64,
    /// The number of retained batches that a write quorum has acknowledged. They are retained only for slow segments.
    acked_batch_count: usize,
    acked_batch_bytes: u64,
    /// The group's last record.
    last_lsn: Lsn,
    pgcl: Lsn,
    /// The group's last record at or below VDL.
    pub(super) tail_lsn: PublishedLsn,
    /// An LSN range, exclusive at both ends, in which the group has no record. A new read floor within this range need
    /// not be sent to the group's segments.
    empty_lsn_range: (Lsn, Lsn),
    pub(super) is_active: bool,
}

impl ProtectionGroupState {
    pub(super) fn open(pg: PgId, start: InitialGroupState) -> ProtectionGroupState {
        let epoch = start.membership.epoch();
        let links = start.membership.members().iter().map(|m| SegmentLink::new(m, epoch));
        ProtectionGroupState {
            pg,
            segment_links: links.collect(),
            membership: start.membership,
            pending_membership: None,
            expected_membership: None,
            repair_quorum: None,
            open_batch: OpenBatch::default(),
            retained_batches: VecDeque::new(),
            first_batch_seq: 0,
            acked_batch_count: 0,
            acked_batch_bytes: 0,
            last_lsn: start.tail_lsn,
            pgcl: start.tail_lsn,
            tail_lsn: PublishedLsn::new(start.tail_lsn),
            empty_lsn_range: (Lsn::ZERO, Lsn::ZERO),
            is_active: false,
        }
    }

    pub(super) fn last_lsn(&self) -> Lsn {
        self.last_lsn
    }

    pub(super) fn pgcl(&self) -> Lsn {
        self.pgcl
    }

    pub(super) fn tail_lsn(&self) -> Lsn {
        self.tail_lsn.get()
    }

    pub(super) fn set_tail_lsn(&mut self, tail: Lsn) {
        assert!(tail > self.tail_lsn.get() && tail <= self.pgcl, "tail {tail} is out of order");
        self.tail_lsn.set(tail);
    }

    pub(super) fn membership(&self) -> &Arc<Membership> {
        &self.membership
    }

    pub(super) fn newest_membership(&self) -> &Arc<Membership> {
        self.pending_membership.as_ref().unwrap_or(&self.membership)
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = SegmentView> {
        self.segment_links.iter().map(|l| SegmentView {
            segment: l.segment,
            scl: l.scl,
            is_connected_and_current: l.is_ready(),
            has_caught_up: l.scl >= l.pgcl_when_ready,
        })
    }

    pub(super) fn segment_membership_epoch(&self, segment: SegmentId) -> Option<MembershipEpoch> {
        self.segment_links.iter().find(|l| l.segment == segment).map(|l| l.membership_epoch)
    }

    #[inline]
    fn link(&mut self, segment: SegmentId) -> Option<&mut SegmentLink> {
        self.segment_links.iter_mut().find(|l| l.segment == segment)
    }

    /// Appends a record to the open batch, and returns its encoded length.
    pub(super) fn push(&mut self, header: RecordHeader, ops: Bytes, defer: DeferEncodingFn) -> usize {
        let len_bytes = encoded_len(&header, ops.len());
        if self.open_batch.len_bytes() + len_bytes > BATCH_TARGET_BYTES {
            self.close_batch(defer);
        }
        self.open_batch.push(header, ops, len_bytes);
        self.last_lsn = header.lsn;
        len_bytes
    }

    fn close_batch(&mut self, defer: DeferEncodingFn) {
        if let Some(batch) = self.open_batch.close(defer) {
            self.retained_batches.push_back(batch);
        }
    }

    #[inline]
    fn end_batch_seq(&self) -> u64 {
        self.first_batch_seq + self.retained_batches.len() as u64
    }

    pub(super) fn has_pending_message(&self, segment: SegmentId) -> bool {
        self.segment_links.iter().any(|link| link.segment == segment && self.link_has_pending_message(link))
    }

    pub(super) fn has_any_pending_message(&self) -> bool {
        self.segment_links.iter().any(|link| self.link_has_pending_message(link))
    }

    /// Returns a bit mask of the protection group's segments that have a message due to be sent. It is wide enough
    /// because the current and pending memberships together have fewer than 64 segments.
    pub(super) fn due_link_mask(
        &self,
        pace: SendPacing,
        bugs: BugInjection,
        accepts_node: impl Fn(NodeId) -> bool,
    ) -> u64 {
        let mut due = 0;
        for (at, link) in self.segment_links.iter().enumerate() {
            if self.link_has_pending_message(link)
                && self.is_send_to_segment_due(link, pace, bugs)
                && accepts_node(link.node)
            {
                due |= 1 << at;
            }
        }
        due
    }

    pub(super) fn segment_mask_bit(&self, segment: SegmentId) -> u64 {
        self.segment_links.iter().position(|link| link.segment == segment).map_or(0, |at| 1 << at)
    }

    #[inline]
    fn link_has_pending_message(&self, link: &SegmentLink) -> bool {
        let records = link.next_batch_seq < self.end_batch_seq()
            || !self.open_batch.is_empty()
            || link.must_send_vdl_and_read_floor
            || link.must_query_vdl_and_read_floor;
        if link.is_ready() { records } else { link.has_handshake_request() }
    }

    pub(super) fn is_send_due(&self, segment: SegmentId, pace: SendPacing, bugs: BugInjection) -> bool {
        self.segment_links
            .iter()
            .any(|link| link.segment == segment && self.is_send_to_segment_due(link, pace, bugs))
    }

    #[inline]
    fn is_send_to_segment_due(&self, link: &SegmentLink, pace: SendPacing, bugs: BugInjection) -> bool {
        let is_behind = link.next_batch_seq.max(self.first_batch_seq) < self.end_batch_seq();
        match pace {
            _ if bugs.has(InjectedBug::SlowerSegmentsSkipped)
                && link.is_ready()
                && !link.is_in_fastest_quorum
                && self.fastest_segments_form_quorum() =>
            {
                false
            }
            _ if !link.is_ready()
                || link.must_send_vdl_and_read_floor
                || link.must_query_vdl_and_read_floor =>
            {
                true
            }
            SendPacing::All => true,
            SendPacing::RemainingSegments => is_behind,
            SendPacing::FastestQuorum => {
                (is_behind || self.may_send_open_batch(1))
                    && (link.is_in_fastest_quorum || !self.fastest_segments_form_quorum())
            }
            SendPacing::Pipelined(batches) => is_behind || self.may_send_open_batch(batches),
        }
    }

    /// Whether the batch being filled may be sent now, if at most `batches` batches may be in flight.
    fn may_send_open_batch(&self, batches: usize) -> bool {
        self.retained_batches.len() - self.acked_batch_count < batches
            || self.open_batch.len_bytes() >= IMMEDIATE_SEND_BYTES
    }

    /// Whether the segments that were fastest with the last batch still form a write quorum by themselves.
    fn fastest_segments_form_quorum(&self) -> bool {
        let leads = |s: SegmentId| {
            self.segment_links.iter().any(|l| l.segment == s && l.is_in_fastest_quorum && l.is_ready())
        };
        let mut memberships =
            [&self.membership].into_iter().chain(&self.pending_membership).chain(&self.expected_membership);
        memberships.all(|membership| membership.write_quorum().is_satisfied(leads))
    }

    /// Passes the next message for the segment at index `at` to `send`, if there is one.
    #[inline]
    pub(super) fn send_next_message(
        &mut self,
        at: usize,
        context: &SendContext<'_>,
        send: &mut impl FnMut(NodeId, OutgoingMessage),
    ) {
        let link = &mut self.segment_links[at];
        let (node, to) = (link.node, Address { pg: self.pg, segment: link.segment });
        if !link.is_ready() {
            let newest = self.pending_membership.as_ref().unwrap_or(&self.membership);
            return link
                .take_handshake_request(to, context, newest)
                .into_iter()
                .for_each(|question| send(node, OutgoingMessage::without_records(question)));
        }
        let batch = self.next_batch(at, context.defer_encoding);
        let link = &mut self.segment_links[at];
        // A damaged segment would take this tail for all that it needs (README, rule 31).
        link.must_send_vdl_and_read_floor &= !link.is_damaged || link.scl <= self.tail_lsn.get();
        if batch.is_none() && !link.must_send_vdl_and_read_floor {
            if core::mem::take(&mut link.must_query_vdl_and_read_floor) {
                let question = Message::StatusRequest(StatusRequest { to, request: context.request });
                send(node, OutgoingMessage::without_records(question));
            }
            return;
        }
        link.sent_vdl_and_read_floor = Some((context.vdl, context.read_floor));
        link.must_send_vdl_and_read_floor = false;
        let header = Append {
            to,
            epochs: Epochs { volume: context.volume_epoch, membership: link.membership_epoch },
            vdl: context.vdl,
            pg_tail: self.tail_lsn.get(),
            read_floor: context.read_floor,
            batch: None,
        };
        send(node, OutgoingMessage::append(header, batch));
    }

    /// Returns the next batch to send to the segment at index `at`, skipping batches that the segment already has. If
    /// the next batch is still being filled, it is closed now, at the moment of sending.
    #[inline]
    fn next_batch(&mut self, at: usize, defer: DeferEncodingFn) -> Option<ClosedBatch> {
        loop {
            if self.segment_links[at].next_batch_seq >= self.end_batch_seq() {
                self.close_batch(defer);
            }
            let link = &mut self.segment_links[at];
            // Batches dropped in the meantime are durable on a write quorum, and the segment gets them from its peers.
            link.next_batch_seq = link.next_batch_seq.max(self.first_batch_seq);
            let index =
                usize::try_from(link.next_batch_seq - self.first_batch_seq).expect("batches fit in memory");
            let batch = self.retained_batches.get(index)?;
            link.next_batch_seq += 1;
            if batch.last_lsn > link.scl {
                return Some(batch.clone());
            }
        }
    }

    pub(super) fn on_connected(&mut self, segment: SegmentId) {
        if let Some(link) = self.link(segment) {
            link.state = LinkState::Querying { sent: false };
        }
    }

    pub(super) fn on_disconnected(&mut self, segment: SegmentId) {
        if let Some(link) = self.link(segment) {
            link.state = LinkState::Down;
            link.scl_at_last_tick = None;
        }
    }

    pub(super) fn on_tick(&mut self) {
        let (first_seq, last) = (self.first_batch_seq, self.last_lsn);
        let released = self.retained_batches.front().map_or(Lsn::ZERO, |batch| batch.prev_pg_lsn);
        for link in &mut self.segment_links {
            if link.on_tick() {
                // Resend from the segment's SCL, since `next_batch` skips what it has. Not if it has a gap that only
                // peers can close, because that would uselessly resend all retained batches every other tick.
                if link.scl >= released {
                    link.next_batch_seq = first_seq;
                }
                // The writer may no longer have the missing records. Announce positions, so that the segment knows
                // where to acknowledge once a peer has filled the gap.
                link.must_send_vdl_and_read_floor |= link.scl < last;
            }
        }
    }

    /// Updates the LSN range in which the protection group is known to have no record. Called before the record `next`
    /// is appended. The range starts at `truncated_upto` or later, because the segments' logs may contain truncated
    /// records up to there.
    pub(super) fn update_lsn_range_without_records(
        &mut self,
        read_floor: Lsn,
        truncated_upto: Lsn,
        next: Lsn,
    ) {
        if self.last_lsn <= read_floor {
            self.empty_lsn_range = (self.last_lsn.max(truncated_upto), next);
        }
    }

    /// Schedules sending the VDL and read floor to those segments of the protection group that need them. Returns false
    /// if the group has become idle.
    pub(super) fn schedule_vdl_and_read_floor_send(
        &mut self,
        vdl: Lsn,
        read_floor: Lsn,
        bugs: BugInjection,
    ) -> bool {
        let last = if bugs.has(InjectedBug::IdleGroupsNotified) { Lsn::MAX } else { self.last_lsn };
        let useful_read_floor =
            read_floor.min(if read_floor < self.empty_lsn_range.1 { self.empty_lsn_range.0 } else { last });
        let suffices = |known: Option<(Lsn, Lsn)>| {
            known.is_some_and(|known| known.0 >= vdl.min(last) && known.1 >= useful_read_floor)
        };
        let mut is_awake = read_floor < last || self.pending_membership.is_some();
        for link in self.segment_links.iter_mut().filter(|link| link.state != LinkState::Down) {
            let is_told = suffices(link.sent_vdl_and_read_floor);
            let is_confirmed = suffices(link.confirmed_vdl_and_read_floor)
                || is_told && bugs.has(InjectedBug::QuiescentBeforeConfirmation);
            link.must_send_vdl_and_read_floor |= !is_told && link.is_ready();
            link.must_query_vdl_and_read_floor = is_told && !is_confirmed;
            is_awake |=
                !link.is_ready() || link.must_send_vdl_and_read_floor || !is_confirmed || link.scl < last;
        }
        if !is_awake && self.open_batch.is_empty() {
            // Free the open batch, which keeps capacity for a batch as large as the last.
            self.open_batch = OpenBatch::default();
            self.drop_acked_batches(0);
            self.retained_batches.shrink_to_fit();
        }
        is_awake
    }

    pub(super) fn mark_positions_for_resend(&mut self, vdl: Lsn) {
        self.segment_links.iter_mut().for_each(|link| {
            link.must_send_vdl_and_read_floor |= link.sent_vdl_and_read_floor.is_some_and(|told| told.0 < vdl)
        });
    }

    /// Notes the VDL and read floor that a segment has reported. They may be lower than before if the segment has
    /// restarted.
    pub(super) fn record_vdl_and_read_floor(&mut self, status: &Status) {
        if let Some(link) = self.link(status.from.segment) {
            link.confirmed_vdl_and_read_floor = (status.has_caught_up_once && status.is_undamaged)
                .then_some((status.persisted_vdl, status.read_floor));
            link.sent_vdl_and_read_floor = link.confirmed_vdl_and_read_floor;
            link.is_damaged = !status.is_undamaged;
        }
    }

    #[inline]
    pub(super) fn update_scl(&mut self, segment: SegmentId, scl: Lsn) {
        if let Some(link) = self.link(segment) {
            link.raise_scl(scl);
        }
    }

    /// Recomputes PGCL. Returns whether it advanced.
    #[inline]
    pub(super) fn try_advance_pgcl(&mut self, bugs: BugInjection) -> bool {
        // Of a batch's acknowledgements, only the one that completes a quorum can advance PGCL.
        let ahead = self.segment_links.iter().filter(|link| link.scl > self.pgcl).count();
        (ahead >= self.membership.write_quorum().min_segments()
            || bugs.has(InjectedBug::ReadQuorumTreatedAsWriteQuorum))
            && self.recompute_pgcl(bugs)
    }

    fn recompute_pgcl(&mut self, bugs: BugInjection) -> bool {
        let links = &self.segment_links;
        let scl = |s: SegmentId| links.iter().find(|l| l.segment == s).map_or(Lsn::ZERO, |l| l.scl);
        let mut reached = self.membership.write_quorum().quorum_lsn(scl);
        let expected = self.expected_membership.iter().filter(|_| !bugs.has(InjectedBug::PgclPassesJoinLsn));
        for next in self.pending_membership.iter().chain(expected) {
            reached = reached.min(next.write_quorum().quorum_lsn(scl));
        }
        if bugs.has(InjectedBug::ReadQuorumTreatedAsWriteQuorum) {
            reached = self.membership.read_quorum().quorum_lsn(scl);
        }
        if reached <= self.pgcl {
            return false;
        }
        if bugs.has(InjectedBug::FirstAckCoversAllBatches) {
            reached = self.retained_batches.back().map_or(reached, |batch| batch.last_lsn);
        }
        self.pgcl = reached;
        self.segment_links.iter_mut().for_each(|l| l.is_in_fastest_quorum = l.scl >= reached);
        while let Some(batch) = self.retained_batches.get(self.acked_batch_count) {
            if batch.last_lsn > reached {
                break;
            }
            self.acked_batch_bytes += batch.len_bytes as u64;
            self.acked_batch_count += 1;
        }
        true
    }

    /// Drops the batches that a write quorum has acknowledged. Those that a connected segment still needs are kept, up
    /// to a total of `max_bytes`.
    #[inline]
    pub(super) fn drop_acked_batches(&mut self, max_bytes: u64) {
        while self.acked_batch_count > 0 {
            let Some(batch) = self.retained_batches.front() else { break };
            let (seq, last) = (self.first_batch_seq, batch.last_lsn);
            let awaited =
                |l: &SegmentLink| l.state != LinkState::Down && l.next_batch_seq <= seq && l.scl < last;
            if self.acked_batch_bytes <= max_bytes && self.segment_links.iter().any(awaited) {
                break;
            }
            self.acked_batch_bytes -= batch.len_bytes as u64;
            self.acked_batch_count -= 1;
            self.first_batch_seq += 1;
            self.retained_batches.pop_front();
        }
    }

    pub(super) fn on_history_missing(&mut self, from: Address) -> WriterEvent {
        let Some(link) = self.link(from.segment) else { return WriterEvent::Nothing };
        if matches!(link.state, LinkState::Down | LinkState::WritingHistory { .. }) {
            return WriterEvent::Nothing;
        }
        link.state = LinkState::WritingHistory { sent: false };
        WriterEvent::ReadyToSend(from)
    }

    /// Records that the truncation history is durable on the segment. The segment's membership may still have to be
    /// queried.
    pub(super) fn on_history_written(&mut self, from: Address) -> WriterEvent {
        let Some(link) = self.link(from.segment) else { return WriterEvent::Nothing };
        if !matches!(link.state, LinkState::WritingHistory { .. }) {
            return WriterEvent::Nothing;
        }
        link.state = LinkState::Querying { sent: false };
        WriterEvent::ReadyToSend(from)
    }

    /// Records the membership epoch that a segment has reported. Call this only once the segment is known to have this
    /// writer's truncation history.
    pub(super) fn on_membership_reported(
        &mut self,
        from: Address,
        membership: MembershipEpoch,
    ) -> WriterEvent {
        let newest = self.pending_membership.as_ref().unwrap_or(&self.membership).epoch();
        let first_seq = self.first_batch_seq;
        let pgcl = self.pgcl;
        let is_newcomer =
            self.newest_membership().member(from.segment).is_some_and(|m| m.join_lsn > Lsn::ZERO);
        let Some(link) = self.link(from.segment) else { return WriterEvent::Nothing };
        if link.state == LinkState::Down {
            return WriterEvent::Nothing;
        }
        if membership > newest {
            return WriterEvent::StaleMembership(from);
        }
        link.membership_epoch = membership;
        if membership < newest {
            if matches!(link.state, LinkState::WritingMembership { .. }) {
                return WriterEvent::Nothing;
            }
            link.state = LinkState::WritingMembership { sent: false };
        } else if link.is_ready() {
            return WriterEvent::Nothing;
        } else {
            link.state = LinkState::Ready;
            link.pgcl_when_ready = pgcl;
            link.next_batch_seq = first_seq;
            // In an idle group, nothing else informs the new segment of the positions that it must reach.
            link.must_send_vdl_and_read_floor |= is_newcomer;
            self.activate_pending_membership();
        }
        WriterEvent::ReadyToSend(from)
    }

    /// Handles a segment's rejection, according to its reason.
    pub(super) fn on_rejected(&mut self, refused: &Rejected) -> WriterEvent {
        let from = refused.from;
        let Some(link) = self.link(from.segment) else { return WriterEvent::Nothing };
        match refused.reason {
            RejectReason::NeedHistory { .. } => self.on_history_missing(from),
            RejectReason::NeedMembership { .. } | RejectReason::StaleMembership { .. } if link.is_ready() => {
                link.state = LinkState::Querying { sent: false };
                WriterEvent::ReadyToSend(from)
            }
            RejectReason::UnknownSegment
            | RejectReason::LogDead
            | RejectReason::Damaged
            | RejectReason::TruncationTooDeep { .. } => {
                link.state = LinkState::Down;
                WriterEvent::SegmentFailed(from, refused.reason)
            }
            RejectReason::BadRecords | RejectReason::WrongPage => WriterEvent::ImpossibleSegmentReport(from),
            // A later tick resends. The segment has no space right now, or the rejection was for another request.
            _ => WriterEvent::Nothing,
        }
    }

    pub(super) fn set_expected_membership(&mut self, expected: Option<Arc<Membership>>) {
        self.expected_membership = expected;
    }

    pub(super) fn change_membership(&mut self, membership: Arc<Membership>) {
        self.expected_membership =
            self.expected_membership.take().filter(|expected| expected.epoch() > membership.epoch());
        let newest = self.pending_membership.as_ref().unwrap_or(&self.membership);
        if membership.epoch() <= newest.epoch() {
            return;
        }
        assert!(self.pending_membership.is_none(), "{} changes membership one step at a time", self.pg);
        for member in membership.members() {
            if self.link(member.segment).is_none() {
                self.segment_links.push(SegmentLink::new(member, self.membership.epoch()));
            }
        }
        self.begin_membership_install(membership);
    }

    pub(super) fn begin_membership_repair(&mut self, membership: Arc<Membership>) {
        self.repair_quorum = Some(self.newest_membership().read_quorum().clone());
        self.expected_membership = None;
        self.begin_membership_install(membership);
    }

    pub(super) fn reset_membership(&mut self, membership: Arc<Membership>) {
        self.segment_links =
            membership.members().iter().map(|m| SegmentLink::new(m, membership.epoch())).collect();
        self.membership = membership;
    }

    fn begin_membership_install(&mut self, membership: Arc<Membership>) {
        self.pending_membership = Some(membership);
        for link in &mut self.segment_links {
            if link.is_ready() {
                link.state = LinkState::WritingMembership { sent: false };
            }
        }
    }

    /// Makes the pending membership take effect once enough segments have stored it. That takes a write quorum of both
    /// the old and the new membership, or for a repair a read quorum of the old one.
    fn activate_pending_membership(&mut self) {
        let Some(pending) = &self.pending_membership else { return };
        let links = &self.segment_links;
        let has =
            |s: SegmentId| links.iter().any(|l| l.segment == s && l.membership_epoch >= pending.epoch());
        let is_settled = match &self.repair_quorum {
            Some(survivors) => survivors.is_satisfied(has),
            None => {
                self.membership.write_quorum().is_satisfied(has) && pending.write_quorum().is_satisfied(has)
            }
        };
        if is_settled {
            let settled = Arc::clone(pending);
            self.segment_links.retain(|l| settled.member(l.segment).is_some());
            // The writer connects to a repair's new segments only now.
            for member in settled.members() {
                if self.link(member.segment).is_none() {
                    self.segment_links.push(SegmentLink::new(member, settled.epoch()));
                    self.on_connected(member.segment);
                }
            }
            self.repair_quorum = None;
            self.membership = settled;
            self.pending_membership = None;
        }
    }
}
