//! `vector`: vectors of single-precision numbers and distances between them, with pgvector's interface.

mod value;

use crate::Extension;
use crate::calls::{array, call, invalid_parameter, scalar, without_nulls};
use crate::definition::{Aggregate, COMPARISONS, Definition};
use redoubt_catalog::{HNSW, IVFFLAT};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{Code, ExtensionType, FromDatum, TypeIo, VectorClass};
use redoubt_functions::{ArrayValue, BitString, CallContext, Datum, Env, io, types};
use value::{MAX_DIMENSIONS, Vector, check_expected, invalid};

pub(crate) const EXTENSION: Extension = Extension {
    name: "vector",
    version: "0.8.1",
    comment: "vectors and distances between them",
    trusted: false,
    define,
};

static VECTOR: ExtensionType =
    ExtensionType { name: "vector", io: value::IO, subscript: None, to_json: None };

/// Types that have no values yet. They are declared so that using them answers `0A000`.
static NOT_BUILT: [ExtensionType; 2] = [not_built("halfvec"), not_built("sparsevec")];

fn refuse<T>() -> PgResult<T> {
    Err(PgError::unsupported("type halfvec or sparsevec"))
}

const fn not_built(name: &'static str) -> ExtensionType {
    let io = TypeIo {
        input: |_, _, _| refuse(),
        output: |_, _, _| refuse(),
        recv: |_, _, _| refuse(),
        send: |_, _, _| refuse(),
    };
    ExtensionType { name, io, subscript: None, to_json: None }
}

fn define(x: &mut Definition) {
    x.base_type(&VECTOR);
    x.function(
        "vector_typmod_in(cstring[]) int4",
        scalar!(ctx, |words: &ArrayValue| modifier(words, ctx.env)),
    );
    x.equality("vector");
    x.btree_class("vector_ops", "vector", "vector", COMPARISONS);
    x.function(
        "vector(vector, int4, bool) vector",
        scalar!(|v: &Datum, typmod: i32| check_expected(typmod, Vector::from_datum(v)?.0.len())
            .map(|()| v.clone())),
    )
    .implicit_cast();
    x.function(
        "vector_to_float4(vector, int4, bool) float4[]",
        scalar!(|v: Vector| array(types::FLOAT4, v.0)),
    )
    .implicit_cast();
    for element in ["int4", "float4", "float8", "numeric"] {
        x.function(
            &format!("array_to_vector({element}[], int4, bool) vector"),
            scalar!(ctx, |list: &ArrayValue, typmod: i32| of_array(ctx, list, typmod)),
        )
        .assignment_cast();
    }
    define_distances(x);
    define_arithmetic(x);
    for code in &NOT_BUILT {
        x.base_type(code);
        x.function(&format!("{}_typmod_in(cstring[]) int4", code.name), |_, _| refuse());
    }
    define_indexes(x);
}

fn define_indexes(x: &mut Definition) {
    const L2: VectorClass = VectorClass {
        numbers: |value| Ok(Vector::from_datum(value)?.0),
        distance: |a, b| Ok(squared_distance(a, b)?.sqrt()),
        by_direction: false,
    };
    static CLASSES: [(&str, &str, VectorClass); 4] = [
        ("l2", "<->", L2),
        ("ip", "<#>", VectorClass { distance: |a, b| Ok(-product(a, b)?), by_direction: true, ..L2 }),
        ("cosine", "<=>", VectorClass { distance: cosine_distance, by_direction: true, ..L2 }),
        ("l1", "<+>", VectorClass { distance: l1_distance, ..L2 }),
    ];
    for (method, oid, classes) in [("hnsw", HNSW, &CLASSES[..]), ("ivfflat", IVFFLAT, &CLASSES[..3])] {
        x.not_built(&format!("{method}handler(internal) index_am_handler"));
        x.access_methods.push((method, oid));
        for (name, operator, code) in classes {
            let support = format!("{method}_{name}_support");
            x.declare(&format!("{support}(internal) internal"), Some(Code::Vector(code)));
            let class = x.class(&format!("vector_{name}_ops"), oid, "vector", vec![(1, support)]);
            class.numbered(&[operator]).is_default = (oid, *name) == (IVFFLAT, "l2");
        }
    }
}

