//! Keeps the pages of a segment that has left its group, until the newest full segment reports that it has them all.
//!
//! The other members may have lost pages while this one was away, and its successor then lacks them too. So the retired
//! segment coalesces its last records as usual, and makes itself known to the members that lack pages, which fetch them
//! as they would from any peer (`peer_repair.rs`).

use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::PgId;
use redoubt_protocol::{Address, GapRequest, Message, RepairReply, RepairSource, SegmentCore, SegmentId};

use super::handover::ROUNDS_PER_PROBE;
use super::peer_repair::full_peers;
use super::{Node, Shard};
use crate::error::ShardError;
use crate::pages::staging::StagedUpdates;
use crate::pages::store::key_for_trimmed_lsn;

impl<S: Storage> Shard<S> {
    /// Whether a segment has left its group, but still keeps its pages. Nodes that share a shard never remove any.
    pub(super) fn keeps_retired_pages(&self, core: &SegmentCore) -> bool {
        self.nodes.len() == 1 && !self.nodes[0].needs_rebuild.get() && core.is_retired_with_pages()
    }

    /// Whether a node's segment has left its group, and neither its records nor its pages need to be kept.
    pub(super) fn is_segment_released(&self, node: &Node<S>, pg: PgId) -> bool {
        let segments = node.segments.borrow();
        let core = node.segment_by_group.borrow().get(&pg).and_then(|segment| segments.get(segment));
        core.is_some_and(|core| core.is_removed_from_group() && !self.keeps_retired_pages(core))
    }

    /// Asks the full segments whether they have all pages, and offers the retired segments to those that do not.
    pub(super) fn probe_successors(&self, round: u64) {
        if !round.is_multiple_of(ROUNDS_PER_PROBE) {
            return;
        }
        for core in self.nodes[0].segments.borrow().values().filter(|core| self.keeps_retired_pages(core)) {
            let control = core.control_state();
            let own = control.address;
            self.ask_for_completeness(core, &Vec::from_iter(full_peers(core).copied()));
            self.repairs.is_release_due.update(|is_due| is_due || self.has_successor_all_pages(core));
            for peer in full_peers(core) {
                let Some(connection) = self.outbound_transport.peer_connection(peer.node, own.pg) else {
                    continue;
                };
                // This asks for no record. The peer responds if it has a newer membership.
                let ask = GapRequest {
                    to: Address { segment: peer.segment, ..own },
                    requesting_segment: own.segment,
                    epochs: control.epochs(),
                    scl: core.scl(),
                    gap_end: core.scl(),
                };
                self.outgoing.borrow_mut().push(connection, Message::GapRequest(ask));
                let source = self.repairs.peer_repairs.borrow().source(peer.segment);
                if source.is_some_and(|source| !source.has_all_pages) {
                    let source = Some(RepairSource { scl: core.scl(), has_all_pages: false });
                    let offer = RepairReply { source, ..RepairReply::default() }.to_page_reply(own);
                    self.outgoing.borrow_mut().push(connection, Message::PageReply(offer));
                }
            }
        }
        if self.repairs.is_release_due.get() {
            self.background_loop_wakeup.set();
        }
    }

    /// Only the newest full segment counts. It has verified every page on receiving it, while the others may have damage
    /// that nobody has found yet.
    fn has_successor_all_pages(&self, core: &SegmentCore) -> bool {
        let newest = full_peers(core).map(|peer| peer.segment).max();
        let source = newest.and_then(|segment| self.repairs.peer_repairs.borrow().source(segment));
        let last_durable = core.scl().min(core.persisted_positions().pg_tail);
        source.is_some_and(|source| source.has_all_pages && source.scl >= last_durable)
    }

    /// Makes the retired segments log-only whose pages are not needed any more. `reclaim.rs` then removes the pages.
    pub(super) async fn release_retired_segments(&self) -> Result<(), ShardError> {
        if !self.repairs.is_release_due.take() {
            return Ok(());
        }
        let node = &self.nodes[0];
        let store = Rc::clone(&node.store.borrow());
        let is_due =
            |core: &&SegmentCore| self.keeps_retired_pages(core) && self.has_successor_all_pages(core);
        let released: Vec<SegmentId> = node
            .segments
            .borrow()
            .values()
            .filter(is_due)
            .map(|core| core.control_state().address.segment)
            .collect();
        let rows =
            Vec::from_iter(released.iter().map(|id| (key_for_trimmed_lsn(*id), store.applied_lsn(*id))));
        let commit = async || store.commit_staged(StagedUpdates::default(), &rows).await;
        if rows.is_empty()
            || self.none_if_store_full_or_unusable(0, self.with_disk_reserve(commit).await)?.is_none()
        {
            return Ok(());
        }
        for segment in released {
            node.segments.borrow_mut().entry(segment).and_modify(|core| core.set_log_only(true));
        }
        Ok(())
    }
}
