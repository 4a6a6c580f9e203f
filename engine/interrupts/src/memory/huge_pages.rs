//! Asks the kernel to back the buffer pool with transparent huge pages.
//!
//! The pool's pages are ordinary allocations. jemalloc reads its own option for huge pages before `main`, when the
//! server's settings are unknown, so this module wraps the hook through which an arena maps memory. Only arenas that
//! allocate pages get the hook: setting it creates the arena, and jemalloc allows four arenas for each core.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_uint, c_void};
use std::sync::OnceLock;
use tikv_jemalloc_ctl::raw;
use tikv_jemalloc_sys::{c_bool, extent_alloc_t, extent_hooks_t};

static HOOKS: OnceLock<AdvisingHooks> = OnceLock::new();

thread_local! {
    static HAS_SET_HOOKS: Cell<bool> = const { Cell::new(false) };
}

struct AdvisingHooks {
    /// jemalloc's default hooks, with [`map_and_advise`] in place of `default_map`.
    table: extent_hooks_t,
    default_map: extent_alloc_t,
}

/// Makes [`request_huge_pages_for_thread`] take effect from now on.
pub fn enable_huge_pages() {
    HOOKS.get_or_init(|| {
        // SAFETY: jemalloc's manual gives this name the type `extent_hooks_t *`. Arena 0 always exists, and until
        // `HOOKS` is set, its hooks are jemalloc's static defaults.
        let defaults = unsafe {
            *raw::read::<*const extent_hooks_t>(b"arena.0.extent_hooks\0").expect("arena 0 has hooks")
        };
        AdvisingHooks {
            table: extent_hooks_t { alloc: Some(map_and_advise), ..defaults },
            default_map: defaults.alloc.expect("an arena can map memory"),
        }
    });
}

/// If huge pages are enabled, requests them for all memory that the calling thread's arena maps from now on.
pub fn request_huge_pages_for_thread() {
    let Some(hooks) = HOOKS.get().filter(|_| !HAS_SET_HOOKS.replace(true)) else { return };
    // SAFETY: jemalloc's manual gives this name the type `unsigned`.
    let arena = unsafe { raw::read::<c_uint>(b"thread.arena\0") }.expect("a thread has an arena");
    let name = format!("arena.{arena}.extent_hooks\0");
    // SAFETY: The name has the type `extent_hooks_t *`. The table is static and jemalloc only reads it. Its hooks can
    // manage the arena's existing memory, because they are the defaults that mapped it.
    unsafe { raw::write(name.as_bytes(), &raw const hooks.table) }.expect("an arena's hooks can be set");
}

/// Maps memory for an arena with jemalloc's default hook, and advises the kernel about it. It must not allocate.
unsafe extern "C" fn map_and_advise(
    table: *mut extent_hooks_t,
    wanted_address: *mut c_void,
    size: usize,
    alignment: usize,
    is_zeroed: *mut c_bool,
    is_committed: *mut c_bool,
    arena: c_uint,
) -> *mut c_void {
    let hooks = HOOKS.get().expect("the hook is installed only after it is stored");
    // SAFETY: These are the arguments that jemalloc would have passed to its default hook.
    let address = unsafe {
        (hooks.default_map)(table, wanted_address, size, alignment, is_zeroed, is_committed, arena)
    };
    if !address.is_null() {
        // SAFETY: The range has just been mapped, and the advice does not change its contents. The call fails
        // harmlessly in a kernel without huge pages.
        unsafe { libc::madvise(address, size, libc::MADV_HUGEPAGE) };
    }
    address
}
