//! Refreshes cached columns by decoding the rows of changed blocks and splicing them between the unchanged rows.

use crate::cache::{ColumnId, MAX_STRETCH_BYTES, Stretch};
use crate::decode::Decoder;
use crate::edition::{Block, Edition, Sight};
use crate::flow::Rows;
use crate::packed::Packed;
use crate::run::BATCH_ROWS;
use arrow::array::{Array, ArrayRef, new_empty_array};
use arrow::compute::{concat, interleave};
use arrow::error::ArrowError;
use redoubt_buffer::BlockNo;
use redoubt_error::{PgError, PgResult};
use std::sync::Arc;

/// Refreshes the requested columns, which must be cached, to match the scan's view. Returns the new row group and the
/// number of blocks that did not have to be read, or `None` if the new rows are too large.
pub(crate) fn splice(
    held: &Stretch,
    wanted: &[ColumnId],
    (first, sight): (BlockNo, &Sight),
    decoder: &mut Decoder,
) -> PgResult<Option<(Stretch, usize)>> {
    let (current, stale) = held.behind(wanted, sight);
    let old = stale.first().map_or(&held.latest, |id| &held.editions[id]);
    let stays = |at| old.has(at, sight) && stale.iter().all(|id| held.editions[id].has(at, sight));
    let stay: Vec<bool> = (0..sight.changed_at.len()).map(stays).collect();
    let changed = stay.iter().zip(first..).filter(|(stays, _)| !**stays).map(|(_, block)| block);
    decoder.start(changed.collect(), None);
    let Some(fresh) = decode_all(decoder, &stale)? else { return Ok(None) };
    let mut met = decoder.met().iter();
    let block = |(at, stays): (usize, &bool)| match stays {
        true => old.blocks[at],
        false => sight.block(at, *met.next().expect("each changed block was entered")),
    };
    let blocks: Vec<Block> = stay.iter().enumerate().map(block).collect();
    let edition = match current {
        Some(current) if current.blocks.iter().zip(&blocks).all(|(one, other)| one.rows == other.rows) => {
            current
        }
        Some(_) => return Err(other_rows()),
        None => Arc::new(in_batches(blocks, old)),
    };
    let mut stretch = held.without(&stale, sight);
    for (id, fresh) in stale.iter().zip(fresh) {
        let picks = picks(&held.editions[id], &edition, &stay);
        let batches = column(id, [unpacked(&held.columns[id]), fresh], &picks, &edition.batch_rows);
        stretch.columns.insert(id.clone(), batches.map_err(|error| PgError::internal(error.to_string()))?);
    }
    stretch.publish(&stale, edition);
    Ok(Some((stretch, stay.iter().filter(|stays| **stays).count())))
}

pub(crate) fn other_rows() -> PgError {
    PgError::internal("the column cache has other rows than the table")
}

/// Decodes all remaining rows and returns the batches of each column, or `None` if they are too large to cache.
fn decode_all(decoder: &mut Decoder, columns: &[ColumnId]) -> PgResult<Option<Vec<Vec<ArrayRef>>>> {
    let (mut all, mut bytes) = (vec![Vec::new(); columns.len()], 0);
    while bytes <= MAX_STRETCH_BYTES {
        let (1.., arrays) = decoder.batch(columns, None)? else { return Ok(Some(all)) };
        bytes += arrays.iter().map(|array| array.get_buffer_memory_size()).sum::<usize>();
        all.iter_mut().zip(arrays).for_each(|(batches, array)| batches.push(array));
    }
    Ok(None)
}

/// Creates a version from `blocks`, keeping the old version's batch length, which wide rows may have shortened.
fn in_batches(blocks: Vec<Block>, old: &Edition) -> Edition {
    let most = if let [first, _, ..] = old.batch_rows[..] { first } else { BATCH_ROWS };
    let rows: usize = blocks.iter().map(|block| block.rows).sum();
    Edition::new(blocks, (0..rows).step_by(most).map(|done| most.min(rows - done)).collect())
}

/// Returns the source of each new row: (0, index among the old rows) or (1, index among the newly decoded rows).
fn picks(old: &Edition, new: &Edition, stay: &[bool]) -> Vec<(usize, usize)> {
    let (mut picks, mut next) = (Vec::with_capacity(new.batch_rows.iter().sum()), [0, 0]);
    for (at, block) in new.blocks.iter().enumerate() {
        let source = usize::from(!stay[at]);
        picks.extend((next[source]..next[source] + block.rows).map(|row| (source, row)));
        next[0] += old.blocks.get(at).map_or(0, |block| block.rows);
        next[1] += source * block.rows;
    }
    picks
}

fn unpacked(batches: &[Packed]) -> Vec<ArrayRef> {
    batches.iter().map(|packed| packed.unpack(&Rows::All)).collect()
}

fn column(
    id: &ColumnId,
    sources: [Vec<ArrayRef>; 2],
    mut picks: &[(usize, usize)],
    batch_rows: &[usize],
) -> Result<Vec<Packed>, ArrowError> {
    let [old, fresh] = sources.map(|batches| match batches.is_empty() {
        true => Ok(new_empty_array(&id.repr.data_type())),
        false => concat(&batches.iter().map(|batch| &**batch).collect::<Vec<_>>()),
    });
    let (old, fresh) = (old?, fresh?);
    let batch = |rows: &usize| {
        let own = picks.split_off(..*rows).expect("the batches have the blocks' rows");
        Ok(Packed::new(id.repr, interleave(&[&old, &fresh], own)?))
    };
    batch_rows.iter().map(batch).collect()
}
