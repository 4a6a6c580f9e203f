//! Records that are stored smaller than they are.
//!
//! What a bulk load writes is repetitive, and every node of a shard stores it: packed once, it is checked, copied and
//! written six times. Short blocks are left alone, because somebody waits for their commit.

use std::borrow::Cow;
use std::cell::RefCell;

use redoubt_protocol::SharedBytes;
use zstd::bulk::{Compressor, Decompressor};

use super::positions::POSITIONS_BYTES;
use super::ring::MIN_CHUNK_BYTES;

/// Fewer bytes of records are stored as they are.
const WORTHWHILE_BYTES: usize = 8 * 1024;
/// Of zstd's levels the fastest that halves rows of text.
const LEVEL: i32 = -1;

thread_local! {
    /// Making one costs a third of what unpacking a block does.
    static UNPACKER: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Packs the records of one block after another.
pub struct Packer {
    compressor: Compressor<'static>,
    space: Vec<u8>,
}

impl Default for Packer {
    fn default() -> Self {
        let compressor = Compressor::new(LEVEL).expect("zstd has this level");
        Self { compressor, space: Vec::new() }
    }
}

impl Packer {
    /// The records packed, if that saves at least an eighth.
    pub fn pack(&mut self, records: &[u8]) -> Option<SharedBytes> {
        if records.len() < WORTHWHILE_BYTES {
            return None;
        }
        self.space.resize(records.len() / 8 * 7, 0);
        // The one error is that they do not fit.
        let bytes = self.compressor.compress_to_buffer(records, &mut self.space[..]).ok()?;
        Some(SharedBytes::from(self.space[..bytes].to_vec()))
    }
}

/// A block's payload with its records as they were before they were packed: `plain_bytes` of them, or zero if they are
/// stored as they are. Nothing if they cannot be unpacked.
pub fn unpack(payload: &[u8], plain_bytes: u32) -> Option<Cow<'_, [u8]>> {
    if plain_bytes == 0 {
        return Some(Cow::Borrowed(payload));
    }
    // No record is longer than a chunk; what claims to be is not allocated for.
    let plain_bytes = usize::try_from(plain_bytes).ok().filter(|bytes| *bytes <= MIN_CHUNK_BYTES)?;
    let (positions, packed) = payload.split_at_checked(POSITIONS_BYTES)?;
    let mut out = vec![0; POSITIONS_BYTES + plain_bytes];
    out[..POSITIONS_BYTES].copy_from_slice(positions);
    let unpacked = UNPACKER
        .with_borrow_mut(|unpacker| unpacker.decompress_to_buffer(packed, &mut out[POSITIONS_BYTES..]))
        .ok()?;
    (unpacked == plain_bytes).then_some(Cow::Owned(out))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(positions: [u8; POSITIONS_BYTES], records: &[u8]) -> Vec<u8> {
        [&positions, records].concat()
    }

    #[test]
    fn what_was_packed_comes_back() {
        let mut packer = Packer::default();
        let positions = [7; POSITIONS_BYTES];
        for count in [1000, 2000, 4000_u32] {
            let records: Vec<u8> = (0..count).flat_map(|at| [at.to_le_bytes(), *b"row "].concat()).collect();
            let packed = packer.pack(&records);
            assert_eq!(packed.is_some(), records.len() >= WORTHWHILE_BYTES, "{count}");
            let Some(packed) = packed else { continue };
            assert!(packed.len() < records.len() / 2, "{} of {}", packed.len(), records.len());
            let payload = stored(positions, &packed);
            let unpacked = unpack(&payload, records.len() as u32).expect("it was packed");
            assert_eq!(*unpacked, stored(positions, &records));
            for wrong in [records.len() as u32 - 1, records.len() as u32 + 1, u32::MAX] {
                assert_eq!(unpack(&payload, wrong), None, "{wrong}");
            }
            assert_eq!(unpack(&payload[..payload.len() - 1], records.len() as u32), None);
            assert_eq!(unpack(&payload, 0).as_deref(), Some(&payload[..]), "as it is stored");
        }
    }

    #[test]
    fn what_saves_nothing_stays_as_it_is() {
        let mut state = 1_u64;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        };
        let noise: Vec<u8> = (0..2 * WORTHWHILE_BYTES).map(|_| random()).collect();
        assert_eq!(Packer::default().pack(&noise).map(|packed| packed.len()), None);
    }
}
