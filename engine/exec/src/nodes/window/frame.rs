//! Window frames: the rows of the partition that a row's functions operate on.

use super::Partition;
use super::functions::WindowContext;
use crate::exec::Exec;
use crate::interpret::is_true;
use redoubt_analyze::query::{FrameExclude, FrameMode};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, ScalarFn};
use redoubt_plan::program::CallSiteId;
use redoubt_plan::window::CompiledFrameBound;

impl<'a> WindowContext<'a, '_> {
    /// Returns the start and exclusive end of a row's frame, before EXCLUDE is applied.
    pub(super) fn frame_for_row(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        row: usize,
    ) -> PgResult<(usize, usize)> {
        let start = self.frame_bound(x, partition, row, true)?;
        let end = self.frame_bound(x, partition, row, false)?;
        partition.previous_frame = (start, end);
        Ok((start, end.max(start)))
    }

    fn frame_bound(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        row: usize,
        is_start: bool,
    ) -> PgResult<usize> {
        let frame = &self.node.frame;
        let (bound, offset) = if is_start {
            (&frame.start, &self.frame_offsets.0)
        } else {
            (&frame.end, &self.frame_offsets.1)
        };
        let rows = partition.len();
        let (peers_start, peers_end) = partition.peer_group_range(row);
        let preceding = matches!(bound, CompiledFrameBound::Preceding(_));
        Ok(match (bound, frame.mode) {
            (CompiledFrameBound::UnboundedPreceding, _) => 0,
            (CompiledFrameBound::UnboundedFollowing, _) => rows,
            (CompiledFrameBound::CurrentRow, FrameMode::Rows) => row + usize::from(!is_start),
            (CompiledFrameBound::CurrentRow, _) => {
                if is_start {
                    peers_start
                } else {
                    peers_end
                }
            }
            (_, FrameMode::Rows) => {
                let at = offset_position(row, offset, preceding);
                // The end is one past the last row.
                let at = if is_start { at } else { at + 1 };
                at.clamp(0, rows as i64) as usize
            }
            (_, FrameMode::Groups) => {
                let groups = partition.group_starts.len() - 1;
                let at = offset_position(partition.peer_group_by_row[row] as usize, offset, preceding);
                let at = if is_start { at } else { at + 1 };
                partition.group_starts[at.clamp(0, groups as i64) as usize]
            }
            (_, FrameMode::Range) => self.range_bound(x, partition, row, is_start, preceding)?,
        })
    }

    /// Finds a RANGE bound with an offset, by advancing from the previous row's frame.
    fn range_bound(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        row: usize,
        is_start: bool,
        preceding: bool,
    ) -> PgResult<usize> {
        let key = &self.node.order_keys[0];
        let column = self.slots.iter().position(|slot| *slot == key.slot).expect("keys are kept");
        let in_range = self.node.frame.in_range.as_ref().expect("planned for RANGE with an offset");
        let (function, offset) = if is_start {
            (in_range.frame_start_fn.expect("the start has an offset"), &self.frame_offsets.0)
        } else {
            (in_range.frame_end_fn.expect("the end has an offset"), &self.frame_offsets.1)
        };
        let subtract = preceding != key.descending;
        let less = is_start == key.descending;
        let current = partition.rows.row(row)?[column].clone();
        let mut at = if is_start { partition.previous_frame.0 } else { partition.previous_frame.1 };
        while at < partition.len() {
            x.ctx.check_for_interrupts()?;
            let value = &partition.rows.row(at)?[column];
            let (value_null, current_null) = (value.is_null(), current.is_null());
            let moves_on = if value_null || current_null {
                match (is_start, key.nulls_first) {
                    (true, true) => value_null && !current_null,
                    (true, false) => !value_null && current_null,
                    (false, true) => value_null || !current_null,
                    (false, false) => !value_null || current_null,
                }
            } else {
                let within = self.is_in_range(x, function, [value, &current, offset], subtract, less)?;
                within != is_start
            };
            if !moves_on {
                break;
            }
            at += 1;
        }
        Ok(at)
    }

    fn is_in_range(
        &self,
        x: &mut Exec<'a>,
        (function, site): (ScalarFn, CallSiteId),
        [value, base, offset]: [&Datum; 3],
        subtract: bool,
        less: bool,
    ) -> PgResult<bool> {
        let args = [value.clone(), base.clone(), offset.clone(), Datum::Bool(subtract), Datum::Bool(less)];
        Ok(is_true(&function(&x.call_context(site), &args)?))
    }

    /// Whether EXCLUDE removes a row from the current row's frame.
    pub(super) fn is_excluded(&self, partition: &Partition, current: usize, row: usize) -> bool {
        match self.node.frame.exclude {
            FrameExclude::NoOthers => false,
            FrameExclude::CurrentRow => row == current,
            FrameExclude::Group => partition.peer_group_by_row[row] == partition.peer_group_by_row[current],
            FrameExclude::Ties => {
                row != current && partition.peer_group_by_row[row] == partition.peer_group_by_row[current]
            }
        }
    }
}

/// Returns the position at `offset` from `from`, saturating at the limits of `i64`.
fn offset_position(from: usize, offset: &Datum, preceding: bool) -> i64 {
    let Datum::Int8(offset) = offset else { return from as i64 };
    // One less than the maximum, so that the end of a frame can be one past it.
    let limit = i64::MAX - 1;
    if preceding {
        (from as i64).saturating_sub(*offset)
    } else {
        (from as i64).saturating_add(*offset).min(limit)
    }
}
