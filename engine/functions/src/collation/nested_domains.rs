//! Loose domains as elements of arrays and fields of rows: those over `bpchar`, whose trailing blanks do not count, and over
//! `oidvector`, whose bounds do not. Such a value knows only the domain's OID, so that it takes the catalog to tell.
//! Values of a domain over `char(n)` all have one length.

use super::ValueOrder;
use crate::{ArrayValue, Datum, Env, Oid, types};
use redoubt_error::PgResult;
use redoubt_version::is_built_in;
use std::borrow::Cow;

impl ValueOrder {
    /// The order of an element or a field: that of `bpchar` for a domain over it.
    #[inline]
    pub(crate) fn of_part(self, env: &dyn Env) -> PgResult<ValueOrder> {
        let is_bpchar = !is_built_in(self.type_oid) && base_type(env, self.type_oid)? == types::BPCHAR;
        Ok(if is_bpchar { ValueOrder { type_oid: types::BPCHAR, ..self } } else { self })
    }

    /// Whether this array is a value of a domain over `oidvector`.
    pub(super) fn ignores_bounds(self, env: &dyn Env, array: &ArrayValue) -> PgResult<bool> {
        Ok(array.elem_type == types::OID && is_loose_domain(env, self.type_oid)?)
    }
}

/// Whether a type has an element or a field of a loose domain. Search keys and partition bounds,
/// which are compared without the catalog, tell apart values of it that are equal.
///
/// # Errors
/// Those of reading the catalog.
pub fn nests_loose_domain(env: &dyn Env, type_oid: Oid) -> PgResult<bool> {
    if is_built_in(type_oid) {
        return Ok(false);
    }
    let is_or_nests = |part| PgResult::Ok(is_loose_domain(env, part)? || nests_loose_domain(env, part)?);
    match env.type_info(type_oid)? {
        Some(info) if info.typtype == 'd' => nests_loose_domain(env, info.basetype),
        Some(info) if info.typtype == 'c' => {
            let desc = env.composite_desc(type_oid)?;
            desc.attrs.iter().try_fold(false, |found, attr| Ok(found || is_or_nests(attr.type_oid)?))
        }
        Some(info) => is_or_nests(info.elem),
        None => Ok(false),
    }
}

/// What a B-tree's key is made of: the value without what does not count in such elements and fields.
///
/// # Errors
/// Those of reading the catalog.
#[inline]
pub fn without_loose_parts<'v>(env: &dyn Env, value: &'v Datum) -> PgResult<Cow<'v, Datum>> {
    let type_oid = match value {
        Datum::Array(array) if !is_built_in(array.elem_type) => array.elem_type,
        Datum::Record(row) => row.type_oid,
        _ => return Ok(Cow::Borrowed(value)),
    };
    ValueOrder::plain(type_oid).replaced(Some(env), value, &|_| Ok(None))
}

fn is_loose_domain(env: &dyn Env, type_oid: Oid) -> PgResult<bool> {
    Ok(!is_built_in(type_oid) && matches!(base_type(env, type_oid)?, types::BPCHAR | types::OIDVECTOR))
}

/// The built-in type under domains that give no length; 0 for a user's type that is no domain.
fn base_type(env: &dyn Env, mut type_oid: Oid) -> PgResult<Oid> {
    while !is_built_in(type_oid)
        && let Some(domain) = env.type_info(type_oid)?.filter(|info| info.typmod < 0)
    {
        type_oid = domain.basetype;
    }
    Ok(type_oid)
}
