//! Indexes values as sets of terms (trigrams, keys, labels). Queries are conditions on which terms are present.
//!
//! GIN uses the terms as keys. A GiST key is a signature, with one bit set for each term, chosen by the term's CRC-32C.

use crate::{Datum, Env, GinClass, GinQuery, GistClass, InsertPenalty};
use parking_lot::Mutex;
use redoubt_error::PgResult;

const DEFAULT_SIGNATURE_BYTES: usize = 128;
/// The maximum length of a GiST bit signature: the most that fits into an index entry.
const MAX_SIGNATURE_BYTES: usize = 1984;
/// The maximum nesting depth of a GIN query. Deeper parts of a condition are only tested when the rows are rechecked.
const MAX_GIN_QUERY_DEPTH: usize = 64;

/// A searchable component of a value.
pub type GinKey = Vec<u8>;

/// An operator class that indexes a value as a set of terms, such as trigrams, keys or labels. Both GIN and GiST can
/// use it.
#[derive(Debug)]
pub struct GinKeyOperatorClass {
    /// Extracts the terms of a value.
    pub extract_value: fn(&Datum) -> PgResult<Vec<GinKey>>,
    /// Converts an operator's strategy number and right operand to a condition on terms. Every value that satisfies the
    /// operator meets that condition.
    pub extract_query: fn(&Datum, i16, &dyn Env) -> PgResult<GinKeyCondition>,
}

/// A condition on the terms (searchable parts, such as trigrams or words) that a value contains, in postfix order. It
/// is monotonic: adding terms to a value never makes it false.
pub struct GinKeyCondition(pub Vec<ConditionStep>);

/// One step of a [`GinKeyCondition`].
pub enum ConditionStep {
    /// The value has this term.
    HasGinKey(GinKey),
    /// Pops `operand_count` results, and is true if at least `min_true` of them are true.
    AtLeast {
        /// The number of operands that must be true.
        min_true: usize,
        /// The number of operands, which are popped from the evaluation stack.
        operand_count: usize,
    },
}

impl GinKeyCondition {
    /// Requires at least `needed` of the terms.
    pub fn at_least(min_true: usize, gin_keys: Vec<GinKey>) -> GinKeyCondition {
        let count = ConditionStep::AtLeast { min_true, operand_count: gin_keys.len() };
        GinKeyCondition(gin_keys.into_iter().map(ConditionStep::HasGinKey).chain([count]).collect())
    }

    /// Requires all of the terms.
    pub fn all(gin_keys: Vec<GinKey>) -> GinKeyCondition {
        GinKeyCondition::at_least(gin_keys.len(), gin_keys)
    }

    /// Requires at least one of the terms.
    pub fn any(gin_keys: Vec<GinKey>) -> GinKeyCondition {
        GinKeyCondition::at_least(1, gin_keys)
    }

    /// Requires at least one of several conditions.
    pub fn any_of(needs: Vec<GinKeyCondition>) -> GinKeyCondition {
        let count = ConditionStep::AtLeast { min_true: 1, operand_count: needs.len() };
        GinKeyCondition(needs.into_iter().flat_map(|need| need.0).chain([count]).collect())
    }

    /// Serializes the condition as two numbers per step. Each term is replaced by the number of the bit that represents
    /// it in a GiST signature.
    fn compile(&self, out: &mut Vec<u8>) {
        for step in &self.0 {
            let numbers = match step {
                ConditionStep::HasGinKey(gin_key) => [signature_bit(gin_key), GIN_KEY_STEP_MARKER],
                ConditionStep::AtLeast { min_true, operand_count } => [*min_true, *operand_count],
            };
            out.extend(numbers.into_iter().flat_map(usize::to_ne_bytes));
        }
    }
}

const GIN_KEY_STEP_MARKER: usize = usize::MAX;

/// Decodes the steps that [`GinKeyCondition::compile`] wrote.
fn decode_steps(compiled: &[u8]) -> impl Iterator<Item = [usize; 2]> {
    compiled.as_chunks().0.as_chunks().0.iter().map(|step| step.map(usize::from_ne_bytes))
}

fn may_have_bit(signature: &[u8], bit: usize) -> bool {
    signature.get(bit / 8 % signature.len().max(1)).is_none_or(|byte| byte & (1 << (bit % 8)) != 0)
}

fn evaluate_condition(compiled: &[u8], has: impl Fn(usize) -> bool) -> bool {
    let mut results = Vec::new();
    for step in decode_steps(compiled) {
        let result = match step {
            [gin_key, GIN_KEY_STEP_MARKER] => has(gin_key),
            [needed, of] => results.drain(results.len() - of..).filter(|met| *met).count() >= needed,
        };
        results.push(result);
    }
    results == [true]
}

impl GinClass for GinKeyOperatorClass {
    fn extract_keys(&self, value: &Datum, keys: &mut Vec<GinKey>) -> PgResult<()> {
        (self.extract_value)(value).map(|gin_keys| keys.extend(gin_keys))
    }

