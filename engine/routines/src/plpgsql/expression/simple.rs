//! Simple expressions, which only read variables and are evaluated without the executor.

use super::{Expression, InputVariable, PlanKind, PreparedPlan, TypedValue};
use crate::plpgsql::activation::needs_no_snapshot;
use crate::plpgsql::machine::Machine;
use crate::plpgsql::program::Slot;
use parking_lot::Mutex;
use redoubt_analyze::query::{ColumnType, CommandType, Expr, Query};
use redoubt_analyze::{AnalyzeContext, analyze_statement, properties, visit};
use redoubt_catalog::CatalogDependencies;
use redoubt_error::PgResult;
use redoubt_functions::{Attribute, Oid, TupleDesc, types};
use redoubt_plan::{RowProgram, compile_row_program};
use redoubt_statement::plan_cache::PlanConditions;
use redoubt_statement::privileges::{check_execute, functions_with_custom_acl};
use redoubt_statement::row_types::RowTypeRelations;
use redoubt_statement::scope::StatementScope;
use std::sync::Arc;

/// An analyzed PL/pgSQL expression that reads only variables, and no tables.
pub(super) struct SimpleExpression {
    /// The conditions under which the analyzed expression remains valid. `None` if other sessions were changing the
    /// catalogs during the analysis. The result is then used only once.
    validity_conditions: Option<PlanConditions>,
    row_type_source_relations: RowTypeRelations,
    expr: Expr,
    /// The input variables, described as the columns of the row that the expression is evaluated on.
    input_desc: TupleDesc,
    ty: ColumnType,
    /// Whether the result depends on nothing but the expression's variables.
    is_immutable: bool,
    /// The called functions that need an EXECUTE privilege check, because not every role may call them.
    functions_needing_acl_check: Vec<Oid>,
    /// Whether the expression needs no snapshot, privilege check or lock, and can be cached.
    needs_no_snapshot: bool,
    program: Mutex<Option<(Arc<RowProgram>, CatalogDependencies)>>,
    /// If the expression is `array_append(variable, element)`, the variable's slot and the element as a separate
    /// expression.
    array_append: Option<(Slot, Box<SimpleExpression>)>,
}

impl Expression {
    /// Evaluates the expression if it is simple. Returns `None` if it needs the executor.
    pub fn evaluate_if_simple(&self, machine: &mut Machine<'_>) -> PgResult<Option<TypedValue>> {
        self.simple_form(machine)?
            .map(|simple| self.evaluate_simple(&simple, self.program_index, machine))
            .transpose()
    }

    /// If the expression appends an element to the array variable in `slot`, evaluates and returns that element.
    pub fn eval_appended_element(
        &self,
        slot: Slot,
        machine: &mut Machine<'_>,
    ) -> PgResult<Option<TypedValue>> {
        let number = self.program_index + 1;
        if machine.is_program_verified(number)? {
            let output =
                machine.run_verified_program(number).map_err(|error| self.annotate_program_error(error))?;
            return Ok(Some(machine.take_output(output)));
        }
        if let Some(PreparedPlan { plan: PlanKind::Simple(simple), .. }) = &*self.cached_plan.lock()
            && simple.appended_element(slot).is_none()
        {
            return Ok(None);
        }
        let Some(simple) = self.simple_form(machine)? else { return Ok(None) };
        simple
            .appended_element(slot)
            .map(|element| self.evaluate_simple(element, number, machine))
            .transpose()
    }

    /// Returns the expression as a simple expression, which is evaluated without the executor, or `None` if it is not
    /// one. Analyzes it again if necessary. Any statement scope that `machine` has cached afterwards is recent enough
    /// to evaluate it.
    fn simple_form(&self, machine: &mut Machine<'_>) -> PgResult<Option<Arc<SimpleExpression>>> {
        let mut known = match &*self.cached_plan.lock() {
            Some(PreparedPlan { plan: PlanKind::Query(..) | PlanKind::Evicted(_), variable_types })
                if self.matches_variable_types(machine, variable_types) =>
            {
                return Ok(None);
            }
            Some(PreparedPlan { plan: PlanKind::Simple(simple), variable_types: shapes })
                if self.matches_variable_types(machine, shapes) =>
            {
                Some(simple.clone())
            }
            _ => None,
        };
        if let Some(simple) = &known {
            let scope = match (simple.needs_no_snapshot, simple.is_immutable) {
                (true, _) => machine.up_to_date_scope()?,
                (false, true) => machine.cached_scope()?,
                (false, false) => machine.new_scope()?,
            };
            if !simple.validity_conditions.as_ref().is_some_and(|made_under| made_under.are_unchanged(&scope))
            {
                known = None;
            }
        }
        if known.is_none() {
            let scope = machine.new_scope()?;
            known = self.analyze_simple(machine, &scope).map_err(|error| self.annotate_error(error))?;
        }
        let Some(simple) = known else { return Ok(None) };
        if !simple.row_type_source_relations.is_empty()
            && machine.cached_scope()?.wait_for_row_type_changes(&simple.row_type_source_relations)?
        {
            machine.invalidate_scope();
            return self.simple_form(machine);
        }
        if simple.validity_conditions.is_none() {
            // Discard the scope, so that the next analysis runs in a newer one and can be cached.
            machine.invalidate_scope();
        }
        Ok(Some(simple))
    }

