//! How the order of a user's operator class relates to the built-in order of its type.

use super::{BTREE, CatalogView};
use crate::ddl::class;
use crate::rows::{PgAmop, PgDepend};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_version::is_built_in;
use std::sync::Arc;

const LESS_STRATEGY: i16 = 1;
const EQUAL_STRATEGY: i16 = 3;
const GREATER_STRATEGY: i16 = 5;

/// The sort order of a user-defined B-tree operator class that reuses its type's built-in operators. The class's
/// comparison function must be consistent with those operators.
#[derive(Debug)]
pub struct OrderFromBuiltinOperators {
    /// The built-in operator family whose operators the user-defined class reuses.
    pub family: Oid,
    /// Whether the operator class reverses the built-in order: its "less than" operator is the built-in operator
    /// family's "greater than".
    pub is_reversed: bool,
    /// The `pg_amop` rows of the class's "less than" and "equal" operators.
    pub less_and_equal_operators: [Arc<PgAmop>; 2],
}

impl CatalogView<'_> {
    /// Whether a B-tree or hash operator family uses the type's built-in comparison or hash function as support
    /// function 1. If so, the built-in comparison or hashing of the type's values agrees with the family.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn family_uses_builtin_support_fn(&self, method: Oid, family: Oid, type_oid: Oid) -> PgResult<bool> {
        let symbol = |family: Oid, input: Oid| -> PgResult<Option<Arc<str>>> {
            Ok(self.proc_by_oid(self.family_proc(family, input, input, 1)?)?.map(|row| row.prosrc.clone()))
        };
        let (info, own) = (self.require_type_info(type_oid)?, symbol(family, type_oid)?);
        if info.extension.is_some() {
            return Ok(
                own.is_some_and(|symbol| redoubt_functions::extension::lookup_symbol(&symbol).is_some())
            );
        }
        match self.default_opclass(
            method,
            if info.representation_type == 0 { info.oid } else { info.representation_type },
        )? {
            Some(class) if is_built_in(class.oid) => Ok(symbol(class.opcfamily, class.opcintype)? == own),
            _ => Ok(false),
        }
    }

    /// Returns a B-tree family's comparison function for a type, if it is not the type's native one.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn user_comparison_function(&self, family: Oid, type_oid: Oid) -> PgResult<Option<Oid>> {
        if is_built_in(family) && is_built_in(type_oid) {
            return Ok(None);
        }
        let function = self.family_proc(family, type_oid, type_oid, 1)?;
        Ok((function != 0 && !self.family_uses_builtin_support_fn(BTREE, family, type_oid)?)
            .then_some(function))
    }

    /// Whether a partitioned table was created to compare its keys by this function.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn has_routing_function(&self, table: Oid, function: Oid) -> PgResult<bool> {
        let key = [class::RELATION, table].map(Datum::Oid);
        let rows: Vec<PgDepend> = self.probe(crate::index_oids::DEPEND_DEPENDER, &key)?;
        Ok(rows.iter().any(|row| (row.refclassid, row.refobjid) == (class::PROC, function)))
    }

    /// For a user-defined B-tree operator family that has its own comparison function, derives the sort order from the
    /// built-in operators that the family reuses. Returns `None` if that is not possible.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn derive_sort_order(
        &self,
        family: Oid,
        type_oid: Oid,
    ) -> PgResult<Option<OrderFromBuiltinOperators>> {
        if is_built_in(family) || self.family_uses_builtin_support_fn(BTREE, family, type_oid)? {
            return Ok(None);
        }
        let Some(default) = self.default_opclass(BTREE, type_oid)? else { return Ok(None) };
        let member = |built_in: i16, own: i16| -> PgResult<Option<Arc<PgAmop>>> {
            let operator = self.family_operator(default.opcfamily, type_oid, type_oid, built_in)?;
            Ok(self.strategy_in_family(operator, family)?.filter(|row| row.amopstrategy == own))
        };
        let reversed = member(GREATER_STRATEGY, LESS_STRATEGY)?;
        let is_reversed = reversed.is_some();
        let found =
            member(LESS_STRATEGY, LESS_STRATEGY)?.or(reversed).zip(member(EQUAL_STRATEGY, EQUAL_STRATEGY)?);
        Ok(found.map(|(less, equal)| OrderFromBuiltinOperators {
            family: default.opcfamily,
            is_reversed,
            less_and_equal_operators: [less, equal],
        }))
    }
}
