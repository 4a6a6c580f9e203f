//! Arithmetic and aggregates of `vector` and `halfvec`.

use super::distance::{VectorComponents, check_same_dimensions};
use super::value::{DenseVector, check_typmod_dimensions, data_exception};
use crate::calls::{build_array, non_null_elements, scalar};
use crate::definition::{Aggregate, ExtensionDefinition};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, BitString, Datum, types};

pub(super) fn define_objects<const HALF: bool>(x: &mut ExtensionDefinition) {
    let name = DenseVector::<HALF>::TYPE_NAME;
    let [add, accum, avg, length] = if HALF {
        ["halfvec_add", "halfvec_accum", "halfvec_avg", "l2_norm"]
    } else {
        ["vector_add", "vector_accum", "vector_avg", "vector_norm"]
    };
    let binary = |operation| format!("{name}_{operation}({name}, {name}) {name}");
    x.function(
        &binary("add"),
        scalar!(|a: DenseVector<HALF>, b: DenseVector<HALF>| a.combine_elementwise(&b, |a, b| a + b)),
    )
    .operator_with_commutator("+", "+");
    x.function(
        &binary("sub"),
        scalar!(|a: DenseVector<HALF>, b: DenseVector<HALF>| a.combine_elementwise(&b, |a, b| a - b)),
    )
    .define_operator("-");
    x.function(&binary("mul"), scalar!(|a: DenseVector<HALF>, b: DenseVector<HALF>| a.multiply(&b)))
        .operator_with_commutator("*", "*");
    x.function(
        &binary("concat"),
        scalar!(|a: DenseVector<HALF>, b: DenseVector<HALF>| DenseVector::<HALF>([a.0, b.0].concat())),
    )
    .define_operator("||");
    x.function(
        &format!("{name}_spherical_distance({name}, {name}) float8"),
        scalar!(|a: DenseVector<HALF>, b: DenseVector<HALF>| a.inner_product(&b)?.clamp(-1.0, 1.0).acos()
            / std::f64::consts::PI),
    );
    x.function(&format!("vector_dims({name}) int4"), scalar!(|v: DenseVector<HALF>| v.0.len() as i32));
    x.function(&format!("{length}({name}) float8"), scalar!(|v: DenseVector<HALF>| v.norm()));
    x.function(&format!("l2_normalize({name}) {name}"), scalar!(|v: DenseVector<HALF>| v.normalized()));
    x.function(&format!("binary_quantize({name}) bit"), scalar!(|v: DenseVector<HALF>| quantize(&v.0)));
    x.function(
        &format!("subvector({name}, int4, int4) {name}"),
        scalar!(|v: DenseVector<HALF>, start: i32, count: i32| v.subvector(start.into(), count.into())),
    );
    x.function(
        &format!("{accum}(float8[], {name}) float8[]"),
        scalar!(|state: &ArrayValue, v: DenseVector<HALF>| add_to_vector_sums(state, 1.0, &v.0)),
    );
    x.function(
        &format!("{name}_combine(float8[], float8[]) float8[]"),
        scalar!(|a: &ArrayValue, b: &ArrayValue| combine_avg_states(a, b)),
    );
    x.function(
        &format!("{avg}(float8[]) {name}"),
        scalar!(|state: &ArrayValue| average(state)?.map(DenseVector::<HALF>)),
    );
    x.aggregate(
        &format!("avg({name}) {name}"),
        Aggregate { transition_function: accum, final_function: Some(avg), initial_state: Some("{0}") },
    );
    x.aggregate(
        &format!("sum({name}) {name}"),
        Aggregate { transition_function: add, final_function: None, initial_state: None },
    );
}

fn out_of_range_error(how: &str) -> PgError {
    PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, format!("value out of range: {how}"))
}

impl<const HALF: bool> DenseVector<HALF> {
    fn combine_elementwise(&self, other: &Self, operation: impl Fn(f32, f32) -> f32) -> PgResult<Self> {
        check_same_dimensions(Self::TYPE_NAME, self.0.len(), other.0.len())?;
        let result: Vec<f32> = self.0.iter().zip(&other.0).map(|(a, b)| operation(*a, *b)).collect();
        if result.iter().all(|number| number.abs() < Self::OVERFLOW_THRESHOLD) {
            Ok(DenseVector(result))
        } else {
            Err(out_of_range_error("overflow"))
        }
    }

    fn multiply(&self, other: &Self) -> PgResult<Self> {
        let result = self.combine_elementwise(other, |a, b| a * b)?;
        let vanishes = self
            .0
            .iter()
            .zip(&other.0)
            .any(|(a, b)| Self::component_bits((a * b).abs()) == 0 && *a != 0.0 && *b != 0.0);
        if vanishes { Err(out_of_range_error("underflow")) } else { Ok(result) }
    }

    fn norm(&self) -> f64 {
        self.0.iter().map(|number| f64::from(*number).powi(2)).sum::<f64>().sqrt()
    }

    fn normalized(&self) -> Self {
        let norm = self.norm();
        let scaled = |number: &f32| if norm > 0.0 { (f64::from(*number) / norm) as f32 } else { 0.0 };
        DenseVector(self.0.iter().map(scaled).collect())
    }

    fn subvector(&self, start: i64, count: i64) -> Self {
        let inside = (1..).zip(&self.0).filter(|(at, _)| (start..start + count).contains(at));
        DenseVector(inside.map(|(_, number)| *number).collect())
    }
}

pub(super) fn quantize(numbers: &[f32]) -> BitString {
    let byte = |numbers: &[f32]| {
        numbers.iter().enumerate().map(|(at, number)| u8::from(*number > 0.0) << (7 - at)).sum::<u8>()
    };
    BitString { len_bits: numbers.len() as u32, bytes: numbers.chunks(8).map(byte).collect() }
}

/// Splits the transition state of `avg` into its parts: the number of vectors, and their component-wise sum.
fn count_and_sums(state: &ArrayValue) -> PgResult<(f64, Vec<f64>)> {
    let (count, sums) =
        non_null_elements(state)?.split_first().ok_or_else(|| data_exception("expected state array"))?;
    Ok((count.as_float8()?, sums.iter().map(Datum::as_float8).collect::<PgResult<_>>()?))
}

/// Adds `numbers`, which is the sum of `more` vectors, to the transition state.
fn add_to_vector_sums<T: Copy + Into<f64>>(
    state: &ArrayValue,
    more: f64,
    numbers: &[T],
) -> PgResult<ArrayValue> {
    let (count, mut sums) = count_and_sums(state)?;
    if sums.is_empty() {
        sums.resize(numbers.len(), -0.0);
    }
    check_typmod_dimensions(sums.len() as i32, numbers.len())?;
    let sums = sums.iter().zip(numbers).map(|(sum, number)| sum + T::into(*number));
    build_array(types::FLOAT8, [count + more].into_iter().chain(sums))
}

fn combine_avg_states(a: &ArrayValue, b: &ArrayValue) -> PgResult<ArrayValue> {
    let (count, sums) = count_and_sums(b)?;
    if count == 0.0 { Ok(a.clone()) } else { add_to_vector_sums(a, count, &sums) }
}

fn average(state: &ArrayValue) -> PgResult<Option<Vec<f32>>> {
    let (count, sums) = count_and_sums(state)?;
    Ok((count != 0.0).then(|| sums.iter().map(|sum| (sum / count) as f32).collect()))
}
