//! The GiST operator class for trigrams.
//!
//! A key is a bit signature followed by a count byte, which is a lower bound on the number of trigrams in each text
//! under the key. Without the count, every text that shares a word with the query would appear closer than the true
//! nearest text. Keys written in storage format 4 have no count byte, and neither do their ancestors in the tree.
//!
//! A query is encoded as for the signature alone. For `<->`, the query's number of trigrams follows.

use super::search::TRIGRAM_GIN_KEY_CLASS;
use super::trigrams;
use redoubt_error::PgResult;
use redoubt_functions::extension::CtypeRules;
use redoubt_functions::{DISTANCE_STRATEGY, Datum, Env, GistClass, InsertPenalty};
use std::sync::LazyLock;

/// The strategy number of `<->`, which compares whole texts. The other distance operators compare against only a part
/// of the indexed text.
const WHOLE_TEXT_DISTANCE_STRATEGY: i16 = DISTANCE_STRATEGY + 1;
/// The size limit for the bit signature in an index key that also stores a trigram count. A key with a longer signature
/// omits the count, because the signature alone may fill the index entry.
const MAX_SIGNATURE_BYTES: usize = 512;

pub(super) static TRIGRAM_GIST_CLASS: CountedSignatureOpclass =
    CountedSignatureOpclass { signature_bytes: 128 };

#[derive(Debug)]
pub(super) struct CountedSignatureOpclass {
    signature_bytes: usize,
}

impl CountedSignatureOpclass {
    fn split_signature_and_count<'k>(&self, key: &'k [u8]) -> (&'k [u8], Option<u8>) {
        match key.split_last() {
            Some((count, signature)) if signature.len() == self.signature_bytes => (signature, Some(*count)),
            _ => (key, None),
        }
    }
}

fn split_gin_keys_and_count(query: &[u8]) -> (&[u8], usize) {
    query.split_last_chunk().map_or((query, 0), |(gin_keys, count)| (gin_keys, usize::from_ne_bytes(*count)))
}

impl GistClass for CountedSignatureOpclass {
    fn with_signature_len(&'static self, bytes: usize) -> Option<&'static dyn GistClass> {
        static CLASSES_BY_SIGNATURE_SIZE: LazyLock<Vec<CountedSignatureOpclass>> = LazyLock::new(|| {
            (1..=MAX_SIGNATURE_BYTES)
                .map(|signature_bytes| CountedSignatureOpclass { signature_bytes })
                .collect()
        });
        match CLASSES_BY_SIGNATURE_SIZE.get(bytes.saturating_sub(1)) {
            Some(class) => Some(class),
            None => TRIGRAM_GIN_KEY_CLASS.with_signature_len(bytes),
        }
    }

    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        TRIGRAM_GIN_KEY_CLASS
            .with_signature_len(self.signature_bytes)
            .expect("its keys are signatures")
            .compress(value, out)?;
        let text = value.as_str()?;
        let mut count = trigrams(text, CtypeRules::Ascii)?.len();
        // Keys are built without a session, so the count must be a lower bound in both ASCII and Unicode locales.
        if !text.is_ascii() {
            count = count.min(trigrams(text, CtypeRules::Unicode)?.len());
        }
        out.push(u8::try_from(count).unwrap_or(u8::MAX));
        Ok(())
    }

    fn encode_query(&self, value: &Datum, strategy: i16, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        TRIGRAM_GIN_KEY_CLASS.encode_query(value, strategy, env, out)?;
        let count = match strategy {
            WHOLE_TEXT_DISTANCE_STRATEGY => trigrams(value.as_str()?, CtypeRules::for_database(env))?.len(),
            _ => 0,
        };
        out.extend(count.to_ne_bytes());
        Ok(())
    }

    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], is_leaf: bool) -> bool {
        TRIGRAM_GIN_KEY_CLASS.consistent(
            self.split_signature_and_count(key).0,
            strategy,
            split_gin_keys_and_count(query).0,
            is_leaf,
        )
    }

    fn has_distance(&self) -> bool {
        true
    }

    /// Returns a lower bound on the distance from the query to any text under an index key. It assumes the best case:
    /// the text shares every trigram that the key's signature allows, and has as few other trigrams as the key's
    /// trigram count allows.
    fn min_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        let ((signature, count), (gin_keys, sought)) =
            (self.split_signature_and_count(key), split_gin_keys_and_count(query));
        let missing_share = TRIGRAM_GIN_KEY_CLASS.min_distance(signature, gin_keys);
        let (Some(count), 1..) = (count, sought) else { return missing_share };
        let shared = ((1.0 - missing_share) * sought as f64).round() as usize;
        // Round the same way as the operator does, so that a row can be returned before all rows with the same distance
        // have been found.
        (1.0 - super::jaccard_similarity(shared, sought + usize::from(count).saturating_sub(shared))).into()
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        let (own, (signature, count)) =
            (self.split_signature_and_count(key).1, self.split_signature_and_count(other));
        key.truncate(key.len() - usize::from(own.is_some()));
        TRIGRAM_GIN_KEY_CLASS.union_with(key, signature);
        key.extend(own.min(count));
    }

    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        TRIGRAM_GIN_KEY_CLASS
            .penalty(self.split_signature_and_count(key).0, self.split_signature_and_count(added).0)
    }

    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        TRIGRAM_GIN_KEY_CLASS
            .pick_split(&Vec::from_iter(keys.iter().map(|key| self.split_signature_and_count(key).0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index_key(class: &dyn GistClass, text: &str) -> Vec<u8> {
        let mut key = Vec::new();
        class.compress(&Datum::text(text), &mut key).unwrap();
        key
    }

    #[test]
    fn union_with_a_format_4_key_drops_the_trigram_count() {
        let (old, new) =
            (index_key(&TRIGRAM_GIN_KEY_CLASS, "ox"), index_key(&TRIGRAM_GIST_CLASS, "elephant"));
        for (mut union, other) in [(old.clone(), &new), (new.clone(), &old)] {
            TRIGRAM_GIST_CLASS.union_with(&mut union, other);
            assert_eq!(union, index_key(&TRIGRAM_GIN_KEY_CLASS, "ox elephant"));
        }
    }
}
