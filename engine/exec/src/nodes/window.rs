//! The window function node. It processes one partition at a time, reading only as far ahead as the next result needs.
//! A partition's rows are stored until it ends.

mod frame;
mod functions;

use crate::aggregates::AggCallState;
use crate::exec::Exec;
use crate::keys::is_same_group_key;
use crate::node::{Node, PlanState};
use crate::spill::Reservation;
use crate::spill::tuple_store::TupleStore;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::node::GroupKey;
use redoubt_plan::window::{CompiledFrameBound, WindowAgg, WindowFunction};
use redoubt_plan::{NodeId, NodeKind, Slot, SlotSet};

/// A partition is read in steps that double in size, starting with this many rows.
const INITIAL_READ_ROWS: usize = 64;

pub(crate) struct WindowState {
    id: NodeId,
    child: PlanState,
    /// The slots stored for each row.
    stored_slots: Vec<Slot>,
    partition: Option<Partition>,
    /// The first row of the next partition.
    next_partition_row: Option<Vec<Datum>>,
    is_input_done: bool,
    /// The frame's offsets, computed once.
    frame_offsets: Option<(Datum, Datum)>,
}

/// The rows of one partition.
pub(crate) struct Partition {
    rows: TupleStore,
    /// The last row read. `None` once the whole partition has been read.
    last_row_read: Option<Vec<Datum>>,
    /// The peer group number of each row.
    peer_group_by_row: Vec<u32>,
    /// The first row of each peer group, followed by the number of rows.
    group_starts: Vec<usize>,
    /// The index of the next row to return.
    next_row: usize,
    /// The previous row's frame, as its start and exclusive end. The frame of a RANGE window only moves forward from
    /// there.
    previous_frame: (usize, usize),
    aggregates: Vec<Option<RunningAggregate>>,
    /// The memory reserved for the aggregates' states and the peer group numbers.
    reservation: Reservation,
    /// NTILE's argument, and the first row in which it is not NULL.
    ntile_states: Vec<Option<(i64, usize)>>,
    /// For each call of an extension's window function, its results for all rows, once computed.
    extension_results: Vec<Vec<Datum>>,
    /// Whether the run condition has become false.
    run_condition_failed: bool,
}

/// The state of an aggregate that moves with the frame.
struct RunningAggregate {
    state: AggCallState,
    /// The first row of the range that has been aggregated so far, `start_row..aggregated_up_to_row`.
    start_row: usize,
    aggregated_up_to_row: usize,
}

impl Partition {
    fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the start and exclusive end of a row's peer group.
    fn peer_group_range(&self, row: usize) -> (usize, usize) {
        let group = self.peer_group_by_row[row] as usize;
        (self.group_starts[group], self.group_starts[group + 1])
    }
}

impl WindowState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        WindowState {
            id,
            child,
            stored_slots: Vec::new(),
            partition: None,
            next_partition_row: None,
            is_input_done: false,
            frame_offsets: None,
        }
    }

    /// Starts the next partition. Returns false if there is none.
    fn read_partition(&mut self, x: &mut Exec<'_>, node: &WindowAgg) -> PgResult<bool> {
        if self.stored_slots.is_empty() {
            self.stored_slots = window_stored_slots(x, node, self.child.id());
        }
        let work = &x.ctx.storage.work_limits;
        let mut rows = TupleStore::new(work, self.stored_slots.len());
        let first = match self.next_partition_row.take() {
            Some(row) => row,
            None => {
                if self.is_input_done || !self.child.next(x)? {
                    self.is_input_done = true;
                    return Ok(false);
                }
                self.stored_slots.iter().map(|slot| x.get(*slot).clone()).collect()
            }
        };
        rows.push_row(work, first.iter().cloned())?;
        self.partition = Some(Partition {
            rows,
            last_row_read: Some(first),
            peer_group_by_row: vec![0],
            group_starts: vec![0, 1],
            next_row: 0,
            previous_frame: (0, 0),
            aggregates: node.calls.iter().map(|_| None).collect(),
            reservation: work.new_reservation(),
            ntile_states: vec![None; node.calls.len()],
            extension_results: vec![Vec::new(); node.calls.len()],
            run_condition_failed: false,
        });
        Ok(true)
    }

    /// Reads more rows of a partition. Returns false if all had already been read.
    fn read_more_rows(
        &mut self,
        x: &mut Exec<'_>,
        node: &WindowAgg,
        partition: &mut Partition,
    ) -> PgResult<bool> {
        let Some(mut last) = partition.last_row_read.take() else { return Ok(false) };
        // The input expects its last row to be in the slots when it resumes.
        self.stored_slots.iter().zip(&last).for_each(|(slot, value)| x.set(*slot, value.clone()));
        let Partition { rows, peer_group_by_row, group_starts, reservation, .. } = partition;
        for _ in 0..rows.len().max(INITIAL_READ_ROWS) {
            if !self.child.next(x)? {
                self.is_input_done = true;
                return Ok(true);
            }
            let row: Vec<Datum> = self.stored_slots.iter().map(|slot| x.get(*slot).clone()).collect();
            if !self.keys_equal(x, &node.partition_keys, &last, &row)? {
                self.next_partition_row = Some(row);
                return Ok(true);
            }
            // Without ORDER BY all rows are peers.
            if self.keys_equal(x, &node.peer_keys, &last, &row)? {
                group_starts.pop();
            }
            peer_group_by_row.push(group_starts.len() as u32 - 1);
            reservation.add(size_of::<u32>() + size_of::<usize>())?;
            rows.push_row(&x.ctx.storage.work_limits, row.iter().cloned())?;
            group_starts.push(rows.len());
            last = row;
        }
        partition.last_row_read = Some(last);
        Ok(true)
    }

    /// Returns a row's frame. First reads the partition far enough to include all rows that the row's window functions
    /// need.
    fn read_until_frame_complete<'a>(
        &mut self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        frame_offsets: &(Datum, Datum),
        row: usize,
    ) -> PgResult<(usize, usize)> {
        let node = window_plan_node(x, self.id);
        let needs_frame = node.calls.iter().any(|call| functions::uses_frame(&call.function));
        loop {
            let cx = functions::WindowContext { node, slots: &self.stored_slots, frame_offsets };
            let frame = if needs_frame { cx.frame_for_row(x, partition, row)? } else { (0, 0) };
            if partition.last_row_read.is_none()
                || frame.1.max(cx.end_of_needed_rows(x, partition, row)?) < partition.len()
            {
                return Ok(frame);
            }
            self.read_more_rows(x, node, partition)?;
        }
    }

    fn keys_equal(&self, x: &Exec<'_>, keys: &[GroupKey], left: &[Datum], right: &[Datum]) -> PgResult<bool> {
        for key in keys {
            let at = self.stored_slots.iter().position(|slot| *slot == key.slot).expect("keys are kept");
            if !is_same_group_key(x, &key.equality, &left[at], &right[at])? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn compute_offsets<'a>(&mut self, x: &mut Exec<'a>, node: &'a WindowAgg) -> PgResult<()> {
        if self.frame_offsets.is_some() {
            return Ok(());
        }
        let start = eval_frame_offset(x, &node.frame.start, "starting")?;
        let end = eval_frame_offset(x, &node.frame.end, "ending")?;
        self.frame_offsets = Some((start, end));
        Ok(())
    }
}

