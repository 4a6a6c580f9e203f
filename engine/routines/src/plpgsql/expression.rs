//! SQL inside of functions: read once, analyzed with the variables as parameters, planned, and kept as long as the
//! plan is good (PostgreSQL's `exec_prepare_plan`). An expression that is nothing but that is computed without an
//! executor (`exec_eval_simple_expr`).

mod origin;

use super::direct::{Direct, NoValue};
use super::machine::Machine;
use super::program::{Slot, Step, Target, VariableType};
pub(super) use crate::caller::Columns;
use crate::routine::same_columns;
pub(crate) use origin::{Form, Origin};
use parking_lot::Mutex;
use redoubt_analyze::properties;
use redoubt_analyze::query::{ColumnType, CommandType, Expr, Query};
use redoubt_analyze::{
    AnalyzeContext, NameConflict, Params, RecordFields, VariableName, VariableNames, analyze_statement, visit,
};
use redoubt_catalog::Dependencies;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExecContext, RowEvaluator};
use redoubt_functions::{Attribute, Datum, Oid, TupleDesc, types};
use redoubt_plan::plan_row;
use redoubt_sql::tree::{self as ast, DmlStatement, StatementKind, UtilityStatement};
use redoubt_statement::plan_cache::{CachedPlan, Circumstances, unless_data_exception};
use redoubt_statement::privileges::{check_execute, guarded_functions};
use redoubt_statement::row_types::RowTypes;
use redoubt_statement::run::Planned;
use redoubt_statement::scope::StatementScope;
use std::sync::Arc;

/// A variable that the text may mean.
#[derive(Clone, Debug)]
pub(super) struct Input {
    pub slot: Slot,
    pub qualifier: Arc<str>,
    pub name: Arc<str>,
}

/// A piece of SQL.
pub(super) struct Expression {
    pub origin: Origin,
    statement: StatementKind,
    inputs: Vec<Input>,
    /// The names in the text.
    words: Vec<String>,
    /// One of them is a system column's.
    names_system_column: bool,
    conflict: NameConflict,
    ready: Mutex<Option<Ready>>,
}

/// A plan, and what it was made for.
struct Ready {
    /// The types of the variables, where those can change.
    shapes: Vec<Shape>,
    plan: Kept,
}

/// What a variable was when a plan was made.
#[derive(Clone, Debug)]
enum Shape {
    Fixed,
    Tested(Oid),
    Unassigned,
    Record(Oid, TupleDesc),
    /// A table that only the call has.
    Table(Arc<str>, Oid),
}

enum Kept {
    Simple(Arc<Simple>),
    Query(Arc<CachedPlan>, Columns),
}

/// An expression over variables alone.
struct Simple {
    /// `None` if others were changing the catalogs: then it serves once.
    made_under: Option<Circumstances>,
    row_types: RowTypes,
    expr: Expr,
    /// The variables, as columns of the row that it is computed over.
    row: TupleDesc,
    ty: ColumnType,
    /// Whether it may look at anything but its variables.
    is_immutable: bool,
    /// Functions that not everybody may call.
    guarded: Vec<Oid>,
    direct: Option<Direct>,
    /// More than one is needed where a function calls itself.
    evaluators: Mutex<Vec<(Box<RowEvaluator>, Dependencies)>>,
    /// Of `array_append(variable, element)`: the variable, and the element by itself.
    appends: Option<(Slot, Box<Simple>)>,
}

/// A value with its type.
pub(super) struct Value {
    pub datum: Datum,
    pub ty: ColumnType,
}

