//! Reading table rows into the frame.

use crate::context::OpenTable;
use crate::exec::Exec;
use crate::lazy_detoast::read_column;
use crate::sent_texts::RawTextColumns;
use redoubt_access::{MaybeToastedTuple, Tid, TupleRef};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, ReadConversion, RecordValue, TidValue, TupleDesc};
use redoubt_plan::range::RangeKind;
use redoubt_plan::scan::ScanColumns;
use redoubt_plan::{NodeId, NodeKind, Slot, SlotSet};
use std::cell::Cell;
use std::sync::Arc;

const XMAX_ATTNO: i16 = -4;

/// A table's OID and the TID of a row in it.
pub(crate) type TableOidAndTid = (Oid, Tid);

/// A table open for reading.
pub(crate) struct TableReader {
    pub table: OpenTable,
    /// The table's columns as of planning.
    pub desc: TupleDesc,
    /// The table OID and TID of the last row returned.
    pub last_row: Cell<Option<TableOidAndTid>>,
    /// The minimum number of stored columns that a row needs in order to use the `IS_PLAIN` fast path of [`deform`].
    /// [`usize::MAX`] disables the fast path, when it is not known to be usable.
    fast_path_min_natts: usize,
}

impl TableReader {
    /// Opens the table of a range-table entry.
    pub(crate) fn open(x: &Exec<'_>, range: usize) -> PgResult<Self> {
        let RangeKind::Relation { relid, desc, .. } = &x.plan.ranges[range].kind else {
            return Err(PgError::internal("a table scan needs a table"));
        };
        let table = x.ctx.storage.session_interface.open(*relid)?;
        Ok(TableReader {
            table,
            desc: desc.clone(),
            last_row: Cell::new(None),
            fast_path_min_natts: usize::MAX,
        })
    }

    /// Opens the table of a scan, and enables the fast path if the scan's columns allow it.
    pub(crate) fn for_scan(x: &Exec<'_>, scan: &ScanColumns) -> PgResult<Self> {
        let mut reader = Self::open(x, scan.rt_index)?;
        let mut attrs = scan.columns.iter().map(|(attno, _)| &reader.desc.attrs[*attno as usize - 1]);
        if attrs.all(|attr| {
            !attr.dropped
                && matches!(
                    attr.conversion_on_read,
                    None | Some(ReadConversion::Timestamp | ReadConversion::TimestampTz)
                )
        }) {
            reader.fast_path_min_natts = scan.columns.last().map_or(0, |(attno, _)| *attno as usize);
        }
        Ok(reader)
    }

    /// Writes the scan's columns of a row into their slots.
    pub(crate) fn load_row(
        &self,
        scan: &ScanColumns,
        tid: Tid,
        tuple: MaybeToastedTuple<'_>,
        x: &mut Exec<'_>,
    ) -> PgResult<()> {
        self.load_columns(scan, &scan.columns, tid, tuple, x)
    }

    /// Like `load_row`, but with only some of the scan's user columns.
    #[inline(always)]
    pub(crate) fn load_columns(
        &self,
        scan: &ScanColumns,
        columns: &[(i16, Slot)],
        tid: Tid,
        tuple: MaybeToastedTuple<'_>,
        x: &mut Exec<'_>,
    ) -> PgResult<()> {
        self.last_row.set(Some((scan.relid, tid)));
        self.decode_into_slots(scan, columns, tuple, x)?;
        if scan.system_columns.is_empty() && scan.whole_row_slot.is_none() {
            return Ok(());
        }
        self.load_system_columns_and_whole_row(scan, tid, tuple, &mut x.frame)
    }

    /// Decodes the columns of the current row that were deferred until after the filter.
    pub(crate) fn load_deferred_columns(
        &self,
        scan: &ScanColumns,
        tuple: Option<MaybeToastedTuple<'_>>,
        x: &mut Exec<'_>,
    ) -> PgResult<()> {
        let rest = scan.split_columns.as_ref().map_or(&[][..], |split| &split.after_filter);
        self.decode_into_slots(scan, rest, tuple.expect("the scan is still on its row"), x)
    }

