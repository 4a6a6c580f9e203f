//! Continues a generation after a restart (README, rule 6).

use redoubt_io::{IO_ALIGNMENT, IoBuf, LogDevice, Storage};

use super::block::BlockKind;
use super::error::LogError;
use super::open::ScannedChunk;
use super::ring::{Log, WriteCursor};
use crate::state::is_slot_sequence_item;

impl<S: Storage> Log<S> {
    /// Makes the last generation writable again, if it has no index, no corruption and no promises of an earlier release.
    /// The log must have just been opened.
    ///
    /// The surviving blocks of a torn last write become a complete write, because a scan numbers them without gaps. The
    /// rest of the chunk is erased, so that no later torn write can complete one of the other blocks.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn resume_last_generation(&self) -> Result<(), LogError> {
        let last_generation = self.end().generation;
        let Some(chunk) =
            self.chunks().pop().filter(|chunk| chunk.generation == last_generation && !chunk.is_sealed())
        else {
            return Ok(());
        };
        let ScannedChunk { bytes, scan, .. } = self.rescan(&chunk).await?;
        let blocks_per_node = chunk.blocks_per_node.get();
        // A start applies a writable generation's state changes on top of the slot. Those that release 0.6.0 has logged
        // would undo the slot's newer promises.
        let is_of_old_format = scan.blocks.iter().any(|block| {
            block.header.owning_nodes.is_empty()
                || block.header.kind == BlockKind::StateChanges
                    && !is_slot_sequence_item(&bytes[block.payload.clone()])
        });
        let mut nodes = self.config.nodes.iter().enumerate();
        if is_of_old_format
            || nodes.any(|(slot, node)| scan.has_corruption(*node, slot, blocks_per_node[slot]))
        {
            return Ok(());
        }
        let end_offset = chunk.data_end.get().next_multiple_of(IO_ALIGNMENT);
        let device = self.device(&chunk);
        if end_offset < self.config.chunk_bytes {
            let zeroes = IoBuf::zeroed(self.config.chunk_bytes - end_offset);
            device.write_at(end_offset as u64, zeroes).await.map_err(LogError::WriteFailed)?;
        }
        device.flush().await.map_err(LogError::WriteFailed)?;
        let mut ring = self.ring.borrow_mut();
        ring.is_writable = true;
        ring.cursor = WriteCursor {
            end_offset,
            flushed_position: self.position(chunk.generation, end_offset),
            blocks_per_node,
            flushed_blocks_per_node: blocks_per_node,
            ..WriteCursor::default()
        };
        Ok(())
    }
}
