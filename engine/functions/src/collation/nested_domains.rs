//! Comparison of domains over `bpchar` or `oidvector` inside arrays and rows. Trailing spaces are insignificant in
//! `bpchar`, and array bounds are insignificant in `oidvector`. An element or field carries only the domain's OID, so
//! recognizing such a domain needs a catalog lookup. Domains over `char(n)` need no special handling, because their
//! values all have the same length.

use super::ValueOrder;
use crate::{ArrayValue, Datum, Env, Oid, types};
use redoubt_error::PgResult;
use redoubt_version::is_built_in;
use std::borrow::Cow;

impl ValueOrder {
    /// Returns the ordering for an array element or row field. A domain over `bpchar` gets the ordering of `bpchar`.
    #[inline]
    pub(crate) fn for_element_or_field(self, env: &dyn Env) -> PgResult<ValueOrder> {
        let is_bpchar = !is_built_in(self.type_oid) && base_type(env, self.type_oid)? == types::BPCHAR;
        Ok(if is_bpchar { ValueOrder { type_oid: types::BPCHAR, ..self } } else { self })
    }

    /// Whether comparisons ignore this array's bounds. They do if the array is a value of a domain over `oidvector`.
    pub(super) fn ignores_array_bounds(self, env: &dyn Env, array: &ArrayValue) -> PgResult<bool> {
        Ok(array.elem_type == types::OID && is_bpchar_or_oidvector_domain(env, self.type_oid)?)
    }
}

/// Whether a type has an element or field whose type is a domain over `bpchar` or `oidvector`. Comparing such values
/// correctly needs a catalog lookup to recognize the domain. Search keys and partition bounds are compared without the
/// catalog, so some equal values of the type would be treated as different there.
///
/// # Errors
/// Fails if the catalog cannot be read.
pub fn nests_bpchar_or_oidvector_domain(env: &dyn Env, type_oid: Oid) -> PgResult<bool> {
    if is_built_in(type_oid) {
        return Ok(false);
    }
    let is_or_nests = |part| {
        PgResult::Ok(
            is_bpchar_or_oidvector_domain(env, part)? || nests_bpchar_or_oidvector_domain(env, part)?,
        )
    };
    match env.type_info(type_oid)? {
        Some(info) if info.typtype == 'd' => nests_bpchar_or_oidvector_domain(env, info.basetype),
        Some(info) if info.typtype == 'c' => {
            let desc = env.composite_desc(type_oid)?;
            desc.attrs.iter().try_fold(false, |found, attr| Ok(found || is_or_nests(attr.type_oid)?))
        }
        Some(info) => is_or_nests(info.elem),
        None => Ok(false),
    }
}

/// Normalizes a value for use as a B-tree key. Removes the insignificant trailing spaces and array bounds from elements
/// and fields whose type is a domain over `bpchar` or `oidvector`.
///
/// # Errors
/// Fails if the catalog cannot be read.
#[inline]
pub fn normalize_nested_domains<'v>(env: &dyn Env, value: &'v Datum) -> PgResult<Cow<'v, Datum>> {
    let type_oid = match value {
        Datum::Array(array) if !is_built_in(array.elem_type) => array.elem_type,
        Datum::Record(row) => row.type_oid,
        _ => return Ok(Cow::Borrowed(value)),
    };
    ValueOrder::by_code_point(type_oid).replace_with_sort_keys(Some(env), value, &|_| Ok(None))
}

fn is_bpchar_or_oidvector_domain(env: &dyn Env, type_oid: Oid) -> PgResult<bool> {
    Ok(!is_built_in(type_oid) && matches!(base_type(env, type_oid)?, types::BPCHAR | types::OIDVECTOR))
}

/// Follows a chain of domains down to its built-in base type. Stops early at a domain that specifies a length, and
/// returns that domain. Returns 0 on reaching a user-defined type that is not a domain.
fn base_type(env: &dyn Env, mut type_oid: Oid) -> PgResult<Oid> {
    while !is_built_in(type_oid)
        && let Some(domain) = env.type_info(type_oid)?.filter(|info| info.typmod < 0)
    {
        type_oid = domain.basetype;
    }
    Ok(type_oid)
}
