//! The control page, which holds durable state that belongs to no relation.

use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use redoubt_error::PgResult;
use redoubt_page::{Op, PageId, PatchTarget, RecordRef};
use redoubt_version::FIRST_NORMAL_OID;

use crate::fields::{u32_at, u64_at};
use crate::kinds;
use crate::latch::PinnedPage;
use crate::mtr::Mtr;
use crate::pool::BufferPool;
use crate::space::{corrupt_page_error, directory};

pub(super) const CONTROL_PAGE: PageId = PageId::new(0);

const MAGIC: u64 = u64::from_le_bytes(*b"REDOUBT1");
const FORMAT_VERSION: u32 = 1;

const MAGIC_OFFSET: usize = 0;
const FORMAT_VERSION_OFFSET: usize = 8;
const SYSTEM_IDENTIFIER_OFFSET: usize = 16;
const RESERVED_LIMITS_OFFSET: usize = 24;
pub(super) const OID_LIMIT_OFFSET: usize = RESERVED_LIMITS_OFFSET + ReservedIdKind::Oid as usize * 8;
const LOGGED_TIMESTAMP_OFFSET: usize = 48;
pub(super) const FIRST_UNUSED_EXTENT_OFFSET: usize = 56;
pub(super) const FREE_LIST_HEAD_OFFSET: usize = 64;
const REGISTERS_OFFSET: usize = 72;
const REGISTER_COUNT: usize = 8;
/// The offset of a counter on the control page. It counts the commits that reader instances must take locks to replay.
/// The counter occupies index 1 of the [`ControlRegister`] array, so no variant may use that index.
const COMMITS_WITH_LOCKS_COUNT_OFFSET: usize = REGISTERS_OFFSET + 8;
pub(super) const NEW_BRANCH_REGISTER_OFFSET: usize =
    REGISTERS_OFFSET + ControlRegister::NewTimelineFlag as usize * 8;
/// The control page offset of the LSN at which an unfinished backtrack (in-place rewind) started. This field and the
/// next one take up indexes 6 and 7 of the [`ControlRegister`] array, so no variant of that enum may use them.
pub(super) const BACKTRACK_START_OFFSET: usize = REGISTERS_OFFSET + 6 * 8;
pub(super) const WRITTEN_PAGE_LIMIT_OFFSET: usize = REGISTERS_OFFSET + 7 * 8;
const SPECIAL_BYTES: usize = REGISTERS_OFFSET + REGISTER_COUNT * 8;

/// A kind of ID that is assigned in order and must never be assigned twice. For each kind, the volume durably stores
/// the limit up to which IDs are reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservedIdKind {
    /// Transaction ids.
    Xid = 0,
    /// Object ids.
    Oid = 1,
    /// Relation storage numbers (`relfilenode`).
    RelNode = 2,
}

/// Identifies a number that higher layers, such as the catalog, keep on the volume's control page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlRegister {
    /// The version of the bootstrap data that the catalog was created from, or 0 while bootstrap is incomplete.
    CatalogVersion = 0,
    /// A flag that is set to 1 when a new timeline begins. The writer then suspends the subscriptions, records in the
    /// replication slots that the volume's history has branched, and clears the flag.
    NewTimelineFlag = 2,
    /// A checksum of the bootstrap data against which the system catalogs were last checked, or 0 if they were never
    /// checked.
    BootstrapChecksum = 3,
    /// A bit mask with one bit for each migration from an older format. A bit is set once its migration is complete in
    /// all databases.
    CompletedMigrations = 4,
    /// The PostgreSQL major version of the catalogs, and any upgrade in progress.
    PostgresVersion = 5,
}

/// The pinned control page, with its values cached in memory.
pub(super) struct Control {
    page: PinnedPage,
    system_identifier: u64,
    values: Mutex<ControlPageValues>,
    /// The time in the last timestamp record that this instance logged.
    last_logged_timestamp_us: AtomicI64,
}

#[derive(Default)]
struct ControlPageValues {
    reserved_limits: [u64; 3],
    registers: [u64; REGISTER_COUNT],
}

