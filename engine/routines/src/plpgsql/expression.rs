//! SQL expressions and statements inside PL/pgSQL. Each is parsed once, analyzed with the variables as parameters, and
//! planned. The plan is cached while it remains valid (PostgreSQL's `exec_prepare_plan`). A simple expression is
//! evaluated without the executor (`exec_eval_simple_expr`).

mod field_params;
mod origin;
mod plan_registry;
mod simple;

use super::machine::Machine;
use super::program::{AssignmentPathStep, Slot, Target, VariableType};
pub(super) use crate::caller::ResultColumns;
use crate::routine::have_same_columns;
use field_params::FieldParams;
pub(crate) use origin::{FragmentKind, SqlFragment};
use parking_lot::Mutex;
pub(crate) use plan_registry::PlanRegistry;
use redoubt_analyze::query::ColumnType;
use redoubt_analyze::{NameConflict, Params, RecordFields, VariableName, VariableNames};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Oid, TupleDesc, types};
use redoubt_sql::tree::{self as ast, DmlStatement, StatementKind, UtilityStatement};
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::plan_cache::{CachedPlan, NameResolutionConditions, ignore_parameter_value_errors};
use redoubt_statement::run::PlannedStatement;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use simple::SimpleExpression;
use std::rc::Rc;
use std::sync::Arc;

/// A variable that the SQL text may refer to.
#[derive(Clone, Debug)]
pub(super) struct InputVariable {
    pub slot: Slot,
    pub qualifier: Arc<str>,
    pub name: Arc<str>,
}

/// An SQL expression or statement in a PL/pgSQL body.
pub(super) struct Expression {
    pub origin: SqlFragment,
    /// The index of this expression's compiled form in the array that each function call keeps. If the expression
    /// appends to a SQL array, the next index holds the compiled form of the appended element.
    pub program_index: usize,
    /// If the expression is a row constructor, a bit mask of the fields that are untyped literals. Only the first 64
    /// fields are covered.
    pub untyped_literal_field_mask: u64,
    /// If the text is just the name of a variable, that variable.
    pub only_variable: Option<Slot>,
    /// The warnings about backslash escapes to send when the expression is first used.
    pub escape_warnings: Mutex<Vec<PgError>>,
    statement: StatementKind,
    inputs: Vec<InputVariable>,
    /// The identifiers that appear in the text.
    identifiers: Vec<String>,
    /// Whether one of the identifiers is the name of a system column.
    mentions_system_column: bool,
    variable_conflict: NameConflict,
    cached_plan: Arc<Mutex<Option<PreparedPlan>>>,
}

/// A cached plan, and the variable types that it was built for.
struct PreparedPlan {
    /// The types of the input variables when the plan was built, for those whose type can change.
    variable_types: Vec<PlannedVariableType>,
    plan: PlanKind,
}

/// The type that a variable had when a plan was built.
#[derive(Clone, Debug)]
pub(super) enum PlannedVariableType {
    Fixed,
    CaseValue(Oid),
    Unassigned,
    Record(Oid, TupleDesc),
    /// A table that is only visible to this call, namely a trigger's transition table.
    TransitionTable(Arc<str>, Oid),
}

enum PlanKind {
    Simple(Arc<SimpleExpression>),
    Query(Arc<CachedPlan>, Arc<QueryShape>),
    /// A query whose plan was evicted to free memory.
    Evicted(Box<NameResolutionConditions>),
}

/// A planned query's result columns and additional parameters.
#[derive(Default)]
struct QueryShape {
    columns: ResultColumns,
    field_params: FieldParams,
}

/// A query that is ready to start, with its tables locked.
pub(super) struct BoundQuery {
    pub planned: PlannedStatement,
    pub columns: ResultColumns,
    /// The values of the plan's parameters.
    pub values: Vec<Datum>,
}

impl PlannedVariableType {
    pub fn from_variable(machine: &Machine<'_>, slot: Slot) -> PlannedVariableType {
        match &machine.function.variables[slot].ty {
            VariableType::Scalar(_) | VariableType::Row(..) => PlannedVariableType::Fixed,
            VariableType::CaseValue => PlannedVariableType::CaseValue(machine.case_value_type(slot).type_oid),
            VariableType::Record => match machine.record_columns(slot) {
                Some((type_oid, desc)) => PlannedVariableType::Record(type_oid, desc.clone()),
                None => PlannedVariableType::Unassigned,
            },
        }
    }

