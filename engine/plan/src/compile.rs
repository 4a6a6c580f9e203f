//! Compiles expressions into programs.

mod call;
mod composite;

use crate::builder::Builder;
use crate::node::Filter;
use crate::planner::collation::collated_call;
use crate::program::CallSite;
use crate::program::{ArrayCast, CompiledValue, Program, Step};
use crate::slot::Slot;
use crate::subplan::SubPlanId;
use redoubt_analyze::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::TypeRef;
use redoubt_functions::collation;
use redoubt_version::is_built_in;

/// Compiles expressions into one program.
pub(crate) struct Compiler<'b, 'a> {
    pub(crate) builder: &'b mut Builder<'a>,
    steps: Vec<Step>,
    /// The slots of the `CaseTest` values of the enclosing CASE expressions and casts, innermost last.
    case_test_slots: Vec<Slot>,
    /// The subqueries of multiple-column assignments that have already been emitted, with the slots of their result
    /// rows.
    multi_assign_subqueries: Vec<(usize, SubPlanId, Slot)>,
}

impl<'a> Builder<'a> {
    /// Compiles an expression into a program and the slot that holds its result.
    pub(crate) fn compile(&mut self, expr: &Expr) -> PgResult<CompiledValue> {
        let mut compiler = Compiler::new(self);
        let slot = compiler.emit_expr(expr, None)?;
        Ok(CompiledValue { program: compiler.finish(), slot })
    }

    /// Compiles an expression so that its result is stored in `slot`. Other programs may write to the same slot.
    pub(crate) fn compile_into(&mut self, expr: &Expr, slot: Slot) -> PgResult<Program> {
        self.compile_all_into([(expr, slot)])
    }

    /// Compiles several expressions into one program.
    pub(crate) fn compile_all_into<'e>(
        &mut self,
        pairs: impl IntoIterator<Item = (&'e Expr, Slot)>,
    ) -> PgResult<Program> {
        let mut compiler = Compiler::new(self);
        for (expr, slot) in pairs {
            compiler.emit_expr_into(expr, slot)?;
        }
        Ok(compiler.finish())
    }

    /// Compiles a list of conjuncts, tested in order.
    pub(crate) fn compile_filter(&mut self, exprs: &[Expr]) -> PgResult<Option<Filter>> {
        if exprs.is_empty() {
            return Ok(None);
        }
        let mark = self.compiled_subplan_count();
        let mut compiler = Compiler::new(self);
        for expr in exprs {
            let slot = compiler.emit_expr(expr, None)?;
            compiler.steps.push(Step::Require(slot));
        }
        let program = compiler.finish();
        let mut exprs = exprs.to_vec();
        self.replace_sublinks_with_subplans(&mut exprs, mark);
        Ok(Some(Filter { program, exprs }))
    }

    /// Compiles an expression in which a `CaseTest` stands for the value in `test`.
    pub(crate) fn compile_with_case_test(&mut self, expr: &Expr, test: Slot) -> PgResult<CompiledValue> {
        let mut compiler = Compiler::new(self);
        compiler.case_test_slots.push(test);
        let slot = compiler.emit_expr(expr, None)?;
        Ok(CompiledValue { program: compiler.finish(), slot })
    }
}

impl<'b, 'a> Compiler<'b, 'a> {
    pub(crate) fn new(builder: &'b mut Builder<'a>) -> Self {
        Compiler {
            builder,
            steps: Vec::new(),
            case_test_slots: Vec::new(),
            multi_assign_subqueries: Vec::new(),
        }
    }

    pub(crate) fn finish(self) -> Program {
        Program { steps: self.steps.into() }
    }

