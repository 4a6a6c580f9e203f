//! Writes a page store file in version 1 of its format, which data directory formats 2 and 3 used.

use std::collections::BTreeMap;

use redoubt_crypto::{Cipher, TRAILER_BYTES};
use redoubt_page::PAGE_BYTES;

use super::{Model, SEGMENT, STORE_ID, copy_with_checksum};
use crate::rng::Rng;

const INDEX_FANOUT: u64 = 1016;
const INDEX_HEIGHT: u32 = 4;

/// Returns the contents of a store file with the model's pages and randomly placed free slots.
pub fn build_file(model: &Model, cipher: Option<Cipher>, rng: &mut Rng) -> Vec<u8> {
    let mut slots = vec![Vec::new(); 2];
    let mut put = |contents: Vec<u8>| {
        slots.resize(slots.len() + usize::from(rng.chance_permille(200)), Vec::new());
        let reference = [&(slots.len() as u32).to_le_bytes(), &contents[..4]].concat();
        slots.push(contents);
        reference
    };
    let mut children: Vec<_> = model
        .pages
        .iter()
        .map(|(id, page)| (id.get(), put(copy_with_checksum(page).bytes().to_vec())))
        .collect();
    for level in 1..=INDEX_HEIGHT {
        let mut nodes = BTreeMap::new();
        for (key, reference) in children {
            let node = nodes.entry(key / INDEX_FANOUT).or_insert_with(|| vec![0; INDEX_FANOUT as usize * 8]);
            node[(key % INDEX_FANOUT) as usize * 8..][..8].copy_from_slice(&reference);
        }
        let write = |(number, refs): (u64, Vec<u8>)| {
            (number, put(encode_slot(b"RdIx", &[level.into(), number], &[&[0; 40], &refs])))
        };
        children = nodes.into_iter().map(write).collect();
    }
    let table = put(encode_slot(b"RdAp", &[1, SEGMENT.get(), model.applied_lsn.get()], &[]));
    let counts = (slots.len() as u64 | 1 << 32).to_le_bytes();
    slots[1] = encode_slot(
        b"RdSb",
        &[1 | u64::from(INDEX_HEIGHT) << 32, STORE_ID, 7],
        &[&children[0].1, &counts, &[0; 16], &table],
    );
    for (number, slot) in (0..).zip(&mut slots) {
        slot.resize(PAGE_BYTES + cipher.map_or(0, |_| 512), 0);
        if let Some(cipher) = cipher {
            cipher.encrypt(
                [STORE_ID, number].map(u64::to_le_bytes).as_flattened(),
                &mut slot[..PAGE_BYTES + TRAILER_BYTES],
            );
        }
    }
    slots.concat()
}

fn encode_slot(magic: &[u8; 4], words: &[u64], rest: &[&[u8]]) -> Vec<u8> {
    let mut body = magic.to_vec();
    body.extend(words.iter().flat_map(|word| word.to_le_bytes()).chain(rest.concat()));
    body.resize(PAGE_BYTES - 4, 0);
    [&crc32c::crc32c(&body).to_le_bytes(), &body[..]].concat()
}
