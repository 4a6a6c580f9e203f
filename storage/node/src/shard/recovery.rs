//! Opens a shard, recovering its state from its slots, the end of its log and the superblocks of its page stores.

use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{Address, CatchUpEvent, ControlState, RequestId, SegmentCore};

use super::create::store_file_name;
use super::pending::SlotWrite;
use super::segment_restore::restore_segments;
use super::store_commits::required_sequence;
use super::{Node, RESERVED_CHUNKS, Shard, ShardIdentity, ShardOptions};
use crate::error::ShardError;
use crate::inbox::{OutboundTransport, ShardHandle};
use crate::log::batch_directory::decode_batches;
use crate::log::block::BlockKind;
use crate::log::open::ScannedChunk;
use crate::log::ring::Log;
use crate::pages::error::StoreError;
use crate::pages::store::PageStore;
use crate::saved_state::{RecoveredNode, SavedState};
use crate::slots::SLOTS_FILE_NAME;
use crate::state::SegmentState;

/// What the slots of a shard were found to be, and whether the log agrees with them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SlotHealth {
    Intact,
    /// The shard was last used by release 0.6.0 or earlier, which keeps all state in the log.
    NotCreated,
    Lost,
    /// The slots list a chunk that the log no longer has.
    ChunkLost,
}

impl<S: Storage> Shard<S> {
    /// Opens a shard. No records are replayed: page images, indexes and saved LSNs are used as they are, and the
    /// volume's recovery decides which of the newest records are valid. The log needs no space.
    ///
    /// # Errors
    /// `NotFound`, `DiskFull`, or when the storage fails or is so damaged that no node's state can be read.
    pub async fn open(
        storage: Rc<S>,
        options: ShardOptions,
        handle: ShardHandle,
        outbound: Box<dyn OutboundTransport>,
    ) -> Result<Self, ShardError> {
        let (shard, slot_health) = Self::load(storage, options, handle, outbound, "pages/lost").await?;
        match slot_health {
            SlotHealth::Lost => shard.check_loss_is_repairable(&format!("its file \"{SLOTS_FILE_NAME}\""))?,
            SlotHealth::ChunkLost => shard.check_loss_is_repairable("a file in its directory \"log\"")?,
            SlotHealth::Intact | SlotHealth::NotCreated => {}
        }
        shard.check_unreplicated_segments()?;
        shard.create_slots_if_missing().await?;
        if slot_health == SlotHealth::Intact && shard.is_log_reserve_in_use() {
            shard.log.resume_last_generation().await?;
        }
        // Otherwise this slot ends the last generation. Its chunk may then be sealed and retired, even if its last write
        // is torn.
        shard.write_slot(&SlotWrite::default()).await?;
        if slot_health == SlotHealth::NotCreated {
            let identity = shard.identity.borrow().clone();
            identity.write(&*shard.storage).await?;
        }
        let in_use = shard.log.chunks().len() as u64;
        shard.update_counters(|counters| counters.chunks_in_use = in_use);
        shard.coalesce_state.request_tail_segment_trim();
        shard.background_loop_wakeup.set();
        if shard.log.bytes_beyond_size() > 0 {
            shard.set_held_chunks_aside();
        }
        shard.handle_lost_stores().await?;
        shard.publish_statuses();
        Ok(shard)
    }

    /// Reads a shard's state from disk. A lost store gets a placeholder, in a file whose name begins with
    /// `placeholder_prefix`.
    pub(super) async fn load(
        storage: Rc<S>,
        options: ShardOptions,
        handle: ShardHandle,
        outbound: Box<dyn OutboundTransport>,
        placeholder_prefix: &str,
    ) -> Result<(Self, SlotHealth), ShardError> {
        let (identity, has_slots) =
            ShardIdentity::read_with_slots_flag(&*storage).await?.ok_or(ShardError::NotFound)?;
        let (log, mut scanned) = Log::open(Rc::clone(&storage), identity.log_config(&options)).await?;
        let SavedState { nodes: mut memories, checkpoint, slots, is_slot_lost, is_chunk_lost } =
            SavedState::recover(&*storage, &log, &mut scanned, has_slots).await?;
        if !memories.iter().any(|memory| memory.is_found) {
            return Err(ShardError::Unusable("could not read the saved state of any node".into()));
        }
        restore_lost_control_state(&mut memories, &identity);
        let mut nodes = Vec::new();
        for slot in 0..identity.store_count {
            nodes.push(open_node(&*storage, &identity, slot, &memories, &options, placeholder_prefix).await?);
        }
        Node::add_nodes_sharing_stores(&mut nodes, &identity);
        let mut unrepaired = slots.unrepaired.get();
        unrepaired.corrupt_nodes |=
            restore_segments(&log, &mut scanned, &nodes, &memories, unrepaired.promises).await?;
        slots.unrepaired.set(unrepaired);
        let shard =
            Self { slots, ..Self::assemble(storage, log, nodes, options, identity, handle, outbound) };
        for node in &shard.nodes {
            node.segment_by_group
                .borrow()
                .keys()
                .for_each(|pg| shard.handle_catch_up_event(CatchUpEvent::GroupChanged(*pg)));
        }
        shard.checkpoint.replace(checkpoint);
        scanned.iter().for_each(|chunk| shard.rewrite_damaged_blocks(chunk));
        let slot_health = match (has_slots, is_slot_lost) {
            (false, _) => SlotHealth::NotCreated,
            (true, false) if is_chunk_lost => SlotHealth::ChunkLost,
            (true, false) => SlotHealth::Intact,
            (true, true) => SlotHealth::Lost,
        };
        Ok((shard, slot_health))
    }

