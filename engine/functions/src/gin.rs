//! GIN operator classes: how keys are extracted from a value, and which keys a value must have to satisfy a condition.
//!
//! Rows are rechecked unless a query is exact, so a query may match too many rows but never too few. Keys are stored in
//! indexes, so each class's key extraction is part of the on-disk format.

mod array;
mod jsonb;
mod tsvector;

use crate::extension::{self, ExtensionSymbol};
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult};
use std::fmt::Debug;

/// A GIN operator class.
pub trait GinClass: Debug + Send + Sync {
    /// Appends the GIN keys of a non-NULL value. The keys may be any bytes, in any order, and may repeat.
    ///
    /// # Errors
    /// `XX000` for a value of another type.
    fn extract_keys(&self, value: &Datum, keys: &mut Vec<Vec<u8>>) -> PgResult<()>;

    /// Returns a condition that a row's keys satisfy whenever `column operator value` is true. The operator is
    /// identified by its strategy number in the operator family, and `value` is not NULL.
    ///
    /// # Errors
    /// `XX000` for a value of another type or a strategy that the class does not support.
    fn extract_query(&self, value: &Datum, strategy: i16, env: &dyn Env) -> PgResult<GinQuery>;

    /// Whether the index query for this value is exact: every row that matches it satisfies the operator, so no recheck
    /// is needed.
    fn needs_no_recheck(&self, _value: &Datum, _strategy: i16) -> bool {
        false
    }
}

/// A condition on the keys of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GinQuery {
    /// Matches every row, even one without keys.
    All,
    /// The row has this key.
    Key(Vec<u8>),
    /// The row has a key with this prefix.
    Prefix(Vec<u8>),
    /// The row has a key between two inclusive bounds, in byte order.
    Between(Option<Vec<u8>>, Option<Vec<u8>>),
    /// At least this many of the subqueries match.
    AtLeast(usize, Vec<GinQuery>),
    /// The first subquery matches, and the second does not.
    Except(Box<[GinQuery; 2]>),
}

impl GinQuery {
    /// Returns a query that matches if all of `parts` match.
    pub fn and(parts: impl IntoIterator<Item = GinQuery>) -> GinQuery {
        let mut parts = sort_and_dedup(parts);
        parts.retain(|part| *part != GinQuery::All);
        if parts.is_empty() { GinQuery::All } else { GinQuery::AtLeast(parts.len(), parts) }
    }

    /// Returns a query that matches if any of `parts` matches.
    pub fn or(parts: impl IntoIterator<Item = GinQuery>) -> GinQuery {
        let parts = sort_and_dedup(parts);
        if parts.contains(&GinQuery::All) { GinQuery::All } else { GinQuery::AtLeast(1, parts) }
    }

    /// Returns the number of index lookups that the query needs.
    pub fn lookup_count(&self) -> usize {
        match self {
            GinQuery::All => 0,
            GinQuery::AtLeast(_, parts) => parts.iter().map(GinQuery::lookup_count).sum(),
            GinQuery::Except(parts) => parts.iter().map(GinQuery::lookup_count).sum(),
            _ => 1,
        }
    }
}

/// Returns the GIN operator class whose `extractValue` function (support function 2) has this C symbol.
pub fn gin_class(symbol: &str) -> Option<&'static dyn GinClass> {
    match symbol {
        "ginarrayextract" => Some(&array::ArrayOps),
        "gin_extract_jsonb" => Some(&jsonb::JsonbOps::KeysAndValues),
        "gin_extract_jsonb_path" => Some(&jsonb::JsonbOps::Paths),
        "gin_extract_tsvector" => Some(&tsvector::TsVectorOps),
        _ => match extension::lookup_symbol(symbol)? {
            ExtensionSymbol::Gin(class) => Some(class),
            _ => None,
        },
    }
}

/// The maximum nesting depth of an index query. Deeper parts of a condition are only tested when the rows are
/// rechecked.
const MAX_QUERY_DEPTH: usize = 64;

fn sort_and_dedup(parts: impl IntoIterator<Item = GinQuery>) -> Vec<GinQuery> {
    let mut parts: Vec<GinQuery> = parts.into_iter().collect();
    parts.sort_unstable();
    parts.dedup();
    parts
}

fn unknown_strategy_error(strategy: i16) -> PgError {
    PgError::internal(format!("unrecognized strategy number: {strategy}"))
}