fn define_distances(x: &mut Definition) {
    let signature = |name| format!("{name}(vector, vector) float8");
    x.function(&signature("l2_distance"), scalar!(|a: Vector, b: Vector| squared_distance(&a, &b)?.sqrt()))
        .commuting("<->", "<->");
    x.function(
        &signature("vector_l2_squared_distance"),
        scalar!(|a: Vector, b: Vector| squared_distance(&a, &b)),
    );
    x.function(&signature("inner_product"), scalar!(|a: Vector, b: Vector| product(&a, &b)));
    x.function(
        &signature("vector_negative_inner_product"),
        scalar!(|a: Vector, b: Vector| -product(&a, &b)?),
    )
    .commuting("<#>", "<#>");
    x.function(&signature("cosine_distance"), scalar!(|a: Vector, b: Vector| cosine_distance(&a, &b)))
        .commuting("<=>", "<=>");
    x.function(&signature("l1_distance"), scalar!(|a: Vector, b: Vector| l1_distance(&a, &b)))
        .commuting("<+>", "<+>");
    x.function(
        "hamming_distance(bit, bit) float8",
        scalar!(|a: &BitString, b: &BitString| count_bits(a, b, |a, b| a ^ b)),
    )
    .commuting("<~>", "<~>");
    x.function(
        "jaccard_distance(bit, bit) float8",
        scalar!(|a: &BitString, b: &BitString| jaccard_distance(a, b)),
    )
    .commuting("<%>", "<%>");
}

fn define_arithmetic(x: &mut Definition) {
    let signature = |name| format!("vector_{name}(vector, vector) vector");
    x.function(&signature("add"), scalar!(|a: Vector, b: Vector| pairwise(&a, &b, |a, b| a + b)))
        .commuting("+", "+");
    x.function(&signature("sub"), scalar!(|a: Vector, b: Vector| pairwise(&a, &b, |a, b| a - b)))
        .operator("-");
    x.function(&signature("mul"), scalar!(|a: Vector, b: Vector| multiply(&a, &b))).commuting("*", "*");
    x.function(&signature("concat"), scalar!(|a: Vector, b: Vector| Vector([a.0, b.0].concat())))
        .operator("||");
    x.function("vector_dims(vector) int4", scalar!(|v: Vector| v.0.len() as i32));
    x.function("vector_norm(vector) float8", scalar!(|v: Vector| norm(&v)));
    x.function("l2_normalize(vector) vector", scalar!(|v: Vector| normalize(&v)));
    x.function("binary_quantize(vector) bit", scalar!(|v: Vector| quantize(&v)));
    x.function(
        "subvector(vector, int4, int4) vector",
        scalar!(|v: Vector, start: i32, count: i32| subvector(&v, start.into(), count.into())),
    );
    x.function(
        "vector_accum(float8[], vector) float8[]",
        scalar!(|state: &ArrayValue, v: Vector| accumulate(state, &v)),
    );
    x.function("vector_avg(float8[]) vector", scalar!(|state: &ArrayValue| average(state)));
    x.aggregate(
        "avg(vector) vector",
        Aggregate { transition: "vector_accum", last: Some("vector_avg"), initial: Some("{0}") },
    );
    x.aggregate("sum(vector) vector", Aggregate { transition: "vector_add", last: None, initial: None });
}

fn modifier(words: &ArrayValue, env: &dyn Env) -> PgResult<i32> {
    let [Datum::Text(word)] = &words.elems[..] else {
        return Err(invalid_parameter("invalid type modifier"));
    };
    match io::input(types::INT4, -1, word, env)?.as_int4()? {
        ..1 => Err(invalid_parameter("dimensions for type vector must be at least 1")),
        count if count as usize <= MAX_DIMENSIONS => Ok(count),
        _ => Err(invalid_parameter(format!("dimensions for type vector cannot exceed {MAX_DIMENSIONS}"))),
    }
}

fn of_array(ctx: &CallContext<'_>, list: &ArrayValue, typmod: i32) -> PgResult<Datum> {
    if list.ndim() > 1 {
        return Err(invalid("array must be 1-D"));
    }
    let number = |elem: &Datum| match *elem {
        Datum::Int4(number) => Ok(number as f32),
        Datum::Float4(number) => Ok(number),
        Datum::Float8(number) => Ok(number as f32),
        _ => call(ctx, "numeric_float4", std::slice::from_ref(elem))?.as_float4(),
    };
    Vector(without_nulls(list)?.iter().map(number).collect::<PgResult<_>>()?).with_modifier(typmod)
}

fn check_alike(a: &[f32], b: &[f32]) -> PgResult<()> {
    let (a, b) = (a.len(), b.len());
    if a == b { Ok(()) } else { Err(invalid(format!("different vector dimensions {a} and {b}"))) }
}

/// Adds up in single precision, as pgvector does, and in lanes that the compiler can vectorise.
fn sum(a: &[f32], b: &[f32], term: impl Fn(f32, f32) -> f32) -> PgResult<f64> {
    const LANES: usize = 16;
    check_alike(a, b)?;
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<LANES>(), b.as_chunks::<LANES>());
    let add = |lanes: [f32; LANES], (a, b): (&[f32; LANES], &[f32; LANES])| {
        std::array::from_fn(|at| lanes[at] + term(a[at], b[at]))
    };
    let lanes = a.iter().zip(b).fold([0.0; LANES], add);
    Ok(lanes.into_iter().chain(a_rest.iter().zip(b_rest).map(|(a, b)| term(*a, *b))).sum::<f32>().into())
}

