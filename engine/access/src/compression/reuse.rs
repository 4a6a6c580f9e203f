//! Avoids recompressing a value that a statement stores right after reading it. Datums do not record their source, so
//! each thread caches the compressed forms that it read most recently, and looks them up by content.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::marker::PhantomData;

use redoubt_error::PgResult;
use rustc_hash::FxBuildHasher;

const MAX_CACHED_VALUES: usize = 64;
/// The size limit of the cache, not counting the most recent entry.
const MAX_CACHE_BYTES: usize = 1 << 20;
/// The size of the largest value whose compressed form is cached. Reusing a cached form requires decompressing it, to
/// compare it with the value. For a larger value, that could exceed the memory limit.
const MAX_CACHED_VALUE_BYTES: usize = 1 << 20;

thread_local! {
    /// The total size in bytes of [`COMPRESSED_CACHE`], or `None` if no [`CompressionReuseGuard`] is active.
    static COMPRESSED_CACHE_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
    /// The cached compressed values, each with the hash of its uncompressed form, most recent first.
    static COMPRESSED_CACHE: RefCell<VecDeque<(u64, Vec<u8>)>> = const { RefCell::new(VecDeque::new()) };
}

/// A guard that enables the thread's cache of compressed values. While it exists, a value that is read and then stored
/// again keeps its compressed form, and thus its compression method.
#[must_use]
pub struct CompressionReuseGuard {
    is_outermost: bool,
    not_send: PhantomData<*const ()>,
}

impl CompressionReuseGuard {
    /// Starts caching the compressed values that this thread reads.
    #[inline]
    pub fn begin() -> Self {
        let is_outermost = COMPRESSED_CACHE_BYTES.get().is_none();
        if is_outermost {
            COMPRESSED_CACHE_BYTES.set(Some(0));
        }
        Self { is_outermost, not_send: PhantomData }
    }
}

impl Drop for CompressionReuseGuard {
    #[inline]
    fn drop(&mut self) {
        if self.is_outermost && COMPRESSED_CACHE_BYTES.take() != Some(0) {
            COMPRESSED_CACHE.take();
        }
    }
}

/// Runs `read` with caching disabled, for values that are about to be replaced rather than copied.
pub(crate) fn without_caching<T>(read: impl FnOnce() -> T) -> T {
    let kept = COMPRESSED_CACHE_BYTES.take();
    let result = read();
    COMPRESSED_CACHE_BYTES.set(kept);
    result
}

pub(super) fn cache_compressed(value: &[u8], compressed: Cow<'_, [u8]>) {
    let Some(mut bytes) = COMPRESSED_CACHE_BYTES.get().filter(|_| value.len() <= MAX_CACHED_VALUE_BYTES)
    else {
        return;
    };
    COMPRESSED_CACHE.with_borrow_mut(|forms| {
        while (bytes > MAX_CACHE_BYTES || forms.len() == MAX_CACHED_VALUES)
            && let Some((_, oldest)) = forms.pop_back()
        {
            bytes = bytes.saturating_sub(oldest.len());
        }
        COMPRESSED_CACHE_BYTES.set(Some(bytes + compressed.len()));
        forms.push_front((FxBuildHasher.hash_one(value), compressed.into_owned()));
    });
}

/// Returns a cached compressed form of `value`. If there are several, chooses the one equal to `preferred`, then one
/// compressed with `method`, then the most recent.
pub(crate) fn find_cached_compressed_value(
    value: &[u8],
    preferred: Option<&[u8]>,
    method: char,
) -> PgResult<Option<Vec<u8>>> {
    if COMPRESSED_CACHE_BYTES.get().unwrap_or(0) == 0 || value.len() > MAX_CACHED_VALUE_BYTES {
        return Ok(None);
    }
    let hash = FxBuildHasher.hash_one(value);
    let found = COMPRESSED_CACHE.with_borrow(|forms| {
        let matching = forms.iter().filter(|(known, _)| *known == hash).map(|(_, form)| form);
        matching.min_by_key(|form| (preferred != Some(&form[..]), form[1] != method as u8)).cloned()
    });
    found.map_or(Ok(None), |form| Ok(super::decompressed_equals(&form, value)?.then_some(form)))
}