impl Expression {
    /// Reads the text.
    ///
    /// # Errors
    /// Those of syntax, with positions in the text.
    pub fn read(text: &str, form: Form, inputs: Vec<Input>, conflict: NameConflict) -> PgResult<Expression> {
        let statement = match form {
            Form::Value | Form::Perform => redoubt_sql::plpgsql::parse_value(text, 0)?.kind,
            Form::Assignment(from) => redoubt_sql::plpgsql::parse_value(text, from)?.kind,
            Form::Statement => {
                let mut statements = redoubt_sql::parse(text)?;
                match (statements.pop(), statements.is_empty()) {
                    (Some(statement), true) => statement.kind,
                    _ => return Err(PgError::new(code::SYNTAX_ERROR, "syntax error at end of input")),
                }
            }
        };
        // Only the trees of queries are needed; a utility statement is run as it stands.
        let (words, ready) = (redoubt_sql::plpgsql::words(text), Mutex::default());
        Ok(Expression {
            origin: Origin { text: text.into(), form },
            statement,
            inputs,
            names_system_column: names_system_column(&words),
            words,
            conflict,
            ready,
        })
    }

    /// The utility statement that it is, if it is one.
    pub fn utility(&self) -> Option<&UtilityStatement> {
        match &self.statement {
            StatementKind::Utility(utility) => Some(utility),
            _ => None,
        }
    }

    /// Whether it is a bare name.
    pub fn is_one_name(&self) -> bool {
        matches!(&self.words[..], [only] if self.origin.text.trim().trim_matches('"').eq_ignore_ascii_case(only))
    }

    pub fn is_call(&self) -> bool {
        matches!(self.utility(), Some(UtilityStatement::Call(_)))
    }

    pub fn is_do(&self) -> bool {
        matches!(self.utility(), Some(UtilityStatement::Do { .. }))
    }

    /// An error of it.
    pub fn blame(&self, error: PgError) -> PgError {
        self.origin.blame(error)
    }

    fn shapes(&self, machine: &Machine<'_>) -> Vec<Shape> {
        let shape = |input: &Input| match &machine.function.variables[input.slot].ty {
            VariableType::Value(_) | VariableType::Row(..) => Shape::Fixed,
            VariableType::Tested => Shape::Tested(machine.tested_type(input.slot).type_oid),
            VariableType::Record => match machine.columns_of(input.slot) {
                Some((type_oid, desc)) => Shape::Record(type_oid, desc.clone()),
                None => Shape::Unassigned,
            },
        };
        let tables = self.tables(machine).map(|(name, ty, _)| Shape::Table(name.clone(), ty.type_oid));
        self.inputs.iter().map(shape).chain(tables).collect()
    }

