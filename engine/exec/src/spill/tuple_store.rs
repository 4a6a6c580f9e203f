//! Stores rows in insertion order, for repeated random access (PostgreSQL's tuplestore.c).
//!
//! Beyond its memory limit, a store writes its rows to a file in *runs*, each a single record of many rows. Reading a
//! row loads its run, and a few runs are cached for readers at different positions. A reader is just a row number, so
//! it can move in either direction.
//!
//! A store borrows nothing and may outlive its transaction. Its memory and blocks are freed when it is dropped.

use super::block_file::{RecordStream, StreamCursor};
use super::row_format::RowFormat;
use super::store_file::TupleStoreFile;
use super::work::{Reservation, WorkLimits, row_bytes};
use crate::exec::Exec;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Rows};
use redoubt_plan::Slot;
use std::sync::Arc;

/// The in-memory size of the rows in one run, which is the unit in which spilled rows are written and read.
const RUN_BYTES: usize = 32 << 10;
/// The number of runs (groups of spilled rows) that are cached in memory for reading.
const MAX_CACHED_RUNS: usize = 4;
/// The size above which a run (a group of spilled rows) is cached only until another run is read. Such a run consists
/// of a single large row.
const LARGE_RUN_BYTES: usize = 1 << 20;

/// A store of rows that all have the same number of columns. A store made by `Default` takes that number and its memory
/// limit from the first insertion.
#[derive(Debug, Default)]
pub struct TupleStore {
    width: usize,
    row_count: usize,
    /// The values of the rows that are in memory, starting with row `first_row_in_memory`.
    values: Vec<Datum>,
    first_row_in_memory: usize,
    reservation: Option<Reservation>,
    limit_bytes: usize,
    /// Whether the store holds a result that is read later, such as a cursor's rows, rather than a plan node's working
    /// rows.
    holds_query_result: bool,
    spilled: Option<Box<SpilledRowFile>>,
}

/// A tuple store that is filled from outside the executor, together with its limits on memory and temporary files.
#[derive(Debug)]
pub struct StoreWriter {
    work_limits: WorkLimits,
    /// The rows added so far.
    pub store: TupleStore,
}

impl StoreWriter {
    /// Creates a writer with an empty store.
    pub fn new(work_limits: WorkLimits) -> Self {
        StoreWriter { work_limits, store: TupleStore::default() }
    }

    /// Appends a row.
    ///
    /// # Errors
    /// The same as [`TupleStore::push_row`].
    #[inline]
    pub fn push(&mut self, row: impl IntoIterator<Item = Datum>) -> PgResult<()> {
        self.store.push_result_row(&self.work_limits, row)
    }
}

/// The rows of a store that have been written to a file.
#[derive(Debug)]
struct SpilledRowFile {
    file: Arc<TupleStoreFile>,
    stream: RecordStream,
    format: RowFormat,
    /// For each run (a group of rows that were spilled together), its first row number and its offset in the stream.
    runs: Vec<(usize, u64)>,
    cached_runs: Vec<CachedRun>,
    lru_clock: u64,
    scratch: Vec<u8>,
}

#[derive(Debug)]
struct CachedRun {
    run_index: usize,
    last_used: u64,
    is_large: bool,
    values: Vec<Datum>,
}

impl TupleStore {
    /// Creates a store that keeps up to `work_mem` in memory.
    pub fn new(work: &WorkLimits, width: usize) -> Self {
        TupleStore {
            width,
            reservation: Some(work.new_reservation()),
            limit_bytes: work.sort_bytes,
            ..TupleStore::default()
        }
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.row_count
    }

    /// Whether the store has no rows.
    pub fn is_empty(&self) -> bool {
        self.row_count == 0
    }

    /// Returns the number of values per row.
    pub(crate) fn width(&self) -> usize {
        self.width
    }

    /// Appends the current values of these slots as a row.
    ///
    /// # Errors
    /// The same as [`TupleStore::push_row`].
    pub(crate) fn push(&mut self, x: &Exec<'_>, slots: &[Slot]) -> PgResult<()> {
        self.push_row(&x.ctx.storage.work_limits, slots.iter().map(|slot| x.frame[slot.index()].clone()))
    }

    /// Appends a row.
    ///
    /// # Errors
    /// `53200`, `53400`, `53100`, and other file system errors. The store then still has its previous rows, because a
    /// PL/pgSQL routine may catch the error and continue. The store's file does not shrink.
    pub fn push_row(&mut self, work: &WorkLimits, row: impl IntoIterator<Item = Datum>) -> PgResult<()> {
        let before = self.values.len();
        self.values.extend(row);
        let held = self.reservation.get_or_insert_with(|| {
            (self.width, self.limit_bytes) = (self.values.len(), work.sort_bytes);
            work.new_reservation()
        });
        assert_eq!(self.values.len() - before, self.width);
        self.row_count += 1;
        let limit = if self.spilled.is_some() { RUN_BYTES } else { self.limit_bytes };
        let result = match held.add_spillable(row_bytes(&self.values[before..])) {
            Ok(false) if held.bytes() <= limit => return Ok(()),
            added => added.and_then(|_| self.spill_to_file(work)),
        };
        result.inspect_err(|_| self.undo_last_push())
    }