    #[inline(always)]
    fn decode_into_slots(
        &self,
        scan: &ScanColumns,
        columns: &[(i16, Slot)],
        tuple: MaybeToastedTuple<'_>,
        x: &mut Exec<'_>,
    ) -> PgResult<()> {
        let plain = tuple.as_plain().filter(|row| row.natts() >= self.fast_path_min_natts);
        if let Some(texts) = &mut x.raw_text_columns
            && !scan.output_only_slots.is_empty()
        {
            texts.clear();
            if let Some(row) = plain {
                return deform_with_raw_text(
                    row,
                    &self.desc,
                    columns,
                    &mut x.frame,
                    (&scan.output_only_slots, texts.as_mut()),
                );
            }
        }
        match plain {
            Some(row) => deform::<true>(row, &self.desc, columns, &mut x.frame, None),
            None => x.deform_partial((&self.table.heap, &self.desc), tuple, columns, &|slot| {
                scan.deferred_toast_slots.contains(slot)
            }),
        }
    }

    #[inline(never)]
    fn load_system_columns_and_whole_row(
        &self,
        scan: &ScanColumns,
        tid: Tid,
        tuple: MaybeToastedTuple<'_>,
        frame: &mut [Datum],
    ) -> PgResult<()> {
        for &(attno, slot) in &scan.system_columns {
            let locker = (attno == XMAX_ATTNO && !tuple.mvcc_header().xmax.is_valid())
                .then(|| self.table.heap.find_lock_holder(tid));
            frame[slot.index()].set(match locker.flatten() {
                Some(xid) => Datum::Oid(xid.low_32_bits()),
                None => system_column(attno, scan.relid, tid, tuple),
            });
        }
        if let Some(slot) = scan.whole_row_slot {
            frame[slot.index()] = self.whole_row(tuple, scan)?;
        }
        Ok(())
    }

    fn whole_row(&self, tuple: MaybeToastedTuple<'_>, scan: &ScanColumns) -> PgResult<Datum> {
        let (heap, mut fields) = (&self.table.heap, Vec::with_capacity(self.desc.len()));
        if let Some(tuple) = tuple.as_plain() {
            redoubt_access::deform(tuple, &self.desc, self.desc.len(), &mut fields)?;
        } else {
            let values = heap.stored_column_values(tuple)?;
            for (at, attr) in self.desc.attrs.iter().enumerate() {
                fields.push(read_column(heap, attr, values.get(at))?);
            }
        }
        Ok(whole_row_value(fields, &self.desc, scan))
    }
}

/// Decodes columns of a row into slots. The columns must be in ascending attribute order.
#[inline(never)]
pub(crate) fn deform_into(
    tuple: TupleRef<'_>,
    desc: &TupleDesc,
    columns: &[(i16, Slot)],
    frame: &mut [Datum],
) -> PgResult<()> {
    deform::<false>(tuple, desc, columns, frame, None)
}

/// The slots whose text is only sent to the client, and the buffer for that text.
type RawTextTarget<'a> = (&'a SlotSet, &'a mut RawTextColumns);

#[inline(never)]
fn deform_with_raw_text(
    tuple: TupleRef<'_>,
    desc: &TupleDesc,
    columns: &[(i16, Slot)],
    frame: &mut [Datum],
    raw_text: RawTextTarget<'_>,
) -> PgResult<()> {
    deform::<true>(tuple, desc, columns, frame, Some(raw_text))
}

