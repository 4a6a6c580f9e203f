//! Arrow layouts of user-defined types. Domains are stored as their base types, and enums as integers that sort in the
//! enum's order.
//!
//! An offloaded subtree has no catalog access, so these types must not be passed to functions that look them up, such
//! as `to_json`.

use redoubt_error::PgResult;
use redoubt_functions::{EnumValue, Env, Oid, types};
use redoubt_plan::Plan;
use redoubt_version::is_built_in;
use std::collections::BTreeMap;

/// A map from each domain to its base type, and from each enum type to `anyenum`; see [`Plan::base_types`].
pub(crate) type BaseTypes = BTreeMap<Oid, Oid>;

/// Returns the plan with [`Plan::base_types`] filled in, which resolves the domains and enums that it uses.
///
/// # Errors
/// Fails if the catalog cannot be read.
pub fn with_base_types(plan: Plan, env: &dyn Env) -> PgResult<Plan> {
    let columns = plan.ranges.iter().flat_map(|range| &range.column_types);
    Ok(Plan { base_types: base_types(columns.map(|column| column.type_oid), env)?, ..plan })
}

pub(crate) fn base_types(type_oids: impl Iterator<Item = Oid>, env: &dyn Env) -> PgResult<BaseTypes> {
    let mut bases = BaseTypes::new();
    for mut type_oid in type_oids {
        while !is_built_in(type_oid) && !bases.contains_key(&type_oid) {
            let base = match env.type_info(type_oid)? {
                Some(info) if info.typtype == 'd' => info.basetype,
                Some(info) if info.typtype == 'e' => types::ANYENUM,
                _ => break,
            };
            bases.insert(std::mem::replace(&mut type_oid, base), base);
        }
    }
    Ok(bases)
}

/// Returns the type that determines a type's Arrow layout: a domain's base type, or `anyenum` for an enum.
pub(crate) fn arrow_layout_type(bases: &BaseTypes, type_oid: Oid) -> Oid {
    let type_oid = strip_domains(bases, type_oid);
    bases.get(&type_oid).copied().unwrap_or(type_oid)
}

/// Resolves domains to their base type, which is the argument type passed to functions.
pub(crate) fn strip_domains(bases: &BaseTypes, mut type_oid: Oid) -> Oid {
    while let Some(base) = bases.get(&type_oid).filter(|base| **base != types::ANYENUM) {
        type_oid = *base;
    }
    type_oid
}

/// Encodes an enum value as its sort position, which never changes, followed by its OID.
pub(crate) fn encode_enum(member: EnumValue) -> i64 {
    i64::from(order_preserving_bits(member.sort_order.to_bits().cast_signed())) << 32 | i64::from(member.oid)
}

pub(crate) fn decode_enum(number: i64) -> EnumValue {
    EnumValue {
        oid: number as Oid,
        sort_order: f32::from_bits(order_preserving_bits((number >> 32) as i32).cast_unsigned()),
    }
}

/// Maps a float's bits to an integer with the same ordering. The mapping is its own inverse.
fn order_preserving_bits(bits: i32) -> i32 {
    if bits < 0 { bits ^ i32::MAX } else { bits }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enum_encoding_round_trips_and_preserves_order() {
        let members = [(9, -2.0), (Oid::MAX, -1.5), (7, 0.0), (Oid::MAX, 0.5), (5, 1.0), (1, 300.0)];
        let numbers = members.map(|(oid, sort_order)| encode_enum(EnumValue { oid, sort_order }));
        assert!(numbers.is_sorted());
        assert_eq!(numbers.map(decode_enum).map(|member| (member.oid, member.sort_order)), members);
    }
}
