//! Asking nodes of other shards for what is missing here (SIGMOD 2017, figure 4, step 4).
//!
//! A segment that knows that it lacks something asks at every look; one that does not know asks now and then,
//! because whoever was away has not heard what it missed. Peers take turns, and an answer is followed by the
//! next question at once. Idle groups are left alone, but for a few at a time.

use redoubt_io::Storage;
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{Address, Append, Backoff, FillSource, Message, Origin, RequestId, SegmentCore};

use super::{PEERS, Shard};

/// A segment that knows of no gap asks at every so many looks.
const LOOKS_PER_GUESS: u64 = 8;
/// A segment that is being given images asks again at every so many looks. Making a message takes a while.
const LOOKS_PER_IMAGES: u64 = 10;
/// A question to which no records are expected is repeated after so many looks at the latest.
const MAX_LOOKS_PER_REPEAT: u32 = 5;
/// For so many looks after its last change a group is not idle.
const LOOKS_AWAKE: u64 = 3 * LOOKS_PER_GUESS;
/// Idle groups that guess together.
const SWEPT_GROUPS: usize = 16;
/// Statuses are published a look less often for each so many groups.
const PUBLISHED_GROUPS: u64 = 512;

/// A segment's last question.
#[derive(Default)]
pub(super) struct Asked {
    scl: Lsn,
    backoff: Backoff,
    /// The last look at which the segment wanted to ask.
    round: u64,
    /// Questions so far: peers take turns.
    turn: u64,
}

impl Asked {
    /// Whose turn it is, if the segment is to ask for what follows `scl` now.
    fn turn(&mut self, scl: Lsn, round: u64) -> Option<u64> {
        let looks = round - std::mem::replace(&mut self.round, round);
        let is_answered = std::mem::replace(&mut self.scl, scl) != scl;
        if looks > LOOKS_AWAKE {
            self.backoff = Backoff::default();
        }
        if is_answered {
            // A peer that answers is asked again.
            self.backoff.on_answer();
        } else if (0..looks).any(|_| self.backoff.on_tick()) {
            self.turn += 1;
        } else {
            return None;
        }
        Some(self.turn)
    }
}

impl<S: Storage> Shard<S> {
    /// Lets segments ask a peer each; with `only_behind`, those that know that they lack something. What is still
    /// on its way to the disk needs no asking for.
    pub(super) fn gossip(&self, only_behind: bool) {
        let round = self.gossip_round.get();
        if !only_behind {
            self.gossip_round.set(round + 1);
            if round.is_multiple_of(1 + self.nodes[0].by_group.borrow().len() as u64 / PUBLISHED_GROUPS) {
                self.publish_statuses();
            }
            self.sweep(round);
            self.ask_for_pages(round);
            self.consider_starting_over();
        }
        for (pg, until) in self.awake.borrow_mut().iter_mut() {
            for node in &self.nodes {
                let (by_group, mut segments) = (node.by_group.borrow(), node.segments.borrow_mut());
                let Some(core) = by_group.get(pg).and_then(|segment| segments.get_mut(segment)) else {
                    continue;
                };
                if !core.is_retired()
                    && (is_behind(core) || core.image_progress().is_some() || core.awaits_full_segments())
                {
                    *until = round + LOOKS_AWAKE;
                }
                self.ask_for_images(core, !only_behind && round.is_multiple_of(LOOKS_PER_IMAGES));
                if !only_behind {
                    self.ask_full_segments(core);
                }
                if core.unflushed_count() > 0 || core.is_retired() {
                    continue;
                }
                let is_due = !only_behind && round.is_multiple_of(LOOKS_PER_GUESS) && self.stands_still(core);
                if !is_behind(core) && !is_due {
                    continue;
                }
                let segment = core.control().address.segment;
                let mut asked = self.asked.borrow_mut();
                let asked = asked.entry(segment).or_default();
                let Some(turn) = asked.turn(core.scl(), round) else { continue };
                let peer = self.peer_of(core, turn);
                let for_gap = peer.and_then(|(_, peer)| core.gap_question(peer));
                if for_gap.is_none() || !is_behind(core) {
                    asked.backoff.limit(MAX_LOOKS_PER_REPEAT);
                }
                let Some((to, peer)) = peer else { continue };
                if let Some(question) = for_gap.or_else(|| core.membership_question(peer)) {
                    self.outgoing.borrow_mut().push(to, Message::AskGaps(question));
                }
            }
        }
    }

    /// Something has happened to a group's segment.
    pub(super) fn wake(&self, pg: PgId) {
        self.awake.borrow_mut().insert(pg, self.gossip_round.get() + LOOKS_AWAKE);
        if self.nodes.len() > 1 {
            self.uneven.borrow_mut().insert(pg);
        }
    }

    /// Lets groups fall idle, and gives the next idle ones their turn: they may have missed what nobody tells them.
    fn sweep(&self, round: u64) {
        let (mut awake, groups) = (self.awake.borrow_mut(), self.nodes[0].by_group.borrow());
        awake.retain(|_, until| *until >= round);
        if round.is_multiple_of(LOOKS_PER_GUESS) {
            for (pg, _) in groups.range(self.swept_to.get()..).chain(groups.iter()).take(SWEPT_GROUPS) {
                awake.entry(*pg).or_insert(round);
                self.swept_to.set(*pg);
            }
        }
    }

