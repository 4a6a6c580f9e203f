//! Compiles a parsed PL/pgSQL body into its executable form: names are resolved to variable slots, types are looked up,
//! and labels are resolved (PostgreSQL's pl_comp.c and the actions of pl_gram.y).

mod declarations;
mod original_text;
mod scope;
mod statements;

use super::expression::{Expression, FragmentKind, InputVariable};
use super::program::*;
use super::variable_types::variable_type_for;
use crate::routine::{ResultShape, shape_of_result};
use original_text::OriginalBody;
use redoubt_analyze::{AnalyzeContext, NameConflict, Params, output_parameter_types};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::plpgsql::distinct_identifiers;
use redoubt_sql::plpgsql::tree::{Body, BodyOption, Fragment, VariableConflict};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use scope::Scope;
use std::cell::Cell;
use std::sync::Arc;

/// The input to the compiler: a body, and the function and call that it is compiled for.
pub(super) struct CompileInput<'a> {
    pub text: &'a str,
    /// The function's name, without schema or argument types.
    pub name: &'a str,
    pub signature: String,
    /// The function's `pg_proc` row. `None` for a DO block.
    pub proc_row: Option<&'a Arc<PgProc>>,
    /// The actual types of the arguments in the call that the function is being compiled for.
    pub argument_types: &'a [Oid],
    pub result_type: Oid,
    /// The collation of the call, or 0 if there is none.
    pub collation: Oid,
    /// Whether the body is being compiled for a call, in which case its text is not part of the client's current
    /// statement.
    pub is_compiling_for_call: bool,
    /// The byte offset of the body in the client's statement, if it appears there.
    pub statement_offset: Option<usize>,
}

impl CompileInput<'_> {
    /// Whether CREATE FUNCTION is validating the body. At that point the function has no OID yet.
    fn is_validating(&self) -> bool {
        self.proc_row.is_some_and(|row| row.oid == 0)
    }
}

/// The variables that are predefined in trigger functions, apart from `new` and `old`.
pub(super) const TRIGGER_VARIABLES: [(&str, Oid); 10] = [
    ("tg_name", types::NAME),
    ("tg_when", types::TEXT),
    ("tg_level", types::TEXT),
    ("tg_op", types::TEXT),
    ("tg_relid", types::OID),
    ("tg_relname", types::NAME),
    ("tg_table_name", types::NAME),
    ("tg_table_schema", types::NAME),
    ("tg_nargs", types::INT4),
    ("tg_argv", types::TEXT_ARRAY),
];

/// The state of the compilation of one function.
struct Compiler<'a> {
    scope: &'a StatementScope<'a>,
    source: &'a CompileInput<'a>,
    original_body: &'a OriginalBody<'a>,
    variables: Vec<Variable>,
    cursors: Vec<DeclaredCursor>,
    scopes: Vec<Scope>,
    /// The slots of the parameters `$1`, `$2` and so on.
    parameters: Vec<Slot>,
    output_slots: Vec<Slot>,
    variable_conflict: NameConflict,
    next_program_index: Cell<usize>,
    next_block_id: usize,
    /// The line that is currently being compiled.
    current_line: &'a Cell<u32>,
    /// Whether the function uses the types of table columns or rows. If so, the compiled function is only valid while
    /// those types are unchanged.
    depends_on_catalog: bool,
}

/// Compiles a PL/pgSQL body.
///
/// # Errors
/// The same errors as in PostgreSQL, with positions relative to the body.
pub(super) fn compile(scope: &StatementScope<'_>, source: &CompileInput<'_>) -> PgResult<CompiledFunction> {
    scope.tx.record_plpgsql_use();
    let line = Cell::new(1);
    let has_escapes = crate::routine::uses_backslash_escapes(scope.tx, source.proc_row.map(|row| &**row));
    let (written, text) = OriginalBody::rewrite(source.text, has_escapes)?;
    let source = &CompileInput { text: &text, signature: source.signature.clone(), ..*source };
    let compiled = match redoubt_sql::plpgsql::parse_body(source.text) {
        Ok(body) => compile_body(scope, source, &written, &body, &line),
        Err((error, at)) => {
            line.set(at);
            Err(error)
        }
    };
    // An error with a position in the client's own statement needs no context line.
    compiled.map_err(|error| match error.fields().position {
        Some(_) if !source.is_compiling_for_call => written.with_original_position(error),
        _ => written.with_original_position(error).context(format!(
            "compilation of PL/pgSQL function \"{}\" near line {}",
            source.name,
            line.get()
        )),
    })
}