    /// Whether the variable in `slot` still has this type.
    #[inline(always)]
    pub fn matches(&self, machine: &Machine<'_>, slot: Slot) -> bool {
        match self {
            PlannedVariableType::Fixed => true,
            PlannedVariableType::CaseValue(oid) => machine.case_value_type(slot).type_oid == *oid,
            PlannedVariableType::Unassigned => machine.record_columns(slot).is_none(),
            PlannedVariableType::Record(type_oid, desc) => {
                machine.record_columns(slot).is_some_and(|(now, columns)| {
                    *type_oid == now
                        && (Arc::ptr_eq(&desc.attrs, &columns.attrs) || have_same_columns(desc, columns))
                })
            }
            PlannedVariableType::TransitionTable(..) => false,
        }
    }
}

/// A value together with its type.
pub(super) struct TypedValue {
    pub datum: Datum,
    pub ty: ColumnType,
}

impl Expression {
    /// Parses an SQL fragment.
    ///
    /// # Errors
    /// Syntax errors, with positions relative to `text`.
    pub fn parse(
        text: &str,
        kind: FragmentKind,
        inputs: Vec<InputVariable>,
        variable_conflict: NameConflict,
        program_index: usize,
    ) -> PgResult<Expression> {
        let statement = match kind {
            FragmentKind::Value | FragmentKind::Argument(_) | FragmentKind::Perform => {
                redoubt_sql::plpgsql::parse_as_select(text, 0)?.kind
            }
            FragmentKind::Assignment(from) => redoubt_sql::plpgsql::parse_as_select(text, from)?.kind,
            FragmentKind::Statement => {
                let mut statements = redoubt_sql::parse(text)?;
                match (statements.pop(), statements.is_empty()) {
                    (Some(statement), true) => statement.kind,
                    _ => return Err(PgError::new(code::SYNTAX_ERROR, "syntax error at end of input")),
                }
            }
        };
        // Only the parse trees of queries are needed for analysis; a utility statement is executed as written.
        let (identifiers, cached_plan) = (redoubt_sql::plpgsql::distinct_identifiers(text), Arc::default());
        let only_variable = match &inputs[..] {
            [only] if text.trim().eq_ignore_ascii_case(&only.name) => Some(only.slot),
            _ => None,
        };
        Ok(Expression {
            origin: SqlFragment { text: text.into(), kind },
            program_index,
            untyped_literal_field_mask: untyped_literal_field_mask(&statement),
            only_variable,
            escape_warnings: Mutex::default(),
            statement,
            inputs,
            mentions_system_column: mentions_system_column(&identifiers),
            identifiers,
            variable_conflict,
            cached_plan,
        })
    }

    /// Returns the utility statement, if this fragment is one.
    pub fn utility(&self) -> Option<&UtilityStatement> {
        match &self.statement {
            StatementKind::Utility(utility) => Some(utility),
            _ => None,
        }
    }

    /// Whether the expression consists of a single identifier.
    pub fn is_single_identifier(&self) -> bool {
        matches!(&self.identifiers[..], [only] if self.origin.text.trim().trim_matches('"').eq_ignore_ascii_case(only))
    }

    pub fn is_call(&self) -> bool {
        matches!(self.utility(), Some(UtilityStatement::Call(_)))
    }

    pub fn is_do_statement(&self) -> bool {
        matches!(self.utility(), Some(UtilityStatement::Do { .. }))
    }

    /// Adds this fragment's text to an error, as its context or its internal query.
    pub fn annotate_error(&self, error: PgError) -> PgError {
        self.origin.annotate_error(error)
    }

    /// Adds the expression's text to an error raised while evaluating it, but only if the error has a position or the
    /// expression is a cursor argument.
    #[cold]
    pub fn annotate_program_error(&self, error: PgError) -> PgError {
        let is_named =
            error.fields().position.is_some() || matches!(self.origin.kind, FragmentKind::Argument(_));
        if is_named { self.annotate_error(error) } else { error }
    }

