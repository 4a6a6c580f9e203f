//! SQL inside of functions: read once, analyzed with the variables as parameters, planned, and kept as long as the
//! plan is good (PostgreSQL's `exec_prepare_plan`). An expression that is nothing but that is computed without an
//! executor (`exec_eval_simple_expr`).

mod kept_plans;
mod origin;
mod simple;

use super::machine::Machine;
use super::program::{Slot, Step, Target, VariableType};
pub(super) use crate::caller::Columns;
use crate::routine::same_columns;
pub(crate) use kept_plans::KeptPlans;
pub(crate) use origin::{Form, Origin};
use parking_lot::Mutex;
use redoubt_analyze::query::{ColumnType, Query};
use redoubt_analyze::{
    AnalyzeContext, NameConflict, Params, RecordFields, VariableName, VariableNames, analyze_statement, visit,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Oid, TupleDesc, types};
use redoubt_sql::tree::{self as ast, DmlStatement, StatementKind, UtilityStatement};
use redoubt_statement::plan_cache::{CachedPlan, ResolvedNames, unless_data_exception};
use redoubt_statement::run::Planned;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use simple::Simple;
use std::rc::Rc;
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
    /// That of its program in an activation. The next is that of the element which it appends to an array.
    pub number: usize,
    /// If it constructs a row: a bit for each of the first fields that is a literal without a type.
    pub untyped_fields: u64,
    /// What its first use has to say of backslashes.
    pub escape_warnings: Mutex<Vec<PgError>>,
    statement: StatementKind,
    inputs: Vec<Input>,
    /// The names in the text.
    words: Vec<String>,
    /// One of them is a system column's.
    names_system_column: bool,
    conflict: NameConflict,
    ready: Arc<Mutex<Option<Ready>>>,
}

/// A plan, and what it was made for.
struct Ready {
    /// The types of the variables, where those can change.
    shapes: Vec<Shape>,
    plan: Kept,
}

/// What a variable was when a plan was made.
#[derive(Clone, Debug)]
pub(super) enum Shape {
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
    /// A query whose plan was dropped to free memory.
    Evicted(Box<ResolvedNames>),
}

impl Shape {
    pub fn of(machine: &Machine<'_>, slot: Slot) -> Shape {
        match &machine.function.variables[slot].ty {
            VariableType::Value(_) | VariableType::Row(..) => Shape::Fixed,
            VariableType::Tested => Shape::Tested(machine.tested_type(slot).type_oid),
            VariableType::Record => match machine.columns_of(slot) {
                Some((type_oid, desc)) => Shape::Record(type_oid, desc.clone()),
                None => Shape::Unassigned,
            },
        }
    }

