//! A statement that stores a value which it has just read need not compress it again. Datums do not say where they came
//! from, so the thread keeps the last compressed forms that it has read, and finds them by their contents.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::marker::PhantomData;

use redoubt_error::PgResult;
use rustc_hash::FxBuildHasher;

const MAX_FORMS: usize = 64;
/// Besides the last form.
const MAX_BYTES: usize = 1 << 20;
/// A form is expanded again before it is reused. For a longer value that could exceed the memory limit.
const MAX_VALUE_BYTES: usize = 1 << 20;

thread_local! {
    /// The bytes in [`FORMS`]; nothing without a [`Reuse`].
    static KEPT_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
    /// With the hashes of their values, the latest first.
    static FORMS: RefCell<VecDeque<(u64, Vec<u8>)>> = const { RefCell::new(VecDeque::new()) };
}

/// While it lives, values that this thread copies keep their compressed form, and so their method.
#[must_use]
pub struct Reuse {
    is_outermost: bool,
    on_its_thread: PhantomData<*const ()>,
}

impl Reuse {
    /// Starts to remember what is read.
    #[inline]
    pub fn begin() -> Self {
        let is_outermost = KEPT_BYTES.get().is_none();
        if is_outermost {
            KEPT_BYTES.set(Some(0));
        }
        Self { is_outermost, on_its_thread: PhantomData }
    }
}

impl Drop for Reuse {
    #[inline]
    fn drop(&mut self) {
        if self.is_outermost && KEPT_BYTES.take() != Some(0) {
            FORMS.take();
        }
    }
}

/// Reads values that are about to be replaced, not copied.
pub(crate) fn unremembered<T>(read: impl FnOnce() -> T) -> T {
    let kept = KEPT_BYTES.take();
    let result = read();
    KEPT_BYTES.set(kept);
    result
}

pub(super) fn remember(value: &[u8], compressed: Cow<'_, [u8]>) {
    let Some(mut bytes) = KEPT_BYTES.get().filter(|_| value.len() <= MAX_VALUE_BYTES) else { return };
    FORMS.with_borrow_mut(|forms| {
        while (bytes > MAX_BYTES || forms.len() == MAX_FORMS)
            && let Some((_, oldest)) = forms.pop_back()
        {
            bytes = bytes.saturating_sub(oldest.len());
        }
        KEPT_BYTES.set(Some(bytes + compressed.len()));
        forms.push_front((FxBuildHasher.hash_one(value), compressed.into_owned()));
    });
}

/// A form in which the value was just read. Of several, `own` is preferred, then one by `method`, then the latest.
pub(crate) fn reusable(value: &[u8], own: Option<&[u8]>, method: char) -> PgResult<Option<Vec<u8>>> {
    if KEPT_BYTES.get().unwrap_or(0) == 0 || value.len() > MAX_VALUE_BYTES {
        return Ok(None);
    }
    let hash = FxBuildHasher.hash_one(value);
    let found = FORMS.with_borrow(|forms| {
        let matching = forms.iter().filter(|(known, _)| *known == hash).map(|(_, form)| form);
        matching.min_by_key(|form| (own != Some(&form[..]), form[1] != method as u8)).cloned()
    });
    found.map_or(Ok(None), |form| Ok(super::holds(&form, value)?.then_some(form)))
}
