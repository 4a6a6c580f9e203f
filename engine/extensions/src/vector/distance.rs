//! Distances between vectors. Operators and indexes use the same summation code, so their results are bit-for-bit
//! identical.

use super::half;
use super::value::data_exception;
use crate::calls::scalar;
use crate::definition::ExtensionDefinition;
use redoubt_error::PgResult;
use redoubt_functions::extension::FromDatum;

/// A vector in one of its representations.
pub(super) trait VectorComponents {
    /// Sums `term` over all dimensions of two vectors, in single precision as pgvector does. `term(0, 0)` must be 0.
    fn sum_terms(&self, other: &Self, term: impl Fn(f32, f32) -> f32) -> PgResult<f64>;

    fn l2_squared(&self, other: &Self) -> PgResult<f64> {
        self.sum_terms(other, |a, b| (a - b) * (a - b))
    }

    fn l2(&self, other: &Self) -> PgResult<f64> {
        self.l2_squared(other).map(f64::sqrt)
    }

    fn l1(&self, other: &Self) -> PgResult<f64> {
        self.sum_terms(other, |a, b| (a - b).abs())
    }

    fn inner_product(&self, other: &Self) -> PgResult<f64> {
        self.sum_terms(other, |a, b| a * b)
    }

    fn cosine_distance(&self, other: &Self) -> PgResult<f64> {
        Ok(1.0
            - (self.inner_product(other)? / (self.inner_product(self)? * other.inner_product(other)?).sqrt())
                .clamp(-1.0, 1.0))
    }
}

pub(super) fn define_objects<V: VectorComponents + for<'a> FromDatum<'a>>(
    x: &mut ExtensionDefinition,
    name: &str,
) {
    let over = format!("({name}, {name}) float8");
    x.function(&format!("l2_distance{over}"), scalar!(|a: V, b: V| a.l2(&b)))
        .operator_with_commutator("<->", "<->");
    x.function(&format!("{name}_l2_squared_distance{over}"), scalar!(|a: V, b: V| a.l2_squared(&b)));
    x.function(&format!("inner_product{over}"), scalar!(|a: V, b: V| a.inner_product(&b)));
    x.function(&format!("{name}_negative_inner_product{over}"), scalar!(|a: V, b: V| -a.inner_product(&b)?))
        .operator_with_commutator("<#>", "<#>");
    x.function(&format!("cosine_distance{over}"), scalar!(|a: V, b: V| a.cosine_distance(&b)))
        .operator_with_commutator("<=>", "<=>");
    x.function(&format!("l1_distance{over}"), scalar!(|a: V, b: V| a.l1(&b)))
        .operator_with_commutator("<+>", "<+>");
}

pub(super) fn check_same_dimensions(name: &str, a: usize, b: usize) -> PgResult<()> {
    if a == b { Ok(()) } else { Err(data_exception(format!("different {name} dimensions {a} and {b}"))) }
}

/// Sums `term` over two dense vectors, using separate lanes so that the compiler can vectorise the loop.
pub(super) fn dense_sum<T: Copy>(name: &str, a: &[T], b: &[T], term: impl Fn(T, T) -> f32) -> PgResult<f64> {
    const SIMD_LANES: usize = 16;
    check_same_dimensions(name, a.len(), b.len())?;
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<SIMD_LANES>(), b.as_chunks::<SIMD_LANES>());
    let add = |lanes: [f32; SIMD_LANES], (a, b): (&[T; SIMD_LANES], &[T; SIMD_LANES])| {
        std::array::from_fn(|at| lanes[at] + term(a[at], b[at]))
    };
    let lanes = a.iter().zip(b).fold([0.0; SIMD_LANES], add);
    Ok(lanes.into_iter().chain(a_rest.iter().zip(b_rest).map(|(a, b)| term(*a, *b))).sum::<f32>().into())
}

/// Distance computation for a `vector` in the form in which an index stores it.
impl VectorComponents for [[u8; 4]] {
    fn sum_terms(&self, other: &Self, term: impl Fn(f32, f32) -> f32) -> PgResult<f64> {
        dense_sum("vector", self, other, |a, b| term(f32::from_le_bytes(a), f32::from_le_bytes(b)))
    }
}

/// Distance computation for a `halfvec` in the form in which an index stores it.
impl VectorComponents for [[u8; 2]] {
    fn sum_terms(&self, other: &Self, term: impl Fn(f32, f32) -> f32) -> PgResult<f64> {
        let number = |bytes| half::to_f32(u16::from_le_bytes(bytes));
        dense_sum("halfvec", self, other, |a, b| term(number(a), number(b)))
    }
}

/// A bit string: its length in bits, and its bytes.
#[derive(Clone, Copy)]
pub(super) struct BitStringRef<'a>(pub u32, pub &'a [u8]);

impl<'a> FromDatum<'a> for BitStringRef<'a> {
    fn from_datum(datum: &'a redoubt_functions::Datum) -> PgResult<Self> {
        <&redoubt_functions::BitString>::from_datum(datum)
            .map(|bits| BitStringRef(bits.len_bits, &bits.bytes))
    }
}

impl BitStringRef<'_> {
    pub(super) fn hamming(self, other: Self) -> PgResult<f64> {
        self.count_combined_bits(other, |a, b| a ^ b)
    }

    pub(super) fn jaccard(self, other: Self) -> PgResult<f64> {
        Ok(1.0
            - self.count_combined_bits(other, |a, b| a & b)?
                / self.count_combined_bits(other, |a, b| a | b)?.max(1.0))
    }

    fn count_combined_bits(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> PgResult<f64> {
        if self.0 != other.0 {
            return Err(data_exception(format!("different bit lengths {} and {}", self.0, other.0)));
        }
        let ((a, a_rest), (b, b_rest)) = (self.1.as_chunks(), other.1.as_chunks());
        let words = a.iter().zip(b).map(|(a, b)| combine(u64::from_ne_bytes(*a), u64::from_ne_bytes(*b)));
        let rest = a_rest.iter().zip(b_rest).map(|(a, b)| combine((*a).into(), (*b).into()));
        Ok(words.chain(rest).map(u64::count_ones).sum::<u32>().into())
    }
}
