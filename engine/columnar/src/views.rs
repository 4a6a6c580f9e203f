//! Compaction of Arrow's string and binary view arrays. Such an array keeps alive every buffer that it points into, and
//! is charged for the memory of all of them.

use arrow::array::{Array, ArrayRef, AsArray};
use std::sync::Arc;

/// A view array with more data buffers than this is compacted, because each output batch of a join copies the list of
/// buffers.
const MAX_UNCOMPACTED_BUFFERS: usize = 8;

/// Copies the values of a view array into a new buffer that only it uses.
pub(crate) fn compact_view_array(array: ArrayRef) -> ArrayRef {
    match (array.as_string_view_opt(), array.as_binary_view_opt()) {
        (Some(views), _) if !views.data_buffers().is_empty() => Arc::new(views.gc()),
        (_, Some(views)) if !views.data_buffers().is_empty() => Arc::new(views.gc()),
        _ => array,
    }
}

/// Like `compact_view_array`, but only if the array has many buffers or uses little of them.
pub(crate) fn compact_if_wasteful(array: ArrayRef) -> ArrayRef {
    let is_sparse = |buffers: usize, used_bytes: &dyn Fn() -> usize| {
        let held_bytes = array.get_buffer_memory_size().saturating_sub(array.len() * 16);
        buffers > MAX_UNCOMPACTED_BUFFERS || held_bytes > 16 << 10 && held_bytes > 4 * used_bytes()
    };
    let is_copied = match (array.as_string_view_opt(), array.as_binary_view_opt()) {
        (Some(views), _) => is_sparse(views.data_buffers().len(), &|| views.total_buffer_bytes_used()),
        (_, Some(views)) => is_sparse(views.data_buffers().len(), &|| views.total_buffer_bytes_used()),
        _ => false,
    };
    if is_copied { compact_view_array(array) } else { array }
}