/// Writes the first pages of an empty volume.
pub(super) fn format_volume(pool: &BufferPool, system_identifier: u64) -> PgResult<()> {
    pool.volume().reserve_pages(PageId::new(super::EXTENT_PAGES - 1))?;
    let (control, first) = (pool.pin(CONTROL_PAGE)?, pool.pin(directory::FIRST_DIRECTORY_PAGE)?);
    let mut special = [0; SPECIAL_BYTES];
    let mut put = |at: usize, value: u64| special[at..at + 8].copy_from_slice(&value.to_le_bytes());
    put(MAGIC_OFFSET, MAGIC);
    put(FORMAT_VERSION_OFFSET, u64::from(FORMAT_VERSION));
    put(SYSTEM_IDENTIFIER_OFFSET, system_identifier);
    // The first IDs that may be assigned: PostgreSQL's FirstNormalTransactionId and FirstNormalObjectId.
    let first_node = u64::from(super::FIRST_DYNAMIC_REL_NODE);
    for (which, value) in [3, u64::from(FIRST_NORMAL_OID), first_node].iter().enumerate() {
        put(RESERVED_LIMITS_OFFSET + which * 8, *value);
    }
    put(FIRST_UNUSED_EXTENT_OFFSET, 1);
    let mut mtr = pool.begin_mtr(2, 512)?;
    let (control, first) = (mtr.latch(&control), mtr.latch(&first));
    if mtr.page(control).is_initialised() {
        return Err(corrupt_page_error(CONTROL_PAGE, "the volume is already formatted"));
    }
    mtr.change(control, &Op::Initialise { kind: kinds::CONTROL, special: &special });
    mtr.change(first, &Op::Initialise { kind: kinds::DIRECTORY, special: &[0; 8] });
    mtr.commit();
    Ok(())
}

impl Control {
    pub(super) fn open(pool: &BufferPool) -> PgResult<Self> {
        let page = pool.pin(CONTROL_PAGE)?;
        let guard = page.read();
        let special = guard.special();
        if guard.kind() != kinds::CONTROL || special.len() != SPECIAL_BYTES {
            return Err(corrupt_page_error(CONTROL_PAGE, "it is not a control page"));
        }
        if u64_at(special, MAGIC_OFFSET) != MAGIC || u32_at(special, FORMAT_VERSION_OFFSET) != FORMAT_VERSION
        {
            return Err(corrupt_page_error(CONTROL_PAGE, "unknown volume format"));
        }
        super::backtrack::check_no_interrupted_backtrack(&guard)?;
        pool.assume_pages_written_below(u64_at(special, WRITTEN_PAGE_LIMIT_OFFSET));
        let system_identifier = u64_at(special, SYSTEM_IDENTIFIER_OFFSET);
        drop(guard);
        let control = Self {
            page,
            system_identifier,
            values: Mutex::default(),
            last_logged_timestamp_us: AtomicI64::new(0),
        };
        control.reload_from_page();
        Ok(control)
    }

    pub(super) fn reload_from_page(&self) {
        let mut numbers = self.values.lock();
        let page = self.page.read();
        numbers.reserved_limits =
            std::array::from_fn(|which| u64_at(page.special(), RESERVED_LIMITS_OFFSET + which * 8));
        numbers.registers = std::array::from_fn(|which| u64_at(page.special(), REGISTERS_OFFSET + which * 8));
    }

    pub(super) fn increment_commits_with_locks(&self, mtr: &mut Mtr<'_>) {
        let page = mtr.latch(&self.page);
        let count = u64_at(mtr.page(page).special(), COMMITS_WITH_LOCKS_COUNT_OFFSET) + 1;
        mtr.change(page, &patch_u64(COMMITS_WITH_LOCKS_COUNT_OFFSET, &count.to_le_bytes()));
    }