    /// Appends a row of a result, such as a cursor's or a function's. A session's results may share a file.
    ///
    /// # Errors
    /// The same as [`TupleStore::push_row`].
    #[inline]
    pub fn push_result_row(
        &mut self,
        work: &WorkLimits,
        row: impl IntoIterator<Item = Datum>,
    ) -> PgResult<()> {
        self.holds_query_result = true;
        self.push_row(work, row)
    }

    #[cold]
    fn undo_last_push(&mut self) {
        let start = self.values.len() - self.width;
        self.reservation.as_mut().expect("rows were counted").release(row_bytes(&self.values[start..]));
        self.values.truncate(start);
        self.row_count -= 1;
    }

    /// Writes the rows in memory to the file. If that fails, they all stay in memory.
    fn spill_to_file(&mut self, work: &WorkLimits) -> PgResult<()> {
        let spilled = match &mut self.spilled {
            Some(spilled) => spilled,
            None => self.spilled.insert(Box::new(SpilledRowFile::new(work, self.holds_query_result)?)),
        };
        let runs = spilled.runs.len();
        let written = spilled.write(
            self.first_row_in_memory,
            self.row_count - self.first_row_in_memory,
            self.width,
            &self.values,
        );
        written.inspect_err(|_| spilled.runs.truncate(runs))?;
        self.values.clear();
        self.values.shrink_to(2 * RUN_BYTES / size_of::<Datum>());
        self.first_row_in_memory = self.row_count;
        self.reservation.as_mut().expect("rows were counted").clear();
        Ok(())
    }

    /// Returns a row's values.
    ///
    /// # Errors
    /// Fails if the temporary file cannot be read.
    #[inline]
    pub fn row(&mut self, row: usize) -> PgResult<&[Datum]> {
        if row >= self.first_row_in_memory {
            let at = (row - self.first_row_in_memory) * self.width;
            return Ok(&self.values[at..at + self.width]);
        }
        let (width, end) = (self.width, self.first_row_in_memory);
        self.spilled.as_mut().expect("rows before the held ones are in the file").row(row, width, end)
    }

    /// Writes a row back into its slots.
    ///
    /// # Errors
    /// The same as [`TupleStore::row`].
    pub(crate) fn load(&mut self, x: &mut Exec<'_>, slots: &[Slot], row: usize) -> PgResult<()> {
        for (slot, value) in slots.iter().zip(self.row(row)?) {
            x.frame[slot.index()].set_to_clone(value);
        }
        Ok(())
    }

    /// Converts the store into the result of a set-returning function. `value` turns each row into one value.
    pub fn into_result_set(mut self, mut value: impl FnMut(&[Datum]) -> Datum + Send + 'static) -> Rows {
        Box::new((0..self.row_count).map(move |row| self.row(row).map(&mut value)))
    }

    /// Like `into_result_set`, for rows with a single value.
    pub fn into_values(self) -> Rows {
        match self.spilled {
            None => Box::new(self.values.into_iter().map(Ok)),
            Some(_) => self.into_result_set(|row| row[0].clone()),
        }
    }

    /// Removes all rows.
    pub(crate) fn clear(&mut self) {
        self.values.clear();
        (self.row_count, self.first_row_in_memory, self.spilled) = (0, 0, None);
        if let Some(held) = &mut self.reservation {
            held.clear();
        }
    }
}

impl SpilledRowFile {
    fn new(work: &WorkLimits, is_result: bool) -> PgResult<SpilledRowFile> {
        Ok(SpilledRowFile {
            file: TupleStoreFile::open(work, is_result)?,
            stream: RecordStream::default(),
            format: RowFormat::default(),
            runs: Vec::new(),
            cached_runs: Vec::new(),
            lru_clock: 0,
            scratch: Vec::new(),
        })
    }

    /// Appends `count` rows as runs. `first` is the row number of the first one.
    fn write(&mut self, first: usize, count: usize, width: usize, values: &[Datum]) -> PgResult<()> {
        let mut rows = (0..count).map(|at| (first + at, &values[at * width..][..width])).peekable();
        while let Some(&(first, _)) = rows.peek() {
            self.scratch.clear();
            let mut bytes = 0;
            while let Some(&(_, row)) = rows.peek() {
                let more = row_bytes(row).max(1);
                // A large row gets a run of its own.
                if bytes > 0 && (bytes >= RUN_BYTES || more > RUN_BYTES) {
                    break;
                }
                self.format.write(row, &mut self.scratch)?;
                bytes += more;
                rows.next();
            }
            self.runs.push((first, self.stream.bytes_written()));
            self.stream.append_record(&mut self.file.lock(), &self.scratch)?;
        }
        self.scratch.clear();
        self.scratch.shrink_to(2 * RUN_BYTES);
        Ok(())
    }

