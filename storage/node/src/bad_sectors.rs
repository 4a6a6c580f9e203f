//! Treats unreadable sectors as corruption: their contents are replaced with bytes that fail every checksum.

use std::io;

use redoubt_io::{IO_ALIGNMENT, IoBuf, is_bad_sector};

/// Reads a range with `read`, and retries block by block after a media error. Also returns the offsets, relative to the
/// range, of the blocks that failed again.
pub(crate) async fn read_tolerating_bad_sectors(
    offset: u64,
    len: usize,
    read: impl AsyncFn(u64, usize) -> io::Result<IoBuf>,
) -> io::Result<(IoBuf, Vec<usize>)> {
    match read(offset, len).await {
        Err(error) if is_bad_sector(&error) => {}
        whole => return Ok((whole?, Vec::new())),
    }
    let (mut bytes, mut bad) = (IoBuf::zeroed(len), Vec::new());
    for (at, block) in (0..).step_by(IO_ALIGNMENT).zip(bytes.chunks_mut(IO_ALIGNMENT)) {
        match read(offset + at as u64, block.len()).await {
            Ok(sound) => block.copy_from_slice(&sound),
            Err(error) if is_bad_sector(&error) => {
                block.fill(0xBD);
                bad.push(at);
            }
            Err(error) => return Err(error),
        }
    }
    Ok((bytes, bad))
}
