//! Decides how key values are compared. This depends on the operator, not on the expression: a `varchar` ignores
//! trailing spaces when it is compared with a `char(n)`, but not when it is compared with a `text`.

use crate::builder::Builder;
use crate::node::KeyEquality;
use crate::planner::conditions::clause::Equality;
use crate::planner::inspect::is_polymorphic;
use crate::program::{CallSite, CallSiteId};
use redoubt_analyze::query::{Call, ColumnType, Expr};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, ScalarFn, collation, types};

/// The strategy number of `<` in B-tree operator families.
pub(crate) const LESS_STRATEGY: u8 = 1;
pub(crate) const EQUAL_STRATEGY: u8 = 3;

impl Builder<'_> {
    /// Returns the equality information that allows hashing, merging or deduction with this operator call. If it is
    /// `None`, the operator must be called for every pair of values.
    pub(crate) fn resolve_equality(&self, call: &Call, operator: Oid) -> PgResult<Option<Equality>> {
        let catalog = self.ctx.catalog;
        let Some(facts) = catalog.operator(operator)? else { return Ok(None) };
        // A user-defined function need not agree with how keys of its type are hashed and sorted.
        if !facts.can_merge && !facts.can_hash || !call.properties.is_native {
            return Ok(None);
        }
        let mut families = Vec::new();
        if facts.can_merge {
            let members = catalog.btree_members(operator)?;
            families.extend(
                members.iter().filter(|member| member.strategy == EQUAL_STRATEGY).map(|member| member.family),
            );
        }
        if !self.is_deterministic(call.input_collation) {
            families.retain(|family| !collation::is_pattern_ops_family(*family));
        }
        let (left_type, right_type) = (facts.left_type, facts.right_type);
        Ok(Some(Equality { operator, left_type, right_type, families, hashable: facts.can_hash }))
    }

    /// Returns the type that an operator actually compares. `declared` is the operator's declared operand type, and
    /// `actual` is the operand's type, which is used if `declared` is polymorphic.
    pub(crate) fn compared_type(&self, declared: Oid, actual: Oid) -> PgResult<Oid> {
        self.base_type(if is_polymorphic(declared) { actual } else { declared })
    }

    /// Casts an expression to the operator's declared type, if its own type would compare differently.
    pub(crate) fn cast_key_operand(&self, expr: Expr, declared: Oid) -> PgResult<Expr> {
        let (own, catalog) = (expr.ty(), self.ctx.catalog);
        if own.type_oid == declared
            || is_polymorphic(declared)
            || catalog.default_btree_family(own.type_oid)? == catalog.default_btree_family(declared)?
        {
            return Ok(expr);
        }
        let collation = self.ctx.env.type_info(declared)?.map_or(0, |info| info.collation);
        let ty = ColumnType { type_oid: declared, typmod: -1, collation }.with_collation(own.collation);
        Ok(Expr::Relabel { arg: Box::new(expr), ty, explicit: false })
    }

    /// Returns the comparison for hash keys of the types `left` and `right`. If they are the same, it is the comparison
    /// of the operator's type. Otherwise it calls the operator's function.
    pub(crate) fn key_equality(
        &mut self,
        operator: Oid,
        left: Oid,
        right: Oid,
        collation: Oid,
    ) -> PgResult<KeyEquality> {
        if collation == collation::INDETERMINATE_COLLATION_OID {
            return Err(collation::indeterminate_collation_error("string hashing"));
        }
        let lost = || PgError::internal(format!("cache lookup failed for operator {operator}"));
        let facts = self.ctx.catalog.operator(operator)?.ok_or_else(lost)?;
        let compared =
            [self.compared_type(facts.left_type, left)?, self.compared_type(facts.right_type, right)?];
        let function = (compared[0] != compared[1])
            .then(|| self.key_comparison_call(operator, compared, collation))
            .transpose()?;
        Ok(KeyEquality {
            type_oid: compared[0],
            function,
            collator: collation::equality_collator(self.ctx.env, collation)?,
        })
    }

    /// Returns the function and call site of a built-in operator that compares two keys.
    pub(crate) fn key_comparison_call(
        &mut self,
        operator: Oid,
        compared: [Oid; 2],
        collation: Oid,
    ) -> PgResult<(ScalarFn, CallSiteId)> {
        let site = CallSite {
            arg_types: compared.into(),
            result_type: types::BOOL,
            result_desc: None,
            collation,
            variadic: false,
            proc_oid: 0,
            name: "".into(),
        };
        Ok((self.operator_function(operator)?, self.add_call_site(site)))
    }
}

/// Whether values of two types of an operator family can be ordered against each other without calling an operator.
pub(crate) fn are_directly_comparable([left, right]: [Oid; 2]) -> bool {
    let is_integer = |type_oid| matches!(type_oid, types::INT2 | types::INT4 | types::INT8);
    left == right || is_integer(left) && is_integer(right)
}
