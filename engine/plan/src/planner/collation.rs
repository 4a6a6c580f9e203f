//! What collations decide in a plan: how keys compare, and which indexes answer a comparison.

use crate::builder::Builder;
use crate::facts::IndexColumn;
use crate::node::KeyEquality;
use redoubt_analyze::properties::{Properties, Volatility};
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::collation::{self, Collator, INDETERMINATE};
use redoubt_functions::{Oid, ScalarFn, types};

impl Builder<'_> {
    /// The collator of a sort by this operator, 0 for the type's own.
    pub(crate) fn sort_collator(&self, expr: &Expr, operator: Oid) -> PgResult<Option<&'static Collator>> {
        let collator = collation::for_values(self.ctx.env, expr.ty().type_oid, expr.ty().collation)?;
        if collator.is_none() || operator == 0 {
            return Ok(collator);
        }
        for member in self.ctx.catalog.btree_members(operator)?.iter() {
            if member.strategy != 3 && self.ctx.catalog.is_pattern_family(member.family)? {
                return Ok(None);
            }
        }
        Ok(collator)
    }

    /// The type below a domain, by which its values compare; any other type itself.
    pub(crate) fn base_type(&self, type_oid: Oid) -> PgResult<Oid> {
        match self.ctx.env.type_info(type_oid)? {
            Some(info) if info.basetype != 0 => self.base_type(info.basetype),
            _ => Ok(type_oid),
        }
    }

    /// How the values of an expression are told apart.
    pub(crate) fn equality_for(&self, expr: &Expr) -> PgResult<KeyEquality> {
        let ColumnType { type_oid, collation, .. } = expr.ty();
        Ok(KeyEquality {
            type_oid: self.base_type(type_oid)?,
            function: None,
            collator: collation::for_equality(self.ctx.env, collation)?,
        })
    }

    /// Whether strings are equal under a collation only if they are the same.
    pub(crate) fn is_deterministic(&self, collation: Oid) -> bool {
        matches!(collation::for_equality(self.ctx.env, collation), Ok(None))
    }

    /// Whether a collation orders by code point.
    pub(crate) fn is_by_code_point(&self, collation: Oid) -> bool {
        matches!(collation::for_order(self.ctx.env, collation), Ok(None))
    }

    /// Whether two collations take the same strings for equal.
    pub(crate) fn same_equality(&self, a: Oid, b: Oid) -> bool {
        a == b || self.is_deterministic(a) && self.is_deterministic(b)
    }

    /// Whether an index column answers an operator that is called under a collation. `is_sorted` says that the index
    /// keeps sort keys; others compare by code point.
    pub(crate) fn index_serves(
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
            Some(member) if member.strategy == 3 => self.same_equality(column.collation, collation),
            Some(member) if self.ctx.catalog.is_pattern_family(member.family)? => true,
            Some(_) => {
                collation != INDETERMINATE
                    && collation::for_order(self.ctx.env, collation)? == column.collator.filter(|_| is_sorted)
            }
        })
    }

    /// Whether values of this type may need a collator, their own or one of a field, or the catalog to be compared.
    pub(crate) fn may_be_collated(&self, ty: ColumnType) -> PgResult<bool> {
        if collation::nests_loose_domain(self.ctx.env, ty.type_oid)? {
            return Ok(true);
        }
        if ty.collation != 0 {
            return Ok(!self.is_by_code_point(ty.collation));
        }
        if collation::for_values(self.ctx.env, ty.type_oid, 0)?.is_some() {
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

    /// What a merge join compares by code point in the place of a key.
    pub(crate) fn merge_value(&self, key: &Expr) -> PgResult<Expr> {
        let ty = ColumnType { type_oid: self.base_type(key.ty().type_oid)?, ..key.ty() };
        Ok(match self.may_be_collated(ty)? {
            true => collated_call(collation::stand_in_call, "sort key", vec![key.clone()], ty),
            false => key.clone(),
        })
    }
}

/// A call of a function that is in no catalog, under the collation of its result.
pub(crate) fn collated_call(function: ScalarFn, name: &str, args: Vec<Expr>, ty: ColumnType) -> Expr {
    Expr::Call(Box::new(Call {
        proc_oid: 0,
        function: Some(function),
        name: name.into(),
        strict: false,
        properties: Properties::native(Volatility::Immutable),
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
