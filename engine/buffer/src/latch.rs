//! Pins and latches. A pin keeps a page in the pool, and a latch protects its bytes while they are read.
//!
//! A pin is a reference count on the frame. The pool evicts a frame only when the page table holds the last reference.
//! A latch is a short-lived reader-writer lock on the page's bytes. Write latches exist only inside an [`crate::Mtr`].

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use parking_lot::lock_api::ArcRwLockWriteGuard;
use parking_lot::{RawRwLock, RwLock, RwLockReadGuard};
use redoubt_page::{Page, PageId};

use crate::pool::CopySlot;

pub(crate) type Frame = Arc<RwLock<FrameContents>>;

/// The data protected by a frame's latch.
pub(crate) struct FrameContents {
    pub(crate) page: Page,
    pub(crate) copy_slot: CopySlot,
}

impl Deref for FrameContents {
    type Target = Page;

    #[inline]
    fn deref(&self) -> &Page {
        &self.page
    }
}

impl DerefMut for FrameContents {
    #[inline]
    fn deref_mut(&mut self) -> &mut Page {
        &mut self.page
    }
}

/// A pin on a page: the page stays in the pool while this exists. Cheap to clone.
#[derive(Clone)]
pub struct PinnedPage {
    id: PageId,
    frame: Frame,
}

impl PinnedPage {
    #[inline]
    pub(crate) fn new(id: PageId, frame: Frame) -> Self {
        Self { id, frame }
    }

    /// The page's number.
    #[inline]
    pub fn id(&self) -> PageId {
        self.id
    }

    /// Latches the page for reading. Waits only while another thread is changing the page.
    #[inline]
    pub fn read(&self) -> ReadGuard<'_> {
        let guard = self.frame.read();
        ReadGuard { guard, _latch_count: LatchCountGuard::new() }
    }

    /// Whether `self` and `other` pin the same page.
    pub fn is_same_page(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.frame, &other.frame)
    }

    #[inline]
    pub(crate) fn latch_exclusively(&self) -> WriteLatch {
        WriteLatch::new(RwLock::write_arc(&self.frame))
    }

    #[inline]
    pub(crate) fn try_latch_exclusively(&self) -> Option<WriteLatch> {
        RwLock::try_write_arc(&self.frame).map(WriteLatch::new)
    }
}

impl std::fmt::Debug for PinnedPage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PinnedPage({})", self.id)
    }
}

/// A page latched for reading.
pub struct ReadGuard<'a> {
    guard: RwLockReadGuard<'a, FrameContents>,
    _latch_count: LatchCountGuard,
}

impl ReadGuard<'_> {
    pub(crate) fn copy_slot(&self) -> &CopySlot {
        &self.guard.copy_slot
    }
}

impl Deref for ReadGuard<'_> {
    type Target = Page;

    #[inline]
    fn deref(&self) -> &Page {
        &self.guard
    }
}

/// A page latched for writing. It is owned by the mini-transaction that changes the page.
pub(crate) struct WriteLatch {
    pub(crate) guard: ArcRwLockWriteGuard<RawRwLock, FrameContents>,
    _latch_count: LatchCountGuard,
}

impl WriteLatch {
    /// Wraps the lock guard, and invalidates the page's read-only copy, which threads read without a latch. Those
    /// threads must then wait for the latch like all other readers.
    #[inline]
    fn new(mut guard: ArcRwLockWriteGuard<RawRwLock, FrameContents>) -> Self {
        guard.copy_slot = CopySlot::default();
        Self { guard, _latch_count: LatchCountGuard::new() }
    }
}

/// A guard that counts one latch held by the current thread.
struct LatchCountGuard(());

thread_local! {
    static LATCHES_HELD: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

impl LatchCountGuard {
    #[inline]
    fn new() -> Self {
        LATCHES_HELD.with(|held| held.set(held.get() + 1));
        LatchCountGuard(())
    }
}

impl Drop for LatchCountGuard {
    #[inline]
    fn drop(&mut self) {
        LATCHES_HELD.with(|held| held.set(held.get() - 1));
    }
}

/// Asserts that the current thread holds no latch. This enforces the locking rules where a violation would otherwise
/// show only as a rare deadlock.
#[inline]
pub(crate) fn assert_no_latch_held(before: &str) {
    LATCHES_HELD.with(|held| assert_eq!(held.get(), 0, "{before} while holding a page latch"));
}
