//! PL/pgSQL (PostgreSQL's src/pl/plpgsql). See the README in this module's directory.

mod activation;
mod assign;
mod assign_field;
mod cast;
mod compile;
mod conditions;
mod cursors;
mod expression;
mod extra_checks;
mod for_query;
mod loop_queries;
mod machine;
mod program;
mod query;
mod raise;
mod returns;
mod run;
mod trigger;
mod variable_types;

pub(crate) use cast::CastCache;
pub(crate) use expression::PlanRegistry;
pub(crate) use loop_queries::ForLoopQueryStack;
pub(crate) use machine::CallFrame;
pub(crate) use program::CompiledFunction;
pub use trigger::{call_event_trigger, call_trigger};

use crate::caller::Caller;
use crate::routine::{CallSignature, argument_types, called_function, run_nested_call};
use compile::{CompileInput, compile};
use machine::Machine;
use redoubt_analyze::is_polymorphic;
use redoubt_catalog::CatalogView;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Oid, Rows, TupleDesc, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::scope::StatementScope;
use redoubt_txn::Snapshot;
use run::Flow;
use std::sync::Arc;

/// Calls a PL/pgSQL function that returns a single value.
pub fn call(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let row = called_function(env, context)?;
    let result_type = if context.result_type == 0 { row.prorettype } else { context.result_type };
    if matches!(result_type, types::TRIGGER | types::EVENT_TRIGGER) {
        let message = "trigger functions can only be called as triggers";
        let context = format!("compilation of PL/pgSQL function \"{}\" near line 1", row.proname);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).context(context));
    }
    let arguments = argument_types(&row, context, args);
    let signature = CallSignature {
        function: row.oid,
        argument_types: arguments,
        result_type,
        collation: context.collation,
        trigger_table: 0,
    };
    let call = Call {
        proc_row: &row,
        signature,
        caller_snapshot: snapshot_for_non_volatile(env, &row),
        expected_columns: context.result_desc,
        atomic: true,
    };
    call.run(caller, Some(&env.scope.env()), args, |machine, returned| machine.final_result(returned))
}

/// Calls a set-returning PL/pgSQL function.
pub fn call_set_returning(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let row = called_function(env, context)?;
    let result_type = if context.result_type == 0 { row.prorettype } else { context.result_type };
    let arguments = argument_types(&row, context, args);
    let signature = CallSignature {
        function: row.oid,
        argument_types: arguments,
        result_type,
        collation: context.collation,
        trigger_table: 0,
    };
    let call = Call {
        proc_row: &row,
        signature,
        caller_snapshot: snapshot_for_non_volatile(env, &row),
        expected_columns: context.result_desc,
        atomic: true,
    };
    let rows = call.run(caller, Some(&env.scope.env()), args, |machine, _| Ok(machine.result_rows.take()))?;
    Ok(match rows {
        Some(rows) => rows.store.into_values(),
        None => Box::new(std::iter::empty()),
    })
}

/// Returns the caller's snapshot if the function is not VOLATILE. Such a function sees the same data as its caller.
fn snapshot_for_non_volatile(env: &StatementEnv<'_>, row: &PgProc) -> Option<Snapshot> {
    (!row.is_volatile()).then(|| env.scope.snapshot.clone())
}

/// A call of a PL/pgSQL function or procedure.
struct Call<'a> {
    proc_row: &'a Arc<PgProc>,
    signature: CallSignature,
    caller_snapshot: Option<Snapshot>,
    expected_columns: Option<&'a TupleDesc>,
    atomic: bool,
}

impl Call<'_> {
    fn run<T>(
        self,
        caller: Caller<'_>,
        env: Option<&StatementEnv<'_>>,
        args: &[Datum],
        finish: impl FnOnce(&mut Machine<'_>, bool) -> PgResult<T>,
    ) -> PgResult<T> {
        run_nested_call(caller.tx, self.proc_row, || {
            let function = get_or_compile(caller, env, self.proc_row, self.signature)?;
            let mut machine = Machine::new(caller, &function, self.caller_snapshot, self.atomic);
            machine.caller_env = env;
            machine.expected_columns = self.expected_columns.cloned();
            for (slot, value) in function.input_slots.iter().zip(args) {
                machine.values[*slot].set_to_clone(value);
            }
            run_body(machine, finish)
        })
    }
}

/// Runs the body of a function whose arguments have already been stored in its variables.
#[inline(always)]
fn run_body<T>(
    mut machine: Machine<'_>,
    finish: impl FnOnce(&mut Machine<'_>, bool) -> PgResult<T>,
) -> PgResult<T> {
    let function = machine.function;
    if !function.variable_row_types.is_empty() {
        machine.caller.tx.wait_for_row_type_changes(&function.variable_row_types)?;
    }
    machine.caller.routines.plpgsql_stack.borrow_mut().push(CallFrame {
        function: function.clone(),
        line: 0,
        error_context_activity: "",
        statement: None,
    });
    let result = machine.run_block(&function.body).and_then(|flow| {
        machine.set_line_and_activity((0, "during function exit"));
        finish(&mut machine, matches!(flow, Flow::Return))
    });
    machine.caller.routines.plpgsql_stack.borrow_mut().pop();
    let result = result.map_err(|error| machine.with_function_context(error));
    function.release_activation(machine.activation, machine.values);
    result
}

/// Returns the compiled function for calls with this signature, recompiling it if the cached one is out of date.
fn get_or_compile(
    caller: Caller<'_>,
    env: Option<&StatementEnv<'_>>,
    row: &Arc<PgProc>,
    shape: CallSignature,
) -> PgResult<Arc<CompiledFunction>> {
    let is_good = |function: &CompiledFunction, catalog: CatalogView<'_>| {
        function
            .catalog_dependencies
            .as_ref()
            .is_some_and(|lookups| catalog.are_dependencies_unchanged(lookups))
    };
    let current = || env.map(|env| env.catalog).filter(|catalog| catalog.version().is_some());
    let known = match caller.routines.find_plpgsql_function(&shape, row) {
        Some(known)
            if !known.depends_on_catalog || current().is_some_and(|catalog| is_good(&known, catalog)) =>
        {
            return Ok(known);
        }
        known => known,
    };
    let scope = StatementScope::current(caller.tx)?;
    if let Some(function) = known.filter(|function| is_good(function, scope.catalog())) {
        return Ok(function);
    }
    let source = CompileInput {
        collation: shape.collation,
        text: &row.prosrc,
        name: &row.proname,
        signature: format_signature(&scope, row)?,
        proc_row: Some(row),
        argument_types: &shape.argument_types,
        result_type: shape.result_type,
        is_compiling_for_call: true,
        statement_offset: None,
    };
    let compiled = compile(&scope, &source).map_err(|error| match error.fields().position {
        Some(_) => error.in_internal_query(&*row.prosrc),
        None => error,
    });
    let function = Arc::new(compiled?);
    caller.routines.insert_plpgsql_function(shape, function.clone());
    Ok(function)
}