    fn extract_query(&self, value: &Datum, strategy: i16, env: &dyn Env) -> PgResult<GinQuery> {
        let mut stack = Vec::new();
        for step in (self.extract_query)(value, strategy, env)?.0 {
            let next = match step {
                ConditionStep::HasGinKey(gin_key) => (GinQuery::Key(gin_key), 0),
                ConditionStep::AtLeast { min_true, operand_count } => {
                    let (mut parts, depths): (Vec<_>, Vec<usize>) =
                        stack.drain(stack.len() - operand_count..).unzip();
                    parts.retain(|part| *part != GinQuery::All);
                    match (
                        min_true.saturating_sub(operand_count - parts.len()),
                        depths.into_iter().max().unwrap_or(0),
                    ) {
                        (0, _) | (_, MAX_GIN_QUERY_DEPTH) => (GinQuery::All, 0),
                        (needed, depth) => (GinQuery::AtLeast(needed, parts), depth + 1),
                    }
                }
            };
            stack.push(next);
        }
        Ok(stack.pop().map_or(GinQuery::All, |(query, _)| query))
    }
}

impl GinKeyOperatorClass {
    fn write_signature(&self, value: &Datum, bytes: usize, out: &mut Vec<u8>) -> PgResult<()> {
        let start = out.len();
        out.resize(start + bytes, 0);
        for bit in (self.extract_value)(value)?.iter().map(|gin_key| signature_bit(gin_key)) {
            out[start + bit / 8 % bytes] |= 1 << (bit % 8);
        }
        Ok(())
    }
}

/// A [`GinKeyOperatorClass`] with the signature length given by the option `siglen`.
#[derive(Debug)]
struct GinKeyClassWithSiglen(&'static GinKeyOperatorClass, usize);

impl GistClass for GinKeyClassWithSiglen {
    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        self.0.write_signature(value, self.1, out)
    }

    fn encode_query(&self, value: &Datum, strategy: i16, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        GistClass::encode_query(self.0, value, strategy, env, out)
    }

    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], is_leaf: bool) -> bool {
        self.0.consistent(key, strategy, query, is_leaf)
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        self.0.union_with(key, other);
    }

    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        self.0.penalty(key, added)
    }

    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        self.0.pick_split(keys)
    }

    fn has_distance(&self) -> bool {
        self.0.has_distance()
    }

    fn min_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        self.0.min_distance(key, query)
    }
}

impl GistClass for GinKeyOperatorClass {
    /// Returns the variant of this operator class whose bit signatures are `bytes` long. Each variant is created once
    /// and cached for the life of the process.
    fn with_signature_len(&'static self, bytes: usize) -> Option<&'static dyn GistClass> {
        static CACHED_CLASSES: Mutex<Vec<&GinKeyClassWithSiglen>> = Mutex::new(Vec::new());
        let (mut made, bytes) = (CACHED_CLASSES.lock(), bytes.clamp(1, MAX_SIGNATURE_BYTES));
        let known = made.iter().position(|made| std::ptr::eq(made.0, self) && made.1 == bytes);
        if known.is_none() {
            made.push(Box::leak(Box::new(GinKeyClassWithSiglen(self, bytes))));
        }
        Some(made[known.unwrap_or(made.len() - 1)])
    }

    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        self.write_signature(value, DEFAULT_SIGNATURE_BYTES, out)
    }

    fn encode_query(&self, value: &Datum, strategy: i16, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        (self.extract_query)(value, strategy, env).map(|need| need.compile(out))
    }

    fn consistent(&self, key: &[u8], _: i16, query: &[u8], _: bool) -> bool {
        evaluate_condition(query, |bit| may_have_bit(key, bit))
    }

    fn has_distance(&self) -> bool {
        true
    }

    /// Returns a lower bound on the distance: the fraction of the query's terms (such as trigrams) that are absent from
    /// every value that `key` covers. A small margin is subtracted for single-precision rounding.
    fn min_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        let (mut gin_key_count, mut missing) = (0, 0);
        for [bit, _] in decode_steps(query).filter(|[_, kind]| *kind == GIN_KEY_STEP_MARKER) {
            gin_key_count += 1;
            missing += u32::from(!may_have_bit(key, bit));
        }
        (f64::from(missing) / f64::from(gin_key_count.max(1)) - 4.0 * f64::from(f32::EPSILON)).max(0.0)
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        key.iter_mut().zip(other).for_each(|(a, b)| *a |= b);
    }

    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        (count_bits_only_in(added, key).into(), count_bits_only_in(key, added).into())
    }

    /// Picks two distant keys as seeds, and splits the keys into halves by which seed they are nearer to.
    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        let distance = |a, b| i64::from(count_bits_only_in(a, b) + count_bits_only_in(b, a));
        let farthest = |from| keys.iter().copied().max_by_key(|key| distance(from, *key)).unwrap_or(from);
        let one = farthest(keys[0]);
        let other = farthest(one);
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_by_cached_key(|at| distance(one, keys[*at]) - distance(other, keys[*at]));
        let mut second = vec![false; keys.len()];
        order[keys.len() / 2..].iter().for_each(|at| second[*at] = true);
        second
    }
}

fn signature_bit(gin_key: &[u8]) -> usize {
    crc32c::crc32c(gin_key) as usize
}

/// Returns the number of bits that are set in `a` but not in `b`.
fn count_bits_only_in(a: &[u8], b: &[u8]) -> u32 {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks(), b.as_chunks());
    let words =
        a.iter().zip(b).map(|(a, b)| (u128::from_ne_bytes(*a) & !u128::from_ne_bytes(*b)).count_ones());
    words.chain(a_rest.iter().zip(b_rest).map(|(a, b)| (a & !b).count_ones())).sum()
}