fn compile_body(
    scope: &StatementScope<'_>,
    source: &CompileInput<'_>,
    original_body: &OriginalBody<'_>,
    body: &Body,
    current_line: &Cell<u32>,
) -> PgResult<CompiledFunction> {
    body.notices.iter().for_each(|notice| scope.tx.notice(notice.clone()));
    let (variable_conflict, print_strict_params) = compiler_options(scope, body)?;
    let recording = scope.catalog().start_recording();
    let mut compiler = Compiler {
        scope,
        source,
        original_body,
        variables: Vec::new(),
        cursors: Vec::new(),
        scopes: Vec::new(),
        parameters: Vec::new(),
        output_slots: Vec::new(),
        variable_conflict,
        next_program_index: Cell::new(0),
        next_block_id: 0,
        current_line,
        depends_on_catalog: false,
    };
    if source.is_validating() || source.proc_row.is_none() {
        compiler.send_escape_warnings(0, source.text.len());
    }
    let (input_slots, result_shape) = compiler.declare_parameters()?;
    let trigger_row_slots = compiler.declare_trigger_variables()?;
    let found_slot = compiler.add_predefined_variable("found", types::BOOL)?;
    let block = compiler.compile_block(&body.block)?;
    for variable in &mut compiler.variables {
        if let VariableType::Scalar(ty) = &mut variable.ty
            && ty.collation == redoubt_functions::collation::DEFAULT_OID
            && source.collation != redoubt_functions::collation::INDETERMINATE_COLLATION_OID
        {
            *ty = ty.with_collation(source.collation);
        }
    }
    let declared = compiler.variables.iter().filter_map(|variable| match variable.ty {
        VariableType::Scalar(ty) | VariableType::Row(ty, _) => Some(ty.type_oid),
        VariableType::Record | VariableType::CaseValue => None,
    });
    let row_types = scope.contained_row_types(declared.collect())?;
    let words = trigger_row_slots.map(|_| distinct_identifiers(source.text)).unwrap_or_default();
    let is_named = |at: &usize| words.iter().any(|word| word == TRIGGER_VARIABLES[*at].0);
    Ok(CompiledFunction {
        signature: source.signature.clone(),
        proc_row: source.proc_row.cloned(),
        variables: compiler.variables,
        input_slots,
        output_slots: compiler.output_slots,
        result_shape,
        cursors: compiler.cursors,
        found_slot,
        body: block,
        print_strict_params,
        trigger_row_slots,
        reads_system_columns: super::expression::mentions_system_column(&words),
        used_trigger_variables: (0..TRIGGER_VARIABLES.len()).filter(is_named).collect(),
        program_count: compiler.next_program_index.get(),
        idle_activations: Default::default(),
        depends_on_catalog: compiler.depends_on_catalog
            || scope.catalog().require_type_info(source.result_type)?.typtype == 'c',
        variable_row_types: row_types,
        catalog_dependencies: recording.finish(),
    })
}

/// Returns the values of `variable_conflict` and `print_strict_params`. Options in the body override the settings.
fn compiler_options(scope: &StatementScope<'_>, body: &Body) -> PgResult<(NameConflict, bool)> {
    let settings = scope.tx.settings.borrow();
    let mut conflict = match settings.text(Parameter::PlpgsqlVariableConflict) {
        "use_column" => NameConflict::UseColumn,
        "use_variable" => NameConflict::UseVariable,
        _ => NameConflict::Error,
    };
    let mut print_strict_params = settings.bool(Parameter::PlpgsqlPrintStrictParams);
    for option in &body.options {
        match option {
            BodyOption::VariableConflict(VariableConflict::Error) => conflict = NameConflict::Error,
            BodyOption::VariableConflict(VariableConflict::UseColumn) => conflict = NameConflict::UseColumn,
            BodyOption::VariableConflict(VariableConflict::UseVariable) => {
                conflict = NameConflict::UseVariable
            }
            BodyOption::PrintStrictParams(on) => print_strict_params = *on,
            BodyOption::Dump => return Err(PgError::unsupported("#option dump")),
        }
    }
    Ok((conflict, print_strict_params))
}

