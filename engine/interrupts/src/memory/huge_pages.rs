//! Asks the kernel to back the heap with transparent huge pages, or not to.
//!
//! The buffer pool's pages are ordinary allocations, so the request covers all memory that jemalloc maps. jemalloc reads
//! its own option for this before `main`, when the server's settings are unknown. So this module wraps the hook through
//! which jemalloc's arenas map memory.

#![allow(unsafe_code)]

use std::ffi::{c_int, c_uint, c_void};
use std::sync::OnceLock;
use tikv_jemalloc_ctl::raw;
use tikv_jemalloc_sys::{c_bool, extent_alloc_t, extent_hooks_t};

static HOOKS: OnceLock<AdvisingHooks> = OnceLock::new();

struct AdvisingHooks {
    /// jemalloc's default hooks, with [`map_and_advise`] in place of `default_map`.
    table: extent_hooks_t,
    default_map: extent_alloc_t,
    advice: c_int,
}

/// Sets whether memory that the heap maps from now on uses transparent huge pages. Only the first call in a process has
/// an effect. Allocations of 8 MB or more have an arena of their own, and follow the kernel's default.
pub fn set_heap_uses_huge_pages(uses_huge_pages: bool) {
    let hooks = HOOKS.get_or_init(|| {
        // SAFETY: jemalloc's manual gives this name the type `extent_hooks_t *`. Arena 0 always exists, and until the
        // loop below has run, its hooks are jemalloc's static defaults.
        let defaults = unsafe {
            *raw::read::<*const extent_hooks_t>(b"arena.0.extent_hooks\0").expect("arena 0 has hooks")
        };
        AdvisingHooks {
            table: extent_hooks_t { alloc: Some(map_and_advise), ..defaults },
            default_map: defaults.alloc.expect("an arena can map memory"),
            advice: if uses_huge_pages { libc::MADV_HUGEPAGE } else { libc::MADV_NOHUGEPAGE },
        }
    });
    for arena in 0..tikv_jemalloc_ctl::opt::narenas::read().expect("jemalloc knows its options") {
        let name = format!("arena.{arena}.extent_hooks\0");
        // SAFETY: The name has the type `extent_hooks_t *`. The table is static and jemalloc only reads it. Its hooks
        // can manage the arena's existing memory, because they are the defaults that mapped it.
        unsafe { raw::write(name.as_bytes(), &raw const hooks.table) }.expect("an arena's hooks can be set");
    }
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
        // SAFETY: The range has just been mapped, and neither advice changes its contents. The call fails harmlessly in
        // a kernel without huge pages.
        unsafe { libc::madvise(address, size, hooks.advice) };
    }
    address
}