    /// Emits the steps that compute an expression, and returns the slot of its result. The result goes to `target`, if
    /// given. Without a target, a column, constant or parameter stays in its own slot.
    pub(crate) fn emit_expr(&mut self, expr: &Expr, target: Option<Slot>) -> PgResult<Slot> {
        redoubt_functions::interrupts::check_periodically()?;
        match expr {
            Expr::Const { value, ty } => {
                let slot = self.builder.constant_slot(crate::relabel::relabel(value.clone(), ty.type_oid));
                Ok(self.copy_to_target(slot, target))
            }
            Expr::Var(var) => {
                let slot = self.builder.column_slot(var.rt, var.attno);
                Ok(self.copy_to_target(slot, target))
            }
            Expr::Param { number, .. } => {
                let slot = self.builder.param_slot(*number);
                Ok(self.copy_to_target(slot, target))
            }
            Expr::CaseTest(_) => {
                let slot = *self
                    .case_test_slots
                    .last()
                    .ok_or_else(|| PgError::internal("a CASE test value has no CASE around it"))?;
                Ok(self.copy_to_target(slot, target))
            }
            Expr::Collate { arg, .. } => self.emit_expr(arg, target),
            Expr::Relabel { arg, ty, .. } => self.emit_relabel(arg, *ty, target),
            Expr::Call(call) => self.emit_call(call, target),
            Expr::And(args) => self.emit_and_or(args, true, target),
            Expr::Or(args) => self.emit_and_or(args, false, target),
            Expr::Not(arg) => {
                let arg = self.emit_expr(arg, None)?;
                self.emit_step(target, |out| Step::Not { arg, out })
            }
            Expr::IsNull { arg, negated, row } => {
                let (arg, negated) = (self.emit_expr(arg, None)?, *negated);
                if *row {
                    self.emit_step(target, |out| Step::RowIsNull { arg, negated, out })
                } else {
                    self.emit_step(target, |out| Step::IsNull { arg, negated, out })
                }
            }
            Expr::BooleanTest { arg, value, negated } => {
                let (arg, value, negated) = (self.emit_expr(arg, None)?, *value, *negated);
                self.emit_step(target, |out| Step::BooleanTest { arg, value, negated, out })
            }
            Expr::CoerceViaIo { arg, ty, .. } => {
                let (from, to, typmod) = (self.builder.base_type(arg.ty().type_oid)?, ty.type_oid, ty.typmod);
                let arg = self.emit_expr(arg, None)?;
                self.builder.checks_domains |= !is_built_in(to);
                self.emit_step(target, |out| Step::ViaText { arg, from, to, typmod, out })
            }
            Expr::Case { .. } => self.emit_case(expr, target),
            Expr::Placeholder { presence, value } => self.emit_placeholder(presence, value, target),
            Expr::Coalesce { args, .. } => self.emit_coalesce(args, target),
            Expr::FieldSelect { arg, field, ty, .. } => {
                let (arg, field) = (self.emit_expr(arg, None)?, *field);
                self.emit_step(target, |out| Step::Field { arg, field, ty: (ty.type_oid, ty.typmod), out })
            }
            Expr::SubLink(link) => self.emit_sublink(link, target),
            _ => self.emit_uncommon_expr(expr, target),
        }
    }

    fn emit_sublink(&mut self, link: &SubLink, target: Option<Slot>) -> PgResult<Slot> {
        if let Some(hashed) = self.builder.hashed_exists(link)? {
            return self.emit_expr(&hashed, target);
        }
        // Assigned values are never skipped by a jump, so the first copy of the subquery has already run at this point.
        if let Some(&(_, id, row)) =
            self.multi_assign_subqueries.iter().find(|(of, ..)| Some(*of) == link.assignment)
        {
            self.builder.compiled_subplans.last_mut().expect("there is always a level").push(id);
            return Ok(self.copy_to_target(row, target));
        }
        let id = self.builder.plan_sublink(link)?;
        let Some(assignment) = link.assignment else {
            return self.emit_step(target, |out| Step::SubPlan { id, out });
        };
        let row = self.emit_step(None, |out| Step::SubPlan { id, out })?;
        self.multi_assign_subqueries.push((assignment, id, row));
        Ok(self.copy_to_target(row, target))
    }

    fn emit_uncommon_expr(&mut self, expr: &Expr, target: Option<Slot>) -> PgResult<Slot> {
        match expr {
            Expr::Distinct { equality, negated } => self.emit_is_distinct(equality, *negated, target),
            Expr::NullIf { equality, .. } => self.emit_null_if(equality, target),
            Expr::ScalarArrayOp { call, any } => self.emit_array_op(call, *any, target),
            Expr::MinMax { greatest, args, ty } if self.builder.may_be_collated(*ty)? => {
                let function = if *greatest { collation::greatest } else { collation::least };
                self.emit_expr(&collated_call(function, "GREATEST or LEAST", args.clone(), *ty), target)
            }
            Expr::MinMax { greatest, args, ty } => {
                let (first, count) = self.emit_args(args)?;
                let (greatest, type_oid) = (*greatest, self.builder.base_type(ty.type_oid)?);
                self.emit_step(target, |out| Step::MinMax { greatest, args: first, count, type_oid, out })
            }
            Expr::Array { elements, element_type, multidim, .. } => {
                let (first, _) = self.emit_args(elements)?;
                let (count, element_type, multidim) = (elements.len() as u32, *element_type, *multidim);
                self.emit_step(target, |out| Step::MakeArray {
                    args: first,
                    count,
                    element_type,
                    multidim,
                    out,
                })
            }
            Expr::ArrayCoerce { arg, element, ty } => self.emit_array_cast(arg, element, *ty, target),
            Expr::Row { fields, ty, names } => self.emit_row(fields, names, *ty, target),
            Expr::RowCompare { calls, equalities, op } => {
                self.emit_row_compare(calls, equalities, *op, target)
            }
            Expr::Subscript { arg, indexes, slice, ty } => {
                self.emit_subscript(arg, indexes, *slice, *ty, target)
            }
            Expr::Store(store) => self.emit_partial_assignment(store, target),
            Expr::SqlValue { function, ty } => self.emit_sql_value_function(*function, *ty, target),
            Expr::SetToDefault(_) => {
                Err(PgError::internal("DEFAULT was not replaced by the column's default"))
            }
            Expr::Aggregate(aggregate) => Err(PgError::internal(format!(
                "aggregate {} found outside of an aggregate node",
                aggregate.name
            ))),
            Expr::Grouping { .. } => Err(PgError::internal("GROUPING found outside of an aggregate node")),
            Expr::WindowFunc(function) => Err(PgError::internal(format!(
                "window function {} found outside of a window node",
                function.name
            ))),
            other => Err(PgError::internal(format!("unexpected expression in the plan: {other:?}"))),
        }
    }