    /// The tables of the call that the text names.
    fn tables<'m>(
        &self,
        machine: &'m Machine<'_>,
    ) -> impl Iterator<Item = &'m (Arc<str>, ColumnType, Datum)> {
        machine.tables.iter().filter(|(name, _, _)| self.words.iter().any(|word| **word == **name))
    }

    /// The system columns of a trigger's OLD and NEW, if the text may want them. They are the last parameters.
    fn system_rows<'m>(&self, machine: &'m Machine<'_>) -> &'m [Datum] {
        if self.names_system_column { &machine.system_rows } else { &[] }
    }

    /// Whether the variables are what they were when a plan was made.
    fn fits(&self, machine: &Machine<'_>, shapes: &[Shape]) -> bool {
        if machine.tables.is_empty() && shapes.iter().all(|shape| matches!(shape, Shape::Fixed)) {
            return true;
        }
        let mut tables = self.tables(machine);
        let same_tables = shapes[self.inputs.len()..].iter().all(|shape| match (shape, tables.next()) {
            (Shape::Table(name, type_oid), Some((now, ty, _))) => name == now && *type_oid == ty.type_oid,
            _ => false,
        });
        let same_tables = same_tables && tables.next().is_none();
        same_tables
            && self.inputs.iter().zip(shapes).all(|(input, shape)| {
                match (shape, machine.columns_of(input.slot)) {
                    (Shape::Fixed, _) => true,
                    (Shape::Tested(oid), _) => machine.tested_type(input.slot).type_oid == *oid,
                    (Shape::Unassigned, columns) => columns.is_none(),
                    (Shape::Record(type_oid, desc), Some((now, columns))) => {
                        *type_oid == now && same_columns(desc, columns)
                    }
                    (Shape::Record(..) | Shape::Table(..), _) => false,
                }
            })
    }

    /// The variables as parameters: their names and types.
    pub fn params(&self, machine: &Machine<'_>) -> Params {
        let mut names = Vec::with_capacity(self.inputs.len());
        let mut oids = Vec::with_capacity(self.inputs.len());
        for input in &self.inputs {
            let fields = match (&machine.function.variables[input.slot].ty, machine.columns_of(input.slot)) {
                (VariableType::Record, Some((_, desc))) => RecordFields::Known(fields_of(desc)),
                (VariableType::Record, _) => RecordFields::Unassigned,
                (VariableType::Row(_, desc), _) => RecordFields::Known(fields_of(desc)),
                _ => RecordFields::Typed,
            };
            let (qualifier, name) = (input.qualifier.clone(), input.name.clone());
            let ColumnType { type_oid, collation, typmod } = machine.type_of(input.slot);
            names.push(VariableName {
                qualifier,
                qualified_only: false,
                name,
                fields,
                collation,
                typmod: Some(typmod),
            });
            oids.push(type_oid);
        }
        let mut tables = Vec::new();
        for (name, ty, _) in self.tables(machine) {
            oids.push(ty.type_oid);
            names.push(VariableName::default());
            tables.push((name.clone(), oids.len() as u32));
        }
        for (row, _) in ["old", "new"].into_iter().zip(self.system_rows(machine)) {
            oids.push(types::RECORD);
            names.push(VariableName::system_columns_of(row));
        }
        Params::named(oids, Arc::new(VariableNames { names, conflict: self.conflict, tables }))
    }

    /// The variable that an argument of CALL is, so that an output parameter can be assigned to it.
    pub fn variable_of(&self, column: &ast::ColumnRef) -> Option<Target> {
        let named = |name: &str| self.inputs.iter().rev().find(|input| *input.name == *name);
        let target = |input: &Input, fields: &[ast::Ident]| Target {
            slot: input.slot,
            path: fields.iter().map(|field| Step::Field(field.name.clone())).collect(),
        };
        let [first, rest @ ..] = column.parts.as_slice() else { return None };
        if let Some(second) = rest.first() {
            let qualified = |input: &&Input| *input.qualifier == *first.name && *input.name == *second.name;
            if let Some(input) = self.inputs.iter().rev().find(qualified) {
                return Some(target(input, &rest[1..]));
            }
        }
        named(first.as_str()).map(|input| target(input, rest))
    }

    /// The variables' values.
    pub fn values(&self, machine: &Machine<'_>) -> Vec<Datum> {
        let variables = self.inputs.iter().map(|input| machine.values[input.slot].clone());
        let tables = self.tables(machine).map(|(_, _, rows)| rows);
        variables.chain(tables.chain(self.system_rows(machine)).cloned()).collect()
    }

    /// The variables that have a part in it, with their values: what `print_strict_params` shows.
    pub fn shown_inputs(&self) -> impl Iterator<Item = (&str, Slot)> {
        self.inputs.iter().map(|input| (&*input.name, input.slot))
    }

    /// The statement to be planned.
    fn dml(&self) -> PgResult<DmlStatement> {
        let dml = self.statement.as_dml();
        dml.ok_or_else(|| PgError::internal("a utility statement was to be planned"))
    }

    /// The value, if it can be computed without an executor; nothing otherwise.
    pub fn simple_value(&self, machine: &mut Machine<'_>) -> PgResult<Option<Value>> {
        // A direct expression calls no routine, so it cannot come back for the lock.
        if let (Some(Ready { plan: Kept::Simple(simple), shapes }), Some(scope)) =
            (&*self.ready.lock(), &machine.scope)
            && simple.direct.is_some()
            && self.fits(machine, shapes)
            && simple.is_good(scope)
            && let Some(value) = simple.direct_value(machine, scope)?
        {
            return Ok(Some(value));
        }
        self.simple(machine)?.map(|simple| self.compute(&simple, machine)).transpose()
    }

    /// The value, if it is of this integer type, not NULL, and can be computed directly.
    #[inline]
    pub fn direct_integer(&self, type_oid: Oid, machine: &Machine<'_>) -> PgResult<Option<i64>> {
        if let (Some(Ready { plan: Kept::Simple(simple), shapes }), Some(scope)) =
            (&*self.ready.lock(), &machine.scope)
            && let Some(direct) = &simple.direct
            && simple.ty.type_oid == type_oid
            && self.fits(machine, shapes)
            && simple.is_good(scope)
        {
            return match direct.integer(&machine.values, &scope.env()) {
                Ok(value) => Ok(Some(value)),
                Err(NoValue::Failed(error)) => Err(error),
                Err(NoValue::LeftToEvaluator) => Ok(None),
            };
        }
        Ok(None)
    }

    /// If the expression appends an element to the array in this variable: the element.
    pub fn appended_to(&self, slot: Slot, machine: &mut Machine<'_>) -> PgResult<Option<Value>> {
        let Some(simple) = self.simple(machine)? else { return Ok(None) };
        let element = simple.appends.as_ref().filter(|(array, _)| *array == slot);
        element.map(|(_, element)| self.compute(element, machine)).transpose()
    }

    fn simple(&self, machine: &mut Machine<'_>) -> PgResult<Option<Arc<Simple>>> {
        let known = match &*self.ready.lock() {
            Some(Ready { plan: Kept::Query(..), shapes }) if self.fits(machine, shapes) => return Ok(None),
            Some(Ready { plan: Kept::Simple(simple), shapes }) if self.fits(machine, shapes) => {
                Some(simple.clone())
            }
            _ => None,
        };
        let scope = machine.kept_access()?;
        let simple = match known.filter(|simple| simple.is_good(&scope)) {
            Some(simple) => Some(simple),
            None => self.analyze_simple(machine, &scope).map_err(|error| self.blame(error))?,
        };
        let Some(simple) = simple else { return Ok(None) };
        if scope.await_row_types(&simple.row_types)? {
            machine.forget_scope();
            return self.simple(machine);
        }
        if simple.made_under.is_none() {
            // In a newer scope the next analysis can be kept.
            machine.forget_scope();
        }
        Ok(Some(simple))
    }

    fn compute(&self, simple: &Simple, machine: &mut Machine<'_>) -> PgResult<Value> {
        let scope = if simple.is_immutable { machine.kept_access()? } else { machine.new_access()? };
        if let Some(value) = simple.direct_value(machine, &scope)? {
            return Ok(value);
        }
        for function in &simple.guarded {
            check_execute(&scope.catalog(), machine.caller.tx.facts.user_oid(), *function)?;
        }
        let pooled = simple.evaluators.lock().pop();
        let (mut evaluator, made_from) = match pooled {
            Some((evaluator, made_from)) if scope.catalog().satisfies(&made_from) => {
                (evaluator, Some(made_from))
            }
            _ => {
                let recording = scope.catalog().record();
                (Box::new(simple.evaluator(machine, &scope)?), recording.finish())
            }
        };
        let env = scope.env();
        let storage = machine.storage(&scope);
        let context = ExecContext { env: &env, storage: &storage };
        let computed = evaluator.evaluate(&context, &self.values(machine));
        let datum = evaluator.output(0).clone();
        // Whoever assigns to a large variable next should not have to copy it.
        evaluator.forget_row();
        simple.evaluators.lock().extend(made_from.map(|made_from| (evaluator, made_from)));
        if !simple.is_immutable {
            machine.forget_scope();
        }
        computed.map_err(|error| match error.fields().position {
            Some(_) => self.blame(error),
            None => error,
        })?;
        Ok(Value { datum, ty: simple.ty })
    }

    /// Analyzes the expression, and keeps it if it is nothing but that.
    fn analyze_simple(
        &self,
        machine: &Machine<'_>,
        scope: &StatementScope<'_>,
    ) -> PgResult<Option<Arc<Simple>>> {
        let (env, recording) = (scope.env(), scope.catalog().record());
        let params = self.params(machine);
        let context = AnalyzeContext { catalog: scope.catalog(), env: &env, path: &scope.path, params };
        let (mut query, _) = analyze_statement(&self.dml()?, context)?;
        if !is_simple(&query) {
            return Ok(None);
        }
        let row_types = scope.row_types_of(&mut query)?;
        let made_under = Circumstances::recorded(scope, recording);
        let guarded = guarded_functions(&scope.catalog(), &query)?;
        let mut expr = query.target_list.swap_remove(0).expr;
        let is_immutable = properties::is_immutable(&expr);
        visit::params_to_columns(&mut expr);
        let attribute = |input: &Input| {
            let ty = machine.type_of(input.slot);
            let attribute = Attribute::new(input.name.clone(), ty.type_oid);
            Attribute { collation: ty.collation, ..attribute }
        };
        let tables = self.tables(machine).map(|(name, ty, _)| Attribute::new(name.clone(), ty.type_oid));
        let system_rows = self.system_rows(machine).iter().map(|_| Attribute::new("", types::RECORD));
        let row = TupleDesc::new(
            self.inputs.iter().map(attribute).chain(tables).chain(system_rows).collect::<Vec<_>>(),
        );
        let simple_of = |expr: &Expr, appends| Simple {
            made_under: made_under.clone(),
            row_types: row_types.clone(),
            expr: expr.clone(),
            row: row.clone(),
            ty: expr.ty(),
            is_immutable,
            guarded: guarded.clone(),
            direct: Direct::of(expr, &self.inputs, &env, 0).filter(|_| guarded.is_empty()),
            evaluators: Mutex::default(),
            appends,
        };
        let appends = appended(&expr).and_then(|(input, element)| {
            Some((self.inputs.get(input)?.slot, Box::new(simple_of(element, None))))
        });
        let simple = Arc::new(simple_of(&expr, appends));
        let plan = Kept::Simple(simple.clone());
        *self.ready.lock() = Some(Ready { shapes: self.shapes(machine), plan });
        Ok(Some(simple))
    }

    /// The plan of a query, its tables locked.
    pub fn plan(&self, machine: &mut Machine<'_>) -> PgResult<(Planned, Columns)> {
        let caller = machine.caller;
        let callers = machine.callers.clone();
        let look = || super::machine::look(caller.tx, callers.as_ref());
        let known = match &*self.ready.lock() {
            Some(Ready { plan: Kept::Query(cached, columns), shapes }) if self.fits(machine, shapes) => {
                Some((cached.clone(), columns.clone()))
            }
            _ => None,
        };
        if let Some((generic, columns)) = known {
            if self.prefers_custom(machine, &generic)
                && generic.is_good(&look()?)
                && let Some(custom) = self.custom_plan(machine, &generic)?
            {
                return Ok(custom);
            }
            if let Some(planned) = caller.tx.reuse_under(&generic, look)? {
                return Ok((planned, columns));
            }
        }
        let mut columns: Columns = Arc::new([]);
        let (planned, cached) =
            caller.tx.plan_to_keep_under(look, || self.plan_for(machine, &[], &mut columns))?;
        if let Some(generic) = cached.map(|cached| Arc::new(cached.prepared())) {
            let plan = Kept::Query(generic.clone(), columns.clone());
            *self.ready.lock() = Some(Ready { shapes: self.shapes(machine), plan });
            if self.prefers_custom(machine, &generic)
                && let Some(custom) = self.custom_plan(machine, &generic)?
            {
                return Ok(custom);
            }
        }
        Ok((planned, columns))
    }

    /// A custom plan would read a constant such as `'now'` anew.
    fn prefers_custom(&self, machine: &Machine<'_>, generic: &CachedPlan) -> bool {
        let planned = &generic.planned;
        let pays =
            planned.reads_many_partitions() || planned.plan.guesses_values && generic.loses_to_custom();
        planned.dated_us.is_none() && machine.caller.tx.plans_for_values(pays)
    }

    fn custom_plan(
        &self,
        machine: &Machine<'_>,
        generic: &CachedPlan,
    ) -> PgResult<Option<(Planned, Columns)>> {
        let mut columns: Columns = Arc::new([]);
        let custom = unless_data_exception(self.plan_for(machine, &self.values(machine), &mut columns))?;
        Ok(custom.inspect(|custom| generic.note_custom(custom)).map(|custom| (custom, columns)))
    }

    /// Plans and locks, for the variables' values if they are given.
    fn plan_for(&self, machine: &Machine<'_>, values: &[Datum], columns: &mut Columns) -> PgResult<Planned> {
        let (tx, dml) = (machine.caller.tx, self.dml()?);
        let plan = |scope: &StatementScope<'_>| {
            let env = scope.env();
            let params = self.params(machine);
            let context = AnalyzeContext { catalog: scope.catalog(), env: &env, path: &scope.path, params };
            let (mut query, params) = analyze_statement(&dml, context)?;
            *columns = columns_of(&query);
            visit::params_to_constants(&mut query, values);
            tx.plan_by_rows(scope, query, &params)
        };
        tx.plan_locked(|| super::machine::look(tx, machine.callers.as_ref()), plan)
    }
}