    fn run_containing_row(&self, row: usize) -> usize {
        self.runs.partition_point(|(first, _)| *first <= row) - 1
    }

    fn row(&mut self, row: usize, width: usize, end: usize) -> PgResult<&[Datum]> {
        let run = self.run_containing_row(row);
        let first = self.runs[run].0;
        self.lru_clock += 1;
        let at = match self.cached_runs.iter().position(|kept| kept.run_index == run) {
            Some(at) => at,
            None => self.load_run(run, width, end)?,
        };
        let kept = &mut self.cached_runs[at];
        kept.last_used = self.lru_clock;
        let start = (row - first) * width;
        Ok(&kept.values[start..start + width])
    }

    /// Loads a run into the cache, evicting the least recently used one if necessary.
    fn load_run(&mut self, run_index: usize, width: usize, end: usize) -> PgResult<usize> {
        let (first, start) = self.runs[run_index];
        let after = self.runs.get(run_index + 1).map_or(end, |(first, _)| *first);
        self.cached_runs.retain(|kept| !kept.is_large);
        let oldest =
            self.cached_runs.iter().enumerate().min_by_key(|(_, kept)| kept.last_used).map(|(at, _)| at);
        let replaced = oldest.filter(|_| self.cached_runs.len() == MAX_CACHED_RUNS);
        let mut values = replaced.map_or_else(Vec::new, |at| self.cached_runs.swap_remove(at).values);
        values.clear();
        let mut cursor = StreamCursor::at_offset(start);
        let bytes = cursor.next(&mut self.file.lock(), &self.stream, false)?.unwrap_or_default();
        self.format.read(bytes, (after - first) * width, &mut values)?;
        self.cached_runs.push(CachedRun {
            run_index,
            last_used: 0,
            is_large: bytes.len() > LARGE_RUN_BYTES,
            values,
        });
        Ok(self.cached_runs.len() - 1)
    }
}

impl Drop for SpilledRowFile {
    fn drop(&mut self) {
        std::mem::take(&mut self.stream).release(&mut self.file.lock());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spill::WorkSpace;
    use redoubt_error::code;

    fn test_limits() -> WorkLimits {
        let space = WorkSpace::new(std::env::temp_dir(), std::process::id().cast_signed());
        WorkLimits { sort_bytes: 64 << 10, ..WorkLimits::with_defaults(&space) }
    }

    fn make_row(number: usize) -> [Datum; 2] {
        let bytes = if number % 1000 == 700 { 2 * LARGE_RUN_BYTES } else { 100 };
        [Datum::Int8(number as i64), Datum::text("x".repeat(bytes))]
    }

    #[track_caller]
    fn assert_has_rows(store: &mut TupleStore, count: usize) {
        assert_eq!(store.len(), count);
        for number in (0..count).chain((0..count).rev()) {
            let (found, wanted) = (store.row(number).unwrap(), make_row(number));
            assert!(matches!(found[0], Datum::Int8(own) if own == number as i64));
            assert_eq!(found[1].as_str().unwrap(), wanted[1].as_str().unwrap());
        }
    }

    /// Tests spilling and failed writes. They are in one test because the files are named by process ID, so
    /// parallel tests would collide.
    #[test]
    fn rows_survive_spilling_and_failed_writes() {
        let (work, mut store) = (test_limits(), TupleStore::default());
        for count in [800, 2500, 3000] {
            (store.len()..count).for_each(|number| store.push_row(&work, make_row(number)).unwrap());
            assert!(work.space.file_bytes() > 0);
            assert_has_rows(&mut store, count);
        }

        // The first store has used up the session's temporary file limit.
        let limited =
            WorkLimits { temp_file_limit_bytes: Some(work.space.file_bytes() + (16 << 10)), ..work.clone() };
        let mut second = TupleStore::default();
        let error = (0..).find_map(|number| second.push_row(&limited, make_row(number)).err()).unwrap();
        assert_eq!(error.code(), code::CONFIGURATION_LIMIT_EXCEEDED);
        let count = second.len();
        assert!(second.push_row(&limited, make_row(count)).is_err());
        assert_has_rows(&mut second, count);
        drop(store);
        (count..690).for_each(|number| second.push_row(&limited, make_row(number)).unwrap());
        assert_has_rows(&mut second, 690);
        drop(second);
        assert_eq!((work.space.file_bytes(), work.space.account().used_bytes()), (0, 0));

        // If the session's memory limit is below `work_mem`, the store spills early instead of failing.
        let scarce = WorkLimits { sort_bytes: 1 << 30, statement_limit_bytes: 256 << 10, ..work };
        let mut third = TupleStore::default();
        (0..2000).for_each(|number| third.push_row(&scarce, make_row(number)).unwrap());
        assert_has_rows(&mut third, 2000);
    }
}