/// Checks that a function's body compiles (`plpgsql_validator`). If `statement_offset` gives the body's offset in the
/// client's statement, warning positions refer to that statement.
///
/// # Errors
/// The same errors as in PostgreSQL, with positions relative to the body.
pub fn check_plpgsql_body(
    scope: &StatementScope<'_>,
    row: &PgProc,
    statement_offset: Option<usize>,
) -> PgResult<()> {
    let catalog = scope.catalog();
    let shown = |oid| catalog.format_type(oid, None, &scope.search_path);
    let invalid = |message| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    let is_pseudo =
        |oid| catalog.require_type_info(oid).map(|info| info.typtype == 'p' && !is_polymorphic(oid));
    let allowed = [types::RECORD, types::VOID, types::TRIGGER, types::EVENT_TRIGGER];
    if is_pseudo(row.prorettype)? && !allowed.contains(&row.prorettype) {
        return invalid(format!("PL/pgSQL functions cannot return type {}", shown(row.prorettype)?));
    }
    for oid in &row.proargtypes {
        if is_pseudo(*oid)? && *oid != types::RECORD {
            return invalid(format!("PL/pgSQL functions cannot accept type {}", shown(*oid)?));
        }
    }
    // The actual types of polymorphic parameters are only known when the function is called.
    let arguments: Vec<Oid> = row.proargtypes.iter().map(|oid| stand_in_for_polymorphic_type(*oid)).collect();
    let row = Arc::new(row.clone());
    let source = CompileInput {
        collation: 0,
        text: &row.prosrc,
        name: &row.proname,
        signature: row.proname.to_string(),
        proc_row: Some(&row),
        argument_types: &arguments,
        result_type: stand_in_for_polymorphic_type(row.prorettype),
        is_compiling_for_call: false,
        statement_offset,
    };
    compile(scope, &source).map(drop)
}

/// Runs a DO block. Errors from compiling it have positions relative to `text`.
pub(crate) fn run_do_block(caller: Caller<'_>, text: &str, atomic: bool) -> PgResult<()> {
    let scope = StatementScope::current(caller.tx)?;
    let name = "inline_code_block";
    let source = CompileInput {
        text,
        name,
        collation: 0,
        signature: name.to_string(),
        proc_row: None,
        argument_types: &[],
        result_type: types::VOID,
        is_compiling_for_call: false,
        statement_offset: None,
    };
    let function = Arc::new(compile(&scope, &source)?);
    drop(scope);
    let call = caller.tx.state.modes.call_depth.descend();
    let machine = Machine::new(caller, &function, None, atomic);
    // From here on, error positions refer to internal statements rather than to text that the client sent.
    let result = run_body(machine, |_, _| Ok(()));
    drop(call);
    result
}

/// Runs a PL/pgSQL procedure and returns its output parameters.
pub(crate) fn run_procedure(
    caller: Caller<'_>,
    proc_row: &Arc<PgProc>,
    signature: CallSignature,
    args: &[Datum],
    atomic: bool,
) -> PgResult<Datum> {
    // A procedure cannot end transactions while SECURITY DEFINER or a SET clause is in effect.
    let atomic = atomic || proc_row.prosecdef || proc_row.proconfig.is_some();
    let call = Call { proc_row, signature, caller_snapshot: None, expected_columns: None, atomic };
    call.run(caller, None, args, |machine, returned| machine.final_result(returned))
}

/// Returns a concrete type to use in place of a polymorphic one when validating a function.
fn stand_in_for_polymorphic_type(oid: Oid) -> Oid {
    match oid {
        types::ANYARRAY | types::ANYCOMPATIBLEARRAY => types::INT4_ARRAY,
        types::ANYRANGE | types::ANYCOMPATIBLERANGE => types::INT4RANGE,
        types::ANYMULTIRANGE | types::ANYCOMPATIBLEMULTIRANGE => types::INT4MULTIRANGE,
        oid if is_polymorphic(oid) => types::INT4,
        oid => oid,
    }
}

/// Formats a function's signature for messages, such as `f(integer,text)` (PostgreSQL's `format_procedure`).
fn format_signature(scope: &StatementScope<'_>, row: &PgProc) -> PgResult<String> {
    let catalog = scope.catalog();
    let name = catalog.format_reg_name(redoubt_functions::RegKind::Procedure, row.oid, &scope.search_path)?;
    Ok(name.unwrap_or_else(|| row.proname.to_string()))
}
