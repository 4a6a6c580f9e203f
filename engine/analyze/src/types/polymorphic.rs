//! Resolution of polymorphic types such as ANYELEMENT, ANYARRAY and ANYCOMPATIBLE in a call (documentation,
//! "Polymorphic Types"; PostgreSQL's enforce_generic_type_consistency).

use crate::analyzer::Analyzer;
use crate::types::coerce::{CoercionContext, is_polymorphic};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};

/// The concrete types resolved for the ANYELEMENT and ANYCOMPATIBLE families.
#[derive(Default)]
struct PolymorphicTypes {
    /// The type resolved for ANYELEMENT, or 0 if it is not known yet.
    element: Oid,
    /// The type resolved for ANYARRAY, or 0 if no argument determines it.
    array_type: Oid,
    /// The type resolved for ANYRANGE, or 0 if no argument determines it.
    range: Oid,
    /// The type resolved for ANYMULTIRANGE, or 0 if no argument determines it.
    multirange_type: Oid,
    /// Whether any parameter is of the ANYELEMENT family.
    has_element_family: bool,
    /// The argument types from which the common ANYCOMPATIBLE type is selected.
    anycompatible_arg_types: Vec<Oid>,
    /// Whether any parameter is of the ANYCOMPATIBLE family.
    has_compatible_family: bool,
    /// The type resolved for ANYCOMPATIBLE.
    compatible_type: Oid,
    /// The type resolved for ANYCOMPATIBLERANGE, or 0 if no argument determines it.
    compatible_range: Oid,
    /// The type resolved for ANYCOMPATIBLEMULTIRANGE, or 0 if no argument determines it.
    compatible_multirange: Oid,
}

