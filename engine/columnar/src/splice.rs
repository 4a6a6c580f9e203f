//! Refreshes cached columns by decoding the rows of changed blocks and splicing them between the unchanged rows.

use crate::cache::{ColumnId, MAX_ROW_GROUP_BYTES, RowGroup};
use crate::decode::BlockDecoder;
use crate::flow::RowSelection;
use crate::packed::PackedColumn;
use crate::row_group_version::{CachedBlock, RowGroupVersion, ScanBlockValidity};
use crate::run::BATCH_ROWS;
use arrow::array::{Array, ArrayRef, new_empty_array};
use arrow::compute::{concat, interleave};
use arrow::error::ArrowError;
use redoubt_buffer::BlockNo;
use redoubt_error::{PgError, PgResult};
use std::sync::Arc;

/// Refreshes the requested columns, which must be cached, to match what the scan's snapshot sees. Returns the new row
/// group and the number of blocks that did not have to be read, or `None` if the new rows are too large to cache.
pub(crate) fn refresh_changed_blocks(
    cached: &RowGroup,
    requested: &[ColumnId],
    (first, view): (BlockNo, &ScanBlockValidity),
    decoder: &mut BlockDecoder,
) -> PgResult<Option<(RowGroup, usize)>> {
    let (current, stale) = cached.stale_columns(requested, view);
    let old = stale.first().map_or(&cached.latest_version, |id| &cached.column_versions[id]);
    let stays = |at| {
        old.is_block_valid(at, view)
            && stale.iter().all(|id| cached.column_versions[id].is_block_valid(at, view))
    };
    let stay: Vec<bool> = (0..view.block_change_lsns.len()).map(stays).collect();
    let changed = stay.iter().zip(first..).filter(|(stays, _)| !**stays).map(|(_, block)| block);
    decoder.start(changed.collect(), None);
    let Some(fresh) = decode_remaining_rows(decoder, &stale)? else { return Ok(None) };
    let mut met = decoder.visited_block_visibility().iter();
    let block = |(at, stays): (usize, &bool)| match stays {
        true => old.blocks[at],
        false => view.describe_decoded_block(at, *met.next().expect("each changed block was entered")),
    };
    let blocks: Vec<CachedBlock> = stay.iter().enumerate().map(block).collect();
    let version = match current {
        Some(current)
            if current.blocks.iter().zip(&blocks).all(|(one, other)| one.row_count == other.row_count) =>
        {
            current
        }
        Some(_) => return Err(row_mismatch_error()),
        None => Arc::new(new_row_group_version(blocks, old)),
    };
    let mut row_group = cached.without_columns(&stale, view);
    for (id, fresh) in stale.iter().zip(fresh) {
        let picks = interleave_indices(&cached.column_versions[id], &version, &stay);
        let batches =
            splice_column(id, [unpack_all(&cached.columns[id]), fresh], &picks, &version.row_count_by_batch);
        row_group.columns.insert(id.clone(), batches.map_err(|error| PgError::internal(error.to_string()))?);
    }
    row_group.set_column_versions(&stale, version);
    Ok(Some((row_group, stay.iter().filter(|stays| **stays).count())))
}

pub(crate) fn row_mismatch_error() -> PgError {
    PgError::internal("the column cache has other rows than the table")
}

/// Decodes all remaining rows and returns the batches of each column, or `None` if the decoded data is too large to
/// cache.
fn decode_remaining_rows(
    decoder: &mut BlockDecoder,
    columns: &[ColumnId],
) -> PgResult<Option<Vec<Vec<ArrayRef>>>> {
    let (mut all, mut bytes) = (vec![Vec::new(); columns.len()], 0);
    while bytes <= MAX_ROW_GROUP_BYTES {
        let (1.., arrays) = decoder.next_batch(columns, None)? else { return Ok(Some(all)) };
        bytes += arrays.iter().map(|array| array.get_buffer_memory_size()).sum::<usize>();
        all.iter_mut().zip(arrays).for_each(|(batches, array)| batches.push(array));
    }
    Ok(None)
}

/// Creates a new version of a cached row group, consisting of `blocks`. It keeps the old version's number of rows per
/// batch, which may be lower than usual because the rows are wide.
fn new_row_group_version(blocks: Vec<CachedBlock>, old: &RowGroupVersion) -> RowGroupVersion {
    let most = if let [first, _, ..] = old.row_count_by_batch[..] { first } else { BATCH_ROWS };
    let rows: usize = blocks.iter().map(|block| block.row_count).sum();
    RowGroupVersion::new(blocks, (0..rows).step_by(most).map(|done| most.min(rows - done)).collect())
}

/// Returns where each row of a refreshed row group comes from: (0, index among the old version's rows) or (1, index
/// among the newly decoded rows).
fn interleave_indices(
    old: &RowGroupVersion,
    new: &RowGroupVersion,
    is_unchanged: &[bool],
) -> Vec<(usize, usize)> {
    let (mut picks, mut next) = (Vec::with_capacity(new.row_count_by_batch.iter().sum()), [0, 0]);
    for (at, block) in new.blocks.iter().enumerate() {
        let source = usize::from(!is_unchanged[at]);
        picks.extend((next[source]..next[source] + block.row_count).map(|row| (source, row)));
        next[0] += old.blocks.get(at).map_or(0, |block| block.row_count);
        next[1] += source * block.row_count;
    }
    picks
}

fn unpack_all(batches: &[PackedColumn]) -> Vec<ArrayRef> {
    batches.iter().map(|packed| packed.unpack(&RowSelection::All)).collect()
}

fn splice_column(
    id: &ColumnId,
    sources: [Vec<ArrayRef>; 2],
    mut picks: &[(usize, usize)],
    batch_rows: &[usize],
) -> Result<Vec<PackedColumn>, ArrowError> {
    let [old, fresh] = sources.map(|batches| match batches.is_empty() {
        true => Ok(new_empty_array(&id.repr.data_type())),
        false => concat(&batches.iter().map(|batch| &**batch).collect::<Vec<_>>()),
    });
    let (old, fresh) = (old?, fresh?);
    let batch = |rows: &usize| {
        let own = picks.split_off(..*rows).expect("the batches have the blocks' rows");
        Ok(PackedColumn::new(id.repr, interleave(&[&old, &fresh], own)?))
    };
    batch_rows.iter().map(batch).collect()
}
