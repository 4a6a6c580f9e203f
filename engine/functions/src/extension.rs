//! What extensions plug into, and the parts of this crate that they build on.
//!
//! Their code lies in a higher crate, which hands it over when the server starts. From then on it is found as
//! built-in code is: by the symbol in `pg_proc.prosrc`.

mod planning;
mod statement_cache;

pub use crate::args::{FromDatum, IntoDatum, arg};
pub use crate::io::TypeIo;
pub use crate::io::binary::BinaryReader;
pub use crate::regex::outline::{Outline, regex_outlines};
pub use crate::regex::regex_is_match;
pub use crate::text::unicode::Letters;
pub use planning::{AnalyzeFn, Implied, Operand, SUMMARY_KIND, SelectivityFn, SupportFn};
pub use statement_cache::{StatementCache, cached};

use crate::{Datum, Env, FinalFn, GinClass, GistClass, ScalarFn, SrfFn, TransFn};
use redoubt_error::PgResult;
use std::sync::OnceLock;

/// What a symbol of an extension stands for.
#[derive(Clone, Copy)]
pub enum Code {
    /// A scalar function.
    Scalar(ScalarFn),
    /// A set-returning function.
    Set(SrfFn),
    /// An aggregate's transition function over a state of its own.
    Transition(TransFn),
    /// The final function of such an aggregate.
    Final(FinalFn),
    /// A window function.
    Window(WindowFn),
    /// A type's input function, and with it the type.
    Input(ScalarFn, &'static ExtensionType),
    /// The first support function of a GiST, SP-GiST or BRIN operator class, and with it the class.
    Gist(&'static dyn GistClass),
    /// The second support function of a GIN operator class, and with it the class.
    Gin(&'static dyn GinClass),
    /// The first support function of an HNSW or IVFFlat operator class, and with it the class.
    Vector(&'static VectorClass),
    /// A type's function for ANALYZE.
    Analyze(AnalyzeFn),
    /// An operator's selectivity estimator.
    Selectivity(SelectivityFn),
    /// A planner support function.
    Support(SupportFn),
}

/// From the arguments in each row of a partition to the result for each.
pub type WindowFn = fn(&[Vec<Datum>]) -> PgResult<Vec<Datum>>;

/// An operator class of nearest-neighbour indexes.
#[derive(Debug)]
pub struct VectorClass {
    /// How an index holds the values.
    pub format: &'static VectorFormat,
    /// Exactly what the class's operator returns, from two encoded values.
    pub distance: fn(&[u8], &[u8]) -> PgResult<f64>,
    /// Whether vectors are grouped by their direction alone.
    pub by_direction: bool,
}

/// The encoding of a type's values in nearest-neighbour indexes.
#[derive(Debug)]
pub struct VectorFormat {
    /// A value's bytes: at least one.
    pub encode: fn(&Datum) -> PgResult<Vec<u8>>,
    /// The most dimensions that an indexed column may be declared with.
    pub max_dimensions: i32,
    /// Refuses an encoded value that is too large for an index, though its column is not.
    pub check_size: fn(&[u8]) -> PgResult<()>,
    /// What IVFFlat needs to average values.
    pub coordinates: Option<Coordinates>,
}

/// Between encoded values and points.
#[derive(Clone, Copy, Debug)]
pub struct Coordinates {
    /// A value's point.
    pub decode: fn(&[u8]) -> Vec<f32>,
    /// The value that is nearest to a point.
    pub encode: fn(&[f32]) -> Vec<u8>,
}

/// A method of nearest-neighbour indexes, with an index's storage parameters.
#[derive(Clone, Copy, Debug)]
pub enum NearestMethod {
    /// A graph.
    Hnsw {
        /// Links of a node on each level; twice as many on the lowest.
        m: usize,
        /// Candidates for a new node's links.
        ef_construction: usize,
    },
    /// Lists around centres.
    IvfFlat {
        /// How many.
        lists: usize,
    },
}

/// A base type whose values are [`Datum::Extension`].
pub struct ExtensionType {
    /// The name that it is installed under.
    pub name: &'static str,
    /// Its text and binary formats.
    pub io: TypeIo,
    /// What `value['key']` means, if anything.
    pub subscript: Option<TextSubscript>,
    /// What `to_json` makes of it, if not a string.
    pub to_json: Option<ToJson>,
}

/// Writes a value as JSON text.
pub type ToJson = fn(&Datum, &dyn Env) -> PgResult<String>;

/// One subscript of type `text`, for a part of type `text`.
#[derive(Clone, Copy, Debug)]
pub struct TextSubscript {
    /// The part of a value that is not NULL.
    pub fetch: fn(&Datum, &str) -> PgResult<Datum>,
    /// The value with a new part, from the value, the subscript and the part. Each may be NULL.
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

static LOOKUP: OnceLock<fn(&str) -> Option<Code>> = OnceLock::new();

/// Makes the extensions' symbols known to the process. Only the first call counts.
pub fn register(lookup: fn(&str) -> Option<Code>) {
    LOOKUP.get_or_init(|| lookup);
}

/// What an extension has under this symbol.
pub fn code(symbol: &str) -> Option<Code> {
    LOOKUP.get()?(symbol)
}

impl Datum {
    /// A value of an extension's type, ordered by `key`. `rest` holds what equal values may differ in.
    ///
    /// # Errors
    /// When it is larger than a value may be.
    pub fn extension(key: &[u8], rest: &[u8]) -> PgResult<Datum> {
        crate::text::check_allocation(key.len() + rest.len())?;
        let bytes = if rest.is_empty() { key.into() } else { [key, rest].concat().into() };
        Ok(Datum::Extension { key_bytes: key.len() as u32, bytes })
    }

    /// The two parts that [`Datum::extension`] took.
    ///
    /// # Errors
    /// `XX000` when the datum is of another kind.
    pub fn as_extension(&self) -> PgResult<(&[u8], &[u8])> {
        match self {
            Datum::Extension { key_bytes, bytes } => Ok(bytes.split_at(*key_bytes as usize)),
            other => Err(other.mismatch("extension")),
        }
    }
}