    /// Emits the steps that compute an expression into `slot`.
    pub(crate) fn emit_expr_into(&mut self, expr: &Expr, slot: Slot) -> PgResult<()> {
        self.emit_expr(expr, Some(slot)).map(|_| ())
    }

    /// Emits a copy of `slot` to `target`, if a different target is given. Returns the slot that holds the value.
    fn copy_to_target(&mut self, slot: Slot, target: Option<Slot>) -> Slot {
        match target {
            Some(to) if to != slot => {
                self.steps.push(Step::Copy { from: slot, to });
                to
            }
            _ => slot,
        }
    }

    /// Emits one step that writes to `target`, or to a new slot if there is none.
    fn emit_step(&mut self, target: Option<Slot>, step: impl FnOnce(Slot) -> Step) -> PgResult<Slot> {
        let out = target.unwrap_or_else(|| self.builder.new_slot());
        self.steps.push(step(out));
        Ok(out)
    }

    fn emit_relabel(&mut self, arg: &Expr, ty: ColumnType, target: Option<Slot>) -> PgResult<Slot> {
        let info = |oid| -> PgResult<TypeRef> {
            let info = self.builder.ctx.env.type_info(oid)?;
            info.ok_or_else(|| PgError::internal(format!("cache lookup failed for type {oid}")))
        };
        let domain = ty.type_oid;
        let from = arg.ty().type_oid;
        let to = info(domain)?;
        if from == domain || to.typtype != 'd' {
            let stored_as = |info: &TypeRef| {
                if info.representation_type == 0 { info.oid } else { info.representation_type }
            };
            let (from, to) = (stored_as(&info(from)?), stored_as(&to));
            let Some(function) = crate::relabel::conversion_function(from, to) else {
                return self.emit_expr(arg, target);
            };
            let (args, count) = self.emit_args(std::slice::from_ref(arg))?;
            let site = self.builder.add_call_site(CallSite {
                arg_types: [from].into(),
                result_type: to,
                result_desc: None,
                collation: 0,
                variadic: false,
                proc_oid: 0,
                name: "".into(),
            });
            return self.emit_step(target, |out| Step::Call {
                function,
                args,
                count,
                strict: true,
                out,
                site,
            });
        }
        if !self.builder.ctx.catalog.is_constrained_domain(domain)? {
            return self.emit_expr(arg, target);
        }
        let arg = self.emit_expr(arg, None)?;
        self.builder.checks_domains = true;
        self.emit_step(target, |out| Step::CheckDomain { arg, domain, out })
    }

    fn emit_and_or(&mut self, args: &[Expr], and: bool, target: Option<Slot>) -> PgResult<Slot> {
        // The result is accumulated while the arguments are evaluated, so it must not be in a slot that they may read.
        let out = self.builder.new_slot();
        let mut jumps = Vec::with_capacity(args.len());
        for (index, arg) in args.iter().enumerate() {
            let (arg, first) = (self.emit_expr(arg, None)?, index == 0);
            jumps.push(self.steps.len());
            self.steps.push(if and {
                Step::And { arg, out, first, end: 0 }
            } else {
                Step::Or { arg, out, first, end: 0 }
            });
        }
        self.patch_jumps(&jumps);
        Ok(self.copy_to_target(out, target))
    }

    /// Sets the target of these jumps to the next step to be emitted.
    fn patch_jumps(&mut self, jumps: &[usize]) {
        let here = self.steps.len() as u32;
        for &jump in jumps {
            match &mut self.steps[jump] {
                Step::And { end, .. } | Step::Or { end, .. } => *end = here,
                Step::Jump(to) | Step::JumpUnless { to, .. } | Step::JumpIfNotNull { to, .. } => *to = here,
                other => unreachable!("{other:?} does not jump"),
            }
        }
    }

