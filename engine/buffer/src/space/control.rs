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
use crate::space::{damaged, directory};

pub(super) const CONTROL_PAGE: PageId = PageId::new(0);

const MAGIC: u64 = u64::from_le_bytes(*b"REDOUBT1");
const FORMAT_VERSION: u32 = 1;

const AT_MAGIC: usize = 0;
const AT_FORMAT: usize = 8;
const AT_SYSTEM_IDENTIFIER: usize = 16;
const AT_CEILINGS: usize = 24;
const AT_TIME_MARK: usize = 48;
pub(super) const AT_FRONTIER: usize = 56;
pub(super) const AT_FREE_HEAD: usize = 64;
const AT_REGISTERS: usize = 72;
const REGISTERS: usize = 8;
/// The count of exclusive commits uses the space of register 1.
const AT_EXCLUSIVE_COMMITS: usize = AT_REGISTERS + 8;
pub(super) const AT_NEW_BRANCH: usize = AT_REGISTERS + Register::NewBranch as usize * 8;
/// The two backtrack fields use the space of registers 6 and 7.
pub(super) const AT_BACKTRACK_ORIGIN: usize = AT_REGISTERS + 6 * 8;
pub(super) const AT_TOUCHED_PAGES: usize = AT_REGISTERS + 7 * 8;
const SPECIAL_BYTES: usize = AT_REGISTERS + REGISTERS * 8;

/// A kind of ID with a durable reserved limit. Such IDs are assigned in order and must never be assigned twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ceiling {
    /// Transaction ids.
    Xid = 0,
    /// Object ids.
    Oid = 1,
    /// Relation storage numbers (`relfilenode`).
    RelNode = 2,
}

/// A value on the control page that belongs to a higher layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Register {
    /// The version of the bootstrap data that the catalog was created from, or 0 while bootstrap is incomplete.
    CatalogVersion = 0,
    /// 1 from the time the history branches until a writer has marked the replication slots and subscriptions as
    /// branched.
    NewBranch = 2,
    /// A checksum of the bootstrap data that the catalogs were last compared with, or 0 if they never were.
    CatalogFacts = 3,
    /// A bit for each migration from older formats that is complete in all databases.
    Migrations = 4,
    /// The PostgreSQL major version of the catalogs, and any upgrade in progress.
    PostgresVersion = 5,
}

/// The pinned control page, with its values cached in memory.
pub(super) struct Control {
    page: PinnedPage,
    system_identifier: u64,
    numbers: Mutex<Numbers>,
    /// The last time mark that this instance appended.
    time_mark_us: AtomicI64,
}

#[derive(Default)]
struct Numbers {
    ceilings: [u64; 3],
    registers: [u64; REGISTERS],
}

