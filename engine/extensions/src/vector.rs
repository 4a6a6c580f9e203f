//! The `vector` extension, with pgvector's interface: dense, half-precision, sparse and binary vectors, and distances
//! between them.

mod dense;
mod distance;
mod half;
mod operator_classes;
mod sparse;
mod value;

use crate::Extension;
use crate::calls::{build_array, call_built_in, invalid_parameter_error, non_null_elements, scalar};
use crate::definition::{COMPARISON_OPERATORS, ExtensionDefinition};
use distance::BitStringRef;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{ExtensionSymbol, ExtensionType, FromDatum};
use redoubt_functions::{ArrayValue, CallContext, Datum, Env, ScalarFn, io, types};
use sparse::SparseVector;
use value::{DenseVector, DimensionLimit, HalfVector, Vector, check_typmod_dimensions, data_exception};

pub(crate) const EXTENSION: Extension = Extension {
    name: "vector",
    version: "0.8.1",
    comment: "vectors and distances between them",
    trusted: false,
    define_objects,
};

static VECTOR: ExtensionType =
    ExtensionType { name: "vector", io: Vector::IO_FUNCTIONS, subscript_handler: None, to_json: None };
static HALFVEC: ExtensionType =
    ExtensionType { name: "halfvec", io: HalfVector::IO_FUNCTIONS, subscript_handler: None, to_json: None };
static SPARSEVEC: ExtensionType =
    ExtensionType { name: "sparsevec", io: sparse::IO_FUNCTIONS, subscript_handler: None, to_json: None };

/// Returns an implementation that only raises an error, if `symbol` is one of the old typmod input symbols of `halfvec`
/// and `sparsevec`. Earlier releases declared these types without the casts that enforce a column's dimensions.
pub(crate) fn stub_for_outdated_symbol(symbol: &str) -> Option<ExtensionSymbol> {
    let refuse: ScalarFn = |_, _| {
        Err(PgError::unsupported("type halfvec or sparsevec in this installation of extension \"vector\"")
            .hint("Run ALTER EXTENSION vector UPDATE."))
    };
    matches!(symbol, "vector:halfvec_typmod_in(cstring[])" | "vector:sparsevec_typmod_in(cstring[])")
        .then_some(ExtensionSymbol::Scalar(refuse))
}

fn define_objects(x: &mut ExtensionDefinition) {
    x.may_have_missing_objects = true;
    define_dense::<false>(x, &VECTOR);
    define_dense::<true>(x, &HALFVEC);
    x.function(
        "vector_to_halfvec(vector, int4, bool) halfvec",
        scalar!(|v: Vector, typmod: i32| DenseVector::<true>(v.0).into_datum_for_typmod(typmod)),
    )
    .implicit_cast();
    x.function(
        "halfvec_to_vector(halfvec, int4, bool) vector",
        scalar!(|v: HalfVector, typmod: i32| DenseVector::<false>(v.0).into_datum_for_typmod(typmod)),
    )
    .assignment_cast();
    define_sparse(x);
    x.function(
        "hamming_distance(bit, bit) float8",
        scalar!(|a: BitStringRef<'_>, b: BitStringRef<'_>| a.hamming(b)),
    )
    .operator_with_commutator("<~>", "<~>");
    x.function(
        "jaccard_distance(bit, bit) float8",
        scalar!(|a: BitStringRef<'_>, b: BitStringRef<'_>| a.jaccard(b)),
    )
    .operator_with_commutator("<%>", "<%>");
    operator_classes::define_objects(x);
}

/// Declares a vector type with its sort order, its type modifier, the cast that enforces the modifier, and the casts
/// from arrays.
fn define_type(
    x: &mut ExtensionDefinition,
    code: &'static ExtensionType,
    modifier: ScalarFn,
    enforce: ScalarFn,
    of_array: ScalarFn,
) {
    let name = code.name;
    x.base_type(code).storage = 'e';
    x.function(&format!("{name}_typmod_in(cstring[]) int4"), modifier).symbol_suffix =
        if name == "vector" { "" } else { "/2" };
    x.define_equality_operators(name);
    x.define_btree_opclass(&format!("{name}_ops"), name, name, COMPARISON_OPERATORS);
    x.function(&format!("{name}({name}, int4, bool) {name}"), enforce).implicit_cast();
    for element in ["int4", "float4", "float8", "numeric"] {
        x.function(&format!("array_to_{name}({element}[], int4, bool) {name}"), of_array).assignment_cast();
    }
}

