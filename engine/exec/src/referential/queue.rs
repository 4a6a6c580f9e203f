//! A FIFO queue of events, kept in memory up to `work_mem` and in a file beyond that.

use super::{EventSource, RowEvent};
use crate::spill::block_file::{BlockFile, RecordStream, StreamCursor};
use crate::spill::row_format::RowFormat;
use crate::spill::{Reservation, WorkLimits, row_bytes};
use crate::triggers::RowTids;
use redoubt_access::Tid;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::metadata::TableWriteInfo;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An event's position in its queue. For an event in memory, it is the event's index. For one in the file, it is the
/// number of events in memory plus the event's byte offset in the file.
pub(super) type QueuePosition = u64;

/// A queue of events. It may grow while it is being read.
#[derive(Default)]
pub(crate) struct EventQueue {
    events: Vec<RowEvent>,
    reservation: Option<Reservation>,
    spilled: Option<Box<SpilledEvents>>,
    pub(super) read_ahead_windows: Option<Box<super::read_ahead::ReadAheadWindows>>,
    /// The position of each table's last event, until the processor collects it. It is `None` until the first foreign key action, so the statement's own
    /// events are not recorded.
    pub(super) last_position_by_table: Option<BTreeMap<Oid, QueuePosition>>,
}

/// The events that were added after the queue's memory was exhausted, and are stored in a file.
struct SpilledEvents {
    file: BlockFile,
    stream: RecordStream,
    /// The last reader's cursor and its byte offset.
    cursor: (StreamCursor, u64),
    format: RowFormat,
    /// The distinct combinations of source (trigger or index), user and `TableWriteInfo` among the queued events.
    /// Records in the file refer to them by index.
    event_contexts: Vec<((EventSource, Oid), Arc<TableWriteInfo>)>,
    /// The byte ranges that were rolled back, as a map from start to end.
    rolled_back_ranges: BTreeMap<u64, u64>,
    /// The end of the last completely written record.
    end_offset: u64,
    scratch: Vec<u8>,
}

/// The size of the header of an event's record in the file. The header holds an index into `event_contexts`, the row's
/// two TIDs, and the numbers of old and new values.
const EVENT_HEADER_BYTES: usize = 20;
/// The size of the length prefix that a stream puts before each record.
const LENGTH_PREFIX_BYTES: u64 = 4;
/// The value count that is stored for an event that has no old row, or no new row.
const NO_VALUES_MARKER: u16 = u16::MAX;

impl EventQueue {
    /// Whether no event was ever added.
    #[inline]
    pub(crate) fn has_never_had_events(&self) -> bool {
        self.reservation.is_none()
    }

    /// Returns the position of the next event to be added.
    pub(crate) fn end_position(&self) -> QueuePosition {
        self.events.len() as u64 + self.spilled.as_ref().map_or(0, |spilled| spilled.end_offset)
    }

    /// Appends an event.
    ///
    /// # Errors
    /// `53200`, `53400`, `53100`, and other file system errors.
    pub(super) fn push(&mut self, work: &WorkLimits, event: RowEvent) -> PgResult<()> {
        let position = self.end_position();
        if let Some(positions) = &mut self.last_position_by_table {
            positions.insert(event.write_info.relid, position);
        }
        if let Some(spilled) = &mut self.spilled {
            return spilled.write_event(&event);
        }
        let held = self.reservation.get_or_insert_with(|| work.new_reservation());
        let bytes = event.memory_bytes();
        self.events.push(event);
        held.add(bytes)?;
        if held.bytes() > work.sort_bytes {
            self.spilled = Some(Box::new(SpilledEvents {
                file: BlockFile::new(work)?,
                stream: RecordStream::default(),
                cursor: (StreamCursor::default(), 0),
                format: RowFormat::default(),
                event_contexts: Vec::new(),
                rolled_back_ranges: BTreeMap::new(),
                end_offset: 0,
                scratch: Vec::new(),
            }));
        }
        Ok(())
    }

    /// Returns the event at `position` and advances it. Returns `None` at the end.
    ///
    /// # Errors
    /// Fails if the temporary file cannot be read.
    pub(super) fn read(&mut self, position: &mut QueuePosition) -> PgResult<Option<RowEvent>> {
        if let Some(event) = self.events.get(*position as usize) {
            *position += 1;
            return Ok(Some(event.clone()));
        }
        let Some(spilled) = &mut self.spilled else { return Ok(None) };
        let first = self.events.len() as u64;
        let event = spilled.read(*position - first)?;
        *position = first + spilled.cursor.1;
        Ok(event)
    }

