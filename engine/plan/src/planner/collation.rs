//! The effects of collations on a plan: how keys are compared, and which indexes can evaluate a comparison.

use crate::builder::Builder;
use crate::metadata::IndexColumn;
use crate::node::KeyEquality;
use redoubt_analyze::properties::{FunctionProperties, Volatility};
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::collation::{self, Collator, INDETERMINATE_COLLATION_OID};
use redoubt_functions::{Oid, ScalarFn, types};

impl Builder<'_> {
    /// Returns the collator for a sort by `operator`, where 0 means the type's default order.
    pub(crate) fn sort_collator(&self, expr: &Expr, operator: Oid) -> PgResult<Option<&'static Collator>> {
        let collator = collation::collator_for_type(self.ctx.env, expr.ty().type_oid, expr.ty().collation)?;
        if collator.is_none() || operator == 0 {
            return Ok(collator);
        }
        for member in self.ctx.catalog.btree_members(operator)?.iter() {
            if member.strategy != 3 && self.ctx.catalog.is_pattern_ops_family(member.family)? {
                return Ok(None);
            }
        }
        Ok(collator)
    }

    /// Returns the base type of a domain, which defines how its values compare. Any other type is returned unchanged.
    pub(crate) fn base_type(&self, type_oid: Oid) -> PgResult<Oid> {
        match self.ctx.env.type_info(type_oid)? {
            Some(info) if info.basetype != 0 => self.base_type(info.basetype),
            _ => Ok(type_oid),
        }
    }

    /// Returns the equality comparison for an expression's values.
    pub(crate) fn equality_for_expr(&self, expr: &Expr) -> PgResult<KeyEquality> {
        let ColumnType { type_oid, collation, .. } = expr.ty();
        Ok(KeyEquality {
            type_oid: self.base_type(type_oid)?,
            function: None,
            collator: collation::equality_collator(self.ctx.env, collation)?,
        })
    }

    /// Whether a collation is deterministic, so that only identical strings are equal.
    pub(crate) fn is_deterministic(&self, collation: Oid) -> bool {
        matches!(collation::equality_collator(self.ctx.env, collation), Ok(None))
    }

    /// Whether a collation orders by code point.
    pub(crate) fn orders_by_code_point(&self, collation: Oid) -> bool {
        matches!(collation::ordering_collator(self.ctx.env, collation), Ok(None))
    }

    /// Whether two collations consider the same strings equal.
    pub(crate) fn collations_have_same_equality(&self, a: Oid, b: Oid) -> bool {
        a == b || self.is_deterministic(a) && self.is_deterministic(b)
    }

    /// Whether an index column can evaluate an operator under a collation. `is_sorted` is true if the index stores the
    /// collation's sort keys. If it is false, the index compares strings by code point.
    pub(crate) fn index_supports_collation(
        &self,
        column: &IndexColumn,
        is_sorted: bool,
        operator: Oid,
        collation: Oid,
    ) -> PgResult<bool> {
        if column.collation == 0 || column.collation == collation && (is_sorted || column.collator.is_none())
        {
            return Ok(true);
        }
        Ok(match self.ctx.catalog.btree_members(operator)?.first() {
            None => column.collation == collation,
            Some(member) if member.strategy == 3 => {
                self.collations_have_same_equality(column.collation, collation)
            }
            Some(member) if self.ctx.catalog.is_pattern_ops_family(member.family)? => true,
            Some(_) => {
                collation != INDETERMINATE_COLLATION_OID
                    && collation::ordering_collator(self.ctx.env, collation)?
                        == column.collator.filter(|_| is_sorted)
            }
        })
    }

    /// Whether comparing values of this type may need a collator, for the value or one of its fields, or a catalog
    /// lookup.
    pub(crate) fn may_be_collated(&self, ty: ColumnType) -> PgResult<bool> {
        if collation::nests_bpchar_or_oidvector_domain(self.ctx.env, ty.type_oid)? {
            return Ok(true);
        }
        if ty.collation != 0 {
            return Ok(!self.orders_by_code_point(ty.collation));
        }
        if collation::collator_for_type(self.ctx.env, ty.type_oid, 0)?.is_some() {
            return Ok(true);
        }
        let mut type_oid = ty.type_oid;
        while type_oid != 0
            && let Some(info) = self.ctx.env.type_info(type_oid)?
        {
            if info.typtype == 'c' || type_oid == types::RECORD {
                return Ok(true);
            }
            type_oid = if info.basetype == 0 { info.elem } else { info.basetype };
        }
        Ok(false)
    }

    /// Returns the expression that a merge join compares instead of `key`. For a collated key this is its sort key,
    /// which compares by code point.
    pub(crate) fn merge_join_key(&self, key: &Expr) -> PgResult<Expr> {
        let ty = ColumnType { type_oid: self.base_type(key.ty().type_oid)?, ..key.ty() };
        Ok(match self.may_be_collated(ty)? {
            true => collated_call(collation::to_sort_key_form, "sort key", vec![key.clone()], ty),
            false => key.clone(),
        })
    }
}

/// Builds a call of an internal function that has no catalog entry. The call uses the collation of its result type.
pub(crate) fn collated_call(function: ScalarFn, name: &str, args: Vec<Expr>, ty: ColumnType) -> Expr {
    Expr::Call(Box::new(Call {
        proc_oid: 0,
        function: Some(function),
        name: name.into(),
        strict: false,
        properties: FunctionProperties::native(Volatility::Immutable),
        returns_set: false,
        variadic: false,
        arg_types: args.iter().map(|arg| arg.ty().type_oid).collect(),
        args,
        ty,
        input_collation: ty.collation,
        form: CallForm::Function,
        position: None,
    }))
}
