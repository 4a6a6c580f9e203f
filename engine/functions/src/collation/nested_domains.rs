//! Comparison of *loose domains* inside arrays and rows. A loose domain is a domain over `bpchar`, where trailing
//! spaces are insignificant, or over `oidvector`, where array bounds are. An element or field carries only the domain's
//! OID, so recognizing one needs a catalog lookup. Domains over `char(n)` need no special handling, because their
//! values all have the same length.

use super::ValueOrder;
use crate::{ArrayValue, Datum, Env, Oid, types};
use redoubt_error::PgResult;
use redoubt_version::is_built_in;
use std::borrow::Cow;

impl ValueOrder {
    /// Returns the ordering for an array element or row field. A domain over `bpchar` gets the ordering of `bpchar`.
    #[inline]
    pub(crate) fn for_component(self, env: &dyn Env) -> PgResult<ValueOrder> {
        let is_bpchar = !is_built_in(self.type_oid) && base_type(env, self.type_oid)? == types::BPCHAR;
        Ok(if is_bpchar { ValueOrder { type_oid: types::BPCHAR, ..self } } else { self })
    }

    /// Whether this array is a value of a domain over `oidvector`.
    pub(super) fn ignores_bounds(self, env: &dyn Env, array: &ArrayValue) -> PgResult<bool> {
        Ok(array.elem_type == types::OID && is_loose_domain(env, self.type_oid)?)
    }
}

/// Whether a type has an element or field whose type is a loose domain. Search keys and partition bounds are compared
/// without the catalog, so they would treat some equal values of such a type as different.
///
/// # Errors
/// Fails if the catalog cannot be read.
pub fn contains_loose_domain(env: &dyn Env, type_oid: Oid) -> PgResult<bool> {
    if is_built_in(type_oid) {
        return Ok(false);
    }
    let is_or_nests = |part| PgResult::Ok(is_loose_domain(env, part)? || contains_loose_domain(env, part)?);
    match env.type_info(type_oid)? {
        Some(info) if info.typtype == 'd' => contains_loose_domain(env, info.basetype),
        Some(info) if info.typtype == 'c' => {
            let desc = env.composite_desc(type_oid)?;
            desc.attrs.iter().try_fold(false, |found, attr| Ok(found || is_or_nests(attr.type_oid)?))
        }
        Some(info) => is_or_nests(info.elem),
        None => Ok(false),
    }
}

/// Normalizes a value for use as a B-tree key, by removing insignificant trailing spaces and array bounds from its
/// loose-domain elements and fields.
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
    ValueOrder::plain(type_oid).replace_with_sort_keys(Some(env), value, &|_| Ok(None))
}

fn is_loose_domain(env: &dyn Env, type_oid: Oid) -> PgResult<bool> {
    Ok(!is_built_in(type_oid) && matches!(base_type(env, type_oid)?, types::BPCHAR | types::OIDVECTOR))
}

/// Returns the built-in type underneath a chain of domains that specify no length, or 0 for a user-defined type that is
/// not a domain.
fn base_type(env: &dyn Env, mut type_oid: Oid) -> PgResult<Oid> {
    while !is_built_in(type_oid)
        && let Some(domain) = env.type_info(type_oid)?.filter(|info| info.typmod < 0)
    {
        type_oid = domain.basetype;
    }
    Ok(type_oid)
}