    /// Whether a segment has got nothing since it was last asked this. One that a writer feeds need not guess.
    fn stands_still(&self, core: &SegmentCore) -> bool {
        let before = self.guessed_at.borrow_mut().insert(core.control().address.segment, core.scl());
        before.is_none_or(|before| before == core.scl())
    }

    /// An embedded shard is never told to gossip. Its nodes still have to repeat a question for images that got no answer.
    pub(super) fn repeat_image_questions(&self) {
        if self.nodes.len() == 1 {
            return;
        }
        for pg in self.uneven.borrow().iter() {
            for node in &self.nodes {
                let (by_group, mut segments) = (node.by_group.borrow(), node.segments.borrow_mut());
                if let Some(core) = by_group.get(pg).and_then(|segment| segments.get_mut(segment)) {
                    let was_receiving = core.image_progress().is_some();
                    self.ask_for_images(core, true);
                    if was_receiving && core.image_progress().is_none() {
                        // It has timed out. `close_gaps` begins the next transfer.
                        self.background_wanted.set();
                    }
                }
            }
        }
    }

    /// Invites more peers to give the images that a segment is being given, and with `repeats` asks again for the next ones.
    fn ask_for_images(&self, core: &mut SegmentCore, repeats: bool) {
        let repeated = if repeats { core.image_questions() } else { Vec::new() };
        let invitations = core.image_invitations().into_iter().map(|question| (None, question));
        for (by_way_of, question) in repeated.into_iter().chain(invitations) {
            let source = core.control().membership.member(question.to.segment).map(|member| member.node);
            let is_here = source.is_some_and(|node| self.log.slot_of(node).is_some());
            let to = by_way_of
                .or_else(|| if is_here { Some(PEERS) } else { self.outbound.peer(source?, question.to.pg) });
            match to {
                // Nodes of one shard read from one disk.
                Some(_) if is_here && question.at == Lsn::ZERO => {}
                Some(to) => self.outgoing.borrow_mut().push(to, Message::AskImages(question)),
                None => core.on_source_gone(question.to.segment),
            }
        }
    }

    /// The connected peer whose turn it is.
    pub(super) fn peer_of(&self, core: &SegmentCore, round: u64) -> Option<(Origin, Address)> {
        let own = core.control().address;
        let members = core.control().membership.members().iter();
        let others = members.filter(|member| member.segment != own.segment);
        let connected: Vec<(Origin, Address)> = others
            .filter(|member| self.log.slot_of(member.node).is_none())
            .filter_map(|member| {
                let to = self.outbound.peer(member.node, own.pg)?;
                Some((to, Address { pg: own.pg, segment: member.segment }))
            })
            .collect();
        let turn = round.wrapping_add(own.segment.get()).checked_rem(connected.len() as u64)?;
        connected.get(turn as usize).copied()
    }

    /// Lets other threads see where the segments stand.
    pub(super) fn publish_statuses(&self) {
        let of_node = |node: &super::Node<S>| {
            let segments = node.segments.borrow();
            segments.values().map(|core| core.status(RequestId::new(0))).collect::<Vec<_>>()
        };
        let taken_by = |node: &super::Node<S>| {
            let segments = node.segments.borrow();
            let progress = segments.iter().map(|(segment, core)| Some((*segment, core.image_progress()?)));
            progress.flatten().collect::<Vec<_>>()
        };
        let taking = self.nodes.iter().flat_map(taken_by).collect();
        self.handle.publish(self.nodes.iter().flat_map(of_node).collect(), taking);
    }

    /// Counts whose records come in.
    pub(super) fn count_records(&self, messages: &[Message]) {
        self.count(|counters| {
            for message in messages {
                match message {
                    Message::Append(Append { batch: Some(batch), .. }) => {
                        let bytes = batch.bytes().len() as u64;
                        counters.writer_record_bytes += bytes;
                        if let Some(packed) = batch.packed() {
                            counters.writer_saved_bytes += bytes.saturating_sub(packed.len() as u64);
                        }
                    }
                    Message::Fill(fill) if fill.source == FillSource::Peer => {
                        counters.peer_record_bytes += fill.batch.bytes().len() as u64;
                    }
                    _ => {}
                }
            }
        });
    }
}

/// Whether a segment knows that records exist which it does not hold.
fn is_behind(core: &SegmentCore) -> bool {
    core.has_gap() || core.scl() < core.persisted_positions().pg_tail
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_question_is_repeated_less_and_less_often() {
        let mut asked = Asked::default();
        let turns: Vec<_> =
            (0..21).filter_map(|round| Some((round, asked.turn(Lsn::new(7), round)?))).collect();
        assert_eq!(turns, [(0, 0), (1, 1), (3, 2), (6, 3), (10, 4), (16, 5)]);
        assert_eq!(asked.turn(Lsn::new(7), 20), None, "records for another segment are no reason");
        assert_eq!(asked.turn(Lsn::new(8), 20), Some(5), "an answer is followed by the next question");
    }
}
