//! Constant folding: evaluates immutable functions on constants at planning time, and removes conditions whose result
//! is known.
//!
//! This follows `eval_const_expressions` in PostgreSQL's src/backend/optimizer/util/clauses.c, including its rules for
//! early evaluation. In a CASE, conditions are folded in order. Branches after a constant-true condition or under a
//! constant-false one are dropped without being evaluated, and an error in a remaining branch is raised immediately.

pub(crate) mod booleans;
pub(crate) mod rows;

use super::expand::expand_sql_calls_over_row;
use crate::builder::Builder;
use crate::metadata::IndexInfo;
use crate::planner::inspect::replace_case_test;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{ArrayValue, CallContext, Datum, builtin_type, io, types};
use std::sync::Arc;

impl Builder<'_> {
    /// Folds the expressions of one query level; subqueries are folded when they are planned.
    pub(crate) fn fold_query(&self, query: &mut Query) -> PgResult<()> {
        for entry in &mut query.rtable {
            match &mut entry.kind {
                RteKind::Function { functions, .. } => {
                    functions.iter_mut().try_for_each(|function| self.fold(&mut function.call))?;
                }
                RteKind::Values(rows) => rows.iter_mut().flatten().try_for_each(|value| self.fold(value))?,
                _ => {}
            }
        }
        for entry in query.target_list.iter_mut().chain(&mut query.returning) {
            self.fold(&mut entry.expr)?;
        }
        for step in &mut query.merge {
            self.fold_optional_expr(&mut step.condition)?;
            step.assigned.iter_mut().try_for_each(|entry| self.fold(&mut entry.expr))?;
        }
        query.view_check_options.iter_mut().try_for_each(|check| self.fold(&mut check.condition))?;
        for item in &mut query.jointree.items {
            self.fold_from_item(item)?;
        }
        query.jointree.quals.iter_mut().try_for_each(|quals| self.fold_condition(quals))?;
        for expr in [&mut query.having, &mut query.limit_offset, &mut query.limit_count] {
            self.fold_optional_expr(expr)?;
        }
        self.split_output_row_constructors(query)?;
        for window in &mut query.windows {
            for bound in [&mut window.frame.start, &mut window.frame.end] {
                if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound {
                    self.fold(offset)?;
                }
            }
        }
        if let Some(conflict) = &mut query.on_conflict {
            conflict.set.iter_mut().try_for_each(|entry| self.fold(&mut entry.expr))?;
            self.fold_optional_expr(&mut conflict.where_clause)?;
        }
        Ok(())
    }

    fn fold_optional_expr(&self, expr: &mut Option<Expr>) -> PgResult<()> {
        expr.as_mut().map_or(Ok(()), |expr| self.fold(expr))
    }

    fn fold_from_item(&self, item: &mut FromItem) -> PgResult<()> {
        if let FromItem::Join { left, right, quals, .. } = item {
            self.fold_from_item(left)?;
            self.fold_from_item(right)?;
            quals.iter_mut().try_for_each(|quals| self.fold_condition(quals))?;
        }
        Ok(())
    }

    /// Folds an expression in place.
    ///
    /// # Errors
    /// Fails if an evaluated function fails.
    pub(crate) fn fold(&self, expr: &mut Expr) -> PgResult<()> {
        redoubt_functions::interrupts::check_periodically()?;
        let collation = expr.ty().collation;
        self.fold_sql_value_function(expr)?;
        self.fold_node(expr)?;
        // The subexpression that determined the collation may have been removed.
        if expr.ty().collation != collation {
            *expr = std::mem::replace(expr, bool_const(false)).with_collation(collation);
        }
        Ok(())
    }

    /// Inlines and folds an index or partition key expression, so that it matches the same expression in a query. The
    /// key is left unchanged if folding fails or reduces it to a column or constant.
    pub(crate) fn fold_key_expr(&self, key: &mut Expr) -> PgResult<()> {
        let mut folded = key.clone();
        expand_sql_calls_over_row(&mut folded, self.ctx)?;
        if propagate_transient_error(self.fold(&mut folded))?.is_ok()
            && !matches!(folded, Expr::Var(_) | Expr::Const { .. })
        {
            *key = folded;
        }
        Ok(())
    }

    /// Returns a table's indexes, with their key expressions folded by `fold_key_expr`.
    pub(crate) fn indexes_with_folded_exprs(
        &self,
        relid: redoubt_functions::Oid,
    ) -> PgResult<Vec<Arc<IndexInfo>>> {
        let mut indexes = self.ctx.indexes(relid)?;
        for index in
            indexes.iter_mut().filter(|index| index.columns.iter().any(|column| column.expr.is_some()))
        {
            let mut keys = Arc::make_mut(index).columns.iter_mut().flat_map(|column| &mut column.expr);
            keys.try_for_each(|key| self.fold_key_expr(key))?;
        }
        Ok(indexes)
    }

    fn fold_node(&self, expr: &mut Expr) -> PgResult<()> {
        match expr {
            Expr::Case { .. } => return self.fold_case(expr),
            Expr::Coalesce { .. } => return self.fold_coalesce(expr),
            Expr::And(_) | Expr::Or(_) => return self.fold_and_or(expr),
            _ => {}
        }
        self.fold_children(expr)?;
        let folded = match expr {
            Expr::Call(call) => self.simplify_call(call)?,
            Expr::Param { number, ty } => {
                let value = self.ctx.params.and_then(|params| params.get(*number - 1));
                let value = value.filter(|value| !matches!(value, Datum::Table(_)));
                value.map(|value| Expr::Const { value: value.clone(), ty: *ty })
            }
            Expr::Relabel { arg, ty, .. } => match &**arg {
                Expr::Const { value, .. }
                    if !self.ctx.catalog.is_constrained_domain(ty.type_oid)?
                        && self.relabels_without_conversion(ty.type_oid)? =>
                {
                    let value = crate::relabel::relabel(value.clone(), ty.type_oid);
                    Some(Expr::Const { value, ty: *ty })
                }
                _ => None,
            },
            // The analyzer relabels constants without converting their datums.
            Expr::Const { value, ty } if matches!(value, Datum::Int4(_) | Datum::Oid(_)) => {
                Some(Expr::Const { value: crate::relabel::relabel(value.clone(), ty.type_oid), ty: *ty })
            }
            Expr::Collate { arg, collation, .. } => match &**arg {
                Expr::Const { value, ty } => Some(Expr::Const {
                    value: value.clone(),
                    ty: ColumnType { collation: *collation, ..*ty },
                }),
                _ => None,
            },
            Expr::CoerceViaIo { arg, ty, .. } => self.fold_io_cast(arg, *ty)?,
            Expr::Not(arg) => fold_not(arg),
            Expr::Placeholder { presence, value } => super::placeholder::fold_placeholder(presence, value),
            Expr::FieldSelect { arg, field, ty, .. } => rows::fold_field(arg, *field as usize - 1, *ty),
            Expr::Row { fields, names, ty } => self.fold_row(fields, names, *ty)?,
            Expr::ArrayCoerce { arg, element, ty } => self.fold_array_cast(arg, element, *ty)?,
            Expr::Distinct { equality, negated } => {
                self.fold_not_distinct(equality)?.map(|same| bool_const(same == *negated))
            }
            Expr::NullIf { equality, ty } => self.fold_not_distinct(equality)?.map(|same| match same {
                true => Expr::Const { value: Datum::Null, ty: *ty },
                false => equality.args[0].clone(),
            }),
            Expr::ScalarArrayOp { call, any }
                if call.args.iter().all(|arg| matches!(arg, Expr::Const { .. })) =>
            {
                self.fold_array_op(call, *any)?
            }
            Expr::IsNull { arg, negated, row: false } => match &**arg {
                Expr::Const { value, .. } => Some(bool_const(value.is_null() != *negated)),
                _ => None,
            },
            Expr::BooleanTest { arg, value, negated } => match &**arg {
                Expr::Const { value: Datum::Bool(known), .. } => {
                    Some(bool_const((*value == Some(*known)) != *negated))
                }
                Expr::Const { value: Datum::Null, .. } => Some(bool_const(value.is_none() != *negated)),
                _ => None,
            },
            Expr::Array { elements, element_type, multidim: false, ty } => {
                fold_array(elements, *element_type, *ty)
            }
            Expr::ScalarArrayOp { call, .. } => fold_null_array_op(call),
            _ => None,
        };
        if let Some(folded) = folded {
            *expr = folded;
        }
        Ok(())
    }

    /// Folds a condition of WHERE or ON, where NULL is equivalent to false. NOT is pushed inward.
    pub(crate) fn fold_condition(&self, condition: &mut Expr) -> PgResult<()> {
        self.fold(condition)?;
        let has_split = self.split_row_constructors(condition)?;
        if self.simplify_condition(condition)? || has_split {
            self.fold(condition)?;
        }
        Ok(())
    }

    /// Simplifies a condition, and returns whether anything changed.
    fn simplify_condition(&self, condition: &mut Expr) -> PgResult<bool> {
        if let Expr::Or(arms) = condition
            && let Some(list) = self.or_to_array_op(arms)?
        {
            *condition = list;
            return Ok(true);
        }
        let simpler = match condition {
            Expr::And(args) | Expr::Or(args) => {
                return args
                    .iter_mut()
                    .try_fold(false, |changed, arg| Ok(self.simplify_condition(arg)? || changed));
            }
            Expr::Const { value: Datum::Null, .. } => Some(bool_const(false)),
            Expr::Not(arg) => self.negate_condition(arg)?,
            Expr::Call(call) => self.range_as_bounds(call)?,
            _ => None,
        };
        let Some(simpler) = simpler else { return Ok(false) };
        *condition = simpler;
        self.simplify_condition(condition)?;
        Ok(true)
    }

    /// Rewrites a long `x = 1 OR x = 2 OR ...` as `x = ANY (...)`, which is hashed.
    fn or_to_array_op(&self, arms: &[Expr]) -> PgResult<Option<Expr>> {
        const MIN_OR_ARMS: usize = 16;
        let Some((first, operator)) =
            arms.get(MIN_OR_ARMS - 1).and_then(crate::planner::conditions::clause::as_binary_operator)
        else {
            return Ok(None);
        };
        let element = first.args[1].ty();
        let value_of = |arm: &Expr| {
            let (call, _) = crate::planner::conditions::clause::as_binary_operator(arm)
                .filter(|(_, other)| *other == operator)?;
            (call.args[0] == first.args[0] && call.args[1].ty() == element).then(|| call.args[1].clone())
        };
        let values: Option<Vec<Expr>> = arms.iter().map(value_of).collect();
        let (Some(values), Some(type_oid)) = (values, self.ctx.catalog.array_type(element.type_oid)?) else {
            return Ok(None);
        };
        let is_equality = crate::planner::plan::sublink::operator_symbol(first) == "="
            && !properties::is_volatile(&first.args[0]);
        let array =
            fold_array(&values, element.type_oid, ColumnType { type_oid, ..element }).filter(|_| is_equality);
        Ok(array.map(|array| Expr::ScalarArrayOp {
            call: Box::new(Call { args: vec![first.args[0].clone(), array], ..first.clone() }),
            any: true,
        }))
    }

    /// Returns the negation of a condition, if it can be expressed without a leading NOT.
    fn negate_condition(&self, condition: &Expr) -> PgResult<Option<Expr>> {
        let each = |args: &[Expr]| args.iter().map(|arg| Expr::Not(Box::new(arg.clone()))).collect();
        Ok(match (condition, crate::planner::conditions::clause::as_binary_operator(condition)) {
            (Expr::And(args), _) => Some(Expr::Or(each(args))),
            (Expr::Or(args), _) => Some(Expr::And(each(args))),
            // Only built-in operators qualify, because the privilege to call a user-defined negator has not been
            // checked.
            (_, Some((call, operator))) if call.function.is_some() => {
                let negator = self.ctx.catalog.operator(operator)?.map_or(0, |facts| facts.negator);
                let (left, right) = (call.args[0].clone(), call.args[1].clone());
                crate::metadata::operator_call(self.ctx.catalog, negator, left, right, call.input_collation)?
            }
            _ => fold_not(condition),
        })
    }

    /// Whether a constant can be relabelled to this type without the conversion that a user-defined base type may need.
    fn relabels_without_conversion(&self, type_oid: redoubt_functions::Oid) -> PgResult<bool> {
        Ok(builtin_type(type_oid).is_some()
            || self.ctx.env.type_info(type_oid)?.is_some_and(|info| info.typtype == 'd'))
    }

    /// Evaluates `a IS NOT DISTINCT FROM b` for the two constant operands of an equality.
    fn fold_not_distinct(&self, equality: &Call) -> PgResult<Option<bool>> {
        let [Expr::Const { value: a, .. }, Expr::Const { value: b, .. }] = &equality.args[..] else {
            return Ok(None);
        };
        if a.is_null() || b.is_null() {
            return Ok(Some(a.is_null() && b.is_null()));
        }
        Ok(self
            .fold_call(equality)?
            .and_then(|equal| crate::planner::inspect::constant_bool(&equal).flatten()))
    }

    /// Folds `constant op ANY|ALL (constant)`.
    fn fold_array_op(&self, call: &Call, any: bool) -> PgResult<Option<Expr>> {
        if is_null_const(&call.args[1]) {
            return Ok(Some(Expr::Const { value: Datum::Null, ty: BOOL_TYPE }));
        }
        let Some(calls) = crate::planner::inspect::expand_array_comparison(call) else { return Ok(None) };
        let calls = calls.map(|call| Expr::Call(Box::new(call))).collect();
        let mut all = if any { Expr::Or(calls) } else { Expr::And(calls) };
        self.fold(&mut all)?;
        Ok(matches!(all, Expr::Const { .. }).then_some(all))
    }

    fn fold_array_cast(&self, arg: &Expr, element: &Expr, ty: ColumnType) -> PgResult<Option<Expr>> {
        let Expr::Const { value: Datum::Array(array), ty: from } = arg else { return Ok(None) };
        let Some(info) = self.ctx.env.type_info(ty.type_oid)? else { return Ok(None) };
        let mut elems = Vec::with_capacity(array.elems.len());
        for value in &array.elems {
            let mut cast = element.clone();
            let ty = ColumnType { type_oid: array.elem_type, ..*from };
            replace_case_test(&mut cast, &mut |_| Expr::Const { value: value.clone(), ty });
            self.fold(&mut cast)?;
            let Expr::Const { value, .. } = cast else { return Ok(None) };
            elems.push(value);
        }
        let array = ArrayValue { elem_type: info.elem, dims: array.dims.clone(), elems };
        Ok(Some(Expr::Const { value: Datum::Array(Arc::new(array)), ty }))
    }

    fn fold_children(&self, expr: &mut Expr) -> PgResult<()> {
        let mut result = Ok(());
        visit::for_each_child_mut(expr, &mut |child| {
            if result.is_ok() {
                result = self.fold(child);
            }
        });
        result
    }

    fn simplify_call(&self, call: &Call) -> PgResult<Option<Expr>> {
        let has_column = |arg| visit::any_node(arg, &mut |node, _| matches!(node, Expr::Var(_)));
        match self.fold_call(call)? {
            // Outside of conditions, an expression over columns may be the key of a grouping or of an index.
            None => Ok(self.range_as_bounds(call)?.filter(|_| !call.args.iter().any(has_column))),
            folded => Ok(folded),
        }
    }

    fn fold_call(&self, call: &Call) -> PgResult<Option<Expr>> {
        if call.returns_set || !call.args.iter().all(|arg| matches!(arg, Expr::Const { .. })) {
            let null = call.strict && !call.returns_set && call.args.iter().any(is_null_const);
            return Ok((null && !call.properties.is_volatile())
                .then(|| Expr::Const { value: Datum::Null, ty: call.ty }));
        }
        let is_fixed = call.properties.is_immutable()
            || !call.properties.is_volatile() && self.folds_stable_functions.get();
        if !is_fixed || call.ty.type_oid == types::RECORD {
            return Ok(None);
        }
        if call.strict && call.args.iter().any(is_null_const) {
            return Ok(Some(Expr::Const { value: Datum::Null, ty: call.ty }));
        }
        let Some(function) = self.foldable_implementation(call)? else { return Ok(None) };
        let args: Vec<Datum> = call
            .args
            .iter()
            .map(|arg| match arg {
                Expr::Const { value, .. } => value.clone(),
                _ => unreachable!("all arguments are constants"),
            })
            .collect();
        let mut context = CallContext::new(self.ctx.env).with_types(&call.arg_types, call.ty.type_oid);
        context.function_oid = call.proc_oid;
        context.collation = call.input_collation;
        context.is_variadic_call = call.variadic;
        let value = crate::relabel::relabel(function(&context, &args)?, call.ty.type_oid);
        Ok(Some(Expr::Const { value, ty: call.ty }))
    }

    /// Folds an I/O conversion cast whose output and input functions are both immutable.
    fn fold_io_cast(&self, arg: &Expr, ty: ColumnType) -> PgResult<Option<Expr>> {
        let Expr::Const { value, ty: from } = arg else { return Ok(None) };
        if value.is_null() {
            return Ok(Some(Expr::Const { value: Datum::Null, ty }));
        }
        // The constraints of a domain may call a user's functions.
        let is_estimated = self.folds_stable_functions.get()
            && (builtin_type(ty.type_oid).is_some()
                || self.ctx.env.type_info(ty.type_oid)?.is_some_and(|info| info.typtype == 'e'));
        if !(is_estimated || properties::is_immutable_cast(from.type_oid, ty.type_oid)) {
            return Ok(None);
        }
        let mut text = Vec::new();
        io::output(value, from.type_oid, self.ctx.env, &mut text)?;
        let text = String::from_utf8_lossy(&text);
        match propagate_transient_error(io::input(ty.type_oid, ty.typmod, &text, self.ctx.env))? {
            Err(_)
                if !(reports_cast_error_at_planning(from.type_oid)
                    && reports_cast_error_at_planning(ty.type_oid)) =>
            {
                Ok(None)
            }
            value => Ok(Some(Expr::Const { value: value?, ty })),
        }
    }

    fn fold_sql_value_function(&self, expr: &mut Expr) -> PgResult<()> {
        if let Expr::SqlValue { function, ty } = *expr
            && self.folds_stable_functions.get()
            && let Some(value) = self.evaluate_sql_value_function(function)?
        {
            *expr = Expr::Const { value, ty };
        }
        Ok(())
    }

    fn fold_case(&self, expr: &mut Expr) -> PgResult<()> {
        let Expr::Case { arg, whens, otherwise, ty } = expr else { unreachable!("only called on CASE") };
        if let Some(arg) = arg {
            self.fold(arg)?;
        }
        let constant = match arg.as_deref() {
            Some(value @ Expr::Const { .. }) => Some(value.clone()),
            _ => None,
        };
        let mut kept = Vec::with_capacity(whens.len());
        let mut decided = None;
        for (mut condition, mut result) in std::mem::take(whens) {
            if let Some(constant) = &constant {
                replace_case_test(&mut condition, &mut |_| constant.clone());
            }
            self.fold(&mut condition)?;
            match crate::planner::inspect::constant_bool(&condition) {
                Some(Some(true)) => {
                    self.fold(&mut result)?;
                    decided = Some(result);
                    break;
                }
                Some(_) => {}
                None => {
                    self.fold(&mut result)?;
                    kept.push((condition, result));
                }
            }
        }
        match decided {
            Some(result) => **otherwise = result,
            None => self.fold(otherwise)?,
        }
        if kept.is_empty() {
            let result = std::mem::replace(&mut **otherwise, Expr::Const { value: Datum::Null, ty: *ty });
            *expr = result;
        } else {
            *whens = kept;
        }
        Ok(())
    }

    fn fold_coalesce(&self, expr: &mut Expr) -> PgResult<()> {
        let Expr::Coalesce { args, ty } = expr else { unreachable!("only called on COALESCE") };
        let mut kept = Vec::with_capacity(args.len());
        for mut arg in std::mem::take(args) {
            self.fold(&mut arg)?;
            match &arg {
                Expr::Const { value: Datum::Null, .. } => {}
                Expr::Const { .. } => {
                    kept.push(arg);
                    break;
                }
                _ => kept.push(arg),
            }
        }
        *expr = match kept.len() {
            0 => Expr::Const { value: Datum::Null, ty: *ty },
            1 => kept.remove(0),
            _ => Expr::Coalesce { args: kept, ty: *ty },
        };
        Ok(())
    }

    /// Folds AND and OR. Nested ones are flattened, neutral constants are dropped, and a deciding constant replaces the
    /// whole expression.
    fn fold_and_or(&self, expr: &mut Expr) -> PgResult<()> {
        let and = matches!(expr, Expr::And(_));
        let (Expr::And(args) | Expr::Or(args)) = expr else { unreachable!("only called on AND and OR") };
        let mut kept = Vec::with_capacity(args.len());
        let mut unknown = false;
        let mut pending: Vec<Expr> = std::mem::take(args);
        pending.reverse();
        while let Some(mut arg) = pending.pop() {
            match arg {
                Expr::And(inner) if and => pending.extend(inner.into_iter().rev()),
                Expr::Or(inner) if !and => pending.extend(inner.into_iter().rev()),
                _ => {
                    self.fold(&mut arg)?;
                    match arg {
                        Expr::And(inner) if and => kept.extend(inner),
                        Expr::Or(inner) if !and => kept.extend(inner),
                        arg => match crate::planner::inspect::constant_bool(&arg) {
                            Some(Some(value)) if value == and => {}
                            Some(Some(value)) => {
                                *expr = bool_const(value);
                                return Ok(());
                            }
                            Some(None) => unknown = true,
                            None => kept.push(arg),
                        },
                    }
                }
            }
        }
        if unknown {
            kept.push(Expr::Const { value: Datum::Null, ty: BOOL_TYPE });
        }
        *expr = match kept.len() {
            0 => bool_const(and),
            1 => kept.remove(0),
            _ if and => Expr::And(kept),
            _ => Expr::Or(kept),
        };
        Ok(())
    }
}

