//! Bloom indexes, stored as a B-tree whose keys are the rows' signatures. Every search reads the whole tree.
//!
//! A key starts with the number of bits set per column, run-length encoded in pairs of bytes: a column count, and the
//! bits for each of those columns. The rest is the signature. This keeps an entry valid when ALTER INDEX changes the
//! parameters.

use crate::bitmap::TidBitmap;
use crate::exec::Exec;
use crate::index_key::{hash_code, key_type};
use redoubt_access::{BTreeScan, Direction, KeyRange};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Env, hash_words};
use redoubt_plan::bloom::BloomLayout;
use redoubt_plan::metadata::IndexInfo;
use redoubt_plan::scan::{BitmapIndexScan, IndexTest};

/// Appends a row's index key to `out`.
pub(crate) fn encode_key<'v>(
    index: &IndexInfo,
    layout: &BloomLayout,
    env: &dyn Env,
    values: impl Iterator<Item = &'v Datum>,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    out.extend(
        layout
            .columns
            .chunk_by(|a, b| a.bits_per_value == b.bits_per_value)
            .flat_map(|run| [run.len() as u8, run[0].bits_per_value]),
    );
    let start = out.len();
    out.resize(start + layout.signature_bytes, 0);
    for (at, (part, value)) in layout.columns.iter().zip(values).enumerate() {
        if !value.is_null() {
            let column = &index.columns[at];
            let hash = hash_code(&part.hash_functions, column, (key_type(column), value), env)?;
            set_bits(&mut out[start..], at, hash, part.bits_per_value);
        }
    }
    Ok(())
}

/// Whether `key` matches a row with these values, under the parameters that the key was built with.
///
/// # Errors
/// `XX002` for a corrupt key, and any error from the hash functions.
pub fn bloom_key_matches(
    index: &IndexInfo,
    layout: &BloomLayout,
    env: &dyn Env,
    values: &[Datum],
    key: &[u8],
) -> PgResult<bool> {
    let mut hashes = Vec::new();
    for (at, (part, value)) in layout.columns.iter().zip(values).enumerate() {
        if !value.is_null() {
            let column = &index.columns[at];
            hashes.push((at, hash_code(&part.hash_functions, column, (key_type(column), value), env)?));
        }
    }
    Ok(key.ends_with(&SearchSignature::for_key_parameters(key, layout.columns.len(), &hashes)?.signature))
}

/// Adds the rows that may satisfy the conditions to `bitmap`, and returns their number.
pub(crate) fn search_bloom<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    layout: &BloomLayout,
    bitmap: &mut TidBitmap,
) -> PgResult<u64> {
    let (env, storage, mut hashes) = (x.ctx.env, x.ctx.storage, Vec::new());
    for condition in &node.conditions {
        let IndexTest::Compare { value, type_oid, .. } = &condition.test else { continue };
        let (at, value) = (condition.column, x.eval_value(value)?);
        if value.is_null() {
            return Ok(0);
        }
        let functions = &layout.columns[at].hash_functions;
        hashes.push((at, hash_code(functions, &node.index.columns[at], (*type_oid, value), env)?));
    }
    storage.index_predicate_locker(node.relid, &node.index)?.lock_all_keys();
    let mut scan = BTreeScan::new(storage.open_btree(node.index.file_number)?, KeyRange::all());
    let (mut probes, mut found) = (Vec::<SearchSignature>::new(), 0);
    while let Some(entry) = scan.next(Direction::Forward)? {
        x.ctx.check_for_interrupts()?;
        let probe = match probes.iter().position(|probe| probe.has_same_parameters(entry.key)) {
            Some(at) => &probes[at],
            None => probes.push_mut(SearchSignature::for_key_parameters(
                entry.key,
                layout.columns.len(),
                &hashes,
            )?),
        };
        if entry.key[probe.parameters.len()..]
            .iter()
            .zip(&probe.signature)
            .all(|(has, needs)| has & needs == *needs)
        {
            bitmap.insert(entry.tid);
            found += 1;
        }
    }
    Ok(found)
}

/// The signature bits that a bloom index entry must have to match a search. They are valid for the entries that were
/// built with the same index parameters.
struct SearchSignature {
    parameters: Vec<u8>,
    signature: Vec<u8>,
}

impl SearchSignature {
    fn for_key_parameters(key: &[u8], columns: usize, hashes: &[(usize, u32)]) -> PgResult<SearchSignature> {
        let (mut bits, mut rest) = (Vec::new(), key);
        while bits.len() < columns {
            let &[count, each, _, ..] = rest else {
                return Err(PgError::index_corrupted("an entry of a bloom index is damaged"));
            };
            bits.extend(std::iter::repeat_n(each, count.into()));
            rest = &rest[2..];
        }
        let mut signature = vec![0; rest.len()];
        hashes.iter().for_each(|&(column, hash)| set_bits(&mut signature, column, hash, bits[column]));
        Ok(SearchSignature { parameters: key[..key.len() - rest.len()].to_vec(), signature })
    }

    fn has_same_parameters(&self, key: &[u8]) -> bool {
        key.len() == self.parameters.len() + self.signature.len() && key.starts_with(&self.parameters)
    }
}

fn set_bits(signature: &mut [u8], column: usize, hash: u32, count: u8) {
    for number in 0..count {
        let bit = hash_words(&[hash, column as u32, number.into()]) as usize % (signature.len() * 8);
        signature[bit / 8] |= 1 << (bit % 8);
    }
}
