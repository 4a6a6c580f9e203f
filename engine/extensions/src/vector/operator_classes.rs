//! The operator classes of HNSW and IVFFlat, and the format in which those indexes store values.
//!
//! A `vector` or `halfvec` is stored as its components in little-endian order. A `sparsevec` is stored as its sort key.
//! A bit string is stored as its length in four little-endian bytes, followed by its bits.

use super::distance::{BitStringRef, VectorComponents};
use super::value::{HalfVector, Vector};
use super::{half, sparse};
use crate::definition::ExtensionDefinition;
use redoubt_catalog::{HNSW, IVFFLAT};
use redoubt_functions::extension::{
    CoordinateCodec, ExtensionSymbol, FromDatum, VectorFormat, VectorOperatorClass,
};

/// An operator class: the middle part of its name (such as `l2`), its operator, and its implementation.
type NamedOperatorClass = (&'static str, &'static str, VectorOperatorClass);

static VECTOR_FORMAT: VectorFormat = VectorFormat {
    encode: |value| Ok(encode_f32s(&Vector::from_datum(value)?.0)),
    max_dimensions: 2000,
    check_size: |_| Ok(()),
    coordinates: Some(CoordinateCodec {
        decode: |bytes| bytes.as_chunks().0.iter().copied().map(f32::from_le_bytes).collect(),
        encode: encode_f32s,
    }),
};

static HALFVEC_FORMAT: VectorFormat = VectorFormat {
    encode: |value| Ok(encode_f16s(&HalfVector::from_datum(value)?.0)),
    max_dimensions: 4000,
    check_size: |_| Ok(()),
    coordinates: Some(CoordinateCodec {
        decode: |bytes| {
            bytes.as_chunks().0.iter().copied().map(u16::from_le_bytes).map(half::to_f32).collect()
        },
        encode: encode_f16s,
    }),
};

static SPARSEVEC_FORMAT: VectorFormat = VectorFormat {
    encode: |value| Ok(value.as_extension()?.0.to_vec()),
    max_dimensions: sparse::DIMENSION_LIMIT.max_dimensions as i32,
    check_size: sparse::check_indexable,
    coordinates: None,
};

/// The vector index format of bit strings. When an index treats a bit string as a vector, its bits become -1 and 1, so
/// that the sign of a component's mean over several vectors gives the majority bit.
static BIT_FORMAT: VectorFormat = VectorFormat {
    encode: |value| BitStringRef::from_datum(value).map(encode_bits),
    max_dimensions: 64000,
    check_size: |_| Ok(()),
    coordinates: Some(CoordinateCodec {
        decode: |bytes| {
            let BitStringRef(length, bytes) = decode_bits(bytes);
            let all = bytes.iter().flat_map(|byte| (0..8).map(move |at| byte & (0x80_u8 >> at) != 0));
            all.take(length as usize).map(|is_set| if is_set { 1.0 } else { -1.0 }).collect()
        },
        encode: |point| encode_bits(BitStringRef(point.len() as u32, &super::dense::quantize(point).bytes)),
    }),
};

static VECTOR_CLASSES: [NamedOperatorClass; 4] = distance_operator_classes::<4>(&VECTOR_FORMAT);
static HALFVEC_CLASSES: [NamedOperatorClass; 4] = distance_operator_classes::<2>(&HALFVEC_FORMAT);
static SPARSEVEC_CLASSES: [NamedOperatorClass; 4] = distance_operator_classes::<8>(&SPARSEVEC_FORMAT);
static BIT_CLASSES: [NamedOperatorClass; 2] = [
    (
        "hamming",
        "<~>",
        VectorOperatorClass {
            format: &BIT_FORMAT,
            distance: |a, b| decode_bits(a).hamming(decode_bits(b)),
            clusters_by_direction: false,
        },
    ),
    (
        "jaccard",
        "<%>",
        VectorOperatorClass {
            format: &BIT_FORMAT,
            distance: |a, b| decode_bits(a).jaccard(decode_bits(b)),
            clusters_by_direction: false,
        },
    ),
];

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    // Each type, its HNSW operator classes, and how many of them (counting from the first) IVFFlat also supports.
    let types: [(&str, &'static [NamedOperatorClass], usize); 4] = [
        ("vector", &VECTOR_CLASSES, 3),
        ("halfvec", &HALFVEC_CLASSES, 3),
        ("sparsevec", &SPARSEVEC_CLASSES, 0),
        ("bit", &BIT_CLASSES, 1),
    ];
    for (method, oid, handler) in [("hnsw", HNSW, "hnswhandler"), ("ivfflat", IVFFLAT, "ivfflathandler")] {
        x.unsupported_function(&format!("{handler}(internal) index_am_handler"));
        x.access_methods.push((method, oid, handler));
        for (type_name, classes, shared) in types {
            for (name, operator, code) in if oid == HNSW { classes } else { &classes[..shared] } {
                let support = match type_name {
                    "vector" => format!("{method}_{name}_support"),
                    _ => format!("{method}_{type_name}_{name}_support"),
                };
                x.declare_function(
                    &format!("{support}(internal) internal"),
                    Some(ExtensionSymbol::Vector(code)),
                );
                let class =
                    x.operator_class(&format!("{type_name}_{name}_ops"), oid, type_name, vec![(1, support)]);
                class.with_strategy_operators(&[operator]).is_default =
                    (oid, type_name, *name) == (IVFFLAT, "vector", "l2");
            }
        }
    }
}

/// Builds the four operator classes, one per distance metric, for a vector format that stores `N` bytes per component.
const fn distance_operator_classes<const N: usize>(format: &'static VectorFormat) -> [NamedOperatorClass; 4]
where
    [[u8; N]]: VectorComponents,
{
    let l2 = VectorOperatorClass {
        format,
        distance: |a, b| split_components::<N>(a).l2(split_components(b)),
        clusters_by_direction: false,
    };
    let cosine = VectorOperatorClass {
        format,
        distance: |a, b| split_components::<N>(a).cosine_distance(split_components(b)),
        clusters_by_direction: true,
    };
    let product = VectorOperatorClass {
        distance: |a, b| Ok(-split_components::<N>(a).inner_product(split_components(b))?),
        ..cosine
    };
    let l1 = VectorOperatorClass { distance: |a, b| split_components::<N>(a).l1(split_components(b)), ..l2 };
    [("l2", "<->", l2), ("ip", "<#>", product), ("cosine", "<=>", cosine), ("l1", "<+>", l1)]
}

fn split_components<const N: usize>(bytes: &[u8]) -> &[[u8; N]] {
    bytes.as_chunks().0
}

fn encode_f32s(numbers: &[f32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn encode_f16s(numbers: &[f32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| half::from_f32(*number).to_le_bytes()).collect()
}

fn encode_bits(BitStringRef(length, bytes): BitStringRef<'_>) -> Vec<u8> {
    [&length.to_le_bytes(), bytes].concat()
}

fn decode_bits(bytes: &[u8]) -> BitStringRef<'_> {
    bytes
        .split_first_chunk()
        .map_or(BitStringRef(0, &[]), |(length, bytes)| BitStringRef(u32::from_le_bytes(*length), bytes))
}