/// A boolean constant expression.
pub(crate) fn bool_const(value: bool) -> Expr {
    Expr::Const { value: Datum::Bool(value), ty: BOOL_TYPE }
}

fn is_null_const(expr: &Expr) -> bool {
    matches!(expr, Expr::Const { value: Datum::Null, .. })
}

/// Folds `value op ANY|ALL (array)` if one side is NULL.
fn fold_null_array_op(call: &Call) -> Option<Expr> {
    // An empty array determines the result even if the other side is NULL.
    let has_elements = matches!(&call.args[1], Expr::Const { value: Datum::Array(array), .. }
        if !array.elems.is_empty());
    let is_null = is_null_const(&call.args[1]) || has_elements && is_null_const(&call.args[0]);
    (call.strict && is_null && !call.args.iter().any(crate::planner::inspect::returns_set))
        .then(|| Expr::Const { value: Datum::Null, ty: BOOL_TYPE })
}

fn fold_not(arg: &Expr) -> Option<Expr> {
    match arg {
        Expr::Const { value: Datum::Bool(value), .. } => Some(bool_const(!value)),
        Expr::Const { value: Datum::Null, .. } => Some(arg.clone()),
        Expr::Not(inner) => Some((**inner).clone()),
        Expr::IsNull { arg, negated, row: false } => {
            Some(Expr::IsNull { arg: arg.clone(), negated: !negated, row: false })
        }
        Expr::BooleanTest { arg, value, negated } => {
            Some(Expr::BooleanTest { arg: arg.clone(), value: *value, negated: !negated })
        }
        _ => None,
    }
}

/// Returns the values of the expressions, if all of them are constants.
fn constant_values(exprs: &[Expr]) -> Option<Vec<Datum>> {
    let value = |expr: &Expr| match expr {
        Expr::Const { value, .. } => Some(value.clone()),
        _ => None,
    };
    exprs.iter().map(value).collect()
}

fn fold_array(elements: &[Expr], element_type: redoubt_functions::Oid, ty: ColumnType) -> Option<Expr> {
    let array = ArrayValue::from_elems(element_type, constant_values(elements)?);
    Some(Expr::Const { value: Datum::Array(Arc::new(array)), ty })
}

/// Whether an invalid cast of a constant to or from this type is reported at planning time, even if no row evaluates
/// it. The error is reported only if both types of the cast qualify. PostgreSQL does this for more types, but following
/// it would break statements that work in earlier Redoubt releases.
fn reports_cast_error_at_planning(type_oid: redoubt_functions::Oid) -> bool {
    type_oid == types::UUID
        || builtin_type(type_oid).is_some_and(|info| matches!(info.category, 'B' | 'N' | 'S'))
}
