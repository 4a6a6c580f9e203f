//! Pins and latches: how a page is kept in the pool, and how its bytes are guarded while they are read.
//!
//! A pin is a reference count on the frame; the pool drops a frame only when the table's own reference is
//! the last one. A latch is a short reader-writer lock on the page's bytes. Write latches exist only inside
//! an [`crate::Mtr`].

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use parking_lot::lock_api::ArcRwLockWriteGuard;
use parking_lot::{RawRwLock, RwLock, RwLockReadGuard};
use redoubt_page::{Page, PageId};

use crate::pool::CopySlot;

pub(crate) type Frame = Arc<RwLock<Contents>>;

/// What a frame's latch guards.
pub(crate) struct Contents {
    pub(crate) page: Page,
    pub(crate) copy_slot: CopySlot,
}

impl Deref for Contents {
    type Target = Page;

    #[inline]
    fn deref(&self) -> &Page {
        &self.page
    }
}

impl DerefMut for Contents {
    #[inline]
    fn deref_mut(&mut self) -> &mut Page {
        &mut self.page
    }
}

/// A page that stays in the pool for as long as this lives. Cheap to clone.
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

    /// Latches the page for reading. Waits only for whoever is changing the page right now.
    #[inline]
    pub fn read(&self) -> ReadGuard<'_> {
        let guard = self.frame.read();
        ReadGuard { guard, _held: Held::count() }
    }

    /// Whether both are pins of the same page.
    pub fn is_same(&self, other: &Self) -> bool {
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
    guard: RwLockReadGuard<'a, Contents>,
    _held: Held,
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

/// A page latched for changing; owned by the mini-transaction that changes it.
pub(crate) struct WriteLatch {
    pub(crate) guard: ArcRwLockWriteGuard<RawRwLock, Contents>,
    _held: Held,
}

impl WriteLatch {
    /// Withdraws the page's copy, so that its readers wait for the latch like all others.
    #[inline]
    fn new(mut guard: ArcRwLockWriteGuard<RawRwLock, Contents>) -> Self {
        guard.copy_slot = CopySlot::default();
        Self { guard, _held: Held::count() }
    }
}

/// Counts the latches of the current thread.
struct Held(());

thread_local! {
    static LATCHES_HELD: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

impl Held {
    #[inline]
    fn count() -> Self {
        LATCHES_HELD.with(|held| held.set(held.get() + 1));
        Held(())
    }
}

impl Drop for Held {
    #[inline]
    fn drop(&mut self) {
        LATCHES_HELD.with(|held| held.set(held.get() - 1));
    }
}

/// Holds the locking rules where breaking them would otherwise only be a rare deadlock.
#[inline]
pub(crate) fn assert_no_latch_held(before: &str) {
    LATCHES_HELD.with(|held| assert_eq!(held.get(), 0, "{before} while holding a page latch"));
}
