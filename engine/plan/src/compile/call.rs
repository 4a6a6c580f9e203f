//! Compiles function calls and the expressions that are based on them.

use super::Compiler;
use crate::program::{ArrayOp, CallSite, CallSiteId, Comparison, FastOp, Step};
use crate::slot::Slot;
use redoubt_analyze::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, ScalarFn, sql_json, types};
use std::sync::Arc;

impl Compiler<'_, '_> {
    pub(super) fn emit_call(&mut self, call: &Call, target: Option<Slot>) -> PgResult<Slot> {
        if call.returns_set {
            return Err(PgError::new(
                redoubt_error::code::FEATURE_NOT_SUPPORTED,
                "set-valued function called in context that cannot accept a set",
            )
            .at(call.position));
        }
        // A cast may use the function of a binary-compatible type. For example, smallint to oid uses the function for
        // smallint to integer.
        if matches!(call.form, CallForm::ExplicitCast | CallForm::ImplicitCast)
            && let Some(proc) = self.builder.ctx.catalog.proc(call.proc_oid)?
            && crate::relabel::conversion_function(proc.result_type, call.ty.type_oid).is_some()
        {
            let ty = ColumnType { type_oid: proc.result_type, ..call.ty };
            return self.emit_relabel(&Expr::Call(Box::new(Call { ty, ..call.clone() })), call.ty, target);
        }
        if let Some(op) = fast_op(self.builder, call) {
            let left = self.emit_expr(&call.args[0], None)?;
            let right = self.emit_expr(&call.args[1], None)?;
            return self.emit_step(target, |out| Step::Fast { op, left, right, out });
        }
        let Some(function) = self.find_implementation(call)? else {
            return self.emit_step(target, |_| Step::Unsupported(unsupported_description(call)));
        };
        let (args, count) = if call.is_sql_construct_named(sql_json::QUERY_FN_NAME) {
            self.emit_json_query_args(call)?
        } else {
            self.emit_args(&call.args)?
        };
        let (site, strict) = (self.add_call_site(call), call.strict);
        self.emit_step(target, |out| Step::Call { function, args, count, strict, out, site })
    }

    /// Compiles the arguments of a SQL/JSON query function. A non-constant DEFAULT is evaluated only if a first
    /// evaluation of the JSON path shows that the default is needed.
    fn emit_json_query_args(&mut self, call: &Call) -> PgResult<(Slot, u16)> {
        if sql_json::DEFAULT_EXPR_ARG_INDEXES.iter().all(|at| matches!(call.args[*at], Expr::Const { .. })) {
            return self.emit_args(&call.args);
        }
        let (args, count) = (self.builder.new_slots(call.args.len()), call.args.len() as u16);
        for (at, arg) in call.args.iter().enumerate() {
            match sql_json::DEFAULT_EXPR_ARG_INDEXES.contains(&at) {
                true => {
                    self.emit_expr_into(&Expr::Const { value: Datum::Null, ty: arg.ty() }, args.plus(at))?
                }
                false => self.emit_arg(arg, args.plus(at))?,
            }
        }
        let (function, site): (ScalarFn, _) = (sql_json::applicable_on_clause, self.add_call_site(call));
        let is_empty =
            self.emit_step(None, |out| Step::Call { function, args, count, strict: false, out, site })?;
        let has_failed = self.emit_step(None, |out| Step::Not { arg: is_empty, out })?;
        for (at, condition) in sql_json::DEFAULT_EXPR_ARG_INDEXES.into_iter().zip([is_empty, has_failed]) {
            let skip = self.emit_jump(Step::JumpUnless { condition, to: 0 });
            self.emit_expr_into(&call.args[at], args.plus(at))?;
            self.patch_jumps(&[skip]);
        }
        Ok((args, count))
    }

    /// Returns the implementation of a call. If the analyzer resolved none, looks one up by name among the internal
    /// functions, which include those of the session layer.
    pub(super) fn find_implementation(&mut self, call: &Call) -> PgResult<Option<ScalarFn>> {
        if call.function.is_some() {
            return Ok(call.function);
        }
        let catalog = self.builder.ctx.catalog;
        if call.proc_oid == 0 {
            return Ok(catalog.internal_function(&call.name));
        }
        let proc = catalog.proc(call.proc_oid)?;
        Ok(proc.and_then(|proc| catalog.internal_function(proc.symbol())))
    }

    pub(super) fn implementation_or_error(&mut self, call: &Call) -> PgResult<ScalarFn> {
        self.find_implementation(call)?.ok_or_else(|| PgError::unsupported(unsupported_description(call)))
    }

    /// Registers a call site for a function call, and returns its ID.
    pub(super) fn add_call_site(&mut self, call: &Call) -> CallSiteId {
        self.builder.add_call_site(CallSite {
            arg_types: call.arg_types.clone().into(),
            result_type: call.ty.type_oid,
            result_desc: None,
            collation: call.input_collation,
            variadic: call.variadic,
            proc_oid: call.proc_oid,
            name: call.name.clone(),
        })
    }

    pub(super) fn emit_is_distinct(
        &mut self,
        equality: &Call,
        negated: bool,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        let function = self.implementation_or_error(equality)?;
        let (args, _) = self.emit_args(&equality.args)?;
        let site = self.add_call_site(equality);
        self.emit_step(target, |out| Step::Distinct { function, args, negated, out, site })
    }

    pub(super) fn emit_null_if(&mut self, equality: &Call, target: Option<Slot>) -> PgResult<Slot> {
        let function = self.implementation_or_error(equality)?;
        let (args, _) = self.emit_args(&equality.args)?;
        let site = self.add_call_site(equality);
        self.emit_step(target, |out| Step::NullIf { function, args, out, site })
    }

