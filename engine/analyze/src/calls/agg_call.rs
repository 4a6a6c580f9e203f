//! Calls of aggregates: plain, ordered-set and hypothetical-set.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::query::{Aggregate, ColumnType, Expr, OrderKey};
use redoubt_catalog::rows::{PgAggregate, PgProc};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree as ast;

impl Analyzer<'_> {
    pub(crate) fn transform_aggregate_call(
        &mut self,
        call: &ast::FuncCall,
        proc: &PgProc,
        mut args: Vec<Expr>,
        ty: ColumnType,
        input_collation: Oid,
    ) -> PgResult<Expr> {
        let agg_row = self
            .catalog
            .aggregate(proc.oid)?
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for aggregate {}", proc.oid)))?;
        let arg_types: Vec<Oid> = args.iter().map(|arg| arg.ty().type_oid).collect();
        self.check_within_group(call, proc, &agg_row, &arg_types)?;
        if call.distinct {
            // DISTINCT needs arguments of a known type.
            for (arg, raw) in args.iter_mut().zip(&call.args) {
                *arg = self.resolve_unknown_to_text(arg.clone(), Some(raw.value.location()))?;
            }
        }
        let order_by = if call.within_group {
            self.transform_within_group_keys(call, agg_row.aggkind == 'h', &mut args)?
        } else {
            self.transform_aggregate_order_by(call, &args)?
        };
        if call.distinct {
            for (arg, raw) in args.iter().zip(&call.args) {
                self.sort_group_operators(arg.ty().type_oid, Some(raw.value.location()))?;
            }
        }
        let filter = match &call.filter {
            Some(filter) => {
                let position = filter.location();
                let filter = self.transform_expr(filter, ParseExprKind::Filter)?;
                Some(self.coerce_to_boolean(filter, "FILTER", position)?)
            }
            None => None,
        };
        let mut aggregate = Aggregate {
            identity: Default::default(),
            proc_oid: proc.oid,
            name: proc.proname.clone(),
            args,
            direct_args: if call.within_group { call.args.len() } else { 0 },
            arg_types,
            star: call.star,
            distinct: call.distinct,
            order_by,
            filter,
            ty,
            input_collation,
            levels_up: 0,
            position: Some(call.pos),
        };
        self.register_aggregate(&mut aggregate, call.pos)?;
        Ok(Expr::Aggregate(Box::new(aggregate)))
    }

    /// Checks that the call has as many direct arguments and WITHIN GROUP arguments as the aggregate declares. Function
    /// lookup cannot check this, because it treats both as one list.
    fn check_within_group(
        &self,
        call: &ast::FuncCall,
        proc: &PgProc,
        agg_row: &PgAggregate,
        arg_types: &[Oid],
    ) -> PgResult<()> {
        if agg_row.aggkind == 'n' && !call.within_group {
            return Ok(());
        }
        let name = call.name.to_dotted_string();
        let wrong = |message: String| Err(PgError::new(code::WRONG_OBJECT_TYPE, message).at(Some(call.pos)));
        if agg_row.aggkind == 'n' {
            return wrong(format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP"));
        }
        if !call.within_group {
            return wrong(format!("WITHIN GROUP is required for ordered-set aggregate {name}"));
        }
        let (given, sorted, declared) =
            (call.args.len(), call.order_by.len(), agg_row.aggnumdirectargs as usize);
        let is_variadic = proc.provariadic != 0 && declared == proc.pronargs as usize;
        let hint = if !is_variadic && given != declared {
            let plural = if declared == 1 { "" } else { "s" };
            format!(
                "There is an ordered-set aggregate {name}, but it requires {declared} direct argument{plural}, not {given}."
            )
        } else if agg_row.aggkind == 'h' && (given < sorted || is_variadic && given + 1 != sorted + declared)
        {
            format!(
                "To use the hypothetical-set aggregate {name}, the number of hypothetical direct arguments (here {}) \
                 must match the number of ordering columns (here {sorted}).",
                (given + 1).saturating_sub(declared)
            )
        } else {
            return Ok(());
        };
        let message =
            format!("function {} does not exist", self.format_call_signature(&name, arg_types, &[])?);
        Err(PgError::new(code::UNDEFINED_FUNCTION, message).hint(hint).at(Some(call.pos)))
    }

    /// Analyzes the WITHIN GROUP sort keys, which are the trailing arguments. Each hypothetical argument and its key
    /// are coerced to a common type and collation.
    fn transform_within_group_keys(
        &mut self,
        call: &ast::FuncCall,
        hypothetical: bool,
        args: &mut [Expr],
    ) -> PgResult<Vec<OrderKey>> {
        const CLAUSE_NAME: &str = "WITHIN GROUP";
        let (direct, sorted) = args.split_at_mut(call.args.len());
        let mut keys = Vec::with_capacity(sorted.len());
        for (at, (key, sort)) in sorted.iter_mut().zip(&call.order_by).enumerate() {
            let position = sort.expr.location();
            if hypothetical {
                let at = direct.len() - call.order_by.len() + at;
                let (value, value_at) = (&mut direct[at], call.args[at].value.location());
                let common = self.select_common_type(&[(key, position), (value, value_at)], CLAUSE_NAME)?;
                *value = self.coerce_to_common_type(value.clone(), common, CLAUSE_NAME, value_at)?;
                *key = self.coerce_to_common_type(key.clone(), common, CLAUSE_NAME, position)?;
                *key = key.clone().with_collation(self.common_collation([&*value, &*key])?);
            }
            *key = self.resolve_unknown_to_text(key.clone(), Some(position))?;
            keys.push(self.make_order_key(key.clone(), sort, position)?);
        }
        Ok(keys)
    }
}