    /// Whether the last process has begun a chunk of the reserve. The rest of that chunk must not be given up, or a few
    /// crashes would leave no space for the records that free the disk. A file that was free still looks like a chunk.
    fn is_log_reserve_in_use(&self) -> bool {
        let reusable = self
            .log
            .full_chunks()
            .iter()
            .rev()
            .skip(1)
            .filter(|chunk| self.is_fully_coalesced(chunk))
            .count();
        self.log.free_chunk_count() + reusable < RESERVED_CHUNKS
    }

    /// Fails unless the shard has peers elsewhere, which have what all its nodes have lost with `file`.
    fn check_loss_is_repairable(&self, file: &str) -> Result<(), ShardError> {
        let loss = format!("{file} is missing, damaged or out of date");
        if !self.outbound_transport.has_remote_peers() {
            return Err(ShardError::Unusable(format!("{loss}; restore a backup, or salvage it")));
        }
        tracing::warn!("the shard's segments are damaged until they are repaired: {loss}");
        Ok(())
    }

    /// Fails if a protection group has only one segment and that segment is damaged. No peer can repair it. Startup
    /// must not continue, because a new slot would hide the loss from the next startup.
    fn check_unreplicated_segments(&self) -> Result<(), ShardError> {
        let [node] = self.nodes.as_slice() else { return Ok(()) };
        let segments = node.segments.borrow();
        let vdl = segments.values().map(|core| core.persisted_positions().vdl).max().unwrap_or_default();
        let is_sole = |core: &&SegmentCore| {
            core.control_state().membership.members().len() == 1 && !core.is_removed_from_group()
        };
        let is_damaged = |core: &SegmentCore| {
            let (pg, history) = (core.control_state().address.pg, &core.control_state().history);
            let unlinked = self.log.chunks_overlapping(pg, core.scl(), vdl);
            let mut lasts = unlinked.iter().filter_map(|chunk| Some(chunk.lsn_range(pg)?.1));
            node.needs_rebuild.get()
                || !core.status(RequestId::new(0)).is_undamaged
                || core.scl() < core.persisted_positions().pg_tail
                || lasts.any(|last| last <= vdl && !history.is_truncated(last))
        };
        if segments.values().filter(is_sole).any(is_damaged) {
            return Err(ShardError::Unusable(
                "the only copy is damaged; restore a backup, or salvage it".into(),
            ));
        }
        Ok(())
    }

    /// Queues the records of log blocks with damaged copies to be written again, ahead of any new records.
    fn rewrite_damaged_blocks(&self, chunk: &ScannedChunk) {
        let blocks = chunk.scan.blocks.chunk_by(|a, b| a.offset == b.offset).map(|holders| &holders[0]);
        let mut rotten = 0;
        for block in blocks.filter(|block| block.has_damaged_copies) {
            // Missing copies in the last write may just be a torn write, not corruption.
            rotten += u64::from(block.header.flushed_position < chunk.scan.flushed_position);
            if block.header.kind == BlockKind::Records
                && let Some(contents) = block.contents(&chunk.bytes)
            {
                self.reappend_block_records(
                    block.header.owning_nodes,
                    decode_batches(&block.header, &contents).unwrap_or_default(),
                    &contents,
                );
            }
        }
        if rotten > 0 {
            tracing::warn!(
                lap = chunk.generation.get(),
                blocks = rotten,
                "copies in the log are damaged; rewriting them"
            );
            self.update_counters(|counters| {
                counters.damage_found_count += rotten;
                counters.damage_repaired += rotten;
            });
        }
    }

    /// Marks a node's segments as damaged if its page store is unusable. A store that several nodes share is rebuilt
    /// first, before any request is served, because a volume recovery might find no quorum without those nodes.
    pub(super) async fn handle_lost_stores(&self) -> Result<(), ShardError> {
        if self.identity.borrow().store_count < self.nodes.len() {
            self.rebuild_lost_stores().await?;
        }
        let lost = (0..self.nodes.len()).filter(|slot| self.nodes[*slot].needs_rebuild.get());
        lost.for_each(|slot| self.mark_segments_without_store(slot));
        Ok(())
    }

