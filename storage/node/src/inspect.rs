//! Describes a node's stored data in human-readable form. Nothing is written or repaired, and damage is reported.
//!
//! The storage must not be in use, because a running shard would reuse log chunks and page store space while they are
//! being inspected.

use std::fmt::Write;
use std::rc::Rc;

use redoubt_crypto::Cipher;
use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId, apply, decode_record_prefix, describe, describe_page};
use redoubt_protocol::NodeId;

use crate::error::ShardError;
use crate::log::batch_directory::decode_batches;
use crate::log::block::{BlockKind, SECTOR_BYTES, block_bytes};
use crate::log::error::LogError;
use crate::log::open::ScannedChunk;
use crate::log::ring::{Chunk, Log};
use crate::pages::store::{PageStore, StoreOptions};
use crate::saved_state::{RecoveredNode, SavedState};
use crate::shard::{ShardIdentity, ShardOptions};
use crate::state::SegmentState;

/// A shard's files, opened read-only for inspection.
pub struct Inspector<S: Storage> {
    storage: Rc<S>,
    identity: ShardIdentity,
    cipher: Option<Cipher>,
    log: Log<S>,
    scanned_chunks: Vec<ScannedChunk>,
    has_slots: bool,
}

/// Returns each page in an unencrypted page file with the offset of its image, to find the pages affected by a bad
/// sector.
///
/// # Errors
/// When the file is not a page store, or cannot be opened.
pub async fn image_offsets(storage: &impl Storage, file: &str) -> Result<Vec<(PageId, u64)>, ShardError> {
    let store_id = file.rsplit('-').next().and_then(|id| u64::from_str_radix(id, 16).ok());
    let store_id = store_id.ok_or_else(|| ShardError::Unusable(format!("{file} is not a page store")))?;
    let store = PageStore::open(storage.open_pages(file).await?, store_id, StoreOptions::default()).await?;
    let mut offsets = Vec::new();
    for page in store.page_ids().await? {
        offsets.extend(store.entry(page).await?.and_then(|entry| Some((page, entry.image?.offset))));
    }
    Ok(offsets)
}

impl<S: Storage> Inspector<S> {
    /// Opens the shard in a storage, reading as much of its log as is readable.
    ///
    /// # Errors
    /// `NotFound`, or when the storage fails.
    pub async fn open(storage: Rc<S>, cipher: Option<Cipher>) -> Result<Self, ShardError> {
        let (identity, has_slots) =
            ShardIdentity::read_with_slots_flag(&*storage).await?.ok_or(ShardError::NotFound)?;
        let shape = identity.log_config(&ShardOptions { cipher, ..ShardOptions::default() });
        let (log, scanned_chunks) = Log::open(Rc::clone(&storage), shape).await?;
        Ok(Self { storage, identity, cipher, log, scanned_chunks, has_slots })
    }