impl Simple {
    #[inline]
    fn is_good(&self, scope: &StatementScope<'_>) -> bool {
        self.made_under.as_ref().is_some_and(|made_under| made_under.hold(scope))
    }

    #[inline]
    fn direct_value(&self, machine: &Machine<'_>, scope: &StatementScope<'_>) -> PgResult<Option<Value>> {
        match self.direct.as_ref().map(|direct| direct.value(&machine.values, &scope.env())) {
            Some(Ok(datum)) => Ok(Some(Value { datum: datum.into_owned(), ty: self.ty })),
            Some(Err(NoValue::Failed(error))) => Err(error),
            Some(Err(NoValue::LeftToEvaluator)) | None => Ok(None),
        }
    }

    fn evaluator(&self, machine: &Machine<'_>, scope: &StatementScope<'_>) -> PgResult<RowEvaluator> {
        let settings = machine.caller.tx.planner_settings();
        machine.caller.tx.with_planner(scope, &settings, |planner| {
            plan_row(std::slice::from_ref(&self.expr), &self.row, planner).map(RowEvaluator::new)
        })
    }
}

/// Whether a query does nothing but compute one value (`exec_is_simple_query`).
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
    plain && !visit::any(&entry.expr, &mut |node, _| matches!(node, Expr::SubLink(_)))
}

