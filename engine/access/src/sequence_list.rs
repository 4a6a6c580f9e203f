//! The page that lists the sequences whose values are logged in advance of their use
//! (`docs/decisions/0016-sequences-are-durable-with-their-transaction.md`, `storage/page/FORMAT.md`).

use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{PRELOGGED_SEQUENCES_NODE, RelKey, RelNode, Space, kinds};
use redoubt_error::{PgError, PgResult};
use redoubt_page::{Lsn, Op, PatchTarget};

use crate::heap::TableId;

/// The capacity of the list of pre-logged sequences, which bounds the number of sequences that a failover must read.
pub const MAX_ENTRIES: usize = 64;
const ENTRY_BYTES: usize = 32;
const EMPTY_LIST: [u8; MAX_ENTRIES * ENTRY_BYTES] = [0; MAX_ENTRIES * ENTRY_BYTES];
const RELATION_KEY: RelKey = RelKey::main(PRELOGGED_SEQUENCES_NODE);

/// An entry in the list of sequences.
#[derive(Clone, Copy)]
pub struct ListedSequence {
    /// The sequence's relation file number. The sequence may have been dropped since it was added to the list of
    /// pre-logged sequences, but the number is not reused while it is in that list.
    pub node: RelNode,
    /// The ID that identifies the sequence in messages.
    pub table: TableId,
    /// The sequence's increment. It is constant for this entry, because changing it gives the sequence a new relation
    /// file.
    pub increment: i64,
}

/// Returns the sequences in the list of pre-logged sequences.
///
/// # Errors
/// `XX001` if the page does not hold such a list, or an error from the volume.
pub fn read(space: &Space) -> PgResult<Vec<ListedSequence>> {
    let Some(relation) = space.relation(RELATION_KEY)?.filter(|relation| relation.nblocks() > 0) else {
        return Ok(Vec::new());
    };
    let pin = space.pin(&relation, 0)?;
    let page = pin.read();
    if page.kind() != kinds::PRELOGGED_SEQUENCES || page.special().len() != EMPTY_LIST.len() {
        let message = "the list of sequences that are logged ahead is damaged";
        return Err(PgError::data_corrupted(message));
    }
    Ok(page.special().chunks(ENTRY_BYTES).filter_map(decode).collect())
}

/// Overwrites the list entry at index `entry`, which must be below [`MAX_ENTRIES`]. This function must not run
/// concurrently with itself or with [`clear`].
///
/// # Errors
/// Returns any error from the volume.
pub fn set_entry(
    space: &Space,
    entry: usize,
    ListedSequence { node, table, increment }: ListedSequence,
) -> PgResult<()> {
    let fields = [node.0.into(), table.database.into(), table.relation.into(), increment];
    write(space, entry, fields.map(i64::to_le_bytes).as_flattened()).map(drop)
}

/// Empties the list of pre-logged sequences, and returns the LSN of that change.
///
/// # Errors
/// Returns any error from the volume.
pub fn clear(space: &Space) -> PgResult<Lsn> {
    write(space, 0, &EMPTY_LIST)
}

fn decode(bytes: &[u8]) -> Option<ListedSequence> {
    let [node, database, relation] = [0, 8, 16].map(|at| u64_at(bytes, at) as u32);
    let (table, increment) = (TableId { database, relation }, u64_at(bytes, 24) as i64);
    (node != 0).then_some(ListedSequence { node: RelNode(node), table, increment })
}

fn write(space: &Space, first_entry: usize, bytes: &[u8]) -> PgResult<Lsn> {
    let relation =
        space.relation(RELATION_KEY)?.map_or_else(|| space.create_relation(RELATION_KEY, 0), Ok)?;
    if relation.nblocks() == 0 {
        space.extend(&relation, kinds::PRELOGGED_SEQUENCES, &EMPTY_LIST)?;
    }
    let pin = space.pin(&relation, 0)?;
    let mut mtr = space.pool().begin_mtr(1, bytes.len() + 32)?;
    let (page, offset) = (mtr.latch(&pin), (first_entry * ENTRY_BYTES) as u16);
    mtr.change(page, &Op::PatchBytes { target: PatchTarget::Special, offset, bytes });
    Ok(mtr.commit())
}