    /// Returns the nodes that this shard hosts.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.identity.nodes.iter().map(|(node, _)| *node)
    }

    /// Whether this shard contains the node's segment for the page's protection group.
    ///
    /// # Errors
    /// When there is no such node, or the storage fails.
    pub async fn has_segment_for_page(&mut self, node: NodeId, page: PageId) -> Result<bool, ShardError> {
        let slot = self.slot_of_node(node)?;
        Ok(find_segment(&self.recover_node(slot).await?, page).is_ok())
    }

    /// Returns the page and LSN of every record of which the log has an intact copy.
    ///
    /// # Errors
    /// When the storage fails.
    pub async fn intact_records(&self) -> Result<Vec<(PageId, Lsn)>, ShardError> {
        let mut records = Vec::new();
        for chunk in self.log.chunks() {
            let mut entries = self.log.surviving_index_entries(&chunk).await?;
            entries.sort_by_key(|entry| entry.first_sector);
            for block in entries.chunk_by(|a, b| a.first_sector == b.first_sector) {
                for slot in block[0].copies.slots() {
                    if self.log.read_copy(&chunk, &block[0], slot).await.is_ok() {
                        records.extend(block.iter().map(|entry| (entry.page, entry.lsn)));
                        break;
                    }
                }
            }
        }
        Ok(records)
    }

    /// Describes a page as stored on this node: its durable image, every later record up to `upto`, and the resulting
    /// page. `upto` defaults to the highest VDL that the node has persisted.
    ///
    /// # Errors
    /// `Unusable` when the node has no segment of the page's group, or its state or image cannot be read. Also when the
    /// storage fails.
    pub async fn describe_stored_page(
        &mut self,
        node: NodeId,
        page: PageId,
        upto: Option<Lsn>,
    ) -> Result<String, ShardError> {
        let slot = self.slot_of_node(node)?;
        let memory = self.recover_node(slot).await?;
        let (pg, segment) = find_segment(&memory, page)?;
        let mut text = describe_segment(node, segment);
        let (name, store_id) = self.identity.store_file_and_id(slot);
        if !self.storage.list_names().await?.contains(&name) {
            return Err(ShardError::Unusable(format!("its page store {name} is missing")));
        }
        let device = self.storage.open_pages(&name).await?;
        let store = PageStore::open(
            device,
            store_id,
            StoreOptions { cipher: self.cipher, ..StoreOptions::default() },
        )
        .await?;
        let applied = store.applied_lsn(segment.control.address.segment);
        if store.is_log_only(segment.control.address.segment) {
            let _ = writeln!(
                text,
                "this tail segment has discarded its records up to {applied}; a full segment has the page"
            );
            return Ok(text);
        }
        let image = store.read(page).await?;
        let _ = writeln!(text, "images of the group contain every record up to {applied}");
        if let Some(delta) = store.entry(page).await?.and_then(|entry| entry.delta) {
            let _ = writeln!(text, "the image is shown with its delta of {} bytes applied", delta.len);
        }
        let image = image.unwrap_or_else(|| {
            text.push_str("there is no image of this page yet\n");
            Page::never_written(page)
        });
        let upto = upto.unwrap_or_else(|| self.highest_persisted_vdl(node, slot, segment));
        self.describe_replay(&mut text, slot, pg, segment, image, upto).await?;
        Ok(text)
    }

    /// Applies the log records that are newer than a page's image, describing each record and the resulting page.
    async fn describe_replay(
        &self,
        text: &mut String,
        slot: usize,
        pg: PgId,
        segment: &SegmentState,
        mut image: Page,
        upto: Lsn,
    ) -> Result<(), ShardError> {
        let found = self.log.find_page_records(pg, image.page_id(), image.lsn(), upto).await?;
        for places in found.chunk_by(|a, b| a.entry.lsn == b.entry.lsn) {
            let lsn = places[0].entry.lsn;
            if segment.control.history.is_truncated(lsn) {
                let _ = writeln!(text, "record {lsn} was truncated by a recovery");
                continue;
            }
            let Some(place) = places.iter().find(|place| place.entry.copies.contains(slot)) else {
                let _ = writeln!(text, "record {lsn} is MISSING on this node; others have it");
                break;
            };
            let copy = match self.log.read_copy(&place.chunk, &place.entry, slot).await {
                Ok(copy) => copy,
                Err(LogError::Corrupt) => {
                    let _ = writeln!(text, "record {lsn} is DAMAGED on this node");
                    break;
                }
                Err(error) => return Err(error.into()),
            };
            let bytes = copy.payload().get(place.entry.record_offset as usize..);
            let Some((record, _)) = bytes.and_then(|bytes| decode_record_prefix(bytes).ok()) else {
                let _ = writeln!(text, "record {lsn} is not where the index says: DAMAGED");
                break;
            };
            let _ = writeln!(text, "{}", describe(&record));
            if let Err(error) = apply(&mut image, &record) {
                let _ = writeln!(text, "it cannot be applied: {error}");
                break;
            }
        }
        let _ = writeln!(text, "{}", describe_page(&image));
        Ok(())
    }

    /// Returns the highest VDL that the node has persisted, either in its segment state or with later records.
    fn highest_persisted_vdl(&self, node: NodeId, slot: usize, segment: &SegmentState) -> Lsn {
        let mut vdl = segment.start_lsns.persisted_vdl;
        for chunk in &self.scanned_chunks {
            let blocks =
                chunk.scan.blocks_of_node(node).filter(|block| block.header.kind == BlockKind::Records);
            let all = blocks
                .filter_map(|block| decode_batches(&block.header, &block.contents(&chunk.bytes)?))
                .flatten();
            let own = all.filter(|part| part.segments[slot] == segment.control.address.segment);
            vdl = own.map(|part| part.positions.vdl).fold(vdl, Lsn::max);
        }
        vdl
    }

    /// Describes the records with LSNs in `from..=upto` in a node's log, and the blocks that hold them. Ranges of a
    /// chunk that contain no readable block are reported.
    ///
    /// # Errors
    /// When the storage fails.
    pub async fn describe_log(&self, node: NodeId, from: Lsn, upto: Lsn) -> Result<String, ShardError> {
        let slot = self.slot_of_node(node)?;
        let mut text = String::new();
        for chunk in self.log.chunks() {
            let overlaps = chunk.lsn_ranges().iter().any(|(_, low, high)| *low <= upto && *high >= from);
            if overlaps {
                let scanned = self.log.rescan(&chunk).await?;
                describe_chunk(&mut text, &chunk, &scanned, node, slot, from, upto);
            }
        }
        if text.is_empty() {
            let _ = writeln!(text, "the log of node {node} holds no record from {from} to {upto}");
        }
        Ok(text)
    }

    async fn recover_node(&mut self, slot: usize) -> Result<RecoveredNode, ShardError> {
        let mut saved =
            SavedState::recover(&*self.storage, &self.log, &mut self.scanned_chunks, self.has_slots).await?;
        Ok(saved.nodes.swap_remove(slot))
    }

    fn slot_of_node(&self, node: NodeId) -> Result<usize, ShardError> {
        let slot = self.identity.nodes.iter().position(|(other, _)| *other == node);
        slot.ok_or_else(|| ShardError::Unusable(format!("there is no node {node} here")))
    }
}