    fn current_variable_types(&self, machine: &Machine<'_>) -> Vec<PlannedVariableType> {
        let shape = |input: &InputVariable| PlannedVariableType::from_variable(machine, input.slot);
        let tables = self
            .mentioned_transition_tables(machine)
            .map(|(name, ty, _)| PlannedVariableType::TransitionTable(name.clone(), ty.type_oid));
        self.inputs.iter().map(shape).chain(tables).collect()
    }

    /// Returns the trigger call's transition tables whose names appear in this expression's text.
    fn mentioned_transition_tables<'m>(
        &self,
        machine: &'m Machine<'_>,
    ) -> impl Iterator<Item = &'m (Arc<str>, ColumnType, Datum)> {
        machine
            .transition_tables
            .iter()
            .filter(|(name, _, _)| self.identifiers.iter().any(|word| **word == **name))
    }

    /// Returns the system columns of a trigger's OLD and NEW, if this expression's text may refer to them. They are
    /// passed as the query's last parameters.
    fn old_new_system_columns<'m>(&self, machine: &'m Machine<'_>) -> &'m [Datum] {
        if self.mentions_system_column { &machine.trigger_system_columns } else { &[] }
    }

    /// Whether the variables still have the types for which a plan was built. `shapes` lists those types.
    fn matches_variable_types(&self, machine: &Machine<'_>, shapes: &[PlannedVariableType]) -> bool {
        if machine.transition_tables.is_empty()
            && shapes.iter().all(|shape| matches!(shape, PlannedVariableType::Fixed))
        {
            return true;
        }
        let mut tables = self.mentioned_transition_tables(machine);
        let same_tables = shapes[self.inputs.len()..].iter().all(|shape| match (shape, tables.next()) {
            (PlannedVariableType::TransitionTable(name, type_oid), Some((now, ty, _))) => {
                name == now && *type_oid == ty.type_oid
            }
            _ => false,
        });
        let same_tables = same_tables && tables.next().is_none();
        same_tables && self.inputs.iter().zip(shapes).all(|(input, shape)| shape.matches(machine, input.slot))
    }

    /// Returns the names and types of the expression's variables, as query parameters. The first call also sends any
    /// warnings about backslash escapes in the expression, since every analysis starts here.
    pub fn params(&self, machine: &Machine<'_>) -> Params {
        let (tx, warnings) = (machine.caller.tx, std::mem::take(&mut *self.escape_warnings.lock()));
        if !warnings.is_empty() && tx.settings.bool(Parameter::EscapeStringWarning) {
            warnings.into_iter().for_each(|warning| tx.notice(warning));
        }
        let mut names = Vec::with_capacity(self.inputs.len());
        let mut oids = Vec::with_capacity(self.inputs.len());
        for input in &self.inputs {
            let fields =
                match (&machine.function.variables[input.slot].ty, machine.record_columns(input.slot)) {
                    (VariableType::Record, Some((_, desc))) => RecordFields::Known(record_fields(desc)),
                    (VariableType::Record, _) => RecordFields::Unassigned,
                    (VariableType::Row(_, desc), _) => RecordFields::Known(record_fields(desc)),
                    _ => RecordFields::NotRecord,
                };
            let (qualifier, name) = (input.qualifier.clone(), input.name.clone());
            let ColumnType { type_oid, collation, typmod } = machine.variable_type(input.slot);
            names.push(VariableName {
                qualifier,
                requires_qualifier: false,
                name,
                fields,
                collation,
                typmod: Some(typmod),
            });
            oids.push(type_oid);
        }
        let mut transition_tables = Vec::new();
        for (name, ty, _) in self.mentioned_transition_tables(machine) {
            oids.push(ty.type_oid);
            names.push(VariableName::default());
            transition_tables.push((name.clone(), oids.len() as u32));
        }
        for (row, _) in ["old", "new"].into_iter().zip(self.old_new_system_columns(machine)) {
            oids.push(types::RECORD);
            names.push(VariableName::system_columns_record(row));
        }
        Params::with_types_and_names(
            oids,
            Arc::new(VariableNames { names, conflict_resolution: self.variable_conflict, transition_tables }),
        )
        .with_bound_values(&self.parameter_values(machine))
    }

    /// Resolves an argument of CALL to a variable, so that an output parameter can be assigned to it.
    pub fn output_target(&self, column: &ast::ColumnRef) -> Option<Target> {
        let named = |name: &str| self.inputs.iter().rev().find(|input| *input.name == *name);
        let target = |input: &InputVariable, fields: &[ast::Ident]| Target {
            slot: input.slot,
            path: fields.iter().map(|field| AssignmentPathStep::Field(field.name.clone())).collect(),
        };
        let [first, rest @ ..] = column.parts.as_slice() else { return None };
        if let Some(second) = rest.first() {
            let qualified =
                |input: &&InputVariable| *input.qualifier == *first.name && *input.name == *second.name;
            if let Some(input) = self.inputs.iter().rev().find(qualified) {
                return Some(target(input, &rest[1..]));
            }
        }
        named(first.as_str()).map(|input| target(input, rest))
    }

    /// Returns the current values of the query's parameters.
    pub fn parameter_values(&self, machine: &Machine<'_>) -> Vec<Datum> {
        self.parameter_values_with_fields(machine, &FieldParams::default())
    }

    fn parameter_values_with_fields(&self, machine: &Machine<'_>, fields: &FieldParams) -> Vec<Datum> {
        let fields = fields.values(machine);
        let mut values = Vec::with_capacity(self.inputs.len() + fields.len());
        values.extend(self.inputs.iter().map(|input| machine.values[input.slot].clone()));
        self.mentioned_transition_tables(machine).for_each(|(_, _, rows)| values.push(rows.clone()));
        values.extend_from_slice(self.old_new_system_columns(machine));
        values.extend(fields);
        values
    }

    /// Returns the names and slots of the PL/pgSQL variables that this SQL expression or query uses, for
    /// `print_strict_params`.
    pub fn input_variables(&self) -> impl Iterator<Item = (&str, Slot)> {
        self.inputs.iter().map(|input| (&*input.name, input.slot))
    }

    /// Returns the statement to plan. It is an error if the fragment is a utility statement.
    pub fn dml_statement(&self) -> PgResult<DmlStatement> {
        let dml = self.statement.as_dml();
        dml.ok_or_else(|| PgError::internal("a utility statement was to be planned"))
    }

    /// Returns the plan for a query, with its tables locked. If a cached plan is reused, `machine.cached_scope` is set
    /// to the statement scope in which to run it.
    pub fn plan(&self, machine: &mut Machine<'_>) -> PgResult<BoundQuery> {
        let caller = machine.caller;
        let callers = machine.caller_snapshot.clone();
        let look = || super::machine::function_scope(caller.tx, callers.as_ref());
        let known = match &*self.cached_plan.lock() {
            Some(PreparedPlan { plan: PlanKind::Query(cached, shape), variable_types })
                if self.matches_variable_types(machine, variable_types) =>
            {
                Some((cached.clone(), shape.clone()))
            }
            _ => None,
        };
        if let Some((generic, shape)) = known {
            if self.prefers_custom_plan(machine, &generic)
                && generic.is_valid(&look()?)
                && let Some(custom) = self.custom_plan(machine, &generic)?
            {
                return Ok(custom);
            }
            let mut scope = look()?;
            if caller.tx.revalidate_in_scope(&generic, &mut scope, look)? {
                machine.cached_scope = Some(Rc::new(scope));
                return Ok(self.bind(machine, generic.planned.clone(), &shape));
            }
        }
        let mut shape = QueryShape::default();
        let (planned, cached) =
            caller.tx.plan_for_cache_in_scope(look, || self.build_plan(machine, &[], &mut shape))?;
        let shape = Arc::new(shape);
        if let Some(generic) = cached.map(|cached| Arc::new(cached.for_prepared_statement())) {
            let plan = PlanKind::Query(generic.clone(), shape.clone());
            *self.cached_plan.lock() =
                Some(PreparedPlan { variable_types: self.current_variable_types(machine), plan });
            caller.routines.plan_registry.add(&self.cached_plan);
            if self.prefers_custom_plan(machine, &generic)
                && let Some(custom) = self.custom_plan(machine, &generic)?
            {
                return Ok(custom);
            }
        }
        Ok(self.bind(machine, planned, &shape))
    }

    fn bind(&self, machine: &Machine<'_>, planned: PlannedStatement, shape: &QueryShape) -> BoundQuery {
        let values = self.parameter_values_with_fields(machine, &shape.field_params);
        BoundQuery { planned, columns: shape.columns.clone(), values }
    }

    /// Whether to try a custom plan instead of the generic one. Never true for a plan with a constant such as `'now'`,
    /// because replanning would change that constant's value.
    fn prefers_custom_plan(&self, machine: &Machine<'_>, generic: &CachedPlan) -> bool {
        let planned = &generic.planned;
        let pays = planned.reads_many_partitions()
            || planned.plan.is_parameter_sensitive && generic.prefers_custom_plan();
        planned.constants_evaluated_at_us.is_none() && machine.caller.tx.should_use_custom_plan(pays)
    }

    fn custom_plan(&self, machine: &Machine<'_>, generic: &CachedPlan) -> PgResult<Option<BoundQuery>> {
        let (values, mut shape) = (self.parameter_values(machine), QueryShape::default());
        let custom = ignore_parameter_value_errors(self.build_plan(machine, &values, &mut shape))?;
        let custom = custom.inspect(|custom| generic.record_custom_plan(custom));
        Ok(custom.map(|planned| BoundQuery { planned, columns: shape.columns, values }))
    }

    /// Whether an earlier plan has already checked USAGE on the schemas that the query refers to.
    fn has_checked_schema_usage(&self, machine: &Machine<'_>, scope: &StatementScope<'_>) -> bool {
        self.cached_plan.lock().as_ref().is_some_and(|ready| match &ready.plan {
            PlanKind::Simple(_) => false,
            _ if !self.matches_variable_types(machine, &ready.variable_types) => false,
            PlanKind::Query(cached, _) => cached.name_resolution_conditions().is_valid(scope),
            PlanKind::Evicted(names) => names.is_valid(scope),
        })
    }

    /// Plans the query and locks its tables. If `values` is not empty, builds a custom plan for those parameter values.
    fn build_plan(
        &self,
        machine: &Machine<'_>,
        values: &[Datum],
        shape: &mut QueryShape,
    ) -> PgResult<PlannedStatement> {
        let tx = machine.caller.tx;
        let dml = self.dml_statement()?;
        let text = matches!(self.origin.kind, FragmentKind::Statement).then_some(&*self.origin.text);
        let options = PlanOptions { param_values: values, ..PlanOptions::for_routine(text) };
        let new_scope = || super::machine::function_scope(tx, machine.caller_snapshot.as_ref());
        tx.run_pipeline(new_scope, &options, |scope| {
            let has_checked_schema_usage = self.has_checked_schema_usage(machine, scope);
            let mut analyzed = scope.analyze(
                &dml,
                self.params(machine),
                &PlanOptions { has_checked_schema_usage, ..options },
            )?;
            shape.columns = analyzed.result_columns();
            if values.is_empty() {
                let param_count = analyzed.param_types.len();
                shape.field_params =
                    FieldParams::extract(&mut analyzed.query, &self.inputs, param_count, machine);
            }
            Ok(analyzed)
        })
    }
}