fn define_dense<const HALF: bool>(x: &mut ExtensionDefinition, code: &'static ExtensionType) {
    let name = code.name;
    define_type(
        x,
        code,
        scalar!(ctx, |words: &ArrayValue| parse_type_modifier(
            DenseVector::<HALF>::DIMENSION_LIMIT,
            words,
            ctx.env
        )),
        scalar!(|v: &Datum, typmod: i32| check_typmod_dimensions(
            typmod,
            DenseVector::<HALF>::from_datum(v)?.0.len()
        )
        .map(|()| v.clone())),
        scalar!(ctx, |list: &ArrayValue, typmod: i32| DenseVector::<HALF>(array_to_floats(ctx, list)?)
            .into_datum_for_typmod(typmod)),
    );
    let to_array = x.function(
        &format!("{name}_to_float4({name}, int4, bool) float4[]"),
        scalar!(|v: DenseVector<HALF>| build_array(types::FLOAT4, v.0)),
    );
    if HALF {
        to_array.assignment_cast();
    } else {
        to_array.implicit_cast();
    }
    x.function(
        &format!("{name}_to_sparsevec({name}, int4, bool) sparsevec"),
        scalar!(
            |v: DenseVector<HALF>, typmod: i32| SparseVector::from_dense(v.0)?.into_datum_for_typmod(typmod)
        ),
    )
    .implicit_cast();
    x.function(
        &format!("sparsevec_to_{name}(sparsevec, int4, bool) {name}"),
        scalar!(|v: SparseVector, typmod: i32| v.to_dense::<HALF>()?.into_datum_for_typmod(typmod)),
    )
    .assignment_cast();
    distance::define_objects::<DenseVector<HALF>>(x, name);
    dense::define_objects::<HALF>(x);
}

fn define_sparse(x: &mut ExtensionDefinition) {
    define_type(
        x,
        &SPARSEVEC,
        scalar!(ctx, |words: &ArrayValue| parse_type_modifier(sparse::DIMENSION_LIMIT, words, ctx.env)),
        scalar!(|v: SparseVector, typmod: i32| v.into_datum_for_typmod(typmod)),
        scalar!(ctx, |list: &ArrayValue, typmod: i32| SparseVector::from_dense(array_to_floats(ctx, list)?)?
            .into_datum_for_typmod(typmod)),
    );
    distance::define_objects::<SparseVector>(x, "sparsevec");
    x.function("l2_norm(sparsevec) float8", scalar!(|v: SparseVector| v.norm()));
    x.function("l2_normalize(sparsevec) sparsevec", scalar!(|v: SparseVector| v.normalized()));
}

fn parse_type_modifier(
    DimensionLimit { name, max_dimensions }: DimensionLimit,
    words: &ArrayValue,
    env: &dyn Env,
) -> PgResult<i32> {
    let [Datum::Text(word)] = &words.elems[..] else {
        return Err(invalid_parameter_error("invalid type modifier"));
    };
    match io::input(types::INT4, -1, word, env)?.as_int4()? {
        ..1 => Err(invalid_parameter_error(format!("dimensions for type {name} must be at least 1"))),
        count if count as usize <= max_dimensions => Ok(count),
        _ => {
            Err(invalid_parameter_error(format!("dimensions for type {name} cannot exceed {max_dimensions}")))
        }
    }
}

fn array_to_floats(ctx: &CallContext<'_>, list: &ArrayValue) -> PgResult<Vec<f32>> {
    if list.ndim() > 1 {
        return Err(data_exception("array must be 1-D"));
    }
    let number = |elem: &Datum| match *elem {
        Datum::Int4(number) => Ok(number as f32),
        Datum::Float4(number) => Ok(number),
        Datum::Float8(number) => Ok(number as f32),
        _ => call_built_in(ctx, "numeric_float4", std::slice::from_ref(elem))?.as_float4(),
    };
    non_null_elements(list)?.iter().map(number).collect()
}
