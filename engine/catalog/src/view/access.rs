//! Access methods, operator classes and families: how values of a type are ordered, hashed and indexed.

use super::CatalogView;
use crate::cache::{KeyRef, LookupKind};
use crate::index_oids as index;
use crate::rows::{PgAm, PgAmop, PgAmproc, PgOpclass, PgOpfamily};
use crate::store::probe_one;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// `pg_am.oid` of btree.
pub const BTREE: Oid = 403;
/// `pg_am.oid` of hash.
pub const HASH: Oid = 405;
/// `pg_am.oid` of gist.
pub const GIST: Oid = 783;
/// `pg_am.oid` of spgist.
pub const SPGIST: Oid = 4000;

/// The strategy number of the btree `<` operator.
const LESS_STRATEGY: i16 = 1;
const EQUAL_STRATEGY: i16 = 3;
const GREATER_STRATEGY: i16 = 5;
const HASH_EQUAL_STRATEGY: i16 = 1;

/// The operators used to sort and group values of a type. Each is 0 if the type has no such operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SortOperators {
    /// The `<` operator.
    pub less: Oid,
    /// The `=` operator, from the btree operator class or else from the hash class.
    pub equal: Oid,
    /// The `>` operator.
    pub greater: Oid,
    /// Whether values can be hashed consistently with `equal`.
    pub hashable: bool,
    /// The btree operator class's family.
    pub btree_family: Oid,
    /// The type that the operators take, which the sorted type is binary-coercible to.
    pub input_type: Oid,
}

