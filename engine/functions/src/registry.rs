//! The table of built-in functions, by the C symbol names of `pg_proc.prosrc`.

use crate::extension::{self, ExtensionSymbol};
use crate::{CallContext, Datum};
use redoubt_error::PgResult;
use rustc_hash::FxHashMap;
use std::sync::LazyLock;

/// A scalar function. The caller handles strictness: a strict function (`proisstrict`) must not be called with NULL
/// arguments, and reports `XX000` if it is.
pub type ScalarFn = fn(&CallContext<'_>, &[Datum]) -> PgResult<Datum>;

/// One module's functions, by symbol.
type FunctionTable = &'static [(&'static str, ScalarFn)];

/// The function tables of all modules. Each symbol appears only once across them, which a test checks.
#[rustfmt::skip]
static FUNCTION_TABLES: &[FunctionTable] = &[
    crate::aggregate::float::BUILTINS,
    crate::aggregate::simple::BUILTINS,
    crate::array::ops::BUILTINS,
    crate::array::reorder::BUILTINS,
    crate::array::search::BUILTINS,
    crate::bit::BUILTINS,
    crate::boolean::BUILTINS,
    crate::bytea::BUILTINS,
    crate::collation::ops::BUILTINS,
    crate::text::conversion::BUILTINS,
    crate::datetime::date_ops::BUILTINS,
    crate::datetime::compare::BUILTINS,
    crate::datetime::fields::BUILTINS,
    crate::enum_ops::BUILTINS,
    crate::float::ops::BUILTINS,
    crate::format::datetime::BUILTINS,
    crate::format::datetime_scan::BUILTINS,
    crate::format::number::BUILTINS,
    crate::format::number_scan::BUILTINS,
    crate::geometry::circles::BUILTINS,
    crate::geometry::containment::BUILTINS,
    crate::geometry::intersection::BUILTINS,
    crate::geometry::points::BUILTINS,
    crate::geometry::shapes::BUILTINS,
    crate::hash::BUILTINS,
    crate::network::inet::BUILTINS,
    crate::integer::ops::BUILTINS,
    crate::datetime::interval_ops::BUILTINS,
    crate::io::functions::BUILTINS,
    crate::json::build::BUILTINS,
    crate::json::get::BUILTINS,
    crate::json::populate::BUILTINS,
    crate::jsonb::ops::BUILTINS,
    crate::jsonb::set::BUILTINS,
    crate::jsonpath::functions::BUILTINS,
    crate::sql_json::construct::BUILTINS,
    crate::sql_json::query::BUILTINS,
    crate::text::like::BUILTINS,
    crate::network::macaddr::BUILTINS,
    crate::money::BUILTINS,
    crate::numeric::ops::BUILTINS,
    crate::text::quote::BUILTINS,
    crate::random::distributions::BUILTINS,
    crate::range::ops::BUILTINS,
    crate::io::record::BUILTINS,
    crate::reg::BUILTINS,
    crate::regex::functions::BUILTINS,
    crate::snapshot_values::BUILTINS,
    crate::text::ops::BUILTINS,
    crate::system_types::BUILTINS,
    crate::text::BUILTINS,
    crate::datetime::timestamp_ops::BUILTINS,
    crate::text_search::dictionary::BUILTINS,
    crate::text_search::documents::BUILTINS,
    crate::text_search::headline::BUILTINS,
    crate::text_search::ops::BUILTINS,
    crate::text_search::rank::BUILTINS,
    crate::text_search::rewrite::BUILTINS,
    crate::text_search::text::BUILTINS,
    crate::text_search::to_tsquery::BUILTINS,
    crate::types::modifiers::BUILTINS,
    crate::types::name::BUILTINS,
    crate::text::unicode::BUILTINS,
    crate::text::escapes::BUILTINS,
    crate::uuid_time::BUILTINS,
    crate::xml::BUILTINS,
    crate::xml::constructors::BUILTINS,
    crate::xml::query::BUILTINS,
];

static FUNCTIONS_BY_SYMBOL: LazyLock<FxHashMap<&'static str, ScalarFn>> =
    LazyLock::new(|| FUNCTION_TABLES.iter().copied().flatten().copied().collect());

/// Looks up a built-in function by `pg_proc.prosrc`, PostgreSQL's C symbol name (`int4pl`).
///
/// `None` means that it is not implemented; the caller reports `0A000`.
pub fn find_builtin_by_prosrc(prosrc: &str) -> Option<ScalarFn> {
    FUNCTIONS_BY_SYMBOL.get(prosrc).copied().or_else(|| match extension::lookup_symbol(prosrc)? {
        ExtensionSymbol::Scalar(function) | ExtensionSymbol::Input(function, _) => Some(function),
        _ => None,
    })
}

/// Returns a `pg_proc.prosrc` symbol for a built-in function. One function pointer may have several symbols, because
/// the compiler merges identical functions.
pub(crate) fn builtin_symbol(function: ScalarFn) -> Option<&'static str> {
    let mut all = FUNCTION_TABLES.iter().copied().flatten();
    all.find(|(_, known)| std::ptr::fn_addr_eq(*known, function)).map(|(name, _)| *name)
}

/// All built-in symbols, in no particular order, for completeness reports.
pub fn builtin_names() -> impl Iterator<Item = &'static str> {
    FUNCTION_TABLES.iter().copied().flatten().map(|entry| entry.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_symbol_is_registered_twice() {
        let mut names: Vec<_> = builtin_names().collect();
        names.sort_unstable();
        let twice: Vec<_> = names.windows(2).filter(|pair| pair[0] == pair[1]).collect();
        assert!(twice.is_empty(), "{twice:?}");
    }
}