/// Writes the first pages of an empty volume.
pub(super) fn format(pool: &BufferPool, system_identifier: u64) -> PgResult<()> {
    pool.volume().reserve_pages(PageId::new(super::EXTENT_PAGES - 1))?;
    let (control, first) = (pool.pin(CONTROL_PAGE)?, pool.pin(directory::FIRST_DIRECTORY_PAGE)?);
    let mut special = [0; SPECIAL_BYTES];
    let mut put = |at: usize, value: u64| special[at..at + 8].copy_from_slice(&value.to_le_bytes());
    put(AT_MAGIC, MAGIC);
    put(AT_FORMAT, u64::from(FORMAT_VERSION));
    put(AT_SYSTEM_IDENTIFIER, system_identifier);
    // The first IDs that may be assigned: PostgreSQL's FirstNormalTransactionId and FirstNormalObjectId.
    let first_node = u64::from(super::FIRST_ORDINARY_NODE);
    for (which, value) in [3, u64::from(FIRST_NORMAL_OID), first_node].iter().enumerate() {
        put(AT_CEILINGS + which * 8, *value);
    }
    put(AT_FRONTIER, 1);
    let mut mtr = pool.begin_mtr(2, 512)?;
    let (control, first) = (mtr.latch(&control), mtr.latch(&first));
    if mtr.page(control).is_initialised() {
        return Err(damaged(CONTROL_PAGE, "the volume is already formatted"));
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
            return Err(damaged(CONTROL_PAGE, "it is not a control page"));
        }
        if u64_at(special, AT_MAGIC) != MAGIC || u32_at(special, AT_FORMAT) != FORMAT_VERSION {
            return Err(damaged(CONTROL_PAGE, "unknown volume format"));
        }
        super::backtrack::check_whole(&guard)?;
        pool.set_touched_pages(u64_at(special, AT_TOUCHED_PAGES));
        let system_identifier = u64_at(special, AT_SYSTEM_IDENTIFIER);
        drop(guard);
        let control =
            Self { page, system_identifier, numbers: Mutex::default(), time_mark_us: AtomicI64::new(0) };
        control.reload();
        Ok(control)
    }

    pub(super) fn reload(&self) {
        let mut numbers = self.numbers.lock();
        let page = self.page.read();
        numbers.ceilings = std::array::from_fn(|which| u64_at(page.special(), AT_CEILINGS + which * 8));
        numbers.registers = std::array::from_fn(|which| u64_at(page.special(), AT_REGISTERS + which * 8));
    }

    pub(super) fn count_exclusive_commit(&self, mtr: &mut Mtr<'_>) {
        let page = mtr.latch(&self.page);
        let count = u64_at(mtr.page(page).special(), AT_EXCLUSIVE_COMMITS) + 1;
        mtr.change(page, &patch_u64(AT_EXCLUSIVE_COMMITS, &count.to_le_bytes()));
    }

    pub(super) fn has_exclusive_commit(&self, records: &[u8]) -> PgResult<bool> {
        let mut page = redoubt_page::Page::clone(&self.page.read());
        let before = u64_at(page.special(), AT_EXCLUSIVE_COMMITS);
        for record in redoubt_page::records(records) {
            let record = record.map_err(|error| damaged(CONTROL_PAGE, &error.to_string()))?;
            if record.page_id() == CONTROL_PAGE {
                redoubt_page::apply(&mut page, &record)
                    .map_err(|error| damaged(CONTROL_PAGE, &error.to_string()))?;
            }
        }
        Ok(u64_at(page.special(), AT_EXCLUSIVE_COMMITS) != before)
    }

    pub(super) fn page(&self) -> &PinnedPage {
        &self.page
    }

    pub(super) fn system_identifier(&self) -> u64 {
        self.system_identifier
    }

    pub(super) fn ceiling(&self, which: Ceiling) -> u64 {
        self.numbers.lock().ceilings[which as usize]
    }

    pub(super) fn raise_ceiling(&self, pool: &BufferPool, which: Ceiling, to: u64) -> PgResult<u64> {
        let mut numbers = self.numbers.lock();
        if numbers.ceilings[which as usize] < to {
            self.put(pool, AT_CEILINGS + which as usize * 8, to)?;
            numbers.ceilings[which as usize] = to;
        }
        Ok(numbers.ceilings[which as usize])
    }

    pub(super) fn register(&self, which: Register) -> u64 {
        self.numbers.lock().registers[which as usize]
    }

    pub(super) fn set_register(&self, pool: &BufferPool, which: Register, value: u64) -> PgResult<()> {
        let mut numbers = self.numbers.lock();
        self.put(pool, AT_REGISTERS + which as usize * 8, value)?;
        numbers.registers[which as usize] = value;
        Ok(())
    }

    pub(super) fn mark_time(&self, pool: &BufferPool, time_us: i64) -> PgResult<()> {
        self.put(pool, AT_TIME_MARK, time_us.cast_unsigned())?;
        // Publish the mark only after appending it, so that a thread that relies on it appends its own records later.
        self.time_mark_us.store(time_us, Ordering::Release);
        Ok(())
    }

    pub(super) fn last_time_mark_us(&self) -> i64 {
        self.time_mark_us.load(Ordering::Acquire)
    }

    fn put(&self, pool: &BufferPool, at: usize, value: u64) -> PgResult<()> {
        let mut mtr = pool.begin_mtr(1, 32)?;
        let page = mtr.latch(&self.page);
        mtr.change(page, &patch_u64(at, &value.to_le_bytes()));
        mtr.commit();
        Ok(())
    }
}

/// Returns how many pages a volume has ever used, according to its control page.
pub fn pages_in_use(control: &redoubt_page::Page) -> u64 {
    (u64_at(control.special(), AT_FRONTIER) * super::EXTENT_PAGES)
        .max(u64_at(control.special(), AT_TOUCHED_PAGES))
}

/// Returns the time in a record written by [`super::Space::mark_time`], or `None` for other records. A full image of
/// the control page does not count, because its time mark is an old one.
pub fn time_mark_us(record: &RecordRef<'_>) -> Option<i64> {
    match record.ops().next().filter(|_| record.page_id() == CONTROL_PAGE)? {
        Op::PatchBytes { target: PatchTarget::Special, offset, bytes }
            if usize::from(offset) == AT_TIME_MARK =>
        {
            bytes.try_into().ok().map(i64::from_le_bytes)
        }
        _ => None,
    }
}

/// Overwrites eight bytes of a special area.
pub(super) fn patch_u64(at: usize, bytes: &[u8; 8]) -> Op<'_> {
    let offset = u16::try_from(at).expect("special areas are shorter than a page");
    Op::PatchBytes { target: PatchTarget::Special, offset, bytes }
}