    /// Whether every record of a log chunk is included in the durable page images of each storage node that shares this
    /// shard.
    pub(super) fn is_fully_coalesced(&self, chunk: &crate::log::ring::Chunk) -> bool {
        chunk.lsn_ranges().into_iter().all(|(pg, _, high)| self.is_group_coalesced(pg, high))
    }

    /// Whether a group's records up to `lsn` are in the durable page images of each node that needs them.
    pub(super) fn is_group_coalesced(&self, pg: PgId, lsn: Lsn) -> bool {
        self.nodes.iter().filter(|node| !node.needs_rebuild.get() && !self.is_segment_released(node, pg)).all(
            |node| {
                let segment = node.segment_by_group.borrow().get(&pg).copied();
                segment.is_none_or(|segment| node.store.borrow().applied_lsn(segment) >= lsn)
            },
        )
    }
}

/// If a node has lost its control state, restores that state from the other nodes in the shard.
///
/// Only log corruption causes such a loss, and the node does not vote until it has been repaired. But the node still
/// accepts and rejects requests by their epochs. Its restored epochs must therefore be at least those that it had
/// promised to enforce. If a quorum promised an epoch, enough of the other nodes know it. If no quorum did, nothing
/// depends on the promise.
fn restore_lost_control_state(recovered: &mut [RecoveredNode], identity: &ShardIdentity) {
    if !recovered.iter().any(|memory| memory.has_corruption) {
        return;
    }
    let is_sound = |memory: &&RecoveredNode| !memory.has_corruption;
    let known: Vec<SegmentState> = match recovered.iter().filter(is_sound).count() {
        0 => recovered.iter().flat_map(|memory| memory.state.segments.values().cloned()).collect(),
        _ => {
            let sound = recovered.iter().filter(is_sound);
            sound.flat_map(|memory| memory.state.segments.values().cloned()).collect()
        }
    };
    for (memory, (id, _)) in recovered.iter_mut().zip(&identity.nodes) {
        if !memory.has_corruption {
            continue;
        }
        for peer in &known {
            let members = peer.control.membership.members();
            let Some(own) = members.iter().find(|member| member.node == *id) else { continue };
            let address = Address { segment: own.segment, ..peer.control.address };
            let told = SegmentState {
                control: ControlState { address, ..peer.control.clone() },
                start_lsns: peer.start_lsns,
            };
            let state = memory.state.segments.entry(own.segment).or_insert_with(|| told.clone());
            if state.control.volume_epoch < told.control.volume_epoch {
                state.control.volume_epoch = told.control.volume_epoch;
            }
        }
    }
}

/// Opens a node's page store. If the store is damaged beyond use, creates an empty placeholder.
async fn open_node<S: Storage>(
    storage: &S,
    identity: &ShardIdentity,
    slot: usize,
    recovered: &[RecoveredNode],
    options: &ShardOptions,
    placeholder_prefix: &str,
) -> Result<Node<S>, ShardError> {
    let (id, store_id) = identity.nodes[slot];
    let device = storage.open_pages(&store_file_name(id, store_id)).await?;
    let opened = PageStore::open(device, store_id, options.store_options()).await;
    let users = recovered.iter().skip(slot).step_by(identity.store_count);
    // Corruption may have taken the newest record of the store's commits from every node that uses it.
    let is_required_commit_known = users.clone().any(|user| !user.has_corruption);
    let logged = users.filter(|user| user.is_found);
    let required =
        required_sequence(store_id, &Vec::from_iter(logged.map(|user| user.state.store_id_and_sequence)));
    // The next start sees no corruption in the state, and must still not trust the commit that this one doubts.
    let required = match &opened {
        Ok(store) if !is_required_commit_known && store.may_have_fallen_back() => {
            required.max(store.commit_sequence().saturating_add(1))
        }
        _ => required,
    };
    match opened {
        Ok(store) if store.commit_sequence() >= required => Ok(Node::new(id, slot, store)),
        Ok(_) | Err(StoreError::Lost(_)) => {
            // This is only a placeholder. The real replacement is copied from a peer's store, under a new ID.
            let device = storage.open_pages(&format!("{placeholder_prefix}-{}", id.get())).await?;
            let store = PageStore::create(device, store_id, options.store_options()).await?;
            let node = Node::new(id, slot, store);
            node.needs_rebuild.set(true);
            node.lost_store_sequence.set(required);
            Ok(node)
        }
        Err(error) => Err(error.into()),
    }
}