/// Returns a page's protection group, and the node's segment of that group.
fn find_segment(recovered: &RecoveredNode, page: PageId) -> Result<(PgId, &SegmentState), ShardError> {
    let segments = &recovered.state.segments;
    let Some(any) = segments.values().next() else {
        return Err(ShardError::Unusable("the node has no segments".into()));
    };
    let pg = any.control.geometry.pg_of(page);
    let segment = segments.values().find(|segment| segment.control.address.pg == pg);
    segment.map(|segment| (pg, segment)).ok_or_else(|| {
        ShardError::Unusable(format!("page {page} is of group {pg}, of which the node holds no segment"))
    })
}

/// Describes a segment: its node, protection group, page range and peers.
fn describe_segment(node: NodeId, segment: &SegmentState) -> String {
    let control = &segment.control;
    let pages = control.geometry.page_range_of_group(control.address.pg);
    let others = control.membership.members().iter().filter(|member| member.node != node);
    let others: Vec<String> =
        others.map(|member| format!("{} on node {}", member.segment, member.node)).collect();
    format!(
        "segment {} on node {node}, of group {} with pages {} to {}; the others are {}\n",
        control.address.segment,
        control.address.pg,
        pages.start,
        pages.end - 1,
        others.join(", "),
    )
}

/// Describes the blocks that one storage node wrote to a log chunk and that hold records with LSNs in `from..=upto`.
fn describe_chunk(
    text: &mut String,
    chunk: &Chunk,
    scanned: &ScannedChunk,
    node: NodeId,
    slot: usize,
    from: Lsn,
    upto: Lsn,
) {
    let _ = writeln!(text, "chunk file {} in generation {}", chunk.file_number, chunk.generation.get());
    for range in &scanned.scan.unreadable_ranges {
        let (first, sectors) = (range.start / SECTOR_BYTES, range.len() / SECTOR_BYTES);
        let _ = writeln!(text, "  sectors {first} and on, {sectors} in all: no readable block");
    }
    for block in scanned.scan.blocks_of_node(node).filter(|block| block.header.kind == BlockKind::Records) {
        let Some(contents) = block.contents(&scanned.bytes) else { continue };
        for part in decode_batches(&block.header, &contents).unwrap_or_default() {
            let (positions, body) = (part.positions, &contents[part.record_range]);
            let wanted: Vec<String> = redoubt_page::records(body)
                .map_while(Result::ok)
                .filter(|record| (from..=upto).contains(&record.lsn()))
                .map(|record| describe(&record))
                .collect();
            if wanted.is_empty() {
                continue;
            }
            let header = &block.header;
            let _ = writeln!(
                text,
                "  block {} of node {node} at sector {}, {} sectors, segment {}, flushed up to {}: epoch {}, VDL {}, tail {}, read floor {}",
                header.sequence,
                block.offset / SECTOR_BYTES,
                block_bytes(block.header.payload_bytes as usize) / SECTOR_BYTES,
                part.segments[slot],
                header.flushed_position.get(),
                positions.volume_epoch,
                positions.vdl,
                positions.pg_tail,
                positions.read_floor,
            );
            for record in wanted {
                for line in record.lines() {
                    let _ = writeln!(text, "    {line}");
                }
            }
        }
    }
}