impl Analyzer<'_> {
    /// Whether the actual argument types are consistent with the declared polymorphic parameter types
    /// (`check_generic_type_consistency`).
    pub(crate) fn polymorphic_args_consistent(&self, actual: &[Oid], declared: &[Oid]) -> PgResult<bool> {
        match self.infer_polymorphic_types(actual, declared) {
            Ok(_) => Ok(true),
            Err(error) if error.code() == code::DATATYPE_MISMATCH => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Replaces the polymorphic types in `declared` with concrete types inferred from `actual`. Returns `result`,
    /// resolved in the same way.
    pub(crate) fn resolve_polymorphic_types(
        &self,
        actual: &[Oid],
        declared: &mut [Oid],
        result: Oid,
    ) -> PgResult<Oid> {
        if !declared.iter().any(|oid| is_polymorphic(*oid)) {
            return Ok(result);
        }
        let mut found = self.infer_polymorphic_types(actual, declared)?;
        // Statistics catalogs have columns of type anyarray, which keep that type.
        if found.has_element_family && found.element == 0 && found.array_type != types::ANYARRAY {
            return Err(mismatch_error(
                "could not determine polymorphic type because input has type unknown".into(),
            ));
        }
        if found.has_element_family
            && found.element == 0
            && (result == types::ANYELEMENT || declared.contains(&types::ANYELEMENT))
        {
            let message = "cannot determine element type of \"anyarray\" argument";
            return Err(mismatch_error(message.into()));
        }
        let needs_array = |oid: Oid| oid == types::ANYARRAY;
        if found.array_type == 0 && (needs_array(result) || declared.iter().any(|oid| needs_array(*oid))) {
            found.array_type = self.array_type_for(found.element)?;
        }
        if found.compatible_range == 0 {
            // A range type cannot be inferred from the other types. Report it first, wherever it is declared.
            let kinds = [types::ANYCOMPATIBLERANGE, types::ANYCOMPATIBLEMULTIRANGE];
            if let Some(generic) = kinds.into_iter().find(|oid| result == *oid || declared.contains(oid)) {
                self.concrete_type_for(&found, generic)?;
            }
        }
        for declared in declared.iter_mut().filter(|oid| is_polymorphic(**oid)) {
            *declared = self.concrete_type_for(&found, *declared)?;
        }
        if is_polymorphic(result) { self.concrete_type_for(&found, result) } else { Ok(result) }
    }

    fn concrete_type_for(&self, found: &PolymorphicTypes, generic: Oid) -> PgResult<Oid> {
        match generic {
            types::ANYELEMENT | types::ANYNONARRAY | types::ANYENUM => Ok(found.element),
            types::ANYARRAY => Ok(found.array_type),
            types::ANYCOMPATIBLE | types::ANYCOMPATIBLENONARRAY => Ok(found.compatible_type),
            types::ANYCOMPATIBLEARRAY => self.array_type_for(found.compatible_type),
            types::ANYRANGE if found.range != 0 => Ok(found.range),
            types::ANYMULTIRANGE if found.range != 0 => self.multirange_type_for(found.range),
            types::ANYCOMPATIBLERANGE if found.compatible_range != 0 => Ok(found.compatible_range),
            types::ANYCOMPATIBLEMULTIRANGE if found.compatible_range != 0 => {
                self.multirange_type_for(found.compatible_range)
            }
            _ => Err(mismatch_error(format!(
                "could not determine polymorphic type {} because input has type unknown",
                self.type_name(generic)?
            ))),
        }
    }

    fn array_type_for(&self, element: Oid) -> PgResult<Oid> {
        match self.catalog.array_type(element)? {
            Some(array) => Ok(array),
            None => Err(PgError::new(
                code::UNDEFINED_OBJECT,
                format!("could not find array type for data type {}", self.type_name(element)?),
            )),
        }
    }

    fn infer_polymorphic_types(&self, actual: &[Oid], declared: &[Oid]) -> PgResult<PolymorphicTypes> {
        let mut found = PolymorphicTypes::default();
        for (&actual, &declared) in actual.iter().zip(declared) {
            self.record_argument_type(&mut found, actual, declared)?;
        }
        if found.array_type != 0 && found.array_type != types::ANYARRAY {
            let element = self.array_element_type(found.array_type, types::ANYARRAY)?;
            self.unify_element_type(&mut found.element, element, "anyarray")?;
        }
        self.infer_range_type(&mut found.range, found.multirange_type, "anyrange", "anymultirange")?;
        if found.range != 0 {
            let bound = self.range_subtype(found.range, "anyrange")?;
            self.unify_element_type(&mut found.element, bound, "anyrange")?;
        }
        let (range, multirange) = (&mut found.compatible_range, found.compatible_multirange);
        self.infer_range_type(range, multirange, "anycompatiblerange", "anycompatiblemultirange")?;
        self.check_nonarray_and_enum(&found, declared)?;
        if found.compatible_range != 0 {
            // Ranges are never cast, so the other arguments must be coerced to the range's subtype.
            let bound = self.range_subtype(found.compatible_range, "anycompatiblerange")?;
            found.anycompatible_arg_types.push(bound);
            found.compatible_type = self.common_type_from_oids(&found.anycompatible_arg_types)?;
            if found.compatible_type != bound {
                return Err(mismatch_error(format!(
                    "anycompatiblerange type {} does not match anycompatible type {}",
                    self.type_name(found.compatible_range)?,
                    self.type_name(found.compatible_type)?
                )));
            }
        } else if found.has_compatible_family {
            found.compatible_type = self.common_type_from_oids(&found.anycompatible_arg_types)?;
        }
        if declared.contains(&types::ANYCOMPATIBLENONARRAY)
            && self.is_array_or_domain_over_array(found.compatible_type)?
        {
            let name = self.type_name(found.compatible_type)?;
            return Err(mismatch_error(format!(
                "type matched to anycompatiblenonarray is an array type: {name}"
            )));
        }
        Ok(found)
    }

    /// Derives the range type from a multirange type, and checks it against any range type already found.
    fn infer_range_type(
        &self,
        range: &mut Oid,
        multirange: Oid,
        name: &str,
        multi_name: &str,
    ) -> PgResult<()> {
        if multirange == 0 {
            return Ok(());
        }
        let Some(row) = self.catalog.range_of_multirange(multirange)? else {
            return Err(mismatch_error(format!(
                "argument declared {multi_name} is not a multirange type but type {}",
                self.type_name(multirange)?
            )));
        };
        if *range != 0 && *range != row.rngtypid {
            let message =
                format!("argument declared {multi_name} is not consistent with argument declared {name}");
            return Err(mismatch_error(message).detail(format!(
                "{} versus {}",
                self.type_name(multirange)?,
                self.type_name(*range)?
            )));
        }
        *range = row.rngtypid;
        Ok(())
    }

    fn range_subtype(&self, range: Oid, name: &str) -> PgResult<Oid> {
        match self.catalog.range_row(range)? {
            Some(row) => Ok(row.rngsubtype),
            None => Err(mismatch_error(format!(
                "argument declared {name} is not a range type but type {}",
                self.type_name(range)?
            ))),
        }
    }

    fn multirange_type_for(&self, range: Oid) -> PgResult<Oid> {
        match self.catalog.range_row(range)? {
            Some(row) => Ok(row.rngmultitypid),
            None => Err(PgError::internal(format!("cache lookup failed for range type {range}"))),
        }
    }

    fn record_argument_type(&self, found: &mut PolymorphicTypes, actual: Oid, declared: Oid) -> PgResult<()> {
        if !is_polymorphic(declared) {
            return Ok(());
        }
        let family2 = matches!(
            declared,
            types::ANYCOMPATIBLE
                | types::ANYCOMPATIBLENONARRAY
                | types::ANYCOMPATIBLEARRAY
                | types::ANYCOMPATIBLERANGE
                | types::ANYCOMPATIBLEMULTIRANGE
        );
        found.has_compatible_family |= family2;
        found.has_element_family |= !family2;
        if actual == types::UNKNOWN {
            return Ok(());
        }
        match declared {
            types::ANYELEMENT | types::ANYNONARRAY | types::ANYENUM => {
                self.unify_argument_type(&mut found.element, actual, "anyelement")
            }
            types::ANYARRAY => {
                let actual = self.catalog.base_type(actual, -1)?.0;
                self.unify_argument_type(&mut found.array_type, actual, "anyarray")
            }
            types::ANYRANGE => {
                let actual = self.catalog.base_type(actual, -1)?.0;
                self.unify_argument_type(&mut found.range, actual, "anyrange")
            }
            types::ANYCOMPATIBLE | types::ANYCOMPATIBLENONARRAY => {
                found.anycompatible_arg_types.push(actual);
                Ok(())
            }
            types::ANYCOMPATIBLEARRAY => {
                let actual = self.catalog.base_type(actual, -1)?.0;
                found.anycompatible_arg_types.push(self.array_element_type(actual, declared)?);
                Ok(())
            }
            types::ANYMULTIRANGE => {
                let actual = self.catalog.base_type(actual, -1)?.0;
                self.unify_argument_type(&mut found.multirange_type, actual, "anymultirange")
            }
            types::ANYCOMPATIBLERANGE => {
                let actual = self.catalog.base_type(actual, -1)?.0;
                self.unify_argument_type(&mut found.compatible_range, actual, "anycompatiblerange")
            }
            types::ANYCOMPATIBLEMULTIRANGE => {
                let actual = self.catalog.base_type(actual, -1)?.0;
                self.unify_argument_type(&mut found.compatible_multirange, actual, "anycompatiblemultirange")
            }
            _ => unreachable!("is_polymorphic knows these types"),
        }
    }

    fn unify_argument_type(&self, slot: &mut Oid, actual: Oid, declared: &str) -> PgResult<()> {
        if *slot != 0 && *slot != actual {
            return Err(mismatch_error(format!("arguments declared \"{declared}\" are not all alike"))
                .detail(format!("{} versus {}", self.type_name(*slot)?, self.type_name(actual)?)));
        }
        *slot = actual;
        Ok(())
    }

    fn unify_element_type(&self, element: &mut Oid, other: Oid, declared: &str) -> PgResult<()> {
        if *element != 0 && *element != other {
            let message =
                format!("argument declared {declared} is not consistent with argument declared anyelement");
            return Err(mismatch_error(message).detail(format!(
                "{} versus {}",
                self.type_name(other)?,
                self.type_name(*element)?
            )));
        }
        *element = other;
        Ok(())
    }

    fn array_element_type(&self, array: Oid, declared: Oid) -> PgResult<Oid> {
        let info = self.type_info(array)?;
        if info.is_array() {
            return Ok(info.elem);
        }
        Err(mismatch_error(format!(
            "argument declared {} is not an array but type {}",
            self.type_name(declared)?,
            self.type_name(array)?
        )))
    }

    fn is_array_or_domain_over_array(&self, type_oid: Oid) -> PgResult<bool> {
        Ok(self.type_info(self.catalog.base_type(type_oid, -1)?.0)?.is_array())
    }

    fn check_nonarray_and_enum(&self, found: &PolymorphicTypes, declared: &[Oid]) -> PgResult<()> {
        if found.element == 0 {
            return Ok(());
        }
        let info = self.type_info(found.element)?;
        if declared.contains(&types::ANYNONARRAY) && self.is_array_or_domain_over_array(found.element)? {
            return Err(mismatch_error(format!(
                "type matched to anynonarray is an array type: {}",
                self.type_name(found.element)?
            )));
        }
        if declared.contains(&types::ANYENUM) && info.typtype != 'e' {
            return Err(mismatch_error(format!(
                "type matched to anyenum is not an enum type: {}",
                self.type_name(found.element)?
            )));
        }
        Ok(())
    }

    /// The common type of the ANYCOMPATIBLE family's inputs (`select_common_type_from_oids`).
    fn common_type_from_oids(&self, inputs: &[Oid]) -> PgResult<Oid> {
        let Some((&first, rest)) = inputs.split_first() else { return Ok(types::TEXT) };
        let mut chosen = first;
        for &next in rest.iter().filter(|next| **next != first) {
            let (a, b) = (self.type_info(chosen)?, self.type_info(next)?);
            if a.category != b.category {
                return Err(mismatch_error(
                    "arguments of anycompatible family cannot be cast to a common type".into(),
                ));
            }
            if !a.preferred
                && self.can_coerce_types(&[chosen], &[next], CoercionContext::Implicit)?
                && !self.can_coerce_types(&[next], &[chosen], CoercionContext::Implicit)?
            {
                chosen = next;
            }
        }
        for &input in inputs {
            if !self.can_coerce_types(&[input], &[chosen], CoercionContext::Implicit)? {
                return Err(mismatch_error(
                    "arguments of anycompatible family cannot be cast to a common type".into(),
                ));
            }
        }
        Ok(chosen)
    }
}

fn mismatch_error(message: String) -> PgError {
    PgError::new(code::DATATYPE_MISMATCH, message)
}