    pub(super) fn has_commit_with_locks(&self, records: &[u8]) -> PgResult<bool> {
        let mut page = redoubt_page::Page::clone(&self.page.read());
        let before = u64_at(page.special(), COMMITS_WITH_LOCKS_COUNT_OFFSET);
        for record in redoubt_page::records(records) {
            let record = record.map_err(|error| corrupt_page_error(CONTROL_PAGE, &error.to_string()))?;
            if record.page_id() == CONTROL_PAGE {
                redoubt_page::apply(&mut page, &record)
                    .map_err(|error| corrupt_page_error(CONTROL_PAGE, &error.to_string()))?;
            }
        }
        Ok(u64_at(page.special(), COMMITS_WITH_LOCKS_COUNT_OFFSET) != before)
    }

    pub(super) fn page(&self) -> &PinnedPage {
        &self.page
    }

    pub(super) fn system_identifier(&self) -> u64 {
        self.system_identifier
    }

    pub(super) fn reserved_limit(&self, which: ReservedIdKind) -> u64 {
        self.values.lock().reserved_limits[which as usize]
    }

    pub(super) fn raise_reserved_limit(
        &self,
        pool: &BufferPool,
        which: ReservedIdKind,
        to: u64,
    ) -> PgResult<u64> {
        let mut numbers = self.values.lock();
        if numbers.reserved_limits[which as usize] < to {
            self.write_u64(pool, RESERVED_LIMITS_OFFSET + which as usize * 8, to)?;
            numbers.reserved_limits[which as usize] = to;
        }
        Ok(numbers.reserved_limits[which as usize])
    }

    pub(super) fn register_value(&self, which: ControlRegister) -> u64 {
        self.values.lock().registers[which as usize]
    }

    pub(super) fn set_register(&self, pool: &BufferPool, which: ControlRegister, value: u64) -> PgResult<()> {
        let mut numbers = self.values.lock();
        self.write_u64(pool, REGISTERS_OFFSET + which as usize * 8, value)?;
        numbers.registers[which as usize] = value;
        Ok(())
    }

    pub(super) fn log_timestamp_record(&self, pool: &BufferPool, time_us: i64) -> PgResult<()> {
        self.write_u64(pool, LOGGED_TIMESTAMP_OFFSET, time_us.cast_unsigned())?;
        // Publish the mark only after appending it, so that a thread that relies on it appends its own records later.
        self.last_logged_timestamp_us.store(time_us, Ordering::Release);
        Ok(())
    }

    pub(super) fn last_logged_timestamp_us(&self) -> i64 {
        self.last_logged_timestamp_us.load(Ordering::Acquire)
    }

    fn write_u64(&self, pool: &BufferPool, at: usize, value: u64) -> PgResult<()> {
        let mut mtr = pool.begin_mtr(1, 32)?;
        let page = mtr.latch(&self.page);
        mtr.change(page, &patch_u64(at, &value.to_le_bytes()));
        mtr.commit();
        Ok(())
    }
}

/// Returns how many pages a volume has ever used, according to its control page.
pub fn pages_in_use(control: &redoubt_page::Page) -> u64 {
    (u64_at(control.special(), FIRST_UNUSED_EXTENT_OFFSET) * super::EXTENT_PAGES)
        .max(u64_at(control.special(), WRITTEN_PAGE_LIMIT_OFFSET))
}

/// Returns the time in a record written by [`super::Space::log_timestamp_record`], or `None` for other records. A full
/// image of the control page does not count, because the time in it is an old one.
pub fn timestamp_record_time_us(record: &RecordRef<'_>) -> Option<i64> {
    match record.ops().next().filter(|_| record.page_id() == CONTROL_PAGE)? {
        Op::PatchBytes { target: PatchTarget::Special, offset, bytes }
            if usize::from(offset) == LOGGED_TIMESTAMP_OFFSET =>
        {
            bytes.try_into().ok().map(i64::from_le_bytes)
        }
        _ => None,
    }
}

/// Returns a page operation that overwrites eight bytes at offset `at` of the page's special area.
pub(super) fn patch_u64(at: usize, bytes: &[u8; 8]) -> Op<'_> {
    let offset = u16::try_from(at).expect("special areas are shorter than a page");
    Op::PatchBytes { target: PatchTarget::Special, offset, bytes }
}
