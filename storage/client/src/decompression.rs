//! Decompresses pages on the threads that requested them.

use parking_lot::Mutex;
use redoubt_page::PAGE_BYTES;
use zstd::bulk::Decompressor;

/// A pool of idle zstd decompression contexts. A context per thread would cost 100 kB for every session that waits for
/// a page.
static IDLE_CONTEXTS: Mutex<Vec<Decompressor<'static>>> = Mutex::new(Vec::new());

/// Decompresses a zstd frame into `contents` and returns the decompressed length, or `None` if the frame is damaged or
/// expands to more than a page.
pub fn decompress(frame: &[u8], contents: &mut [u8; PAGE_BYTES]) -> Option<usize> {
    let spare = IDLE_CONTEXTS.lock().pop();
    let mut context = spare.unwrap_or_default();
    let length = context.decompress_to_buffer(frame, &mut contents[..]).ok();
    IDLE_CONTEXTS.lock().push(context);
    length
}
