//! Faults and topology changes in the simulated world: partitions, failed logs and segment replacements.

use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PageId, PgId};

use super::world::{GROUP_COUNT, Node, Participant, SEGMENT_PAGES, World};
use crate::control::ControlState;
use crate::geometry::{GroupMember, Membership};
use crate::ids::{NodeId, RequestId, SegmentId, VolumeId, Zone};
use crate::message::{Address, CreateSegment, Message, TransferredPages};
use crate::replacement::{NewSegmentParams, ReplacementCore, ReplacementState};

impl World {
    /// Cuts a recovery off from some segments, while the old writer that it is fencing can still reach them. In the
    /// worst case, those are the segments that are up to date.
    pub(crate) fn partition_recovery(&mut self, recovery: usize) {
        let mode = self.rng.random_below(10);
        if mode < 3 {
            return;
        }
        for group in 0..GROUP_COUNT {
            let members: Vec<SegmentId> =
                self.memberships[group].members().iter().map(|m| m.segment).collect();
            // Group 0 needs a write quorum of promises, the others a read quorum.
            let most = members.len() - if group == 0 { 4 } else { 3 };
            let mut order = members;
            for at in (1..order.len()).rev() {
                order.swap(at, self.rng.random_below(at + 1));
            }
            if mode >= 6 {
                order.sort_by_key(|s| self.is_slow(*s));
            }
            let count = if mode >= 6 { most } else { self.rng.random_below(most + 1) };
            for segment in &order[..count] {
                let pairs: Vec<_> = self.links_both_ways(Participant::Recovery(recovery), *segment).collect();
                self.blocked_network_links.extend(pairs);
            }
            self.hide_recovery_from_writer(&order[count..]);
        }
    }

    /// Keeps the old writer from learning that it is fenced. Its links to the segments that the recovery reaches are
    /// cut, either both ways or only towards the segments.
    fn hide_recovery_from_writer(&mut self, reached: &[SegmentId]) {
        let mode = self.rng.random_below(4);
        let Some(writer) = self.writers.len().checked_sub(1).filter(|_| mode > 0) else { return };
        for segment in reached {
            let pairs: Vec<_> = self.links_both_ways(Participant::Writer(writer), *segment).collect();
            // The first of a pair is the direction to the segment.
            self.blocked_network_links.extend(pairs.into_iter().take(if mode == 1 { 2 } else { 1 }));
        }
    }

    fn is_slow(&self, segment: SegmentId) -> bool {
        self.nodes.iter().any(|n| n.address.segment == segment && n.is_slow)
    }

    fn links_both_ways(
        &self,
        party: Participant,
        segment: SegmentId,
    ) -> impl Iterator<Item = (Participant, Participant)> + use<> {
        let at = self.nodes.iter().position(|n| n.address.segment == segment);
        at.into_iter().flat_map(move |at| {
            [(party, Participant::Segment(at)), (Participant::Segment(at), party)].into_iter()
        })
    }

    /// Cuts the link between a writer and a node in one direction, restores it in one direction, or restores all links.
    pub(crate) fn change_network_partitions(&mut self, writer: usize, node: usize) {
        if self.rng.percent_chance(15) {
            return self.blocked_network_links.clear();
        }
        if self.rng.percent_chance(50) && !self.blocked_network_links.is_empty() {
            let at = self.rng.random_below(self.blocked_network_links.len());
            let mended = self.blocked_network_links.iter().nth(at).copied();
            mended.into_iter().for_each(|pair| _ = self.blocked_network_links.remove(&pair));
            return;
        }
        let (a, b) = (Participant::Writer(writer), Participant::Segment(node));
        let pair = if self.rng.percent_chance(50) { (a, b) } else { (b, a) };
        if !self.blocked_network_links.remove(&pair) {
            self.blocked_network_links.insert(pair);
        }
    }

    /// Makes a node's log flush fail, provided that the group can survive without that node's segment.
    pub(crate) fn fail_log_flush(&mut self, node: usize) {
        let pg = self.nodes[node].address.pg;
        let members = self.memberships[pg.get() as usize].members();
        let dead =
            |m: &&GroupMember| self.nodes.iter().any(|n| n.address.segment == m.segment && n.has_log_failed);
        if members.iter().filter(dead).count() > 0 {
            return;
        }
        self.nodes[node].has_log_failed = true;
        self.with_node(node, |core| core.on_flush_failed());
        self.nodes[node].log_writes.clear();
        self.nodes[node].control_writes.clear();
        self.nodes[node].image_commits.clear();
    }

    /// The index of the live writer with the newest epoch. The metadata store would only allow that writer to change a
    /// membership.
    fn current_writer(&mut self) -> Option<usize> {
        let epoch = self.epoch;
        self.writers.iter().position(|w| w.is_alive && w.core.volume_epoch() == epoch)
    }

    /// Advances a group's replacement by one step, or starts one.
    pub(crate) fn change_membership(&mut self) {
        let group = self.rng.random_below(GROUP_COUNT);
        let pg = PgId::new(group as u32);
        let Some(writer) = self.current_writer() else { return };
        let known = Arc::clone(&self.memberships[group]);
        // A writer that did not start the change resumes from the membership in the metadata store.
        let epoch = self.epoch;
        let begun =
            self.replacements[group].take().filter(|(by, _)| *by == epoch).map(|(_, machine)| machine);
        let mut machine = match begun.or_else(|| ReplacementCore::resume(pg, &known)) {
            Some(machine) => machine,
            None => {
                // A membership may be final in the store but not in effect yet.
                let in_force = self.writers[writer].core.membership(pg).map(|m| m.epoch());
                if in_force != Some(known.epoch()) {
                    return self.install_membership(writer, pg, known);
                }
                let members = known.members();
                let dead =
                    |s: SegmentId| self.nodes.iter().any(|n| n.address.segment == s && n.has_log_failed);
                let any = self.rng.random_below(members.len());
                let failed = members.iter().find(|m| dead(m.segment)).unwrap_or(&members[any]).segment;
                self.begin_replacement(writer, pg, failed)
            }
        };
        if self.rng.percent_chance(5) {
            machine.abandon();
        }
        let step = machine.next_step(&mut self.writers[writer].core).expect("quorums overlap");
        let is_over = self.execute_replacement_step(writer, &mut machine, step);
        self.replacements[group] = (!is_over).then_some((epoch, machine));
    }