/// Decodes columns of a row into slots (positions in the executor's array of values).
///
/// `IS_PLAIN` selects a fast path, which has three requirements. The row must have all of the requested columns. None
/// of them may have been dropped. None may have values stored under an earlier type, unless it is a timestamp.
#[inline(always)]
fn deform<const IS_PLAIN: bool>(
    tuple: TupleRef<'_>,
    desc: &TupleDesc,
    columns: &[(i16, Slot)],
    frame: &mut [Datum],
    mut raw_text: Option<RawTextTarget<'_>>,
) -> PgResult<()> {
    let (mut values, mut next_attno) = (tuple.values(), 1);
    for &(attno, slot) in columns {
        let (attno, value) = (usize::from(attno as u16), &mut frame[slot.index()]);
        let attr = (!IS_PLAIN).then(|| &desc.attrs[attno - 1]);
        match attr {
            Some(attr) if attr.dropped => value.set(Datum::Null),
            Some(attr) if attno > tuple.natts() => {
                value.set_to_clone(attr.missing_value.as_ref().unwrap_or(&Datum::Null))
            }
            _ => {
                if attno > next_attno {
                    values.skip_many(attno - next_attno)?;
                }
                next_attno = attno + 1;
                if let Some((only_sent, texts)) = &mut raw_text
                    && only_sent.contains(slot)
                    && let Some(text) = values.take_text_bytes()?
                {
                    texts.set_text(slot, text);
                    if !value.is_null() {
                        value.set(Datum::Null);
                    }
                    continue;
                }
                values.read_into(value)?;
                let is_timestamp = matches!(value, Datum::Timestamp(_) | Datum::TimestampTz(_));
                if attr.map_or(is_timestamp, |attr| attr.conversion_on_read.is_some()) {
                    convert_to_current_type(desc, attno, value)?;
                }
            }
        }
    }
    Ok(())
}

#[inline(never)]
fn convert_to_current_type(desc: &TupleDesc, attno: usize, value: &mut Datum) -> PgResult<()> {
    desc.attrs[attno - 1].convert_stored(value)
}

/// Returns the value of a system column.
pub(crate) fn system_column(attno: i16, relid: Oid, tid: Tid, tuple: MaybeToastedTuple<'_>) -> Datum {
    let stamps = tuple.mvcc_header();
    match attno {
        -1 => Datum::Tid(TidValue { block: tid.block, slot: tid.slot }),
        // The xid type has 32 bits, so clients see the low half, without the epoch.
        -2 => Datum::Oid(tuple.reported_xmin().low_32_bits()),
        // Show the stored value, whether it is cmin, cmax or a combo command ID, as PostgreSQL does.
        -3 | -5 => Datum::Oid(stamps.command.number),
        XMAX_ATTNO => Datum::Oid(tuple.reported_xmax().low_32_bits()),
        -6 => Datum::Oid(relid),
        other => unreachable!("no system column {other}"),
    }
}

/// Loads a given row version into the slots, as the scan node `id` would.
pub(crate) fn load_row_version(x: &mut Exec<'_>, id: NodeId, tid: Tid, bytes: &[u8]) -> PgResult<()> {
    let plan = x.plan;
    let scan = match &plan.nodes[id.index()].kind {
        NodeKind::SeqScan(node) => &node.scan,
        NodeKind::IndexScan(node) => &node.scan,
        NodeKind::BitmapHeapScan(node) => &node.scan,
        NodeKind::TidScan(node) => &node.scan,
        _ => return Err(PgError::internal("only a table scan delivers a table's row")),
    };
    let reader = TableReader::open(x, scan.rt_index)?;
    let tuple = TupleRef::new(bytes).ok_or_else(|| PgError::internal("a row version without a header"))?;
    reader.load_row(scan, tid, tuple.into(), x)
}

/// Returns a table's row as one composite value. Its type is the row type of the FROM item, which may be an ancestor of
/// the scanned table.
pub(crate) fn whole_row_value(mut fields: Vec<Datum>, desc: &TupleDesc, scan: &ScanColumns) -> Datum {
    if let Some(item) = &scan.parent_row_map {
        let value = |attno: &i16| match attno {
            0 => Datum::Null,
            attno => fields[*attno as usize - 1].clone(),
        };
        fields = item.attnos.iter().map(value).collect();
    }
    let desc = scan.parent_row_map.as_ref().map_or(desc, |item| &item.desc).clone();
    Datum::Record(Arc::new(RecordValue { type_oid: scan.row_type, desc, fields: fields.into() }))
}