    /// Like [`EventQueue::read`], but moves the values out, for an event that will not be read again.
    pub(super) fn take(&mut self, position: &mut QueuePosition) -> PgResult<Option<RowEvent>> {
        let Some(event) = self.events.get_mut(*position as usize) else { return self.read(position) };
        *position += 1;
        Ok(Some(RowEvent {
            write_info: event.write_info.clone(),
            old_values: event.old_values.take(),
            new_values: event.new_values.take(),
            ..*event
        }))
    }

    /// Discards the events from `position` on.
    pub(super) fn truncate(&mut self, position: QueuePosition) {
        self.read_ahead_windows = None;
        let first = self.events.len() as u64;
        if let Some(spilled) = self.spilled.as_mut().filter(|_| position > first) {
            if position - first < spilled.end_offset {
                spilled.rolled_back_ranges.insert(position - first, spilled.end_offset);
            }
            return;
        }
        self.spilled = None;
        let freed: usize = self.events.drain(position as usize..).map(|event| event.memory_bytes()).sum();
        if let Some(held) = &mut self.reservation {
            // Releasing memory must not fail, even if the session is over its limit.
            held.set_bytes(held.bytes().saturating_sub(freed)).ok();
        }
    }
}

impl SpilledEvents {
    /// Fails if an earlier write to the file failed. Such a failure leaves the stream unusable, although the
    /// transaction may continue from a savepoint.
    fn check_intact(&self) -> PgResult<()> {
        if self.end_offset == self.stream.bytes_written() {
            return Ok(());
        }
        Err(PgError::new(code::IO_ERROR, "pending trigger events could not be written to a temporary file"))
    }

    fn write_event(&mut self, event: &RowEvent) -> PgResult<()> {
        self.check_intact()?;
        let number = self
            .event_contexts
            .iter()
            .position(|(known, _)| *known == (event.source, event.user))
            .unwrap_or_else(|| {
                self.event_contexts.push(((event.source, event.user), event.write_info.clone()));
                self.event_contexts.len() - 1
            });
        self.scratch.clear();
        self.scratch.extend((number as u32).to_le_bytes());
        for tid in [event.tids.old, event.tids.new] {
            self.scratch.extend(tid.block.to_le_bytes());
            self.scratch.extend(tid.slot.to_le_bytes());
        }
        for values in [&event.old_values, &event.new_values] {
            self.scratch
                .extend(values.as_ref().map_or(NO_VALUES_MARKER, |values| values.len() as u16).to_le_bytes());
        }
        self.format.write(event.old_values.iter().chain(&event.new_values).flatten(), &mut self.scratch)?;
        self.stream.append_record(&mut self.file, &self.scratch)?;
        self.end_offset = self.stream.bytes_written();
        Ok(())
    }

    fn read(&mut self, mut at: u64) -> PgResult<Option<RowEvent>> {
        self.check_intact()?;
        while let Some(behind) = self.rolled_back_ranges.get(&at) {
            at = *behind;
        }
        if self.cursor.1 != at {
            self.cursor = (StreamCursor::at_offset(at), at);
        }
        let Some(bytes) = self.cursor.0.next(&mut self.file, &self.stream, false)? else { return Ok(None) };
        self.cursor.1 += LENGTH_PREFIX_BYTES + bytes.len() as u64;
        let damaged = || PgError::new(code::DATA_CORRUPTED, "an event in a temporary file is damaged");
        let (header, values) = bytes.split_first_chunk::<EVENT_HEADER_BYTES>().ok_or_else(damaged)?;
        let [n0, n1, n2, n3, tids @ .., b0, b1, a0, a1] = *header;
        let subject = self.event_contexts.get(u32::from_le_bytes([n0, n1, n2, n3]) as usize);
        let ((source, user), write_info) = subject.ok_or_else(damaged)?.clone();
        let tid = |t: &[u8]| {
            Tid::new(u32::from_le_bytes([t[0], t[1], t[2], t[3]]), u16::from_le_bytes([t[4], t[5]]))
        };
        let places = RowTids { old: tid(&tids[..6]), new: tid(&tids[6..]) };
        let count = |bytes| {
            Some(u16::from_le_bytes(bytes)).filter(|count| *count != NO_VALUES_MARKER).map(usize::from)
        };
        let (before, after) = (count([b0, b1]), count([a0, a1]));
        let mut old: Vec<Datum> = Vec::new();
        self.format.read(values, before.unwrap_or(0) + after.unwrap_or(0), &mut old)?;
        let new_values = after.map(|_| old.split_off(before.unwrap_or(0)));
        Ok(Some(RowEvent {
            write_info,
            source,
            user,
            tids: places,
            old_values: before.map(|_| old),
            new_values,
        }))
    }
}

impl RowEvent {
    fn memory_bytes(&self) -> usize {
        size_of::<RowEvent>()
            + self.old_values.iter().chain(&self.new_values).map(|values| row_bytes(values)).sum::<usize>()
    }
}