impl Compiler<'_> {
    fn analyze_context<'c>(&'c self, env: &'c dyn redoubt_functions::Env) -> AnalyzeContext<'c> {
        let scope = self.scope;
        AnalyzeContext {
            catalog: scope.catalog(),
            env,
            search_path: &scope.search_path,
            params: Params::with_fixed_types(Vec::new()),
        }
    }

    /// Sends a warning whose position refers to the original text of the body.
    fn warn(&self, warning: PgError) {
        self.scope.tx.notice(match self.source.statement_offset {
            Some(begins) => warning.shift_error_position(begins),
            None => warning.in_internal_query(self.original_body.text),
        });
    }

    fn send_escape_warnings(&self, from: usize, bytes: usize) {
        if self.scope.tx.settings.bool(Parameter::EscapeStringWarning) {
            self.original_body.escape_warnings(from, bytes).for_each(|warning| self.warn(warning));
        }
    }

    fn new_block_id(&mut self) -> usize {
        self.next_block_id += 1;
        self.next_block_id
    }

    /// Declares the variables for the function's parameters. Returns the slots of the inputs and the shape of the
    /// result.
    fn declare_parameters(&mut self) -> PgResult<(Vec<Slot>, ResultShape)> {
        if self.source.argument_types.contains(&types::ANYARRAY) {
            let message = "PL/pgSQL functions cannot accept type anyarray";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let label = self.source.proc_row.map(|row| row.proname.clone());
        let id = self.new_block_id();
        self.scopes.push(Scope { id, label, is_loop: false, variables: Vec::new() });
        let Some(row) = self.source.proc_row.cloned() else { return Ok((Vec::new(), ResultShape::Void)) };
        let env = self.scope.env();
        let outputs = output_parameter_types(&row, self.source.argument_types, self.analyze_context(&env))?;
        let catalog = self.scope.catalog();
        let shape = match self.source.result_type {
            types::TRIGGER => ResultShape::CallerDefinedRow,
            types::EVENT_TRIGGER => ResultShape::Void,
            result => shape_of_result(&catalog, &row, result, outputs.clone())?,
        };
        let modes: Vec<char> = match &row.proargmodes {
            Some(modes) => modes.clone(),
            None => vec!['i'; row.proargtypes.len()],
        };
        let mut input_types = self.source.argument_types.iter();
        let mut output_types = outputs.into_iter().flatten();
        let mut inputs = Vec::new();
        for (at, mode) in modes.into_iter().enumerate() {
            let mut type_oid = 0;
            if matches!(mode, 'i' | 'b' | 'v') {
                type_oid = *input_types.next().ok_or_else(|| PgError::internal("an argument has no type"))?;
            }
            if matches!(mode, 'o' | 'b' | 't') {
                type_oid = output_types.next().unwrap_or(type_oid);
            }
            let name =
                row.proargnames.as_ref().and_then(|names| names.get(at)).filter(|name| !name.is_empty());
            let ty = variable_type_for(&catalog, type_oid, -1)?;
            let shown = name.cloned().unwrap_or_else(|| format!("${}", at + 1).into());
            let slot = self.add_variable(shown, ty, name.is_some());
            self.parameters.push(slot);
            if matches!(mode, 'i' | 'b' | 'v') {
                inputs.push(slot);
            }
            if matches!(mode, 'o' | 'b' | 't') {
                self.output_slots.push(slot);
            }
        }
        if redoubt_analyze::is_polymorphic(row.prorettype) && self.output_slots.is_empty() {
            self.add_predefined_variable("$0", self.source.result_type)?;
        }
        Ok((inputs, shape))
    }

    fn declare_trigger_variables(&mut self) -> PgResult<Option<(Slot, Slot)>> {
        if self.source.result_type == types::EVENT_TRIGGER {
            if !self.parameters.is_empty() {
                let message = "event trigger functions cannot have declared arguments";
                return Err(PgError::new(code::INVALID_FUNCTION_DEFINITION, message));
            }
            // Return these two slots in place of the NEW and OLD slots of other triggers.
            return Ok(Some((
                self.add_predefined_variable("tg_event", types::TEXT)?,
                self.add_predefined_variable("tg_tag", types::TEXT)?,
            )));
        }
        if self.source.result_type != types::TRIGGER || self.source.proc_row.is_none() {
            return Ok(None);
        }
        if !self.parameters.is_empty() {
            let message = "trigger functions cannot have declared arguments";
            return Err(PgError::new(code::INVALID_FUNCTION_DEFINITION, message)
                .hint("The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead."));
        }
        let new = self.add_variable("new".into(), VariableType::Record, true);
        let old = self.add_variable("old".into(), VariableType::Record, true);
        for (name, type_oid) in TRIGGER_VARIABLES {
            self.add_predefined_variable(name, type_oid)?;
        }
        Ok(Some((new, old)))
    }

    /// Declares a predefined variable of a scalar type.
    fn add_predefined_variable(&mut self, name: &str, type_oid: Oid) -> PgResult<Slot> {
        let ty = variable_type_for(&self.scope.catalog(), type_oid, -1)?;
        Ok(self.add_variable(name.into(), ty, true))
    }

    /// Adds a variable to the innermost scope, and returns its slot.
    fn add_variable(&mut self, name: Arc<str>, ty: VariableType, visible: bool) -> Slot {
        self.depends_on_catalog |= matches!(ty, VariableType::Row(..));
        let slot = self.variables.len();
        let variable =
            Variable { name: name.clone(), ty, constant: false, not_null: false, cursor_index: None };
        self.variables.push(variable);
        if visible {
            let scope = self.scopes.last_mut().expect("a function has a scope");
            scope.variables.push((name, slot));
        }
        slot
    }

    /// Compiles an SQL expression or statement, and collects the variables that it may refer to.
    fn compile_expression(&self, fragment: &Fragment, form: FragmentKind) -> PgResult<Expression> {
        let mentioned = distinct_identifiers(&fragment.text);
        let mut inputs: Vec<InputVariable> = Vec::new();
        let by_number = mentioned.iter().any(|word| word.starts_with('$'));
        if by_number {
            // `$n` refers to the function's parameters, so these must come first, in their declared order.
            for slot in &self.parameters {
                let qualifier = self.scopes[0].label.clone().unwrap_or_default();
                let name = self.variables[*slot].name.clone();
                inputs.push(InputVariable { slot: *slot, qualifier, name });
            }
        }
        for (depth, scope) in self.scopes.iter().enumerate() {
            for (name, slot) in &scope.variables {
                let known = by_number && depth == 0 && self.parameters.contains(slot);
                if !known && mentioned.iter().any(|word| **word == **name) {
                    let qualifier = scope.label.clone().unwrap_or_default();
                    inputs.push(InputVariable { slot: *slot, qualifier, name: name.clone() });
                }
            }
        }
        let number = self.next_program_index.replace(self.next_program_index.get() + 2);
        let mut expression = Expression::parse(&fragment.text, form, inputs, self.variable_conflict, number)
            .map_err(|error| error.shift_error_position(fragment.pos))?;
        // As in PostgreSQL, each SQL fragment sends its own escape warnings: when the function is validated, and when
        // the fragment is first used.
        if self.source.is_validating() {
            self.send_escape_warnings(fragment.pos, fragment.text.len());
        } else if self.source.proc_row.is_some() {
            *expression.escape_warnings.get_mut() = self.original_body.fragment_escape_warnings(fragment);
        }
        Ok(expression)
    }

    fn compile_value(&self, fragment: &Fragment) -> PgResult<Expression> {
        self.compile_expression(fragment, FragmentKind::Value)
    }

    fn compile_values(&self, fragments: &[Fragment]) -> PgResult<Vec<Expression>> {
        fragments.iter().map(|fragment| self.compile_value(fragment)).collect()
    }
}