    pub(super) fn emit_array_op(&mut self, call: &Call, any: bool, target: Option<Slot>) -> PgResult<Slot> {
        let function = self.implementation_or_error(call)?;
        let args = self.builder.new_slots(2);
        self.emit_arg(&call.args[0], args)?;
        let array = self.emit_expr(&call.args[1], None)?;
        let site = self.add_call_site(call);
        let hashed = self.element_hash_type(call, any)?.map(|type_oid| {
            self.builder.array_cache_count += 1;
            (type_oid, self.builder.array_cache_count - 1)
        });
        let strict = call.strict;
        self.emit_step(target, |out| {
            Step::ArrayOp(Box::new(ArrayOp { function, strict, args, array, any, out, site, hashed }))
        })
    }

    /// Returns the type by which the elements of an array comparison can be hashed. Hashing is possible for `= ANY` and
    /// `<> ALL` over built-in types, because only elements equal to the left operand affect their result.
    fn element_hash_type(&self, call: &Call, any: bool) -> PgResult<Option<Oid>> {
        let CallForm::Operator { oid, .. } = call.form else { return Ok(None) };
        let catalog = self.builder.ctx.catalog;
        let equality = match catalog.operator(oid)? {
            Some(operator) if !any => catalog.operator(operator.negator)?,
            operator => operator,
        };
        let equality = equality.filter(|operator| {
            operator.can_hash
                && call.strict
                && call.function.is_some()
                && self.builder.is_deterministic(call.input_collation)
        });
        // Rows are excluded, because their fields have their own collations.
        Ok(equality
            .map(|operator| operator.left_type)
            .filter(|type_oid| !matches!(*type_oid, types::RECORD | types::ANYARRAY)))
    }

    pub(super) fn emit_sql_value_function(
        &mut self,
        function: SqlValueFunction,
        ty: ColumnType,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        use SqlValueFunction::*;
        let (source, scale) = match function {
            CurrentDate => (Some((1178, "timestamptz_date")), None),
            CurrentTime => (Some((1388, "timestamptz_timetz")), Some((1969, "timetz_scale"))),
            CurrentTimestamp => (None, Some((1967, "timestamptz_scale"))),
            LocalTime => (Some((2019, "timestamptz_time")), Some((1968, "time_scale"))),
            LocalTimestamp => (Some((2027, "timestamptz_timestamp")), Some((1961, "timestamp_scale"))),
            CurrentRole | CurrentUser | User => {
                return self.emit_call_without_args((745, "current_user"), ty, target);
            }
            SessionUser => return self.emit_call_without_args((746, "session_user"), ty, target),
            CurrentCatalog => return self.emit_call_without_args((861, "current_database"), ty, target),
            CurrentSchema => return self.emit_call_without_args((1402, "current_schema"), ty, target),
        };
        let mut slot = self.emit_internal_call((1299, "now"), &[], &[], types::TIMESTAMPTZ, None)?;
        if let Some(source) = source {
            slot = self.emit_internal_call(source, &[slot], &[types::TIMESTAMPTZ], ty.type_oid, None)?;
        }
        if let Some(scale) = scale.filter(|_| ty.typmod >= 0) {
            let typmod = self.builder.constant_slot(Datum::Int4(ty.typmod));
            slot = self.emit_internal_call(
                scale,
                &[slot, typmod],
                &[ty.type_oid, types::INT4],
                ty.type_oid,
                None,
            )?;
        }
        Ok(self.copy_to_target(slot, target))
    }

    fn emit_call_without_args(
        &mut self,
        source: (Oid, &str),
        ty: ColumnType,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        self.emit_internal_call(source, &[], &[], ty.type_oid, target)
    }

    /// Emits a call that the planner adds and that the query does not contain. The built-in function to call is given
    /// by OID and C symbol.
    fn emit_internal_call(
        &mut self,
        (proc_oid, source): (Oid, &str),
        inputs: &[Slot],
        arg_types: &[Oid],
        result_type: Oid,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        let function = self
            .builder
            .ctx
            .catalog
            .internal_function(source)
            .ok_or_else(|| PgError::unsupported(format!("function {source}")))?;
        let args = self.builder.new_slots(inputs.len());
        for (index, &from) in inputs.iter().enumerate() {
            self.steps.push(Step::Copy { from, to: args.plus(index) });
        }
        let site = self.builder.add_call_site(CallSite {
            arg_types: arg_types.into(),
            result_type,
            result_desc: None,
            collation: 0,
            variadic: false,
            proc_oid,
            name: Arc::from(source),
        });
        let count = inputs.len() as u16;
        self.emit_step(target, |out| Step::Call { function, args, count, strict: true, out, site })
    }
}

/// Returns the operator that the interpreter can evaluate inline for a call, if there is one. Inline text comparisons
/// compare by code point.
fn fast_op(builder: &crate::builder::Builder<'_>, call: &Call) -> Option<FastOp> {
    FastOp::for_function_oid(call.proc_oid).filter(|op| match op {
        _ if call.args.len() != 2 => false,
        FastOp::Text(Comparison::Eq | Comparison::Ne) => builder.is_deterministic(call.input_collation),
        FastOp::Text(_) => builder.orders_by_code_point(call.input_collation),
        _ => true,
    })
}

/// Returns the description of an unimplemented function for the error message.
fn unsupported_description(call: &Call) -> Arc<str> {
    Arc::from(format!("function {}", call.name))
}
