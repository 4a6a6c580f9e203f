//! Reserves capacity for mini-transactions, and assigns LSNs and links to their records.

use ::bytes::Bytes;

use super::*;

/// A record to append: the page, the page version that it applies to, and its encoded operations.
#[derive(Clone, Copy, Debug)]
pub struct NewRecord<'a> {
    /// The page that the record changes.
    pub page: PageId,
    /// The LSN of the page before this record.
    pub prev_page_lsn: Lsn,
    /// The encoded operations.
    pub ops: &'a [u8],
}

/// Like [`NewRecord`], but the writer can keep the operations without copying them.
#[derive(Clone, Debug)]
pub struct StagedRecord {
    /// The page that the record changes.
    pub page: PageId,
    /// The LSN of the page before this record.
    pub prev_page_lsn: Lsn,
    /// The encoded operations.
    pub ops: Bytes,
}

/// Reserved capacity to append one mini-transaction of up to a given number of records and bytes. It is reserved before
/// any page is latched, because a mini-transaction cannot fail or wait after its first record.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a budget is used by `append` or given back by `release`"]
pub struct AppendBudget {
    record_count: u64,
    byte_count: u64,
}

/// The LSNs assigned to a mini-transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedMtr {
    /// The LSN of the first record.
    pub first_lsn: Lsn,
    /// The LSN of the last record, a consistency point. The mini-transaction is durable when VDL reaches it.
    pub cpl: Lsn,
}

impl WriterCore {
    /// Reserves capacity for up to `record_count` records with up to `ops_bytes` bytes of operations. Returns `None` if
    /// too many LSNs or bytes are not durable yet, in which case retry after VDL has advanced. This is how backpressure
    /// is applied.
    #[inline]
    pub fn reserve_append_budget(&mut self, records: u32, ops_bytes: u64) -> Option<AppendBudget> {
        let (records, headers) = (u64::from(records), u64::from(records) * MAX_RECORD_HEADER_BYTES as u64);
        let bytes = ops_bytes + headers;
        if !self.can_allocate(records, bytes) {
            return None;
        }
        self.reserved_records += records;
        self.reserved_bytes += bytes;
        Some(AppendBudget { record_count: records, byte_count: bytes })
    }

    /// Whether the writer may now allocate `records` more LSNs and have `bytes` more unacknowledged bytes.
    #[inline]
    pub fn can_allocate(&self, records: u64, bytes: u64) -> bool {
        let limit = self.lsn_allocation_base().checked_add(self.lsn_allocation_limit);
        let wanted = self.next_lsn.checked_add(self.reserved_records).and_then(|l| l.checked_add(records));
        let numbers = match (limit, wanted) {
            // `wanted` is one above the last LSN that would be allocated.
            (Some(limit), Some(wanted)) => wanted <= limit.next(),
            _ => false,
        };
        let outstanding = self.unacked_bytes + self.reserved_bytes;
        let used_records =
            self.next_lsn.get() - self.lsn_allocation_base().next().get() + self.reserved_records;
        numbers
            && (outstanding == 0 || outstanding + bytes <= self.max_bytes_of_records(used_records + records))
    }

    /// Releases reserved append capacity that was not used.
    #[inline]
    pub fn release_unused_budget(&mut self, budget: AppendBudget) {
        self.reserved_records -= budget.record_count;
        self.reserved_bytes -= budget.byte_count;
    }

    /// Copies the records and passes them to [`WriterCore::append_staged`].
    ///
    /// # Panics
    /// Same as `append_staged`.
    pub fn append<'a>(
        &mut self,
        budget: AppendBudget,
        records: impl ExactSizeIterator<Item = NewRecord<'a>>,
        stamp: impl FnMut(usize, Lsn),
    ) -> AppendedMtr {
        let staged = records.map(|NewRecord { page, prev_page_lsn, ops }| StagedRecord {
            page,
            prev_page_lsn,
            ops: Bytes::copy_from_slice(ops),
        });
        self.append_staged(budget, staged, stamp)
    }

    /// Sets the function that is given each batch when it is complete. By default the batch is encoded there and then.
    /// A driver that locks the writer returns a lazy value instead, and calls [`OutgoingMessage::finish`] after it has
    /// unlocked.
    pub fn defer_encoding(&mut self, defer: DeferEncodingFn) {
        self.defer_encoding = defer;
    }

    /// Appends one mini-transaction. Its records get consecutive LSNs, and the last is a consistency point. Calls
    /// `stamp` with each record's index and LSN, so that the caller can finish its pages. Never waits or fails, and
    /// does not read the operations.
    ///
    /// # Panics
    /// Panics if there are no records, they exceed the budget, or one changes a page outside every protection group.
    pub fn append_staged(
        &mut self,
        budget: AppendBudget,
        records: impl ExactSizeIterator<Item = StagedRecord>,
        mut stamp: impl FnMut(usize, Lsn),
    ) -> AppendedMtr {
        let count = records.len();
        assert!(count > 0, "a mini-transaction has at least one record");
        assert!(count as u64 <= budget.record_count, "{count} records exceed the budget of {budget:?}");
        let first_lsn = self.next_lsn;
        let mut bytes = 0;
        for (at, record) in records.enumerate() {
            let is_last = at + 1 == count;
            bytes += self.append_record(record, is_last);
            stamp(at, self.last_lsn);
        }
        assert!(bytes <= budget.byte_count, "{bytes} bytes exceed the budget of {budget:?}");
        self.unacked_bytes += bytes;
        self.release_unused_budget(budget);
        self.assert_lsn_order();
        AppendedMtr { first_lsn, cpl: self.last_lsn }
    }

    fn append_record(&mut self, record: StagedRecord, is_last: bool) -> u64 {
        let pg = self.geometry.pg_of(record.page);
        self.activate_group(pg);
        let group = self.groups.get_mut(pg.get() as usize);
        let group = group.expect("a page is appended to only after its protection group was added");
        let header = RecordHeader {
            lsn: self.next_lsn,
            page_id: record.page,
            pg,
            prev_pg_lsn: group.last_lsn(),
            prev_page_lsn: record.prev_page_lsn,
            prev_volume_lsn: self.last_lsn,
            flags: if is_last { RecordFlags::CPL } else { RecordFlags::NONE },
        };
        group.update_lsn_range_without_records(self.read_floor, self.history.end_lsn(), self.next_lsn);
        let bytes = group.push(header, record.ops, self.defer_encoding) as u64;
        self.last_lsn = self.next_lsn;
        self.next_lsn = self.next_lsn.next();
        self.add_record_to_runs(pg.get(), bytes, is_last);
        bytes
    }

    /// Adds the record just appended to the list of records above VDL. The list has one entry per run: consecutive
    /// records of one mini-transaction in one protection group.
    fn add_record_to_runs(&mut self, group_index: u32, bytes: u64, ends_mtr: bool) {
        let lsn = self.last_lsn;
        match self.runs_above_vdl.back_mut() {
            Some(run) if run.group_index == group_index && !run.ends_mtr => {
                run.last_lsn = lsn;
                run.bytes += bytes;
                run.ends_mtr = ends_mtr;
            }
            _ => self.runs_above_vdl.push_back(MtrGroupRecords {
                group_index,
                first_lsn: lsn,
                last_lsn: lsn,
                bytes,
                ends_mtr,
            }),
        }
    }
}
