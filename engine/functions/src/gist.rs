//! GiST operator classes: the type-specific operations of a generalized search tree (Hellerstein, Naughton and Pfeffer,
//! "Generalized Search Trees for Database Systems", 1995).
//!
//! A leaf key represents one value, and an internal key covers all values in its subtree. Keys are bytes that only
//! their class interprets. Classes may be lossy: index scans recheck their conditions on the rows, so false positives
//! are allowed but false negatives are not.

pub mod bounds;
pub(crate) mod boxes;
pub mod curve;
pub(crate) mod ranges;
mod signature_bounds;
pub mod terms;
mod text_search;

use crate::extension::{self, ExtensionSymbol};
use crate::gist::boxes::BOX_CLASS;
use crate::gist::ranges::RANGE_CLASS;
use crate::{Datum, Env};
use redoubt_error::PgResult;
use std::fmt::Debug;

/// The cost of inserting a value under a key. Lower is better, and the second number breaks ties.
pub type InsertPenalty = (f64, f64);

/// The strategy number of a nearest-neighbour search. An operator class with several distance operators numbers them
/// consecutively, starting from this one.
pub const DISTANCE_STRATEGY: i16 = 15;

/// A GiST operator class.
pub trait GistClass: Debug + Send + Sync {
    /// Appends the key of a value that is not NULL.
    ///
    /// # Errors
    /// `XX000` for a value of another type.
    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()>;

    /// Encodes an operator's right operand and appends it to `out`, for use as the query of [`GistClass::consistent`].
    /// By default the encoding is the operand's key.
    ///
    /// # Errors
    /// As [`GistClass::compress`].
    fn encode_query(&self, value: &Datum, strategy: i16, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        let _ = (strategy, env);
        self.compress(value, out)
    }

    /// Whether the entry with this key, or an entry in its subtree, may satisfy `value operator query`. The operator is
    /// identified by its strategy number in the operator family, and `query` comes from [`GistClass::encode_query`].
    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], is_leaf: bool) -> bool;

    /// Extends `key` so that it also covers `other`.
    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]);

    /// Returns the cost of extending `key` to also cover `added`.
    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty;

    /// Splits keys into two non-empty groups. The result is true for each key in the second group.
    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool>;

    /// Whether the class implements [`GistClass::min_distance`].
    fn has_distance(&self) -> bool {
        false
    }

    /// Returns a lower bound on the distance between a [`DISTANCE_STRATEGY`] query and any value that `key` covers.
    fn min_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        let _ = (key, query);
        0.0
    }

    /// Returns the strategy number of a symmetric distance operator, given the function that implements the operator.
    /// Needed where a type's operator classes support different distance operators.
    fn distance_strategy(&self, _function: &str) -> Option<i16> {
        None
    }

    /// Whether the class implements [`GistClass::write_curve_position`]. An index whose columns all do is built by
    /// sorting.
    fn has_space_filling_curve(&self) -> bool {
        false
    }

    /// Appends a leaf key's position on a space-filling curve, as bytes that sort in the curve's order. Keys that are
    /// close in that order should have a small union. Positions are not stored.
    fn write_curve_position(&self, key: &[u8], out: &mut Vec<u8>) {
        let _ = (key, out);
    }

    /// Returns a variant of this operator class whose bit signatures are `bytes` long (the `siglen` option). Returns
    /// `None` if its keys are not bit signatures.
    fn with_signature_len(&'static self, bytes: usize) -> Option<&'static dyn GistClass> {
        let _ = bytes;
        None
    }

    /// Whether index leaves also store the original values, for index-only scans. `class_type` is the type for which
    /// the operator class is declared. The answer is part of the on-disk format.
    fn stores_original_values(&self, class_type: crate::Oid) -> bool {
        let _ = class_type;
        false
    }
}

/// Returns the class whose first support function has this C symbol: `consistent` for GiST, or `config` for SP-GiST.
/// SP-GiST indexes are implemented as GiST trees with the same strategy numbers. Returns `None` if the class is not
/// implemented.
pub fn gist_class(symbol: &str) -> Option<&'static dyn GistClass> {
    match symbol {
        // All of these classes index bounding boxes.
        "gist_point_consistent"
        | "gist_box_consistent"
        | "gist_poly_consistent"
        | "gist_circle_consistent"
        | "spg_quad_config"
        | "spg_kd_config"
        | "spg_box_quad_config"
        | "spg_bbox_quad_config" => Some(&BOX_CLASS),
        "range_gist_consistent" | "multirange_gist_consistent" | "spg_range_quad_config" => {
            Some(&RANGE_CLASS)
        }
        "inet_gist_consistent" | "inet_spg_config" => Some(&bounds::InetOps),
        "spg_text_config" => Some(&bounds::TEXT_OPS),
        "gtsvector_consistent" => Some(&text_search::TSVECTOR_OPS),
        "gtsquery_consistent" => Some(&text_search::TSQUERY_OPS),
        _ => match extension::lookup_symbol(symbol)? {
            ExtensionSymbol::Gist(class) => Some(class),
            _ => None,
        },
    }
}