    fn emit_jump(&mut self, step: Step) -> usize {
        self.steps.push(step);
        self.steps.len() - 1
    }

    fn emit_case(&mut self, expr: &Expr, target: Option<Slot>) -> PgResult<Slot> {
        let Expr::Case { arg, whens, otherwise, .. } = expr else { unreachable!("only called on CASE") };
        if let Some(arg) = arg {
            // Copy the test value, because the conditions may reuse the argument's slots.
            let test = self.builder.new_slot();
            self.emit_expr_into(arg, test)?;
            self.case_test_slots.push(test);
        }
        let out = self.builder.new_slot();
        let mut ends = Vec::with_capacity(whens.len());
        for (condition, result) in whens {
            let condition = self.emit_expr(condition, None)?;
            let next = self.emit_jump(Step::JumpUnless { condition, to: 0 });
            self.emit_case_result(arg.is_some(), result, out)?;
            ends.push(self.emit_jump(Step::Jump(0)));
            self.patch_jumps(&[next]);
        }
        self.emit_case_result(arg.is_some(), otherwise, out)?;
        self.patch_jumps(&ends);
        if arg.is_some() {
            self.case_test_slots.pop();
        }
        Ok(self.copy_to_target(out, target))
    }

    fn emit_placeholder(&mut self, presence: &Expr, value: &Expr, target: Option<Slot>) -> PgResult<Slot> {
        let out = self.builder.new_slot();
        let condition = self.emit_expr(presence, None)?;
        let absent = self.emit_jump(Step::JumpUnless { condition, to: 0 });
        self.emit_expr_into(value, out)?;
        let end = self.emit_jump(Step::Jump(0));
        self.patch_jumps(&[absent]);
        self.emit_expr_into(&Expr::Const { value: redoubt_functions::Datum::Null, ty: value.ty() }, out)?;
        self.patch_jumps(&[end]);
        Ok(self.copy_to_target(out, target))
    }

    /// Emits the steps for one THEN or ELSE result of a CASE. Inside that result, `CaseTest` refers to the test value
    /// of the next outer CASE.
    fn emit_case_result(&mut self, has_test: bool, result: &Expr, out: Slot) -> PgResult<()> {
        let test = if has_test { self.case_test_slots.pop() } else { None };
        let done = self.emit_expr_into(result, out);
        self.case_test_slots.extend(test);
        done
    }

    fn emit_coalesce(&mut self, args: &[Expr], target: Option<Slot>) -> PgResult<Slot> {
        let out = self.builder.new_slot();
        let mut ends = Vec::with_capacity(args.len());
        for (index, arg) in args.iter().enumerate() {
            self.emit_expr_into(arg, out)?;
            if index + 1 < args.len() {
                ends.push(self.emit_jump(Step::JumpIfNotNull { value: out, to: 0 }));
            }
        }
        self.patch_jumps(&ends);
        Ok(self.copy_to_target(out, target))
    }

    fn emit_array_cast(
        &mut self,
        arg: &Expr,
        element: &Expr,
        ty: ColumnType,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        let arg = self.emit_expr(arg, None)?;
        let slot = self.builder.new_slot();
        self.case_test_slots.push(slot);
        let outside = std::mem::take(&mut self.steps);
        let value = self.emit_expr(element, None);
        let program = Program { steps: std::mem::replace(&mut self.steps, outside).into() };
        self.case_test_slots.pop();
        let cast = CompiledValue { program, slot: value? };
        let element_type = self
            .builder
            .ctx
            .env
            .type_info(ty.type_oid)?
            .map(|info| info.elem)
            .ok_or_else(|| PgError::internal(format!("cache lookup failed for type {}", ty.type_oid)))?;
        self.emit_step(target, |out| {
            Step::ArrayCast(Box::new(ArrayCast { arg, element_slot: slot, cast, element_type, out }))
        })
    }

    /// Emits the steps that compute arguments into new consecutive slots. Constant arguments need no step, because they
    /// are stored in the initial frame.
    fn emit_args(&mut self, exprs: &[Expr]) -> PgResult<(Slot, u16)> {
        let first = self.builder.new_slots(exprs.len());
        for (index, expr) in exprs.iter().enumerate() {
            self.emit_arg(expr, first.plus(index))?;
        }
        Ok((first, exprs.len() as u16))
    }

    /// Computes one argument into a slot that nothing else writes.
    fn emit_arg(&mut self, expr: &Expr, slot: Slot) -> PgResult<()> {
        if let Expr::Const { value, ty } = expr {
            self.builder.initial_frame[slot.index()] = crate::relabel::relabel(value.clone(), ty.type_oid);
            self.builder.read_only_slots.insert(slot);
            return Ok(());
        }
        self.emit_expr_into(expr, slot)
    }
}
