//! Handles short writes, in which the kernel writes fewer bytes than requested without an error.

use std::io;

use crate::buffer::IoBuf;

/// Calls `write` with the remaining bytes until all are written. `write` returns the number of bytes written and the
/// buffer. If a short write was caused by an error such as a full disk, the next call reports it.
pub(crate) async fn write_all<F: Future<Output = io::Result<(usize, IoBuf)>>>(
    name: &str,
    mut offset: u64,
    mut bytes: IoBuf,
    write: impl Fn(u64, IoBuf) -> F,
) -> io::Result<()> {
    loop {
        let (written, given) = write(offset, bytes).await?;
        if written >= given.len() {
            return Ok(());
        }
        if written == 0 {
            let text = format!("{name}: none of {} bytes written at {offset}", given.len());
            return Err(io::Error::new(io::ErrorKind::WriteZero, text));
        }
        (offset, bytes) = (offset + written as u64, IoBuf::from_slice(&given[written..]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[test]
    fn a_short_write_is_continued() {
        let write_by = |most: usize| {
            let file = RefCell::new(*b"..........");
            let write = |offset: u64, bytes: IoBuf| {
                let len = most.min(bytes.len());
                file.borrow_mut()[offset as usize..][..len].copy_from_slice(&bytes[..len]);
                std::future::ready(Ok((len, bytes)))
            };
            let result = crate::block_on(write_all("log", 2, IoBuf::from_slice(b"abcdefg"), write));
            result.map(|()| file.take()).map_err(|error| error.kind())
        };
        assert_eq!([1, 3, 7].map(write_by), [Ok(*b"..abcdefg."); 3]);
        assert_eq!(write_by(0), Err(io::ErrorKind::WriteZero));
    }
}
