//! A GiST operator class whose keys hold a bit signature followed by lower and upper bounds. The signature speeds up
//! searches for which the bounds alone exclude nothing.

use super::bounds::ByteBoundsGistClass;
use super::terms::GinKeyOperatorClass;
use crate::{Datum, Env, GistClass, InsertPenalty};
use parking_lot::Mutex;
use redoubt_error::PgResult;

/// The maximum length of a bit signature: the most that fits into an index entry together with the lower and upper
/// bounds.
const MAX_SIGNATURE_BYTES: usize = 1700;

/// A GiST operator class whose keys combine lower and upper bounds with a bit signature of the values' terms
/// (searchable parts). Only the bounds determine where an entry is inserted. An encoded query consists of a length, a
/// query of that length for the bounds, and a query for the signature.
#[derive(Debug)]
pub(super) struct SignatureBoundsClass {
    bounds: &'static ByteBoundsGistClass,
    signature_class: &'static dyn GistClass,
    signature_bytes: usize,
}

impl SignatureBoundsClass {
    /// Returns the operator class whose bit signatures are `bytes` long. The class for each length is created once and
    /// cached for the life of the process.
    pub(super) fn get_or_create(
        bounds: &'static ByteBoundsGistClass,
        gin_key_class: &'static GinKeyOperatorClass,
        bytes: usize,
    ) -> Option<&'static dyn GistClass> {
        static CACHED_CLASSES: Mutex<Vec<&SignatureBoundsClass>> = Mutex::new(Vec::new());
        let (mut made, signature_bytes) = (CACHED_CLASSES.lock(), bytes.clamp(1, MAX_SIGNATURE_BYTES));
        let is_it = |made: &&&SignatureBoundsClass| {
            std::ptr::eq(made.bounds, bounds) && made.signature_bytes == signature_bytes
        };
        if let Some(known) = made.iter().find(is_it) {
            return Some(*known);
        }
        let gin_key_class = gin_key_class.with_signature_len(signature_bytes)?;
        let new = &*Box::leak(Box::new(SignatureBoundsClass {
            bounds,
            signature_class: gin_key_class,
            signature_bytes,
        }));
        made.push(new);
        Some(new)
    }

    fn split_key<'k>(&self, key: &'k [u8]) -> (&'k [u8], &'k [u8]) {
        key.split_at_checked(self.signature_bytes).unwrap_or_default()
    }
}

impl GistClass for SignatureBoundsClass {
    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        self.signature_class.compress(value, out)?;
        self.bounds.compress(value, out)
    }

    fn encode_query(&self, value: &Datum, strategy: i16, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        let mut of_bounds = Vec::new();
        self.bounds.encode_query(value, strategy, env, &mut of_bounds)?;
        out.push(u8::try_from(of_bounds.len()).expect("bounds are cut"));
        out.extend(of_bounds);
        self.signature_class.encode_query(value, strategy, env, out)
    }

    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], is_leaf: bool) -> bool {
        let (signature, bounds) = self.split_key(key);
        let (of_bounds, of_gin_keys) = query[1..].split_at(query[0].into());
        self.bounds.consistent(bounds, strategy, of_bounds, is_leaf)
            && self.signature_class.consistent(signature, strategy, of_gin_keys, is_leaf)
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        let (signature, other_bounds) = self.split_key(other);
        let mut bounds = key.split_off(self.signature_bytes.min(key.len()));
        self.signature_class.union_with(key, signature);
        self.bounds.union_with(&mut bounds, other_bounds);
        key.extend(bounds);
    }

    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        self.bounds.penalty(self.split_key(key).1, self.split_key(added).1)
    }

    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        self.bounds.pick_split(&Vec::from_iter(keys.iter().map(|key| self.split_key(key).1)))
    }

    fn has_space_filling_curve(&self) -> bool {
        true
    }

    fn write_curve_position(&self, key: &[u8], out: &mut Vec<u8>) {
        self.bounds.write_curve_position(self.split_key(key).1, out);
    }
}
