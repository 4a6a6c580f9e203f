//! A reader's side of the writer's replication stream: which records it may apply, and to which pages.
//!
//! A reader applies records to the pages that it has in memory, and drops the others. Records for a page that is being
//! fetched from a node are buffered until the page arrives.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use redoubt_page::{ApplyError, DecodeError, Lsn, Page, PageId, RecordRef, apply, records};

use crate::injected_bugs::{BugInjection, InjectedBug};

/// Why a reader cannot continue with a stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The bytes cannot be decoded as records.
    #[error("damaged records: {0}")]
    Damaged(#[from] DecodeError),
    /// Records are missing.
    #[error("the records after LSN {0} are missing")]
    Gap(Lsn),
    /// A record in the replication stream is above VDL, or the last record received is not a consistency point.
    #[error("LSN {0} is not durable")]
    NotDurable(Lsn),
    /// A record cannot be applied to its page.
    #[error(transparent)]
    Apply(#[from] ApplyError),
}

/// Complete, durable mini-transactions that follow the reader's position without a gap.
#[derive(Debug)]
pub struct AcceptedRecords<'a> {
    records: Vec<RecordRef<'a>>,
    bugs: BugInjection,
}

impl<'a> AcceptedRecords<'a> {
    /// All records, in order.
    pub fn records(&self) -> &[RecordRef<'a>] {
        &self.records
    }

    /// The records, grouped by mini-transaction. A mini-transaction's pages must not be visible between its first
    /// record and its last.
    pub fn mtrs(&self) -> impl Iterator<Item = &[RecordRef<'a>]> {
        self.records.split_inclusive(|record| {
            record.header().flags.is_cpl() || self.bugs.has(InjectedBug::PartialMtrVisible)
        })
    }
}

/// The state machine that validates the records of a reader's replication stream.
#[derive(Debug, Default)]
pub struct ReaderCore {
    applied_lsn: Lsn,
    bugs: BugInjection,
}

impl ReaderCore {
    /// Creates the state of a reader that starts at `applied_lsn`, a consistency point assigned by the writer.
    pub fn new(applied_lsn: Lsn) -> Self {
        Self { applied_lsn, ..Self::default() }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// The LSN of the last accepted record.
    pub fn applied_lsn(&self) -> Lsn {
        self.applied_lsn
    }

    /// Accepts the records from the reader's position up to `vdl`. The caller must apply them to its cached pages,
    /// and pass them to [`PagesBeingFetched::buffer_records`].
    ///
    /// # Errors
    /// Fails, without changing anything, if `bytes` is not exactly those records.
    pub fn accept<'a>(&mut self, bytes: &'a [u8], vdl: Lsn) -> Result<AcceptedRecords<'a>, StreamError> {
        let records = records(bytes).collect::<Result<Vec<_>, _>>()?;
        let mut last = self.applied_lsn;
        for header in records.iter().map(RecordRef::header) {
            if header.prev_volume_lsn != last {
                return Err(StreamError::Gap(last));
            }
            last = header.lsn;
        }
        if last < vdl {
            return Err(StreamError::Gap(last));
        }
        let is_whole = records.last().is_none_or(|record| record.header().flags.is_cpl());
        if !is_whole || last > vdl && !self.bugs.has(InjectedBug::ReaderAppliesAboveVdl) {
            return Err(StreamError::NotDurable(last));
        }
        self.applied_lsn = last;
        Ok(AcceptedRecords { records, bugs: self.bugs })
    }
}

/// The pages that a reader is fetching, each with the records that have been replayed for it in the meantime.
#[derive(Debug, Default)]
pub struct PagesBeingFetched {
    records_by_page: BTreeMap<PageId, Vec<u8>>,
    bugs: BugInjection,
}

impl PagesBeingFetched {
    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Buffers those records of the next mini-transaction whose pages are being fetched.
    pub fn buffer_records(&mut self, mtr: &[RecordRef<'_>]) {
        for record in mtr.iter().filter(|_| !self.bugs.has(InjectedBug::RecordsDroppedDuringFetch)) {
            if let Some(kept) = self.records_by_page.get_mut(&record.header().page_id) {
                kept.extend_from_slice(record.bytes());
            }
        }
    }

    /// Registers a page that is about to be fetched, as of the last mini-transaction passed to `buffer_records` by then.
    pub fn begin_fetch(&mut self, page: PageId) {
        self.records_by_page.entry(page).or_default();
    }

    /// Brings a fetched page up to the last mini-transaction passed to `buffer_records`.
    ///
    /// # Errors
    /// Fails if a record cannot be applied to the page.
    pub fn finish_fetch(&mut self, page: &mut Page) -> Result<(), StreamError> {
        for record in records(&self.records_by_page.remove(&page.page_id()).unwrap_or_default()) {
            apply(page, &record?)?;
        }
        Ok(())
    }

    /// Drops the buffered records of a page whose fetch has failed.
    pub fn abandon_fetch(&mut self, page: PageId) {
        self.records_by_page.remove(&page);
    }
}