    /// Executes one step of a replacement. Returns whether it was the last.
    pub(crate) fn execute_replacement_step(
        &mut self,
        writer: usize,
        machine: &mut ReplacementCore,
        step: ReplacementState,
    ) -> bool {
        let pg = machine.pg();
        match step {
            ReplacementState::CreateNewSegment(create) => {
                self.create_segment(&create);
                let made = self.nodes.iter().find(|n| n.address == create.to);
                let status = made.and_then(|n| n.core.as_ref()).map(|core| core.status(create.request));
                status.iter().for_each(|status| machine.on_created(status));
            }
            ReplacementState::PublishMembership(next) => {
                let group = pg.get() as usize;
                if next.epoch() != self.memberships[group].epoch().next() {
                    machine.on_superseded();
                    return true;
                }
                self.memberships[group] = next;
                self.membership_change_count += 1;
                machine.on_published();
            }
            ReplacementState::InstallMembership(next) => self.install_membership(writer, pg, next),
            ReplacementState::WaitingForQuorum | ReplacementState::CatchingUp => {}
            ReplacementState::Done(_) | ReplacementState::Superseded => return true,
        }
        false
    }

    fn install_membership(&mut self, writer: usize, pg: PgId, next: Arc<Membership>) {
        self.writers[writer].core.change_membership(pg, next);
        self.connect_all(writer);
    }

    /// Starts replacing the segment `failed` with a new one.
    pub(crate) fn begin_replacement(
        &mut self,
        writer: usize,
        pg: PgId,
        failed: SegmentId,
    ) -> ReplacementCore {
        let segment = SegmentId::new(self.nodes.len() as u64 + 1);
        let (node, zone) = (NodeId::new(segment.get() as u16), Zone::new(0));
        let joining = GroupMember { segment, node, zone, join_lsn: Lsn::ZERO };
        let new = NewSegmentParams {
            volume: VolumeId::new([7; 16]),
            segment_pages: SEGMENT_PAGES,
            request: RequestId::new(0),
        };
        let core = &mut self.writers[writer].core;
        ReplacementCore::begin(core, pg, failed, joining, new).expect("a member is replaced by a stranger")
    }

    fn create_segment(&mut self, create: &CreateSegment) {
        if self.nodes.iter().any(|n| n.address == create.to) {
            return;
        }
        let control = ControlState::for_new_segment(create).expect("a segment of its membership");
        self.nodes.push(Node::new(create.to, control));
        self.restart(self.nodes.len() - 1);
    }

    /// Applies to a node's page images the records in its log that no recovery can need any more.
    pub(crate) fn coalesce_log(&mut self, at: usize) {
        let Some(core) = &self.nodes[at].core else { return };
        let limit = core.max_coalescible_lsn().min(self.nodes[at].pinned_lsn.unwrap_or(Lsn::MAX));
        let limit = limit.min(core.start_lsns().complete_lsn);
        if self.rng.percent_chance(40) {
            self.nodes[at].pinned_lsn = None;
        }
        if limit <= self.nodes[at].disk.coalesced_lsn {
            return;
        }
        self.with_node(at, |core| core.on_coalesced(limit));
        self.checkpoint(at);
        let disk = &mut self.nodes[at].disk;
        disk.coalesced_lsn = limit;
        disk.log.retain(|(batch, _)| batch.as_ref().is_none_or(|b| b.summary().last_lsn() > limit));
    }

    /// Sends page images to a peer in place of the records that it lacks, in two messages.
    pub(crate) fn send_images(&mut self, at: usize, to: Participant, offer: TransferredPages) {
        self.ground_truth.check_image_offer(&self.nodes[at], &offer);
        self.nodes[at].pinned_lsn =
            Some(self.nodes[at].pinned_lsn.map_or(offer.read_point, |pin| pin.min(offer.read_point)));
        let middle = offer.first_page.get() / SEGMENT_PAGES * SEGMENT_PAGES + SEGMENT_PAGES / 2;
        let next_page = (offer.first_page.get() < middle).then(|| PageId::new(middle));
        self.send(
            Participant::Segment(at),
            to,
            Message::TransferredPages(TransferredPages { next_page, ..offer }),
        );
    }

    /// Makes a node's oldest pending commit of page images from peers durable.
    pub(crate) fn commit_images(&mut self, at: usize) {
        let Some((token, point)) = self.nodes[at].image_commits.pop_front() else { return };
        self.nodes[at].disk.checkpoint = point;
        let disk = &mut self.nodes[at].disk;
        disk.coalesced_lsn = disk.coalesced_lsn.max(point.complete_lsn);
        self.page_transfer_count += 1;
        self.with_node(at, |core| core.on_images_committed(token));
    }

    fn connect_all(&mut self, writer: usize) {
        let addresses: Vec<Address> =
            self.nodes.iter().filter(|n| n.core.is_some()).map(|n| n.address).collect();
        for address in addresses {
            self.writers[writer].core.on_connected(address);
        }
    }
}
