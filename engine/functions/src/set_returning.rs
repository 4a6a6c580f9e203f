//! Set-returning functions.

use crate::extension::{self, ExtensionSymbol};
use crate::{CallContext, Datum};
use redoubt_error::PgResult;
use rustc_hash::FxHashMap;
use std::sync::LazyLock;

/// The rows of one call, produced one at a time. A function with several OUT columns yields
/// [`Datum::Record`].
pub type Rows = Box<dyn Iterator<Item = PgResult<Datum>> + Send>;

/// A set-returning function. As with [`crate::ScalarFn`], the caller handles strictness: a strict function with a NULL
/// argument returns no rows.
pub type SrfFn = fn(&CallContext<'_>, &[Datum]) -> PgResult<Rows>;

/// One module's set-returning functions, by symbol.
pub(crate) type SrfTable = &'static [(&'static str, SrfFn)];

#[rustfmt::skip]
static SRF_TABLES: &[SrfTable] = &[
    crate::json::get::SET_RETURNING,
    crate::json::populate::SET_RETURNING,
    crate::jsonpath::functions::SET_RETURNING,
    crate::sql_json::table::SET_RETURNING,
    crate::range::ops::SET_RETURNING,
    crate::regex::functions::SET_RETURNING,
    crate::series::SET_RETURNING,
    crate::snapshot_values::SET_RETURNING,
    crate::datetime::timestamp_ops::SET_RETURNING_FUNCTIONS,
    crate::text_search::ops::SET_RETURNING,
    crate::text_search::text::SET_RETURNING,
    crate::xml::query::SET_RETURNING,
];

static SRFS_BY_SYMBOL: LazyLock<FxHashMap<&'static str, SrfFn>> =
    LazyLock::new(|| SRF_TABLES.iter().copied().flatten().copied().collect());

/// Looks up a set-returning function by `pg_proc.prosrc`. `None` means that it is not implemented.
pub fn builtin_srf(prosrc: &str) -> Option<SrfFn> {
    SRFS_BY_SYMBOL.get(prosrc).copied().or_else(|| match extension::lookup_symbol(prosrc)? {
        ExtensionSymbol::SetReturning(function) => Some(function),
        _ => None,
    })
}
