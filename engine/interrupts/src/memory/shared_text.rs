//! Builds a reference-counted string in place. It is here because `engine/functions` has no `unsafe` code.

#![allow(unsafe_code)]

use std::sync::Arc;

/// Concatenates two strings. Going through a `String` would allocate and copy twice.
#[inline]
pub fn concat_shared(first: &str, second: &str) -> Arc<str> {
    let mut bytes = Arc::<[u8]>::new_uninit_slice(first.len() + second.len());
    let (head, tail) = Arc::get_mut(&mut bytes).expect("it has no clone yet").split_at_mut(first.len());
    head.write_copy_of_slice(first.as_bytes());
    tail.write_copy_of_slice(second.as_bytes());
    // SAFETY: `head` and `tail` cover all bytes, and both have been written. Two valid UTF-8 strings in a row are valid
    // UTF-8, and `str` has the layout of `[u8]`, so the allocation is also that of an `Arc<str>`.
    unsafe { Arc::from_raw(Arc::into_raw(bytes.assume_init()) as *const str) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_is_that_of_string_concatenation() {
        let samples = ["", "a", "äß€", &"x".repeat(70_000)];
        for (first, second) in samples.into_iter().flat_map(|first| samples.map(|second| (first, second))) {
            let joined = concat_shared(first, second);
            let clone = joined.clone();
            drop(joined);
            assert_eq!(*clone, [first, second].concat());
        }
    }
}
