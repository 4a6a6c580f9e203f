//! The page checksum: CRC-32 (IEEE 802.3) over the 8 KiB, with the checksum field treated as zero.
//!
//! At 65,536 bits this polynomial detects every error of up to three bits and every burst of up to 32. The checksum
//! covers the page ID, so that misdirected writes and reads are detected as well.

use crate::page::PAGE_BYTES;

const CHECKSUM_BYTES: usize = 4;

/// Computes the checksum to store in the first four bytes of `bytes`. Their current contents are ignored.
pub fn page_checksum(bytes: &[u8; PAGE_BYTES]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&[0; CHECKSUM_BYTES]);
    hasher.update(&bytes[CHECKSUM_BYTES..]);
    hasher.finalize()
}