/// Evaluates a frame bound's offset. Returns NULL if it has none.
fn eval_frame_offset<'a>(x: &mut Exec<'a>, bound: &'a CompiledFrameBound, which: &str) -> PgResult<Datum> {
    let (CompiledFrameBound::Preceding(value) | CompiledFrameBound::Following(value)) = bound else {
        return Ok(Datum::Null);
    };
    let value = x.eval_value(value)?.clone();
    let negative = match &value {
        Datum::Null => {
            let message = format!("frame {which} offset must not be null");
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message));
        }
        Datum::Int8(value) => *value < 0,
        // RANGE offsets of other types are checked by `in_range`.
        _ => false,
    };
    if negative {
        let message = format!("frame {which} offset must not be negative");
        return Err(PgError::new(code::INVALID_PRECEDING_OR_FOLLOWING_SIZE, message));
    }
    Ok(value)
}

/// Returns the slots to store: the child's live slots and those of the keys.
fn window_stored_slots(x: &Exec<'_>, node: &WindowAgg, child: NodeId) -> Vec<Slot> {
    let mut slots: Vec<Slot> = x.plan.nodes[child.index()].live_slots.to_vec();
    for key in node.partition_keys.iter().chain(&node.peer_keys) {
        if !slots.contains(&key.slot) {
            slots.push(key.slot);
        }
    }
    slots
}

fn window_plan_node<'a>(x: &Exec<'a>, id: NodeId) -> &'a WindowAgg {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::Window(node) => node,
        _ => unreachable!("the node is a window node"),
    }
}

impl WindowState {
    fn next_row(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = window_plan_node(x, self.id);
        self.compute_offsets(x, node)?;
        if self.partition.as_ref().is_none_or(|partition| partition.next_row >= partition.len())
            && !self.read_partition(x, node)?
        {
            self.partition = None;
            return Ok(false);
        }
        let mut partition = self.partition.take().expect("a partition was read");
        let offsets = self.frame_offsets.clone().expect("computed");
        let row = partition.next_row;
        partition.next_row += 1;
        let frame = self.read_until_frame_complete(x, &mut partition, &offsets, row)?;
        let cx = functions::WindowContext { node, slots: &self.stored_slots, frame_offsets: &offsets };
        let mut results = Vec::with_capacity(node.calls.len());
        for (at, call) in node.calls.iter().enumerate() {
            results.push(match &call.function {
                _ if partition.run_condition_failed => Datum::Null,
                WindowFunction::Aggregate(aggregate) => {
                    cx.compute_aggregate(x, &mut partition, at, aggregate, row, frame)?
                }
                WindowFunction::Extension { implementation, program, first_arg, arg_count } => {
                    if partition.extension_results[at].is_empty() {
                        partition.extension_results[at] = implementation(&cx.arguments_for_all_rows(
                            x,
                            &mut partition,
                            program,
                            *first_arg,
                            *arg_count,
                        )?)?;
                    }
                    partition.extension_results[at][row].clone()
                }
                WindowFunction::Builtin { .. } => {
                    cx.compute_builtin(x, &mut partition, at, &call.function, row, frame)?
                }
            });
        }
        partition.rows.load(x, &self.stored_slots, row)?;
        for (call, value) in node.calls.iter().zip(results) {
            x.set(call.out, value);
        }
        self.partition = Some(partition);
        Ok(true)
    }
}

impl Node for WindowState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = window_plan_node(x, self.id);
        while self.next_row(x)? {
            let (Some(condition), Some(partition)) = (&node.run_condition, &mut self.partition) else {
                return Ok(true);
            };
            partition.run_condition_failed = !x.run(&condition.program)?;
            if !partition.run_condition_failed || !node.is_topmost {
                return Ok(true);
            }
            let mut spent = self.partition.take().expect("it has just given a row");
            self.is_input_done |= node.partition_keys.is_empty();
            while !self.is_input_done && self.read_more_rows(x, node, &mut spent)? {}
        }
        Ok(false)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        (self.partition, self.next_partition_row, self.is_input_done, self.frame_offsets) =
            (None, None, false, None);
        self.child.rescan(x, changed)
    }
}