impl CatalogView<'_> {
    /// Returns the access method with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn access_method_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgAm>>> {
        self.cached_row(KeyRef::by_oid(LookupKind::MethodByOid, oid), index::AM_OID, &[Datum::Oid(oid)])
    }

    /// Returns the access method with this name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn access_method_by_name(&self, name: &str) -> PgResult<Option<Arc<PgAm>>> {
        let oid = self.cached_oid(KeyRef::by_name(LookupKind::MethodByName, 0, name), |store| {
            let row: Option<PgAm> = probe_one(store, index::AM_NAME, &[Datum::text(name)])?;
            Ok(row.map(|row| row.oid))
        })?;
        oid.map_or(Ok(None), |oid| self.access_method_by_oid(oid))
    }

    /// Returns the operator class with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn opclass_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgOpclass>>> {
        self.cached_row(KeyRef::by_oid(LookupKind::OpclassByOid, oid), index::OPCLASS_OID, &[Datum::Oid(oid)])
    }

    /// Returns all operator classes of an access method.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn opclasses_of_method(&self, method: Oid) -> PgResult<Arc<Vec<Arc<PgOpclass>>>> {
        let key = KeyRef::by_oid(LookupKind::OpclassesByMethod, method);
        self.cached_list(key, index::OPCLASS_METHOD, &[Datum::Oid(method)])
    }

    /// Returns the operator family with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn opfamily_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgOpfamily>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::OpfamilyByOid, oid),
            index::OPFAMILY_OID,
            &[Datum::Oid(oid)],
        )
    }

    /// Returns the operators of an operator family.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn operators_of_family(&self, family: Oid) -> PgResult<Arc<Vec<Arc<PgAmop>>>> {
        self.cached_list(
            KeyRef::by_oid(LookupKind::AmopsByFamily, family),
            index::AMOP_FAMILY,
            &[Datum::Oid(family)],
        )
    }

    /// Returns the families that an operator belongs to, with its strategy in each.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn families_of_operator(&self, operator: Oid) -> PgResult<Arc<Vec<Arc<PgAmop>>>> {
        let key = KeyRef::by_oid(LookupKind::AmopsByOperator, operator);
        self.cached_list(key, index::AMOP_OPERATOR, &[Datum::Oid(operator)])
    }

    /// Returns the support functions of an operator family.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn procs_of_family(&self, family: Oid) -> PgResult<Arc<Vec<Arc<PgAmproc>>>> {
        let key = KeyRef::by_oid(LookupKind::AmprocsByFamily, family);
        self.cached_list(key, index::AMPROC_FAMILY, &[Datum::Oid(family)])
    }

    /// Returns a family's operator for the given operand types and strategy, or 0 if there is none.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn family_operator(&self, family: Oid, left: Oid, right: Oid, strategy: i16) -> PgResult<Oid> {
        let rows = self.operators_of_family(family)?;
        let found = rows.iter().find(|row| {
            row.amoplefttype == left
                && row.amoprighttype == right
                && row.amopstrategy == strategy
                && row.amoppurpose == 's'
        });
        Ok(found.map_or(0, |row| row.amopopr))
    }

    /// Returns a family's support function for the given types and support number, or 0 if there is none.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn family_proc(&self, family: Oid, left: Oid, right: Oid, number: i16) -> PgResult<Oid> {
        let rows = self.procs_of_family(family)?;
        let found = rows.iter().find(|row| {
            row.amproclefttype == left && row.amprocrighttype == right && row.amprocnum == number
        });
        Ok(found.map_or(0, |row| row.amproc))
    }

    /// Returns the `pg_amop` row that gives an operator's strategy in a family, if it is a search operator of that
    /// family.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn strategy_in_family(&self, operator: Oid, family: Oid) -> PgResult<Option<Arc<PgAmop>>> {
        let rows = self.families_of_operator(operator)?;
        Ok(rows.iter().find(|row| row.amopfamily == family && row.amoppurpose == 's').cloned())
    }

    /// Returns the default operator class of an index method for a type. This is the class declared for the type
    /// itself, or else the only one for a type that it is binary-coercible to. Preferred types take precedence.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn default_opclass(&self, method: Oid, type_oid: Oid) -> PgResult<Option<Arc<PgOpclass>>> {
        let type_oid = self.base_type(type_oid, -1)?.0;
        let category = self.require_type_info(type_oid)?.category;
        let mut preferred: Vec<&Arc<PgOpclass>> = Vec::new();
        let mut compatible: Vec<&Arc<PgOpclass>> = Vec::new();
        let classes = self.opclasses_of_method(method)?;
        let defaults = || classes.iter().filter(|class| class.opcdefault);
        if let Some(exact) = defaults().find(|class| class.opcintype == type_oid) {
            return Ok(Some(exact.clone()));
        }
        for class in defaults() {
            if self.is_binary_coercible(type_oid, class.opcintype)? {
                let input = self.require_type_info(class.opcintype)?;
                let is_preferred = input.preferred && input.category == category;
                if is_preferred { &mut preferred } else { &mut compatible }.push(class);
            }
        }
        let candidates = if preferred.is_empty() { compatible } else { preferred };
        Ok(if let [one] = candidates[..] { Some(one.clone()) } else { None })
    }

    /// Returns the operators that sort and group values of a type. An array or composite type supports an operation
    /// only if its element or column types do.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn sort_operators(&self, type_oid: Oid) -> PgResult<SortOperators> {
        let mut operators = SortOperators::default();
        if let Some(class) = self.default_opclass(BTREE, type_oid)? {
            let (family, input) = (class.opcfamily, class.opcintype);
            operators.less = self.family_operator(family, input, input, LESS_STRATEGY)?;
            operators.equal = self.family_operator(family, input, input, EQUAL_STRATEGY)?;
            operators.greater = self.family_operator(family, input, input, GREATER_STRATEGY)?;
            operators.btree_family = family;
            operators.input_type = input;
        }
        if let Some(class) = self.default_opclass(HASH, type_oid)? {
            let (family, input) = (class.opcfamily, class.opcintype);
            let equal = self.family_operator(family, input, input, HASH_EQUAL_STRATEGY)?;
            if operators.equal == 0 {
                operators.equal = equal;
                operators.input_type = input;
            }
            operators.hashable = equal == operators.equal;
        }
        for part in self.component_types(type_oid)? {
            let of_part = self.sort_operators(part)?;
            operators.hashable &= of_part.hashable;
            if of_part.less == 0 {
                (operators.less, operators.greater) = (0, 0);
            }
            if of_part.equal == 0 {
                return Ok(SortOperators::default());
            }
        }
        Ok(operators)
    }

    /// Returns the component types through which a container type is compared: an array's element type, a composite's
    /// column types, or a range's subtype.
    fn component_types(&self, type_oid: Oid) -> PgResult<Vec<Oid>> {
        let base = self.base_type(type_oid, -1)?.0;
        let info = self.require_type_info(base)?;
        if info.is_array() {
            return Ok(vec![info.elem]);
        }
        Ok(match info.typtype {
            'c' => {
                let desc = self.composite_desc(base)?;
                desc.attrs.iter().filter(|a| !a.dropped).map(|a| a.type_oid).collect()
            }
            'r' => self.range_row(base)?.map(|range| range.rngsubtype).into_iter().collect(),
            'm' => self.range_of_multirange(base)?.map(|range| range.rngsubtype).into_iter().collect(),
            _ => Vec::new(),
        })
    }
}
