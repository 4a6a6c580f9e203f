//! A fast hash for page numbers. They are looked up often, and no adversary gains from causing collisions.

use std::hash::{BuildHasherDefault, Hasher};

use redoubt_page::PageId;

/// Builds hashers for maps keyed by `PageId`.
pub type PageIdBuildHasher = BuildHasherDefault<PageHasher>;

/// A hasher that mixes 64-bit numbers.
#[derive(Clone, Copy, Debug, Default)]
pub struct PageHasher(u64);

impl Hasher for PageHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = mix_hash_bits(self.0 ^ value);
    }
}

/// Hashes a page number so that every output bit depends on every input bit (the MurmurHash3 finalizer).
pub fn hash_page_id(page: PageId) -> u64 {
    mix_hash_bits(page.get() ^ 0x9e37_79b9_7f4a_7c15)
}

const fn mix_hash_bits(value: u64) -> u64 {
    let value = (value ^ (value >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let value = (value ^ (value >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    value ^ (value >> 33)
}
