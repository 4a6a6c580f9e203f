//! Operator classes of GiST indexes: what a generalized search tree has to know of a type (Hellerstein, Naughton and
//! Pfeffer, "Generalized Search Trees for Database Systems", 1995).
//!
//! A key stands for a value on a leaf, and for all values below it above. Keys are bytes that only their class reads.
//! Nothing here has to be exact: whoever reads an index tests its conditions again on the rows, so a class may say yes
//! too often, but never no to what is there.

pub mod bounds;
pub(crate) mod boxes;
pub(crate) mod ranges;
mod signed;
pub mod terms;
mod text_search;

use crate::extension::{self, Code};
use crate::gist::boxes::BOXES;
use crate::gist::ranges::RANGES;
use crate::{Datum, Env};
use redoubt_error::PgResult;
use std::fmt::Debug;

/// How bad it would be to put a value under a key: less is better, the second number decides between equals.
pub type Penalty = (f64, f64);

/// From a key to its position on a curve.
pub type Curve = fn(&[u8]) -> u64;

/// The strategy of a search for the nearest values. A class with several distances numbers them from here.
pub const DISTANCE_STRATEGY: i16 = 15;

/// An operator class.
pub trait GistClass: Debug + Send + Sync {
    /// Appends the key of a value that is not NULL.
    ///
    /// # Errors
    /// `XX000` for a value of another type.
    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()>;

    /// Appends what [`GistClass::consistent`] needs to know of an operator's right operand: by default its key.
    ///
    /// # Errors
    /// As [`GistClass::compress`].
    fn query(&self, value: &Datum, strategy: i16, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        let _ = (strategy, env);
        self.compress(value, out)
    }

    /// Whether an entry with this key, or one below it, may satisfy `value operator query`. The operator is told by
    /// its strategy number in the operator family, the query by [`GistClass::query`].
    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], is_leaf: bool) -> bool;

    /// Widens `key` so that it stands for `other` as well.
    fn unite(&self, key: &mut Vec<u8>, other: &[u8]);

    /// How much worse `key` would become by standing for `added` as well.
    fn penalty(&self, key: &[u8], added: &[u8]) -> Penalty;

    /// Divides keys into two groups, neither of them empty: true for those of the second.
    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool>;

    /// Whether [`GistClass::least_distance`] tells anything.
    fn has_distance(&self) -> bool {
        false
    }

    /// At most the distance between a query of [`DISTANCE_STRATEGY`] and any value that a key stands for.
    fn least_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        let _ = (key, query);
        0.0
    }

    /// The strategy of a symmetric distance operator's function, where a type's classes know different distances.
    fn distance_strategy(&self, _function: &str) -> Option<i16> {
        None
    }

    /// A space-filling curve, along which an index is then built by sorting.
    fn curve(&self) -> Option<Curve> {
        None
    }

    /// The same class with signatures of another length, if its keys are signatures.
    fn with_signature(&'static self, bytes: usize) -> Option<&'static dyn GistClass> {
        let _ = bytes;
        None
    }

    /// Whether leaves also hold the values of a class for this type, for index-only scans. It is part of the format.
    fn keeps_values(&self, class_type: crate::Oid) -> bool {
        let _ = class_type;
        false
    }
}

/// The class whose first support function has this C symbol: `consistent` of GiST, or `config` of SP-GiST, whose
/// indexes are such trees here, with the same strategy numbers. None if it is not there yet.
pub fn gist_class(symbol: &str) -> Option<&'static dyn GistClass> {
    match symbol {
        // All of them are boxes around values.
        "gist_point_consistent"
        | "gist_box_consistent"
        | "gist_poly_consistent"
        | "gist_circle_consistent"
        | "spg_quad_config"
        | "spg_kd_config"
        | "spg_box_quad_config"
        | "spg_bbox_quad_config" => Some(&BOXES),
        "range_gist_consistent" | "multirange_gist_consistent" | "spg_range_quad_config" => Some(&RANGES),
        "inet_gist_consistent" | "inet_spg_config" => Some(&bounds::Networks),
        "spg_text_config" => Some(&bounds::TEXTS),
        "gtsvector_consistent" => Some(&text_search::VECTORS),
        "gtsquery_consistent" => Some(&text_search::QUERIES),
        _ => match extension::code(symbol)? {
            Code::Gist(class) => Some(class),
            _ => None,
        },
    }
}
