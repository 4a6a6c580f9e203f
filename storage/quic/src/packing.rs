//! Long batches travel compressed, in the blocks that the nodes' logs store.

use std::collections::BTreeMap;

use redoubt_node::log::packing::{Packer, WORTHWHILE_BYTES, unpack_batch};
use redoubt_page::Lsn;
use redoubt_protocol::{Append, DecodeError, Message, PackedAppend, SharedBytes};

/// So much is kept for the segments that are sent a batch later. One that is further behind has it packed again.
const KEPT_BYTES: usize = 16 << 20;

/// Packs each batch once for all segments.
#[derive(Default)]
pub(crate) struct Packing {
    packer: Packer,
    /// By first and last record: no LSN is used twice.
    kept: BTreeMap<(Lsn, Lsn), SharedBytes>,
    kept_bytes: usize,
}

impl Packing {
    pub(crate) fn pack(&mut self, message: Message) -> Message {
        let Message::Append(mut head) = message else { return message };
        let Some(batch) = head.batch.take_if(|batch| batch.bytes().len() >= WORTHWHILE_BYTES) else {
            return Message::Append(head);
        };
        while self.kept_bytes > KEPT_BYTES
            && let Some((_, oldest)) = self.kept.pop_first()
        {
            self.kept_bytes -= oldest.len();
        }
        let blocks =
            self.kept.entry((batch.summary().first(), batch.summary().last())).or_insert_with(|| {
                let blocks = self.packer.pack_batch(&batch);
                self.kept_bytes += blocks.len();
                blocks
            });
        Message::PackedAppend(Box::new(PackedAppend { head, blocks: blocks.clone() }))
    }
}

pub(crate) fn unpack(message: Message) -> Result<Message, DecodeError> {
    let Message::PackedAppend(packed) = message else { return Ok(message) };
    let damaged = DecodeError::OutOfRange { field: "packed records", value: packed.blocks.len() as u64 };
    Ok(Message::Append(Append { batch: Some(unpack_batch(packed.blocks).ok_or(damaged)?), ..packed.head }))
}
