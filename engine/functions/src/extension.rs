//! The plug-in interface for extensions, and the parts of this crate that they build on.
//!
//! Extension code lives in a higher-level crate, which registers it when the server starts. It is then looked up like
//! built-in code, by the symbol in `pg_proc.prosrc`.

mod planning;
mod statement_cache;

pub use crate::args::{FromDatum, IntoDatum, arg};
pub use crate::io::TypeIo;
pub use crate::io::binary::BinaryReader;
pub use crate::regex::regex_is_match;
pub use crate::regex::required_literals::{LiteralWildcardPattern, required_literal_patterns};
pub use crate::text::unicode::CtypeRules;
pub use planning::{
    AnalyzeFn, EXTENSION_SUMMARY_STAKIND, ImpliedCondition, Operand, SelectivityFn, SupportFn,
};
pub use statement_cache::{StatementCache, cached_for_statement};

use crate::{Datum, Env, FinalFn, GinClass, GistClass, ScalarFn, SrfFn, TransFn};
use redoubt_error::PgResult;
use std::sync::OnceLock;

/// The implementation that an extension's symbol resolves to.
#[derive(Clone, Copy)]
pub enum ExtensionSymbol {
    /// A scalar function.
    Scalar(ScalarFn),
    /// A set-returning function.
    SetReturning(SrfFn),
    /// An aggregate's transition function that uses an internal state.
    Transition(TransFn),
    /// The final function of an aggregate that uses an internal state.
    Final(FinalFn),
    /// A window function.
    Window(WindowFn),
    /// A type's input function, together with the type's definition.
    Input(ScalarFn, &'static ExtensionType),
    /// Support function 1 of a GiST, SP-GiST or BRIN operator class. Its symbol resolves to the implementation of the
    /// whole class.
    Gist(&'static dyn GistClass),
    /// Support function 2 of a GIN operator class. Its symbol resolves to the implementation of the whole class.
    Gin(&'static dyn GinClass),
    /// Support function 1 of an HNSW or IVFFlat operator class. Its symbol resolves to the implementation of the whole
    /// class.
    Vector(&'static VectorOperatorClass),
    /// A type's statistics function for ANALYZE (`typanalyze`).
    Analyze(AnalyzeFn),
    /// An operator's selectivity estimator.
    Selectivity(SelectivityFn),
    /// A planner support function.
    Support(SupportFn),
}

/// A window function: takes the arguments of every row in a partition, and returns one result per row.
pub type WindowFn = fn(&[Vec<Datum>]) -> PgResult<Vec<Datum>>;

/// An operator class of nearest-neighbour indexes.
#[derive(Debug)]
pub struct VectorOperatorClass {
    /// How the index encodes the values.
    pub format: &'static VectorFormat,
    /// Computes the distance between two encoded values, exactly as the class's operator does.
    pub distance: fn(&[u8], &[u8]) -> PgResult<f64>,
    /// Whether IVFFlat clusters vectors by their direction alone, ignoring their length, as cosine distance requires.
    pub clusters_by_direction: bool,
}

/// The encoding of a type's values in nearest-neighbour indexes.
#[derive(Debug)]
pub struct VectorFormat {
    /// Encodes a value. The result is at least one byte long.
    pub encode: fn(&Datum) -> PgResult<Vec<u8>>,
    /// The maximum number of dimensions that an indexed column may be declared with.
    pub max_dimensions: i32,
    /// Rejects an encoded value that is too large for an index. A value can be too large even if its column's declared
    /// type may be indexed.
    pub check_size: fn(&[u8]) -> PgResult<()>,
    /// Conversions to and from coordinates, which IVFFlat needs in order to average values.
    pub coordinates: Option<CoordinateCodec>,
}

/// Conversions between an extension's encoded vector values and their coordinates as floats.
#[derive(Clone, Copy, Debug)]
pub struct CoordinateCodec {
    /// Returns the coordinates of an encoded value.
    pub decode: fn(&[u8]) -> Vec<f32>,
    /// Encodes the vector with the given coordinates, rounded to the nearest value that the type can represent.
    pub encode: fn(&[f32]) -> Vec<u8>,
}

/// A nearest-neighbour index method, with the index's storage parameters.
#[derive(Clone, Copy, Debug)]
pub enum VectorIndexMethod {
    /// HNSW, a layered proximity graph.
    Hnsw {
        /// The number of links per node on each level. The lowest level has twice as many.
        m: usize,
        /// The number of candidates considered for a new node's links.
        ef_construction: usize,
    },
    /// IVFFlat, which groups vectors into lists around centroids.
    IvfFlat {
        /// The number of lists.
        lists: usize,
    },
}

/// A base type whose values are [`Datum::Extension`].
pub struct ExtensionType {
    /// The name that the type is installed under.
    pub name: &'static str,
    /// The type's text and binary I/O functions.
    pub io: TypeIo,
    /// The implementation of `value['key']`, if the type supports subscripts.
    pub subscript_handler: Option<TextSubscriptHandler>,
    /// The type's conversion for `to_json`. If it is `None`, the value becomes a JSON string.
    pub to_json: Option<ToJsonFn>,
}

/// Writes a value as JSON text.
pub type ToJsonFn = fn(&Datum, &dyn Env) -> PgResult<String>;

/// Subscripting with a single `text` key that yields a `text` element.
#[derive(Clone, Copy, Debug)]
pub struct TextSubscriptHandler {
    /// Fetches the element for a key from a non-NULL value.
    pub fetch: fn(&Datum, &str) -> PgResult<Datum>,
    /// Returns the value with an element replaced, given the value, the subscript and the new element. Each may be
    /// NULL.
    pub assign: fn(&Datum, &Datum, &Datum) -> PgResult<Datum>,
}

impl std::fmt::Debug for ExtensionType {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl PartialEq for ExtensionType {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for ExtensionType {}

static SYMBOL_LOOKUP_FN: OnceLock<fn(&str) -> Option<ExtensionSymbol>> = OnceLock::new();

/// Registers the function that looks up extension symbols. Calls after the first have no effect.
pub fn register_symbol_lookup(lookup: fn(&str) -> Option<ExtensionSymbol>) {
    SYMBOL_LOOKUP_FN.get_or_init(|| lookup);
}

/// Looks up an extension's implementation by its symbol.
pub fn lookup_symbol(symbol: &str) -> Option<ExtensionSymbol> {
    SYMBOL_LOOKUP_FN.get()?(symbol)
}

impl Datum {
    /// Builds a value of an extension type. `key` determines order and equality, and `rest` holds any bytes in which
    /// equal values may differ.
    ///
    /// # Errors
    /// Fails if the value exceeds the maximum size.
    pub fn from_extension_bytes(key: &[u8], rest: &[u8]) -> PgResult<Datum> {
        crate::text::check_value_size(key.len() + rest.len())?;
        let bytes = if rest.is_empty() { key.into() } else { [key, rest].concat().into() };
        Ok(Datum::Extension { key_bytes: key.len() as u32, bytes })
    }

    /// Returns the `key` and `rest` that were passed to [`Datum::from_extension_bytes`].
    ///
    /// # Errors
    /// `XX000` if the datum is not an extension value.
    pub fn as_extension(&self) -> PgResult<(&[u8], &[u8])> {
        match self {
            Datum::Extension { key_bytes, bytes } => Ok(bytes.split_at(*key_bytes as usize)),
            other => Err(other.type_mismatch_error("extension")),
        }
    }
}