    fn evaluate_simple(
        &self,
        simple: &SimpleExpression,
        number: usize,
        machine: &mut Machine<'_>,
    ) -> PgResult<TypedValue> {
        let scope = machine.cached_scope()?;
        for function in &simple.functions_needing_acl_check {
            check_execute(&scope.catalog(), machine.caller.tx.session_info.user_oid(), *function)?;
        }
        let program = simple.get_or_compile_program(&scope).map_err(|error| self.annotate_error(error))?;
        let variables = self.inputs.iter().map(|input| input.slot);
        machine.link_program(number, &program, simple.ty, variables.clone());
        if program.column_count > self.inputs.len() {
            let values = self.parameter_values(machine);
            machine.non_variable_input_slots(number).clone_from_slice(&values[self.inputs.len()..]);
        } else if simple.needs_no_snapshot && !program.plan.may_check_domain_constraints {
            machine.mark_program_verified(number, &scope, variables);
        }
        let computed = machine.run_linked_program(number, &scope);
        if !simple.is_immutable && !simple.needs_no_snapshot {
            machine.invalidate_scope();
        }
        computed.map_err(|error| self.annotate_program_error(error))
    }

    /// Analyzes the expression, and caches and returns it if it is simple.
    fn analyze_simple(
        &self,
        machine: &Machine<'_>,
        scope: &StatementScope<'_>,
    ) -> PgResult<Option<Arc<SimpleExpression>>> {
        let (env, recording) = (scope.env(), scope.catalog().start_recording());
        let params = self.params(machine);
        let context =
            AnalyzeContext { catalog: scope.catalog(), env: &env, search_path: &scope.search_path, params };
        let (mut query, _) = analyze_statement(&self.dml_statement()?, context)?;
        if !is_simple(&query) {
            return Ok(None);
        }
        let row_types = scope.query_row_types(&mut query)?;
        let made_under = PlanConditions::from_recording(scope, recording);
        let guarded = functions_with_custom_acl(&scope.catalog(), &query)?;
        let mut expr = query.target_list.swap_remove(0).expr;
        let is_immutable = properties::is_immutable(&expr);
        let is_self_contained =
            made_under.is_some() && guarded.is_empty() && row_types.is_empty() && needs_no_snapshot(&expr);
        visit::params_to_columns(&mut expr);
        let attribute = |input: &InputVariable| {
            let ty = machine.variable_type(input.slot);
            let attribute = Attribute::new(input.name.clone(), ty.type_oid);
            Attribute { collation: ty.collation, ..attribute }
        };
        let tables = self
            .mentioned_transition_tables(machine)
            .map(|(name, ty, _)| Attribute::new(name.clone(), ty.type_oid));
        let system_rows =
            self.old_new_system_columns(machine).iter().map(|_| Attribute::new("", types::RECORD));
        let row = TupleDesc::new(
            self.inputs.iter().map(attribute).chain(tables).chain(system_rows).collect::<Vec<_>>(),
        );
        let simple_of = |expr: &Expr, array_append| SimpleExpression {
            validity_conditions: made_under.clone(),
            row_type_source_relations: row_types.clone(),
            expr: expr.clone(),
            input_desc: row.clone(),
            ty: expr.ty(),
            is_immutable,
            functions_needing_acl_check: guarded.clone(),
            needs_no_snapshot: is_self_contained,
            program: Mutex::default(),
            array_append,
        };
        let appends = match_array_append(&expr).and_then(|(input, element)| {
            Some((self.inputs.get(input)?.slot, Box::new(simple_of(element, None))))
        });
        let simple = Arc::new(simple_of(&expr, appends));
        let plan = PlanKind::Simple(simple.clone());
        *self.cached_plan.lock() =
            Some(PreparedPlan { variable_types: self.current_variable_types(machine), plan });
        Ok(Some(simple))
    }
}

impl SimpleExpression {
    fn appended_element(&self, slot: Slot) -> Option<&SimpleExpression> {
        self.array_append.as_ref().filter(|(array, _)| *array == slot).map(|(_, element)| &**element)
    }

    fn get_or_compile_program(&self, scope: &StatementScope<'_>) -> PgResult<Arc<RowProgram>> {
        if let Some((program, made_from)) = &*self.program.lock()
            && scope.catalog().are_dependencies_unchanged(made_from)
        {
            return Ok(program.clone());
        }
        let recording = scope.catalog().start_recording();
        let program = Arc::new(scope.tx.with_planner(scope, &scope.tx.planner_settings(), |planner| {
            compile_row_program(std::slice::from_ref(&self.expr), &self.input_desc, planner)
        })?);
        *self.program.lock() = recording.finish().map(|made_from| (program.clone(), made_from));
        Ok(program)
    }
}

/// Whether a query only computes a single value, without reading tables (PostgreSQL's `exec_is_simple_query`).
fn is_simple(query: &Query) -> bool {
    let [entry] = query.target_list.as_slice() else { return false };
    let plain = query.command == CommandType::Select
        && query.rtable.is_empty()
        && query.jointree.items.is_empty()
        && query.jointree.quals.is_none()
        && query.group_by.is_empty()
        && query.grouping_sets.is_none()
        && query.having.is_none()
        && !query.has_aggs
        && query.windows.is_empty()
        && !query.has_target_srfs
        && query.distinct.is_none()
        && query.sort.is_empty()
        && query.limit_offset.is_none()
        && query.limit_count.is_none()
        && query.ctes.is_empty()
        && query.set_operation.is_none();
    plain && !visit::any_node(&entry.expr, &mut |node, _| matches!(node, Expr::SubLink(_)))
}

/// If `expr` is `array_append(variable, element)` or `variable || element`, returns the variable's index among the
/// inputs, and the element.
fn match_array_append(expr: &Expr) -> Option<(usize, &Expr)> {
    /// The `pg_proc.oid` of `array_append`.
    const ARRAY_APPEND_OID: Oid = 378;
    let Expr::Call(call) = expr else { return None };
    let [Expr::Var(array), element] = &call.args[..] else { return None };
    (call.proc_oid == ARRAY_APPEND_OID).then(|| (array.attno as usize - 1, element))
}