fn squared_distance(a: &[f32], b: &[f32]) -> PgResult<f64> {
    sum(a, b, |a, b| (a - b) * (a - b))
}

fn l1_distance(a: &[f32], b: &[f32]) -> PgResult<f64> {
    sum(a, b, |a, b| (a - b).abs())
}

fn product(a: &[f32], b: &[f32]) -> PgResult<f64> {
    sum(a, b, |a, b| a * b)
}

fn cosine_distance(a: &[f32], b: &[f32]) -> PgResult<f64> {
    Ok(1.0 - (product(a, b)? / (product(a, a)? * product(b, b)?).sqrt()).clamp(-1.0, 1.0))
}

fn count_bits(a: &BitString, b: &BitString, combine: impl Fn(u8, u8) -> u8) -> PgResult<f64> {
    if a.len_bits != b.len_bits {
        return Err(invalid(format!("different bit lengths {} and {}", a.len_bits, b.len_bits)));
    }
    Ok(a.bytes.iter().zip(&b.bytes).map(|(a, b)| combine(*a, *b).count_ones()).sum::<u32>().into())
}

fn jaccard_distance(a: &BitString, b: &BitString) -> PgResult<f64> {
    Ok(1.0 - count_bits(a, b, |a, b| a & b)? / count_bits(a, b, |a, b| a | b)?.max(1.0))
}

fn out_of_range(how: &str) -> PgError {
    PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, format!("value out of range: {how}"))
}

fn pairwise(a: &Vector, b: &Vector, operation: impl Fn(f32, f32) -> f32) -> PgResult<Vector> {
    check_alike(a, b)?;
    let result: Vec<f32> = a.0.iter().zip(&b.0).map(|(a, b)| operation(*a, *b)).collect();
    if result.iter().all(|number| number.is_finite()) {
        Ok(Vector(result))
    } else {
        Err(out_of_range("overflow"))
    }
}

fn multiply(a: &Vector, b: &Vector) -> PgResult<Vector> {
    let result = pairwise(a, b, |a, b| a * b)?;
    let vanishes = a.0.iter().zip(&b.0).any(|(a, b)| a * b == 0.0 && *a != 0.0 && *b != 0.0);
    if vanishes { Err(out_of_range("underflow")) } else { Ok(result) }
}

fn norm(vector: &Vector) -> f64 {
    vector.0.iter().map(|number| f64::from(*number).powi(2)).sum::<f64>().sqrt()
}

fn normalize(vector: &Vector) -> Vector {
    let norm = norm(vector);
    Vector(
        vector
            .0
            .iter()
            .map(|number| if norm > 0.0 { (f64::from(*number) / norm) as f32 } else { 0.0 })
            .collect(),
    )
}

fn quantize(vector: &Vector) -> BitString {
    let byte = |numbers: &[f32]| {
        numbers.iter().enumerate().map(|(at, number)| u8::from(*number > 0.0) << (7 - at)).sum::<u8>()
    };
    BitString { len_bits: vector.0.len() as u32, bytes: vector.0.chunks(8).map(byte).collect() }
}

fn subvector(vector: &Vector, start: i64, count: i64) -> Vector {
    let inside = (1..).zip(&vector.0).filter(|(at, _)| (start..start + count).contains(at));
    Vector(inside.map(|(_, number)| *number).collect())
}

/// The state of `avg` is the number of vectors, then their sum.
fn count_and_sums(state: &ArrayValue) -> PgResult<(f64, Vec<f64>)> {
    let (count, sums) = without_nulls(state)?.split_first().ok_or_else(|| invalid("expected state array"))?;
    Ok((count.as_float8()?, sums.iter().map(Datum::as_float8).collect::<PgResult<_>>()?))
}

fn accumulate(state: &ArrayValue, vector: &Vector) -> PgResult<ArrayValue> {
    let (count, mut sums) = count_and_sums(state)?;
    if sums.is_empty() {
        sums.resize(vector.0.len(), -0.0);
    }
    check_expected(sums.len() as i32, vector.0.len())?;
    let sums = sums.iter().zip(&vector.0).map(|(sum, number)| sum + f64::from(*number));
    array(types::FLOAT8, [count + 1.0].into_iter().chain(sums))
}

fn average(state: &ArrayValue) -> PgResult<Option<Vector>> {
    let (count, sums) = count_and_sums(state)?;
    Ok((count != 0.0).then(|| Vector(sums.iter().map(|sum| (sum / count) as f32).collect())))
}