    /// Whether a variable still has it.
    #[inline]
    pub fn fits(&self, machine: &Machine<'_>, slot: Slot) -> bool {
        match self {
            Shape::Fixed => true,
            Shape::Tested(oid) => machine.tested_type(slot).type_oid == *oid,
            Shape::Unassigned => machine.columns_of(slot).is_none(),
            Shape::Record(type_oid, desc) => machine.columns_of(slot).is_some_and(|(now, columns)| {
                *type_oid == now && (Arc::ptr_eq(&desc.attrs, &columns.attrs) || same_columns(desc, columns))
            }),
            Shape::Table(..) => false,
        }
    }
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
    pub fn read(
        text: &str,
        form: Form,
        inputs: Vec<Input>,
        conflict: NameConflict,
        number: usize,
    ) -> PgResult<Expression> {
        let statement = match form {
            Form::Value | Form::Argument(_) | Form::Perform => {
                redoubt_sql::plpgsql::parse_value(text, 0)?.kind
            }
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
        let (words, ready) = (redoubt_sql::plpgsql::words(text), Arc::default());
        Ok(Expression {
            origin: Origin { text: text.into(), form },
            number,
            untyped_fields: untyped_fields(&statement),
            escape_warnings: Mutex::default(),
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

    /// An error of its program names it only for the sake of a position, or as a cursor's argument.
    #[cold]
    pub fn blame_position(&self, error: PgError) -> PgError {
        let is_named = error.fields().position.is_some() || matches!(self.origin.form, Form::Argument(_));
        if is_named { self.blame(error) } else { error }
    }

    fn shapes(&self, machine: &Machine<'_>) -> Vec<Shape> {
        let shape = |input: &Input| Shape::of(machine, input.slot);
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
        same_tables && self.inputs.iter().zip(shapes).all(|(input, shape)| shape.fits(machine, input.slot))
    }

    /// The variables as parameters: their names and types. Every analysis begins here, and the first sends the warnings.
    pub fn params(&self, machine: &Machine<'_>) -> Params {
        let (tx, warnings) = (machine.caller.tx, std::mem::take(&mut *self.escape_warnings.lock()));
        if !warnings.is_empty() && tx.settings.bool(Parameter::EscapeStringWarning) {
            warnings.into_iter().for_each(|warning| tx.notice(warning));
        }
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
        let mut values = Vec::from_iter(self.inputs.iter().map(|input| machine.values[input.slot].clone()));
        self.tables(machine).for_each(|(_, _, rows)| values.push(rows.clone()));
        values.extend_from_slice(self.system_rows(machine));
        values
    }

    /// The variables that have a part in it, with their values: what `print_strict_params` shows.
    pub fn shown_inputs(&self) -> impl Iterator<Item = (&str, Slot)> {
        self.inputs.iter().map(|input| (&*input.name, input.slot))
    }

    /// The statement to be planned.
    pub fn dml(&self) -> PgResult<DmlStatement> {
        let dml = self.statement.as_dml();
        dml.ok_or_else(|| PgError::internal("a utility statement was to be planned"))
    }

    /// The plan of a query, its tables locked. If it was kept, the machine is left with the scope to run it in.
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
            let mut scope = look()?;
            if caller.tx.revalidate_in(&generic, &mut scope, look)? {
                machine.scope = Some(Rc::new(scope));
                return Ok((generic.planned.clone(), columns));
            }
        }
        let mut columns: Columns = Arc::new([]);
        let (planned, cached) =
            caller.tx.plan_to_keep_under(look, || self.plan_for(machine, &[], &mut columns))?;
        if let Some(generic) = cached.map(|cached| Arc::new(cached.prepared())) {
            let plan = Kept::Query(generic.clone(), columns.clone());
            *self.ready.lock() = Some(Ready { shapes: self.shapes(machine), plan });
            caller.routines.kept_plans.add(&self.ready);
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

    /// Whether an earlier plan has checked USAGE on the schemas that the query names.
    fn has_resolved_names(&self, machine: &Machine<'_>, scope: &StatementScope<'_>) -> bool {
        self.ready.lock().as_ref().is_some_and(|ready| match &ready.plan {
            Kept::Simple(_) => false,
            _ if !self.fits(machine, &ready.shapes) => false,
            Kept::Query(cached, _) => cached.resolved_names().hold(scope),
            Kept::Evicted(names) => names.hold(scope),
        })
    }

    /// Plans and locks, for the variables' values if they are given.
    fn plan_for(&self, machine: &Machine<'_>, values: &[Datum], columns: &mut Columns) -> PgResult<Planned> {
        let (tx, dml) = (machine.caller.tx, self.dml()?);
        let plan = |scope: &StatementScope<'_>| {
            let env = scope.env();
            let params = self.params(machine);
            // USAGE is checked only for names that are looked up under the scope's own path, and not under a copy.
            let copy = self.has_resolved_names(machine, scope).then(|| scope.path.clone());
            let path = copy.as_ref().unwrap_or(&scope.path);
            let context = AnalyzeContext { catalog: scope.catalog(), env: &env, path, params };
            let (mut query, params) = analyze_statement(&dml, context)?;
            *columns = columns_of(&query);
            visit::params_to_constants(&mut query, values);
            let text = matches!(self.origin.form, Form::Statement).then_some(&*self.origin.text);
            tx.plan_routine_query(scope, query, &params, text)
        };
        tx.plan_locked(|| super::machine::look(tx, machine.callers.as_ref()), plan)
    }
}

pub(super) fn columns_of(query: &Query) -> Columns {
    let outputs = query.outputs();
    let shown = outputs.iter().filter(|entry| !entry.junk);
    shown.map(|entry| (entry.name.clone(), entry.expr.ty())).collect()
}

fn untyped_fields(statement: &StatementKind) -> u64 {
    let StatementKind::Query(query) = statement else { return 0 };
    let ast::QueryBody::Select(select) = &query.body else { return 0 };
    let [ast::Target { expr: ast::Expr::Row { fields, .. }, .. }] = &select.targets[..] else { return 0 };
    let is_untyped = |field: &ast::Expr| {
        matches!(field, ast::Expr::Literal { value: ast::Literal::String(_) | ast::Literal::Null, .. })
    };
    fields.iter().zip(0..u64::BITS).map(|(field, at)| u64::from(is_untyped(field)) << at).sum()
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

pub(super) fn names_system_column(words: &[String]) -> bool {
    redoubt_analyze::SYSTEM_COLUMNS.iter().any(|(name, ..)| words.iter().any(|word| word == name))
}