pub(super) fn columns_of(query: &Query) -> Columns {
    let outputs = query.outputs();
    let shown = outputs.iter().filter(|entry| !entry.junk);
    shown.map(|entry| (entry.name.clone(), entry.expr.ty())).collect()
}

/// The fields of a record, for the analyzer. A dropped column is one that no name fits.
fn fields_of(desc: &TupleDesc) -> Vec<(Arc<str>, ColumnType)> {
    let field = |attribute: &Attribute| {
        let name = if attribute.dropped { "".into() } else { attribute.name.clone() };
        let type_oid = if attribute.dropped { types::INT4 } else { attribute.type_oid };
        (name, ColumnType { type_oid, typmod: attribute.typmod, collation: attribute.collation })
    };
    desc.attrs.iter().map(field).collect()
}

/// Of `array_append(variable, element)` and `variable || element`: the variable's place among the inputs, and the element.
fn appended(expr: &Expr) -> Option<(usize, &Expr)> {
    /// `pg_proc.oid` of `array_append`.
    const ARRAY_APPEND: Oid = 378;
    let Expr::Call(call) = expr else { return None };
    let [Expr::Var(array), element] = &call.args[..] else { return None };
    (call.proc_oid == ARRAY_APPEND).then(|| (array.attno as usize - 1, element))
}

pub(super) fn names_system_column(words: &[String]) -> bool {
    redoubt_analyze::SYSTEM_COLUMNS.iter().any(|(name, ..)| words.iter().any(|word| word == name))
}