fn untyped_literal_field_mask(statement: &StatementKind) -> u64 {
    let StatementKind::Query(query) = statement else { return 0 };
    let ast::QueryBody::Select(select) = &query.body else { return 0 };
    let [ast::Target { expr: ast::Expr::Row { fields, .. }, .. }] = &select.targets[..] else { return 0 };
    let is_untyped = |field: &ast::Expr| {
        matches!(field, ast::Expr::Literal { value: ast::Literal::String(_) | ast::Literal::Null, .. })
    };
    fields.iter().zip(0..u64::BITS).map(|(field, at)| u64::from(is_untyped(field)) << at).sum()
}

/// Returns a record's fields for the analyzer. A dropped column gets an empty name, which no identifier matches.
fn record_fields(desc: &TupleDesc) -> Vec<(Arc<str>, ColumnType)> {
    let field = |attribute: &Attribute| {
        let name = if attribute.dropped { "".into() } else { attribute.name.clone() };
        let type_oid = if attribute.dropped { types::INT4 } else { attribute.type_oid };
        (name, ColumnType { type_oid, typmod: attribute.typmod, collation: attribute.collation })
    };
    desc.attrs.iter().map(field).collect()
}

pub(super) fn mentions_system_column(words: &[String]) -> bool {
    redoubt_analyze::SYSTEM_COLUMNS.iter().any(|(name, ..)| words.iter().any(|word| word == name))
}
