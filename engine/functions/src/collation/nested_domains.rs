//! Comparison of domains over `bpchar` or `oidvector` inside arrays and rows. Trailing spaces are insignificant in
//! `bpchar`, and array bounds are insignificant in `oidvector`. An element or field carries only the domain's OID, so
//! recognizing such a domain needs a catalog lookup. Domains over `char(n)` matter only for hashing, because their
//! values all have the same length.

use super::ValueOrder;
use crate::{ArrayValue, Datum, Env, Oid, RecordValue, types};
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
    let normal =
        ValueOrder::by_code_point(type_oid).replace_with_sort_keys(Some(env), value, &|_| Ok(None))?;
    Ok(prefix_vector_lengths(env, 0, &normal)?.map_or(normal, Cow::Owned))
}

/// Puts its length before the elements of each value of a domain over `oidvector`, because a shorter vector sorts first.
/// Returns `None` if `value` has no such part.
fn prefix_vector_lengths(env: &dyn Env, type_oid: Oid, value: &Datum) -> PgResult<Option<Datum>> {
    match value {
        Datum::Array(array) if ValueOrder::by_code_point(type_oid).ignores_array_bounds(env, array)? => {
            let elems =
                std::iter::once(Datum::Oid(array.elems.len() as Oid)).chain(array.elems.iter().cloned());
            Ok(Some(Datum::Array(ArrayValue::vector(types::OID, elems.collect()).into())))
        }
        Datum::Array(array) if !is_built_in(array.elem_type) => {
            let mut new = None;
            for (at, element) in array.elems.iter().enumerate() {
                if let Some(prefixed) = prefix_vector_lengths(env, array.elem_type, element)? {
                    new.get_or_insert_with(|| ArrayValue::clone(array)).elems[at] = prefixed;
                }
            }
            Ok(new.map(|array| Datum::Array(array.into())))
        }
        Datum::Record(record) => {
            let mut new = None;
            for (at, (attr, field)) in record.desc.attrs.iter().zip(&record.fields).enumerate() {
                if let Some(prefixed) = prefix_vector_lengths(env, attr.type_oid, field)? {
                    new.get_or_insert_with(|| RecordValue::clone(record)).fields[at] = prefixed;
                }
            }
            Ok(new.map(|record| Datum::Record(record.into())))
        }
        _ => Ok(None),
    }
}

/// Returns the type whose hash function applies to an element or field: the base type, if `type_oid` is a domain over
/// `bpchar` or `oidvector` and that changes the hash of `value`.
#[inline]
pub(crate) fn type_for_hashing(env: &dyn Env, mut type_oid: Oid, value: &Datum) -> PgResult<Oid> {
    let may_differ = !is_built_in(type_oid)
        && match value {
            Datum::Text(text) => text.ends_with(' '),
            Datum::Array(array) => array.elem_type == types::OID,
            _ => false,
        };
    while may_differ && let Some(domain) = env.type_info(type_oid)?.filter(|info| info.typtype == 'd') {
        type_oid = domain.basetype;
    }
    Ok(type_oid)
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
